//! The settings that only a distributed worker has.

use std::time::Duration;

use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use crate::worker::storage_topic::StorageTopic;

const NO_WORKER_REQUESTS: &str = "workers send each other only their clients' requests";

pub(in crate::worker) const SETTINGS: &[Setting] = &[
    Setting::required("group.id", Kind::String, "The workers' group."),
    Setting::required("config.storage.topic", Kind::String, "Holds the connectors' settings."),
    Setting::required("offset.storage.topic", Kind::String, "Holds the source offsets."),
    Setting::required("status.storage.topic", Kind::String, "Holds the connectors' statuses."),
    Setting::with_default("config.storage.partitions", Kind::Long, "1", "Always 1."),
    Setting::with_default("offset.storage.partitions", Kind::Long, "25", "The partitions of a new offset topic."),
    Setting::with_default("status.storage.partitions", Kind::Long, "5", "The partitions of a new status topic."),
    Setting::with_default("config.storage.replication.factor", Kind::Long, "3", "The replicas of a new config topic."),
    Setting::with_default("offset.storage.replication.factor", Kind::Long, "3", "The replicas of a new offset topic."),
    Setting::with_default("status.storage.replication.factor", Kind::Long, "3", "The replicas of a new status topic."),
    Setting::optional("config.storage.*", Kind::String, "The configs of a new config topic."),
    Setting::optional("offset.storage.*", Kind::String, "The configs of a new offset topic."),
    Setting::optional("status.storage.*", Kind::String, "The configs of a new status topic."),
    Setting::with_default("session.timeout.ms", Kind::Long, "10000", "How soon a silent worker loses its tasks."),
    Setting::with_default("heartbeat.interval.ms", Kind::Long, "3000", "How often the worker sends a heartbeat."),
    Setting::with_default("rebalance.timeout.ms", Kind::Long, "60000", "How long the group waits for a worker."),
    Setting::with_default(
        "scheduled.rebalance.max.delay.ms",
        Kind::Long,
        "300000",
        "How long a lost worker's tasks wait for its return.",
    ),
    Setting::with_default("worker.sync.timeout.ms", Kind::Long, "3000", "How long a read waits for new configs."),
    Setting::optional("request.timeout.ms", Kind::Long, "For the worker's own clients."),
    Setting::optional("client.id", Kind::String, "For the worker's own clients."),
    Setting::superseded("offset.storage.file.filename", "a distributed worker keeps its offsets in a topic"),
    Setting::superseded("connect.protocol", "rebalances are always incremental"),
    Setting::superseded("inter.worker.key.ttl.ms", NO_WORKER_REQUESTS),
    Setting::superseded("inter.worker.signature.algorithm", NO_WORKER_REQUESTS),
    Setting::superseded("topic.tracking.enable", "a connector's topics are always listed"),
];

#[derive(Clone)]
pub(in crate::worker) struct GroupConfig {
    pub(in crate::worker) config_topic: StorageTopic,
    pub(in crate::worker) offset_topic: StorageTopic,
    pub(in crate::worker) status_topic: StorageTopic,
    pub(super) session_timeout: Duration,
    pub(super) heartbeat_interval: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) max_rebalance_delay: Duration,
    pub(super) sync_timeout: Duration,
}

impl GroupConfig {
    pub(in crate::worker) fn new(worker: &Config) -> Result<Self, ConfigError> {
        let group = Self {
            config_topic: StorageTopic { partitions: 1, ..topic(worker, "config.storage.")? },
            offset_topic: topic(worker, "offset.storage.")?,
            status_topic: topic(worker, "status.storage.")?,
            session_timeout: worker.millis("session.timeout.ms", 1)?,
            heartbeat_interval: worker.millis("heartbeat.interval.ms", 1)?,
            rebalance_timeout: worker.millis("rebalance.timeout.ms", 1)?,
            max_rebalance_delay: worker.millis("scheduled.rebalance.max.delay.ms", 0)?,
            sync_timeout: worker.millis("worker.sync.timeout.ms", 0)?,
        };
        if group.session_timeout <= group.heartbeat_interval {
            return Err(worker.invalid("heartbeat.interval.ms", "it must be less than session.timeout.ms"));
        }
        let topics = group.topics();
        for (index, topic) in topics.iter().enumerate() {
            if let Some(other) = topics[..index].iter().find(|other| other.name == topic.name) {
                let problem = format!("{}topic names the same topic", other.prefix);
                return Err(worker.invalid(&format!("{}topic", topic.prefix), problem));
            }
        }
        Ok(group)
    }

    pub(super) const fn topics(&self) -> [&StorageTopic; 3] {
        [&self.config_topic, &self.offset_topic, &self.status_topic]
    }
}

/// As in Kafka, the other settings with the prefix are configs of the topic.
fn topic(worker: &Config, prefix: &'static str) -> Result<StorageTopic, ConfigError> {
    let mut topic = StorageTopic::new(worker, prefix)?;
    for (name, value) in worker.section(prefix).values() {
        if !["topic", "partitions", "replication.factor", "file.filename"].contains(&name.as_str()) {
            topic.configs.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    Ok(topic)
}
