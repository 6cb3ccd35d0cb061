//! Events: what happened in a cluster and why, in the one form that the log, the metrics and `vltava events` share.
//!
//! Each decider has its own type for its events, and converts it into an [`Event`]. The node thus words its events, and
//! an older tool shows new kinds too. Nothing waits for an event or depends on one.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::{BrokerId, PartitionIndex};

/// One occurrence, which may concern thousands of partitions. The receiver adds the time and the node.
///
/// Invariants:
/// - Nothing in it is a secret.
/// - Only `topics` names topics, unless there is just one. A user sees the topics that they may describe.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    pub kind: EventKind,
    /// What happened, and its cause. Lowercase and without a final full stop. It may hold any text of a client.
    pub message: String,
    /// The brokers that it concerns.
    pub brokers: Vec<BrokerId>,
    /// The topics that it concerns. Without partitions, it concerns the whole topic.
    pub topics: BTreeMap<String, Vec<PartitionIndex>>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    /// The facts of the message, for scripts.
    pub details: Vec<(&'static str, String)>,
}

/// A kind of event. Each is a constant beside its decider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventKind {
    /// Such as `broker-fenced`. Scripts and metrics use it, so it never changes.
    pub name: &'static str,
    pub category: Category,
    /// Never true of what a healthy cluster does.
    pub is_warning: bool,
    /// Whether a user needs DescribeConfigs on its subject to see it, and not only Describe.
    pub shows_configs: bool,
}

/// Each category has its own part of a node's budget for events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Category {
    /// Nodes, controllers, leaders, ISRs and moves.
    Cluster,
    /// Rebalances and missed records.
    Group,
    Transaction,
    /// What a principal has changed or deleted.
    Change,
    /// Denials, failed logins and other trouble of clients.
    Client,
}

impl EventKind {
    #[must_use]
    pub const fn info(name: &'static str, category: Category) -> Self {
        Self { name, category, is_warning: false, shows_configs: false }
    }

    #[must_use]
    pub const fn warning(name: &'static str, category: Category) -> Self {
        Self { is_warning: true, ..Self::info(name, category) }
    }

    #[must_use]
    pub const fn showing_configs(self) -> Self {
        Self { shows_configs: true, ..self }
    }
}

impl Event {
    #[must_use]
    pub const fn new(kind: EventKind, message: String) -> Self {
        Self {
            kind,
            message,
            brokers: vec![],
            topics: BTreeMap::new(),
            group: None,
            transactional_id: None,
            details: vec![],
        }
    }

    #[must_use]
    pub fn with_brokers(mut self, brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        self.brokers.extend(brokers);
        self.brokers.sort_unstable();
        self.brokers.dedup();
        self
    }

    #[must_use]
    pub fn with_topic(mut self, topic: &str, partitions: impl IntoIterator<Item = PartitionIndex>) -> Self {
        self.topics.entry(topic.to_owned()).or_default().extend(partitions);
        self
    }

    #[must_use]
    pub fn with_group(self, group: &str) -> Self {
        Self { group: Some(group.to_owned()), ..self }
    }

    #[must_use]
    pub fn with_transactional_id(self, transactional_id: &str) -> Self {
        Self { transactional_id: Some(transactional_id.to_owned()), ..self }
    }

    #[must_use]
    pub fn with_detail(mut self, name: &'static str, value: impl Display) -> Self {
        self.details.push((name, value.to_string()));
        self
    }
}
