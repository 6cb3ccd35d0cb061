//! The inputs of consumer groups besides requests: broker settings, group configs and topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use vltava_types::TopicId;

use super::Assignor;
use crate::group::StreamsConfig;
use crate::share::ShareConfig;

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

/// What consumer, share and streams groups need of one metadata image.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterSnapshot {
    pub topics: Arc<Topics>,
    /// Must change whenever `topics` or the ACLs do.
    pub topics_version: i64,
    pub default_timings: GroupTimings,
    /// Of the groups that have configs.
    pub group_timings: BTreeMap<String, GroupTimings>,
    pub default_share_config: Arc<ShareConfig>,
    /// Of the groups that have configs.
    pub share_configs: BTreeMap<String, Arc<ShareConfig>>,
    pub default_streams_config: Arc<StreamsConfig>,
    /// Of the groups that have configs.
    pub streams_configs: BTreeMap<String, Arc<StreamsConfig>>,
}

impl ClusterSnapshot {
    #[must_use]
    pub fn share_config(&self, group_id: &str) -> &Arc<ShareConfig> {
        self.share_configs.get(group_id).unwrap_or(&self.default_share_config)
    }

    pub(in crate::group) fn streams_config(&self, group_id: &str) -> &StreamsConfig {
        self.streams_configs.get(group_id).unwrap_or(&self.default_streams_config)
    }

    pub(super) fn timings(&self, group_id: &str) -> GroupTimings {
        self.group_timings.get(group_id).copied().unwrap_or(self.default_timings)
    }
}

/// The cluster's topics, collected from triples of name, id and partition count. Clones share their entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    by_name: OrdMap<String, (TopicId, i32)>,
    names: OrdMap<TopicId, String>,
}

impl Topics {
    /// Adds a topic or changes its partition count. It replaces another topic of the same name.
    pub fn insert(&mut self, name: String, topic_id: TopicId, partition_count: i32) {
        if let Some((replaced, _)) = self.by_name.insert(name.clone(), (topic_id, partition_count)) {
            self.names.remove(&replaced);
        }
        self.names.insert(topic_id, name);
    }

    /// Removes a topic, if it exists.
    pub fn remove(&mut self, topic_id: TopicId) {
        if let Some(name) = self.names.remove(&topic_id) {
            self.by_name.remove(&name);
        }
    }

    /// The names that only one of the two has.
    pub(super) fn added_or_removed<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a String> {
        before.by_name.diff(&self.by_name).filter_map(|change| match change {
            DiffItem::Add(name, _) | DiffItem::Remove(name, _) => Some(name),
            DiffItem::Update { .. } => None,
        })
    }

    /// A topic's id and partition count.
    pub(in crate::group) fn get(&self, name: &str) -> Option<(TopicId, i32)> {
        self.by_name.get(name).copied()
    }

    pub(in crate::group) fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.names.get(&topic_id).map(String::as_str)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }
}

impl FromIterator<(String, TopicId, i32)> for Topics {
    fn from_iter<I: IntoIterator<Item = (String, TopicId, i32)>>(topics: I) -> Self {
        let mut all = Self::default();
        topics.into_iter().for_each(|(name, topic_id, count)| all.insert(name, topic_id, count));
        all
    }
}
