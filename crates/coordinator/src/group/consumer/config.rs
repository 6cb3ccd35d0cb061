//! The inputs of consumer groups besides requests: broker settings, group configs and topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_types::TopicId;

use super::Assignor;

/// The static broker settings of consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupConfig {
    /// `group.consumer.max.size`
    pub max_size: usize,
    /// `group.consumer.assignors`; the first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
    /// Patterns are then resolved only by heartbeats that bring a [`TopicFilter`].
    pub has_authorizer: bool,
}

impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        Self {
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration_policy: MigrationPolicy { upgrade: true, downgrade: true },
            has_authorizer: false,
        }
    }
}

/// The directions in which a group with members may change its type. An empty group always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// From classic to consumer.
    pub upgrade: bool,
    /// From consumer to classic.
    pub downgrade: bool,
}

/// The settings that a group's configs can override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTimings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// The least time between two target assignments.
    pub assignment_interval_ms: i32,
}

impl Default for GroupTimings {
    fn default() -> Self {
        Self { session_timeout_ms: 45_000, heartbeat_interval_ms: 5_000, assignment_interval_ms: 1_000 }
    }
}

/// Whether the sender of a heartbeat may describe the topic of this name.
pub type TopicFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Returns the newest snapshot.
pub type ClusterSource = Arc<dyn Fn() -> Arc<ClusterSnapshot> + Send + Sync>;

/// What consumer groups need of one metadata image.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterSnapshot {
    pub topics: Arc<Topics>,
    /// Must change whenever `topics` or the ACLs do.
    pub topics_version: i64,
    pub default_timings: GroupTimings,
    /// Of the groups that have configs.
    pub group_timings: BTreeMap<String, GroupTimings>,
}

impl ClusterSnapshot {
    pub(super) fn timings(&self, group_id: &str) -> GroupTimings {
        self.group_timings.get(group_id).copied().unwrap_or(self.default_timings)
    }
}

/// The cluster's topics, collected from triples of name, id and partition count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    by_name: BTreeMap<String, (TopicId, i32)>,
    names: BTreeMap<TopicId, String>,
}

impl Topics {
    /// A topic's id and partition count.
    pub(super) fn get(&self, name: &str) -> Option<(TopicId, i32)> {
        self.by_name.get(name).copied()
    }

    pub(super) fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.names.get(&topic_id).map(String::as_str)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }
}

impl FromIterator<(String, TopicId, i32)> for Topics {
    fn from_iter<I: IntoIterator<Item = (String, TopicId, i32)>>(topics: I) -> Self {
        let (by_name, names) =
            topics.into_iter().map(|(name, id, count)| ((name.clone(), (id, count)), (id, name))).unzip();
        Self { by_name, names }
    }
}
