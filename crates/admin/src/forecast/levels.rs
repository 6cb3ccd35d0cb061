//! The effective values of configs, before and after a change of a topic's, a broker's or the cluster's own values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_metadata::configs::{ConfigSource, broker_config, split_list, topic_config};
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::Change;
use crate::apply::HIDDEN;

const TOPIC: i8 = ConfigSource::DynamicTopic.code();
const BROKER: i8 = ConfigSource::DynamicBroker.code();
const CLUSTER: i8 = ConfigSource::DynamicDefaultBroker.code();
const DEFAULT: i8 = ConfigSource::Default.code();

/// Holds the values that Kafka describes without saying which broker config they come from.
const UNEXPLAINED: i8 = DEFAULT + 1;

/// The configs that decide what a topic or the object store keeps.
const KEEPING: [&str; 9] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "local.retention.ms",
    "local.retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "remote.storage.enable",
    GRACE_PERIOD,
];

/// The topic configs that a forecast judges.
pub(super) const TOPIC_KEYS: [&str; 8] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "remote.storage.enable",
    "min.insync.replicas",
    "max.message.bytes",
];

pub(super) const CONNECTION_KEYS: [&str; 3] =
    ["max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides"];
pub(super) const GRACE_PERIOD: &str = "vltava.remote.storage.deletion.grace.ms";
pub(super) const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";

/// Every name under which a topic or a broker sets one of the configs above. None of them is a secret.
pub(super) static NAMES: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let keys = KEEPING.into_iter().chain(TOPIC_KEYS).chain(CONNECTION_KEYS).chain([CHECK_INTERVAL]);
    keys.flat_map(|key| [names(key, TOPIC), names(key, BROKER)].concat()).map(|(name, _)| name).collect()
});

/// The values that apply to one topic or broker, by their source and name. The lowest source takes precedence.
#[derive(Clone, Debug, Default)]
pub struct Levels(BTreeMap<i8, BTreeMap<String, String>>);

#[derive(Clone, Default)]
pub(super) struct Configs {
    pub topics: BTreeMap<String, Levels>,
    pub brokers: BTreeMap<i32, Levels>,
}

impl Levels {
    /// From a description with synonyms. It also keeps every dynamic value, for an undo.
    pub(crate) fn of(entries: &[DescribeConfigsResourceResult]) -> Self {
        let mut levels = Self::default();
        let is_dynamic = |source: i8| (TOPIC..=CLUSTER).contains(&source);
        for entry in entries.iter().filter(|it| NAMES.contains(it.name.as_str()) || is_dynamic(it.config_source)) {
            let hidden = entry.is_sensitive.then_some(HIDDEN);
            for synonym in &entry.synonyms {
                levels.set(synonym.source, synonym.name.as_str(), hidden.or(synonym.value.as_deref()));
            }
            if entry.synonyms.is_empty() {
                let source = if entry.config_source == TOPIC { TOPIC } else { UNEXPLAINED };
                levels.set(source, entry.name.as_str(), hidden.or(entry.value.as_deref()));
            }
        }
        levels
    }

    /// Those of a broker without its own values.
    pub(crate) fn for_all_brokers(mut self) -> Self {
        self.0.remove(&BROKER);
        self
    }

    pub(crate) fn set(&mut self, source: i8, name: &str, value: Option<&str>) {
        let values = self.0.entry(source).or_default();
        match value {
            Some(value) => values.insert(name.to_owned(), value.trim().to_owned()),
            None => values.remove(name),
        };
    }

    /// How changes at a source make topics keep less, whether or not they have such records now.
    pub(crate) fn shortening(&self, source: i8, changes: &[ConfigChange]) -> Option<String> {
        let mut after = self.clone();
        after.change(source, changes);
        KEEPING.into_iter().find_map(|key| {
            let name = &change_of(key, source, changes)?.name;
            match key {
                "cleanup.policy" => (self.policies() != after.policies()).then(|| format!("changes {name}")),
                "remote.storage.enable" => (self.is_on(key) && !after.is_on(key)).then(|| format!("turns off {name}")),
                // The broker refuses a value that is no number, with a better message.
                _ => (after.extent(key)? < self.extent(key)?).then(|| format!("shortens {name}")),
            }
        })
    }

    /// A topic config is in its own unit, whichever broker config it comes from.
    pub(super) fn value(&self, key: &'static str) -> Option<String> {
        for (source, values) in &self.0 {
            for (name, scale) in names(key, *source) {
                let Some(value) = values.get(name) else { continue };
                let scaled = value.parse::<i64>().map(|number| number.saturating_mul(scale).to_string());
                return Some(scaled.unwrap_or_else(|_| value.clone()));
            }
        }
        topic_config(key).or_else(|| broker_config(key))?.default.map(str::to_owned)
    }

    pub(super) fn number(&self, key: &'static str) -> Option<i64> {
        self.value(key)?.parse().ok()
    }

    fn is_on(&self, key: &'static str) -> bool {
        self.value(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn policies(&self) -> BTreeSet<String> {
        split_list(&self.value("cleanup.policy").unwrap_or_default()).into_iter().collect()
    }

    /// How much a limit keeps. A negative one keeps everything, except that a local one of -2 is the total limit.
    fn extent(&self, key: &'static str) -> Option<u64> {
        match (self.number(key)?, key.strip_prefix("local.")) {
            (-2, Some(total)) => self.extent(total),
            (limit, _) => Some(u64::try_from(limit).unwrap_or(u64::MAX)),
        }
    }

    fn change(&mut self, source: i8, changes: &[ConfigChange]) {
        for change in changes.iter().filter(|change| NAMES.contains(change.name.as_str())) {
            self.set(source, &change.name, change.value.as_deref());
        }
    }
}

impl Configs {
    pub fn after(&self, changes: &[Change]) -> Self {
        let mut after = self.clone();
        for change in changes {
            let Change::Configs { kind, name, changes } = change else { continue };
            let Some(source) = source(*kind, name) else { continue };
            let affected = match source {
                TOPIC => Vec::from_iter(after.topics.get_mut(name)),
                BROKER => Vec::from_iter(name.parse().ok().and_then(|id: i32| after.brokers.get_mut(&id))),
                _ => after.topics.values_mut().chain(after.brokers.values_mut()).collect(),
            };
            affected.into_iter().for_each(|levels| levels.change(source, changes));
        }
        after
    }

    /// A topic's configs on one broker. If that broker's are unknown, the one that described the topic stands for it.
    pub fn on_broker(&self, topic: &str, broker: i32) -> Option<Levels> {
        let mut levels = self.topics.get(topic)?.clone();
        if let Some(broker) = self.brokers.get(&broker) {
            levels.0.retain(|source, _| !(BROKER..=DEFAULT).contains(source));
            levels.0.extend(broker.0.range(BROKER..=DEFAULT).map(|(source, values)| (*source, values.clone())));
        }
        Some(levels)
    }

    /// The values that a topic, a broker or the cluster has of its own. `None` if they are unknown.
    pub fn own(&self, kind: ConfigResourceType, name: &str) -> Option<BTreeMap<String, String>> {
        let source = source(kind, name)?;
        Some(self.levels(source, name)?.0.get(&source).cloned().unwrap_or_default())
    }

    /// What `apply` calls destructive in these changes.
    pub fn danger(&self, kind: ConfigResourceType, name: &str, changes: &[ConfigChange]) -> Option<String> {
        self.shortening(kind, name, changes).or_else(|| removal(source(kind, name)?, changes))
    }

    /// As [`Levels::shortening`]. A value that is unknown may have kept everything.
    pub fn shortening(&self, kind: ConfigResourceType, name: &str, changes: &[ConfigChange]) -> Option<String> {
        let source = source(kind, name)?;
        match self.levels(source, name) {
            Some(levels) if source == CLUSTER => levels.clone().for_all_brokers().shortening(source, changes),
            Some(levels) => levels.shortening(source, changes),
            None => {
                let mut changed = KEEPING.into_iter().filter_map(|key| change_of(key, source, changes));
                let limited = changed.find(|change| !matches!(change.value.as_deref(), Some("-1" | "true")))?;
                Some(format!("replaces {}", limited.name))
            }
        }
    }

    /// The first broker's stand for the cluster's.
    fn levels(&self, source: i8, name: &str) -> Option<&Levels> {
        match source {
            TOPIC => self.topics.get(name),
            BROKER => self.brokers.get(&name.parse::<i32>().ok()?),
            _ => self.brokers.values().next(),
        }
    }
}

/// Names a config that the changes remove from anything but a topic.
pub(crate) fn removal(source: i8, changes: &[ConfigChange]) -> Option<String> {
    let removed = changes.iter().find(|change| source != TOPIC && change.value.is_none())?;
    Some(format!("deletes {}", removed.name))
}

/// The change of a config, under the first of its names that changes.
fn change_of<'a>(key: &'static str, source: i8, changes: &'a [ConfigChange]) -> Option<&'a ConfigChange> {
    names(key, source).into_iter().find_map(|(name, _)| changes.iter().find(|change| change.name == name))
}

/// Whether a change sets or removes one of these configs, under any of its names.
pub(super) fn touches(change: &Change, keys: &[&'static str]) -> bool {
    let Change::Configs { kind, name, changes } = change else { return false };
    let Some(source) = source(*kind, name) else { return false };
    let keys = keys.iter().filter(|key| source != TOPIC || topic_config(key).is_some());
    let mut names = keys.flat_map(|key| names(key, source));
    names.any(|(name, _)| changes.iter().any(|change| change.name == name))
}

fn source(kind: ConfigResourceType, name: &str) -> Option<i8> {
    match kind {
        ConfigResourceType::Topic => Some(TOPIC),
        ConfigResourceType::Broker if name.is_empty() => Some(CLUSTER),
        ConfigResourceType::Broker => Some(BROKER),
        _ => None,
    }
}

/// The names under which a source sets a config, in order of precedence. Each has the factor to the config's unit.
fn names(key: &'static str, source: i8) -> Vec<(&'static str, i64)> {
    match topic_config(key) {
        Some(config) if (BROKER..=DEFAULT).contains(&source) => {
            config.synonyms.iter().map(|synonym| (synonym.name, synonym.scale)).collect()
        }
        _ => vec![(key, 1)],
    }
}
