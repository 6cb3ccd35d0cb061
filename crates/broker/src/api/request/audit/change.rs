//! One change of an administrative request, and how the changes of a request become a few events.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;

use vltava_admin_messages::events::rounded_duration;
use vltava_protocol::messages::{StrBytes, error_name};
use vltava_types::event::{Category, Event, EventKind};
use vltava_types::{BrokerId, ErrorCode, PartitionIndex};

pub const TOPIC_CREATED: EventKind = kind("topic-created");
pub const TOPIC_DELETED: EventKind = kind("topic-deleted");
pub const PARTITIONS_ADDED: EventKind = kind("partitions-added");
pub const RECORDS_DELETED: EventKind = kind("records-deleted");
pub const CONFIGS_CHANGED: EventKind = kind("configs-changed").showing_configs();
pub const ACLS_CHANGED: EventKind = kind("acls-changed");
pub const QUOTAS_CHANGED: EventKind = kind("quotas-changed").showing_configs();
pub const USER_CHANGED: EventKind = kind("user-changed");
pub const GROUP_DELETED: EventKind = kind("group-deleted");
pub const OFFSETS_RESET: EventKind = kind("offsets-reset");
pub const OFFSETS_DELETED: EventKind = kind("offsets-deleted");
pub const ELECTION_REQUESTED: EventKind = kind("election-requested");
pub const MOVE_REQUESTED: EventKind = kind("move-requested");
pub const TRANSACTION_ENDED: EventKind = kind("transaction-ended");
pub const CLUSTER_CHANGED: EventKind = kind("cluster-changed");
/// Of mirrors, restores and the balancer, whose status needs DescribeConfigs.
pub const OPERATION_REQUESTED: EventKind = kind("operation-requested").showing_configs();
pub const CHANGE_FAILED: EventKind = kind("change-failed");

/// Clients retry after these errors, or expect them. Only the audit log has them.
const ROUTINE_ERRORS: [ErrorCode; 5] = [
    ErrorCode::TopicAlreadyExists,
    ErrorCode::ElectionNotNeeded,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotCoordinator,
    ErrorCode::CoordinatorLoadInProgress,
];

/// Beyond this many events about a request's topics, the rest are joined without their values.
const MAX_EVENTS_WITH_VALUES: usize = 50;

/// The times that are also shown in a larger unit. Longer ones stand for "never".
const WORDED_MS: Range<u64> = 1000..1 << 42;

/// One change that a request asked for, and its outcome. It never contains a secret.
pub struct Change {
    /// The audit log's text, unless the change is only an event.
    pub(super) description: Option<String>,
    pub(super) error_code: i16,
    /// `None` if it is only in the audit log.
    kind: Option<EventKind>,
    /// The event's text. If there is a topic, its name follows.
    action: String,
    topic: Option<(StrBytes, Option<PartitionIndex>)>,
    group: Option<StrBytes>,
    broker: Option<BrokerId>,
    values: Vec<Value>,
}

/// What has changed, from what and to what.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Value {
    name: String,
    before: Option<String>,
    after: Option<String>,
}

type Topics<'a> = BTreeMap<&'a str, Vec<PartitionIndex>>;

impl Change {
    pub fn new(kind: EventKind, description: String, error_code: i16) -> Self {
        Self { description: Some(description.clone()), ..Self::unaudited(kind, description, error_code) }
    }

    pub const fn unaudited(kind: EventKind, action: String, error_code: i16) -> Self {
        let kind = Some(kind);
        Self { description: None, error_code, kind, action, topic: None, group: None, broker: None, values: vec![] }
    }

    /// For example `delete`, which becomes `delete topic orders` or `delete 12 topics`.
    pub fn of_topic(self, action: &str, topic: impl Into<StrBytes>) -> Self {
        Self { action: action.to_owned(), topic: Some((topic.into(), None)), ..self }
    }

    pub fn of_partition(self, action: &str, topic: &StrBytes, index: i32) -> Self {
        Self { action: action.to_owned(), topic: Some((topic.clone(), Some(PartitionIndex(index)))), ..self }
    }

    pub fn of_group(self, group: &StrBytes) -> Self {
        Self { group: Some(group.clone()), ..self }
    }

    pub fn of_broker(self, id: i32) -> Self {
        Self { broker: Some(BrokerId(id)), ..self }
    }

    /// Replaces the event's text.
    pub fn worded(self, action: String) -> Self {
        Self { action, ..self }
    }

    pub fn without_event(self) -> Self {
        Self { kind: None, ..self }
    }

    /// For a change whose handler records its success, with the earlier values.
    pub fn without_event_on_success(self) -> Self {
        if self.error_code == ErrorCode::None.code() { self.without_event() } else { self }
    }

    /// Only a change that has succeeded keeps values, because a rejected one may be a password under a wrong name.
    pub fn with_value(mut self, name: impl Display, before: Option<String>, after: Option<String>) -> Self {
        if self.error_code == ErrorCode::None.code() {
            self.values.push(Value { name: name.to_string(), before, after });
        }
        self
    }

    pub(super) fn before_and_after(&self) -> [Option<String>; 2] {
        before_and_after(self.values.iter())
    }

    fn event(&self, topics: &Topics<'_>, values: &[&Value]) -> Option<Event> {
        let mut kind = self.kind?;
        let mut message = self.action.clone();
        let mut outcome = "OK";
        match topics.first_key_value() {
            Some((name, _)) if topics.len() == 1 => message += &format!(" topic {name:.249}"),
            Some(_) => message += &format!(" {} topics", topics.len()),
            None => {}
        }
        if self.error_code != ErrorCode::None.code() {
            outcome = error_name(self.error_code);
            kind = if kind.shows_configs { CHANGE_FAILED.showing_configs() } else { CHANGE_FAILED };
            let is_open = self.error_code == ErrorCode::RequestTimedOut.code();
            message += &format!(" failed with {outcome}{}", if is_open { ", and may still take effect" } else { "" });
        }
        let changes = Vec::from_iter(values.iter().filter_map(|value| value.text())).join(", ");
        if !changes.is_empty() {
            message += &format!(" ({changes})");
        }
        let mut event = Event::new(kind, message).with_brokers(self.broker).with_detail("outcome", outcome);
        event.group = self.group.as_ref().map(ToString::to_string);
        event.topics = topics.iter().map(|(name, partitions)| ((*name).to_owned(), partitions.clone())).collect();
        let [before, after] = before_and_after(values.iter().copied());
        event.details.extend(before.map(|list| ("before", list)).into_iter().chain(after.map(|list| ("after", list))));
        Some(event)
    }
}

impl Value {
    fn text(&self) -> Option<String> {
        let Self { name, before, after } = self;
        let text = match (before, after) {
            (Some(before), Some(after)) => format!("{name} {before} -> {after}"),
            (Some(before), None) => format!("{name} was {before}"),
            (None, after) => format!("{name} {}", after.as_ref()?),
        };
        let words = Vec::from_iter(before.iter().chain(after).filter_map(|value| value.split(' ').next()));
        let duration = |word: &str| word.parse().ok().filter(|ms| WORDED_MS.contains(ms)).map(rounded_duration);
        if !name.ends_with(".ms") || words.iter().all(|word| duration(word).is_none()) {
            return Some(text);
        }
        let durations = Vec::from_iter(words.into_iter().map(|word| duration(word).unwrap_or_else(|| word.to_owned())));
        Some(format!("{text} ({})", durations.join(" -> ")))
    }
}

/// Lists such as `retention.ms=60000, segment.ms=1000`.
fn before_and_after<'a>(values: impl Iterator<Item = &'a Value> + Clone) -> [Option<String>; 2] {
    let list = |side: fn(&Value) -> &Option<String>| {
        let entries = values.clone().filter_map(|value| Some(format!("{}={}", value.name, side(value).as_ref()?)));
        Some(Vec::from_iter(entries).join(", ")).filter(|list| !list.is_empty())
    };
    [list(|value| &value.before), list(|value| &value.after)]
}

/// The events of one request, without its sender. Topics with the same change share an event.
pub(super) fn events(changes: &[Change]) -> Vec<Event> {
    let mut events = vec![];
    let mut by_topic = BTreeMap::new();
    for change in changes.iter().filter(|it| ROUTINE_ERRORS.iter().all(|error| error.code() != it.error_code)) {
        let (Some(kind), Some((topic, partition))) = (change.kind, &change.topic) else {
            events.extend(change.event(&Topics::new(), &Vec::from_iter(&change.values)));
            continue;
        };
        let sort = (kind.name, change.action.as_str(), change.error_code);
        let (_, partitions, values) = by_topic.entry((sort, topic.as_str())).or_insert((change, vec![], vec![]));
        partitions.extend(*partition);
        values.extend(&change.values);
    }
    let mut by_values = BTreeMap::new();
    let mut rest = BTreeMap::new();
    for ((sort, topic), (change, partitions, values)) in by_topic {
        let key: (_, Vec<&Value>) = (sort, values);
        let (_, topics) = if by_values.len() < MAX_EVENTS_WITH_VALUES || by_values.contains_key(&key) {
            by_values.entry(key).or_insert((change, Topics::new()))
        } else {
            rest.entry(sort).or_insert((change, Topics::new()))
        };
        topics.insert(topic, partitions);
    }
    events.extend(by_values.iter().filter_map(|((_, values), (change, topics))| change.event(topics, values)));
    for mut event in rest.values().filter_map(|(change, topics)| change.event(topics, &[])) {
        event.message += " (too many different values to keep)";
        events.push(event);
    }
    // The configs of a created or deleted topic follow its own event.
    events.sort_by_key(|event| event.kind.shows_configs);
    events
}

const fn kind(name: &'static str) -> EventKind {
    EventKind::info(name, Category::Change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expansion(topic: usize, before: usize, error: ErrorCode) -> Change {
        let change = Change::new(PARTITIONS_ADDED, String::new(), error.code());
        let before = Some(before.to_string());
        let after = Some("5000".to_owned());
        change.of_topic("expand", format!("t{topic}").as_str()).with_value("partitions", before, after)
    }

    fn messages(changes: impl IntoIterator<Item = Change>) -> Vec<String> {
        events(&Vec::from_iter(changes)).into_iter().map(|event| event.message).collect()
    }

    #[test]
    fn topics_with_the_same_change_share_an_event() {
        let changes = (0..1000).map(|topic| expansion(topic, if topic == 7 { 2 } else { 1 }, ErrorCode::None));
        let expected = ["expand 999 topics (partitions 1 -> 5000)", "expand topic t7 (partitions 2 -> 5000)"];
        assert_eq!(messages(changes), expected);
        let distinct = messages((0..1000).map(|topic| expansion(topic, topic, ErrorCode::None)));
        assert_eq!(distinct[MAX_EVENTS_WITH_VALUES..], ["expand 950 topics (too many different values to keep)"]);
    }

    #[test]
    fn a_failure_has_no_values_and_a_routine_one_no_event() {
        let changes = [expansion(1, 1, ErrorCode::InvalidRequest), expansion(2, 1, ErrorCode::TopicAlreadyExists)];
        assert_eq!(messages(changes), ["expand topic t1 failed with INVALID_REQUEST"]);
    }
}
