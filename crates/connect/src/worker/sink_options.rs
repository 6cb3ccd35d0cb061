//! The settings that the worker reads from a sink connector's config.

use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use super::dead_letters::DeadLetterOptions;

pub(super) struct SinkOptions {
    pub(super) subscription: Subscription,
    pub(super) dead_letters: Option<DeadLetterOptions>,
}

pub(super) enum Subscription {
    Topics(Vec<String>),
    Pattern(vltava_pattern::Pattern),
}

impl SinkOptions {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("topics", Kind::List, "The topics to consume."),
        Setting::optional("topics.regex", Kind::String, "Matches the topics to consume."),
        Setting::optional(DeadLetterOptions::TOPIC, Kind::String, "Receives invalid records unchanged."),
        Setting::with_default(DeadLetterOptions::REPLICATION_FACTOR, Kind::Long, "-1", "By default, the broker's."),
        Setting::with_default(DeadLetterOptions::HEADERS, Kind::Boolean, "false", "Adds __connect.errors.* headers."),
    ];

    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let topics = config.list("topics");
        let subscription = match (topics.is_empty(), config.get("topics.regex")) {
            (false, None) => Subscription::Topics(topics),
            (true, Some(_)) => Subscription::Pattern(config.java_pattern("topics.regex")?),
            _ => return Err(config.error("topics", "Must configure exactly one of topics and topics.regex".to_owned())),
        };
        let is_consumed = |topic: &str| match &subscription {
            Subscription::Topics(topics) => topics.iter().any(|listed| listed == topic),
            Subscription::Pattern(pattern) => pattern.is_match(topic),
        };
        if config.get(DeadLetterOptions::TOPIC).is_some_and(is_consumed) {
            return Err(config.invalid(DeadLetterOptions::TOPIC, "the connector also consumes this topic"));
        }
        Ok(Self { subscription, dead_letters: DeadLetterOptions::new(config)? })
    }
}
