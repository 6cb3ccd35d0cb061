//! The settings of a topic in which workers store their state.

use vltava_connect_api::{Config, ConfigError, Properties};

/// A compacted topic of the worker's own.
#[derive(Clone)]
pub(super) struct StorageTopic {
    /// The prefix of its settings, such as `offset.storage.`.
    pub(super) prefix: &'static str,
    pub(super) name: String,
    pub(super) partitions: i32,
    pub(super) replication_factor: i16,
    pub(super) configs: Properties,
}

impl StorageTopic {
    pub(super) fn new(worker: &Config, prefix: &'static str) -> Result<Self, ConfigError> {
        let section = worker.section(prefix);
        Ok(Self {
            prefix,
            name: section.text("topic")?.to_owned(),
            partitions: section.number("partitions", -1)?,
            replication_factor: section.number("replication.factor", -1)?,
            configs: [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
        })
    }
}
