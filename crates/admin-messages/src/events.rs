//! The events that a node has recorded, as it stores and sends them. The node words them, so that an older tool shows
//! new kinds too.

mod topics;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vltava_types::event::{Category, Event};

use crate::rpc::Service;
pub use topics::Topics;

/// Open to everyone. A broker leaves out what the user may not describe.
pub const EVENTS: Service = Service::new(0x5645, "this node records no events");

const MAX_MESSAGE_BYTES: usize = 2048;
const MAX_DETAIL_BYTES: usize = 4096;
const MAX_NAME_BYTES: usize = 1024;

/// Returns a [`Page`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The node to relay the request to. Without one, the broker answers for itself.
    pub node: Option<i32>,
    pub filter: Filter,
    /// Only events with a higher sequence number.
    pub after: u64,
    /// Only events with a lower sequence number.
    pub before: Option<u64>,
    pub limit: usize,
    /// Whether a client's repeated failure is one event, whose message counts the repeats.
    pub folds_repeats: bool,
}

/// An event must meet all conditions that are set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    pub since_ms: Option<i64>,
    pub until_ms: Option<i64>,
    pub topic: Option<String>,
    pub group: Option<String>,
    pub broker: Option<i32>,
    /// Names of kinds or categories, of which one must match.
    pub kinds: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    /// The newest first.
    pub events: Vec<Record>,
    /// [`Request::before`] of the next page, if there is one.
    pub next: Option<u64>,
    /// The node's highest sequence number.
    pub latest: u64,
    /// By category, the time of the latest event that was dropped for its age.
    pub dropped_until_ms: BTreeMap<String, i64>,
    /// All brokers and voters that the answering broker knows of, also those that are down.
    pub nodes: Vec<i32>,
}

/// An [`Event`] of bounded size. Its message and details have no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Grows with each event of the node, also across restarts.
    pub sequence: u64,
    pub time_ms: i64,
    pub node: i32,
    pub kind: String,
    pub category: String,
    pub is_warning: bool,
    pub shows_configs: bool,
    pub message: String,
    pub brokers: Vec<i32>,
    pub topics: Topics,
    /// How many more topics it concerns than `topics` can hold.
    pub omitted_topics: usize,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    pub details: BTreeMap<String, String>,
    /// How many events of the same subject were left out just before this one.
    pub omitted_before: u64,
}

impl Record {
    /// It has no sequence number yet.
    #[must_use]
    pub fn new(event: &Event, node: i32, time_ms: i64) -> Self {
        let (topics, omitted_topics) = Topics::new(&event.topics);
        let text = |text: &str, limit| truncated(&printable(&truncated(text, limit)), limit);
        let details = event.details.iter().map(|(name, value)| ((*name).to_owned(), text(value, MAX_DETAIL_BYTES)));
        Self {
            sequence: 0,
            time_ms,
            node,
            kind: event.kind.name.to_owned(),
            category: category_name(event.kind.category).to_owned(),
            is_warning: event.kind.is_warning,
            shows_configs: event.kind.shows_configs,
            message: text(&event.message, MAX_MESSAGE_BYTES),
            brokers: event.brokers.iter().map(|id| id.value()).collect(),
            topics,
            omitted_topics,
            group: event.group.as_deref().map(|name| truncated(name, MAX_NAME_BYTES)),
            transactional_id: event.transactional_id.as_deref().map(|name| truncated(name, MAX_NAME_BYTES)),
            details: details.collect(),
            omitted_before: 0,
        }
    }

    /// An estimate of its bytes in memory.
    #[must_use]
    pub fn size(&self) -> usize {
        let names = self.group.iter().chain(&self.transactional_id).map(String::len);
        let details = self.details.iter().map(|(name, value)| 64 + name.len() + value.len());
        512 + self.message.len() + self.topics.size() + names.chain(details).sum::<usize>()
    }

    /// The message, followed by the subjects that it does not name.
    #[must_use]
    pub fn text(&self) -> String {
        const SHOWN_TOPICS: usize = 3;
        let is_named = |name: &str| self.message.split([' ', ',', ':', ';', '(', ')', '"']).any(|word| word == name);
        let mut subjects = vec![];
        for (kind, name) in [("group", &self.group), ("transactional id", &self.transactional_id)] {
            subjects.extend(name.iter().filter(|name| !is_named(name)).map(|name| format!("{kind} {name}")));
        }
        let mut topics = self.topics.iter();
        for (name, partitions) in topics.by_ref().take(SHOWN_TOPICS) {
            if !partitions.is_empty() {
                subjects.push(format!("{} of topic {name}", some_partitions(partitions)));
            } else if !is_named(&name) {
                subjects.push(format!("topic {name}"));
            }
        }
        match (topics.count(), self.omitted_topics) {
            (0, 0) => {}
            (1, 0) => subjects.push("1 more topic".to_owned()),
            (more, 0) => subjects.push(format!("{more} more topics")),
            (more, omitted) => subjects.push(format!("{more} more topics, and {omitted} whose names were not kept")),
        }
        let subjects = if subjects.is_empty() { String::new() } else { format!(" [{}]", subjects.join("; ")) };
        printable(&format!("{}{subjects}", self.message))
    }
}

impl Filter {
    #[must_use]
    pub fn matches(&self, record: &Record) -> bool {
        self.since_ms.is_none_or(|since| since <= record.time_ms)
            && self.until_ms.is_none_or(|until| record.time_ms <= until)
            && self.broker.is_none_or(|id| record.brokers.contains(&id))
            && (self.group.is_none() || self.group == record.group)
            && (self.kinds.is_empty() || self.kinds.contains(&record.kind) || self.kinds.contains(&record.category))
            && self.topic.as_ref().is_none_or(|topic| record.topics.iter().any(|(name, _)| name == *topic))
    }
}

#[must_use]
pub const fn category_name(category: Category) -> &'static str {
    match category {
        Category::Cluster => "cluster",
        Category::Group => "group",
        Category::Transaction => "transaction",
        Category::Change => "change",
        Category::Client => "client",
        _ => "other",
    }
}

/// Whether the character controls a terminal, breaks a line or reorders it.
#[must_use]
pub fn is_unprintable(character: char) -> bool {
    let is_directional_mark = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}');
    character.is_control()
        || is_directional_mark
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes every character that [`is_unprintable`].
#[must_use]
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

/// Such as `1.5 min`.
#[must_use]
pub fn rounded_duration(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)];
    let (unit, length_ms) = units.into_iter().find(|(_, length_ms)| *length_ms <= ms).unwrap_or(("ms", 1));
    format!("{} {unit}", (ms as f64 * 10.0 / length_ms as f64).round() / 10.0)
}

/// A long list of ranges becomes a count.
fn some_partitions(ranges: &str) -> String {
    const MAX_LISTED_BYTES: usize = 24;
    let count = |range: &str| {
        let (first, last) = range.split_once('-')?;
        last.parse::<u64>().ok()?.checked_sub(first.parse().ok()?)?.checked_add(1)
    };
    match ranges.split(',').map(|range| count(range).unwrap_or(1)).fold(0, u64::saturating_add) {
        1 => format!("partition {ranges}"),
        _ if ranges.len() <= MAX_LISTED_BYTES => format!("partitions {ranges}"),
        count => format!("{count} partitions"),
    }
}

/// A longer text ends in an ellipsis.
fn truncated(text: &str, max_bytes: usize) -> String {
    let kept = &text[..text.floor_char_boundary(max_bytes)];
    if kept.len() < text.len() { format!("{kept}…") } else { kept.to_owned() }
}

#[cfg(test)]
mod tests {
    use vltava_types::PartitionIndex;
    use vltava_types::event::EventKind;

    use super::*;

    const KIND: EventKind = EventKind::info("tested", Category::Group);

    #[test]
    fn a_clients_strings_stay_bounded_text() {
        let event = Event::new(KIND, "a\u{1b}[2J\nb".to_owned()).with_group("\u{9b}g");
        assert_eq!(Record::new(&event, 1, 0).text(), r"a\u{1b}[2J\nb [group \u{9b}g]");
        let record = Record::new(&Event::new(KIND, "\n".repeat(100_000)), 1, 0);
        assert_eq!(record.message.len(), MAX_MESSAGE_BYTES + "…".len());
    }

    #[test]
    fn the_text_adds_few_partitions_by_number_and_many_by_count() {
        let text = |partitions: &[i32]| {
            let partitions = partitions.iter().copied().map(PartitionIndex);
            Record::new(&Event::new(KIND, "m (topic t)".to_owned()).with_topic("t", partitions), 1, 0).text()
        };
        assert_eq!(text(&[]), "m (topic t)");
        assert_eq!(text(&[0]), "m (topic t) [partition 0 of topic t]");
        assert_eq!(text(&[0, 1, 2, 7]), "m (topic t) [partitions 0-2,7 of topic t]");
        assert_eq!(text(&Vec::from_iter((0..90).filter(|it| it % 3 > 0))), "m (topic t) [60 partitions of topic t]");
    }

    #[test]
    fn an_event_about_5000_topics_is_small_and_found_by_each() {
        let topics = (0..5000).map(|number| format!("company.orders.region-{number}"));
        let event = topics.fold(Event::new(KIND, "m".to_owned()), |it, name| it.with_topic(&name, [PartitionIndex(0)]));
        let record = Record::new(&event, 1, 0);
        assert!(record.size() < 40_000, "{}", record.size());
        let finds = |topic: &str| Filter { topic: Some(topic.to_owned()), ..Filter::default() }.matches(&record);
        assert!(finds("company.orders.region-4999"));
        assert!(!finds("company.orders.region-5000"));
        assert!(record.text().ends_with("; 4997 more topics]"), "{}", record.text());
    }
}
