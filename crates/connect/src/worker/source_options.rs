//! The settings that every source has.

use std::time::Duration;

use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use super::WorkerConfig;
use super::clients::Clients;
use super::topic_creation::TopicCreation;

const OFFSET_TOPIC: &str = "offsets.storage.topic";

pub(super) struct SourceOptions {
    pub(super) commit_interval: Duration,
    pub(super) topic_creation: TopicCreation,
    /// A topic whose offsets take precedence over those in the worker's store.
    pub(super) offset_topic: Option<String>,
}

impl SourceOptions {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::with_default(
            "exactly.once.support",
            Kind::String,
            "requested",
            "With required, the worker must use transactions.",
        ),
        Setting::with_default(
            "transaction.boundary",
            Kind::String,
            "poll",
            "When a transaction commits: poll or interval.",
        ),
        Setting::optional(
            "transaction.boundary.interval.ms",
            Kind::Long,
            "By default, the worker's offset.flush.interval.ms.",
        ),
        Setting::optional(
            TopicCreation::GROUPS,
            Kind::List,
            "The groups of topics with their own topic.creation settings.",
        ),
        Setting::optional(OFFSET_TOPIC, Kind::String, "In distributed mode, an offset topic of the connector's own."),
        Setting::superseded("errors.deadletterqueue.topic.name", "only sinks have a dead-letter topic"),
    ];

    pub(super) fn new(config: &Config, worker: &WorkerConfig, clients: &Clients) -> Result<Self, ConfigError> {
        const INTERVAL: &str = "transaction.boundary.interval.ms";
        let is_transactional = worker.is_exactly_once;
        if config.choice("exactly.once.support", &[("requested", false), ("required", true)])? && !is_transactional {
            return Err(
                config.invalid("exactly.once.support", "the worker must set exactly.once.source.support=enabled")
            );
        }
        if worker.group.is_some() && !is_transactional && !clients.producer.enable_idempotence {
            let risk = "is off, so a paused worker's old records can follow those of its successor; use acks=all";
            config.note("the producer's idempotence", risk);
        }
        let is_per_poll = config.choice("transaction.boundary", &[("poll", true), ("interval", false)])?;
        let commit_interval = match config.get(INTERVAL) {
            _ if is_transactional && is_per_poll => Duration::ZERO,
            Some(_) if is_transactional => config.millis(INTERVAL, 0)?,
            _ => worker.flush_interval,
        };
        if is_transactional && commit_interval >= clients.transaction_timeout {
            let problem = format!("{INTERVAL} must be less than the producer's transaction.timeout.ms");
            return Err(config.invalid("transaction.boundary", problem));
        }
        let topic_creation = if worker.creates_topics {
            TopicCreation::new(config)?
        } else {
            let ignored = config.section("topic.creation.");
            ignored.values().keys().for_each(|name| ignored.warn(name, "the worker sets topic.creation.enable=false"));
            TopicCreation::default()
        };
        let own_topic = config.get(OFFSET_TOPIC);
        let workers_topic = &*worker.offset_topic.name;
        let offset_topic = if worker.group.is_some() {
            own_topic.filter(|topic| *topic != workers_topic)
        } else {
            own_topic.inspect(|_| config.warn(OFFSET_TOPIC, "the offsets are stored where the worker's settings say"));
            is_transactional.then_some(workers_topic)
        };
        if let Some(group) = &worker.group
            && offset_topic
                .is_some_and(|topic| [&group.config_topic, &group.status_topic].iter().any(|it| it.name == topic))
        {
            return Err(config.invalid(OFFSET_TOPIC, "the workers keep their configs or statuses in that topic"));
        }
        Ok(Self { commit_interval, topic_creation, offset_topic: offset_topic.map(str::to_owned) })
    }
}
