//! How changes of configs tighten the rules of a topic's partitions.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ConfigResourceType, EARLIEST_LOCAL};

use super::facts::Facts;
use super::levels::{CHECK_INTERVAL, Configs, Levels, TOPIC_KEYS, touches};
use super::{Change, causes};
use crate::retention::Retention;

/// What a shorter retention or grace period deletes within this time counts as lost by the change.
pub const SOON_MS: i64 = 3_600_000;

/// A topic whose rules get tighter.
pub struct Tightened<'a> {
    pub name: &'a str,
    /// Its own changes, and those of the brokers' defaults.
    pub causes: Vec<usize>,
    pub by_leader: BTreeMap<i32, Tightening>,
}

/// Each field is set only if that rule gets tighter.
#[derive(Default, PartialEq, Eq)]
pub struct Tightening {
    pub age: Option<AgeLimit>,
    pub retention_bytes: Option<i64>,
    pub leaves_object_store: bool,
    pub starts_compaction: bool,
    pub compaction_lag_ms: Option<i64>,
    pub tombstone_retention_ms: Option<i64>,
    /// The old and the new value.
    pub min_insync_replicas: Option<(i64, i64)>,
    pub max_message_bytes: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AgeLimit {
    pub retention_ms: i64,
    /// How far the forecast looks ahead.
    pub horizon_ms: i64,
    pub check_interval_ms: Option<i64>,
}

pub fn tightened<'a>(changes: &[Change], facts: &'a Facts, after: &Configs) -> Vec<Tightened<'a>> {
    let mut of_brokers = vec![];
    let mut of_topics = BTreeMap::<&str, Vec<usize>>::new();
    for index in causes(changes, |change| touches(change, &TOPIC_KEYS)) {
        match &changes[index] {
            Change::Configs { kind: ConfigResourceType::Topic, name, .. } => {
                of_topics.entry(name).or_default().push(index);
            }
            _ => of_brokers.push(index),
        }
    }
    let mut found = vec![];
    for (name, topic) in &facts.topics {
        let mut by_leader = BTreeMap::new();
        for leader in BTreeSet::from_iter(topic.logs.values().map(|log| log.leader)) {
            let Some((old, new)) = facts.configs.on_broker(name, leader).zip(after.on_broker(name, leader)) else {
                continue;
            };
            let check_interval_ms = facts.configs.brokers.get(&leader).and_then(|it| it.number(CHECK_INTERVAL));
            let tightening = Tightening::between(&old, &new, check_interval_ms);
            if tightening != Tightening::default() {
                by_leader.insert(leader, tightening);
            }
        }
        if !by_leader.is_empty() {
            let own = of_topics.get(name.as_str()).into_iter().flatten();
            found.push(Tightened { name, causes: of_brokers.iter().chain(own).copied().collect(), by_leader });
        }
    }
    found
}

impl Tightening {
    fn between(before: &Levels, after: &Levels, check_interval_ms: Option<i64>) -> Self {
        let [old, new] = [before, after].map(|levels| Retention::read(|key| levels.value(key)));
        let [was_compacted, is_compacted] = [before, after].map(|levels| levels.policies().contains("compact"));
        let lowered = |key: &'static str| lower(before.number(key), after.number(key));
        let age = lower(old.ms, new.ms).map(|retention_ms| {
            // A table loses its keys, however long that takes.
            let horizon_ms = if old.is_only_compacted { retention_ms } else { retention_ms.min(SOON_MS) };
            AgeLimit { retention_ms, horizon_ms, check_interval_ms }
        });
        let min_insync_replicas = before.number("min.insync.replicas").zip(after.number("min.insync.replicas"));
        Self {
            age,
            retention_bytes: lower(old.bytes, new.bytes),
            leaves_object_store: old.is_tiered && !new.is_tiered,
            starts_compaction: is_compacted && !was_compacted,
            compaction_lag_ms: lowered("min.compaction.lag.ms").filter(|_| was_compacted && is_compacted),
            tombstone_retention_ms: lowered("delete.retention.ms").filter(|_| is_compacted),
            min_insync_replicas: min_insync_replicas.filter(|(old, new)| new > old),
            max_message_bytes: lowered("max.message.bytes"),
        }
    }

    /// The timestamps to ask ListOffsets for, besides the two ends of the log.
    pub fn lookups(&self, now_ms: i64) -> Vec<i64> {
        let times = self.age.iter().flat_map(|age| [age.due_before(now_ms), age.soon_before(now_ms)]);
        let mut lookups = Vec::from_iter(times.filter(|time| (1..now_ms).contains(time)));
        if self.leaves_object_store {
            lookups.push(EARLIEST_LOCAL);
        }
        lookups
    }
}

impl AgeLimit {
    /// Older records have expired.
    pub const fn due_before(self, now_ms: i64) -> i64 {
        now_ms - self.retention_ms
    }

    /// Older records expire within the horizon.
    pub const fn soon_before(self, now_ms: i64) -> i64 {
        self.due_before(now_ms) + self.horizon_ms
    }
}

/// The new limit, if it is valid and below the old one. `None` is no limit.
fn lower(old: Option<i64>, new: Option<i64>) -> Option<i64> {
    new.filter(|new| *new >= 0 && old.is_none_or(|old| *new < old))
}
