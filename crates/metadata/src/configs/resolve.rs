//! Resolves a config to its effective value and source.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, TopicId};

use super::define::{BrokerSynonym, ConfigDef};
use super::ignored::{Ignored, UNCLEAN_LEADER_ELECTION};
use super::source::ConfigSource;
use super::topic_config::TopicConfig;
use super::value::ConfigValue;
use super::{broker_config, topic_configs};
use crate::image::{ClusterImage, ConfigImage};
use crate::record::ConfigResource;
use crate::replica_defaults::{self, MIN_INSYNC_REPLICAS, MinInsyncOrigin};

/// All sources of config values, as one broker sees them.
#[derive(Clone, Copy, Debug)]
pub struct Configs<'a> {
    pub image: &'a ClusterImage,
    pub broker_id: BrokerId,
    /// This broker's properties file, environment and overrides.
    pub properties: &'a BTreeMap<String, String>,
}

/// A config's effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// `None` where Kafka's is null.
    pub value: Option<String>,
    pub source: ConfigSource,
}

impl<'a> Configs<'a> {
    /// All configs of a topic. An unknown topic is treated as having no overrides.
    #[must_use]
    pub fn topic(&self, topic_id: TopicId) -> TopicConfig {
        self.topic_with(self.overrides(&ConfigResource::Topic(topic_id)).unwrap_or(&ConfigImage::new()))
    }

    /// All configs of a topic with these overrides.
    #[must_use]
    pub fn topic_with(&self, overrides: &ConfigImage) -> TopicConfig {
        let mut topic = TopicConfig::from_values(|config| {
            let resolved = self.resolve_topic_config(config, overrides);
            resolved.value.and_then(|value| config.parse(&value).ok())
        });
        if self.image.is_min_insync_unset() && !overrides.contains_key(MIN_INSYNC_REPLICAS) {
            topic.min_insync_replicas = None;
        }
        topic
    }

    /// One config of a topic, such as `retention.ms`. An unset `min.insync.replicas` is that of a single replica.
    #[must_use]
    pub fn topic_value(&self, topic_id: TopicId, name: &str) -> Option<Resolved> {
        let config = topic_configs().iter().find(|config| config.name == name)?;
        let none = ConfigImage::new();
        Some(self.resolve_topic_config(config, self.overrides(&ConfigResource::Topic(topic_id)).unwrap_or(&none)))
    }

    /// One config of this broker. An unknown name resolves to the value that is set for it.
    #[must_use]
    pub fn broker_value(&self, name: &str) -> Resolved {
        match self.sources(name).next() {
            Some((value, source)) => Resolved { value: Some(value.to_owned()), source },
            None => Resolved { value: self.broker_default(name), source: ConfigSource::Default },
        }
    }

    /// The value of a broker config that is set nowhere. Tools create topics with the replication factor that they read
    /// here, so it never exceeds the number of brokers.
    pub(super) fn broker_default(&self, name: &str) -> Option<String> {
        match name {
            "default.replication.factor" => Some(self.image.default_replication_factor().to_string()),
            MIN_INSYNC_REPLICAS if self.image.is_min_insync_unset() => {
                let replication_factor = self.image.default_replication_factor().unsigned_abs().into();
                Some(replica_defaults::min_insync_replicas(replication_factor).to_string())
            }
            _ => broker_config(name)?.default.map(str::to_owned),
        }
    }

    /// A numeric config of this broker; the default if the value is invalid.
    #[must_use]
    pub fn broker_number(&self, name: &str) -> Option<i64> {
        match self.broker_parsed(name)? {
            ConfigValue::Number(number) => Some(number),
            _ => None,
        }
    }

    /// One config of this broker, typed; the default where the value is invalid.
    #[must_use]
    pub fn broker_parsed(&self, name: &str) -> Option<ConfigValue> {
        broker_config(name)?.parse_or_default(self.sources(name).next().map(|(value, _)| value))
    }

    /// One warning for each static setting that a dynamic config overrides with another value.
    #[must_use]
    pub fn override_warnings(&self) -> Vec<String> {
        let warning = |(name, given): (&String, &String)| {
            if name == MIN_INSYNC_REPLICAS && self.awaits_other_files(given) {
                return Some(format!("{name}={} takes effect once all brokers run with this value", given.trim()));
            }
            let config = broker_config(name).filter(|config| config.applies_without_restart())?;
            let winner = self.describe_broker_config(name).synonyms.into_iter().next()?;
            let entity = match winner.source {
                ConfigSource::DynamicBroker => format!("--entity-name {}", self.broker_id),
                ConfigSource::DynamicDefaultBroker => "--entity-default".to_owned(),
                _ => return None,
            };
            let stored_name = winner.name;
            let stored = winner.value?;
            let given = given.trim();
            let change = match stored_name == *name {
                true if config.parse(&stored) == config.parse(given) => return None,
                true if given.contains(',') => format!("--add-config '{name}=[{given}]'"),
                true => format!("--add-config {name}={given}"),
                false => format!("--delete-config {stored_name}"),
            };
            Some(format!(
                "{name}={given} is overridden by the cluster's stored {stored_name}={stored}; to change that, run: \
                 kafka-configs --bootstrap-server HOST:PORT --alter --entity-type brokers {entity} {change}"
            ))
        };
        self.properties.iter().filter_map(warning).collect()
    }

    /// Whether the cluster will take this `min.insync.replicas` from the files.
    fn awaits_other_files(&self, given: &str) -> bool {
        let number = |text: &str| text.trim().parse::<i32>().ok();
        let stored = self.image.config(&ConfigResource::ClusterDefault, MIN_INSYNC_REPLICAS);
        self.image.min_insync_origin == MinInsyncOrigin::Files && stored.and_then(number) < number(given)
    }

    /// The dynamic configs of this broker, and of all brokers, that are stored and have no effect.
    #[must_use]
    pub fn ignored(&self) -> Vec<(ConfigResource, &'a str, Ignored)> {
        let mut ignored = vec![];
        for resource in [ConfigResource::Broker(self.broker_id), ConfigResource::ClusterDefault] {
            for name in self.overrides(&resource).into_iter().flat_map(BTreeMap::keys) {
                ignored.extend(Ignored::of(&resource, name).map(|reason| (resource.clone(), name.as_str(), reason)));
            }
        }
        ignored
    }

    pub(super) fn resolve_topic_config(&self, config: &ConfigDef, overrides: &ConfigImage) -> Resolved {
        if let Some(value) = overrides.get(config.name) {
            return Resolved { value: Some(value.clone()), source: ConfigSource::DynamicTopic };
        }
        if config.name == MIN_INSYNC_REPLICAS && self.image.is_min_insync_unset() {
            return Resolved { value: config.default.map(str::to_owned), source: ConfigSource::Default };
        }
        // The source takes precedence over the synonym: a dynamic config overrides the file, whichever synonym it uses.
        for (source, values) in self.layers() {
            // A leader must agree with the controller on who can succeed it.
            if source == ConfigSource::DynamicBroker && config.name == UNCLEAN_LEADER_ELECTION {
                continue;
            }
            for synonym in config.synonyms {
                let value = values.get(synonym.name).filter(|value| is_valid(synonym, value));
                if let Some(value) = value {
                    return Resolved { value: Some(scaled(synonym, value)), source };
                }
            }
        }
        Resolved { value: config.default.map(str::to_owned), source: ConfigSource::Default }
    }

    /// The sources of broker configs, in order of precedence.
    pub(super) fn layers(&self) -> impl Iterator<Item = (ConfigSource, &'a BTreeMap<String, String>)> {
        [
            (ConfigSource::DynamicBroker, self.overrides(&ConfigResource::Broker(self.broker_id))),
            (ConfigSource::DynamicDefaultBroker, self.overrides(&ConfigResource::ClusterDefault)),
            (ConfigSource::StaticBroker, Some(self.properties)),
        ]
        .into_iter()
        .filter_map(|(source, values)| Some((source, values?)))
    }

    pub(super) fn overrides(&self, resource: &ConfigResource) -> Option<&'a ConfigImage> {
        self.image.configs.get(resource).map(|configs| &**configs)
    }

    fn sources(&self, name: &str) -> impl Iterator<Item = (&'a str, ConfigSource)> {
        self.layers().filter_map(move |(source, values)| Some((values.get(name)?.as_str(), source)))
    }
}

/// An empty or invalid value in the file counts as unset. Start-up has already reported it.
fn is_valid(synonym: &BrokerSynonym, value: &str) -> bool {
    broker_config(synonym.name).is_some_and(|config| config.parse(value).is_ok())
}

fn scaled(synonym: &BrokerSynonym, value: &str) -> String {
    match value.trim().parse::<i64>() {
        // Any negative time means unlimited.
        Ok(number) if number < 0 && (synonym.scale > 1 || synonym.name == "log.retention.ms") => "-1".to_owned(),
        Ok(number) if synonym.scale > 1 => number.saturating_mul(synonym.scale).to_string(),
        _ => value.to_owned(),
    }
}
