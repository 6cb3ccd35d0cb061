//! DescribeConfigs: each config's effective value, its source and its synonyms.

use vltava_types::TopicId;

use super::define::{BrokerSynonym, ConfigDef, ConfigType, DynamicScope};
use super::resolve::Configs;
use super::source::ConfigSource;
use super::{broker_config, broker_configs, group_configs, topic_configs};
use crate::image::ConfigImage;
use crate::record::ConfigResource;
use crate::replica_defaults::{self, MIN_INSYNC_REPLICAS};

/// As in Kafka, these are described only while they are set. Tools take their presence for a throttle.
const THROTTLES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// A config as DescribeConfigs shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` for null, and for every secret.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub config_type: ConfigType,
    pub is_sensitive: bool,
    pub is_read_only: bool,
    /// Every value that is set for the config or its synonyms, the effective one first.
    pub synonyms: Vec<ConfigSynonym>,
    pub documentation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// Broker configs of one meaning in several units, in order of precedence.
const BROKER_SYNONYMS: &[&[&str]] = &[
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
];

impl Configs<'_> {
    /// All configs of a topic. An unset `min.insync.replicas` is the highest of its partitions.
    #[must_use]
    pub fn describe_topic(&self, topic_id: TopicId) -> Vec<ConfigEntry> {
        let none = ConfigImage::new();
        let overrides = self.overrides(&ConfigResource::Topic(topic_id)).unwrap_or(&none);
        let partitions = self.image.topic(topic_id).into_iter().flat_map(|topic| &topic.partitions);
        let replication_factor = partitions.map(|partition| partition.replication_factor()).max().unwrap_or(1);
        self.describe_topic_with(overrides, replication_factor)
    }

    /// All configs of a topic with these overrides.
    #[must_use]
    pub fn describe_topic_with(&self, overrides: &ConfigImage, replication_factor: usize) -> Vec<ConfigEntry> {
        let describe = |config: &ConfigDef| {
            let mut resolved = self.resolve_topic_config(config, overrides);
            let mut synonyms = vec![];
            if let Some(value) = overrides.get(config.name) {
                synonyms.push(ConfigSynonym {
                    name: config.name.to_owned(),
                    value: Some(value.clone()),
                    source: ConfigSource::DynamicTopic,
                });
            }
            if config.name == MIN_INSYNC_REPLICAS && self.image.is_min_insync_unset() {
                let value = Some(replica_defaults::min_insync_replicas(replication_factor).to_string());
                synonyms.push(ConfigSynonym { name: config.name.to_owned(), value, source: ConfigSource::Default });
                resolved.value.clone_from(&synonyms[0].value);
            } else {
                synonyms.extend(self.broker_synonyms(config.synonyms.iter().map(|it: &BrokerSynonym| it.name)));
            }
            ConfigEntry {
                name: config.name.to_owned(),
                value: resolved.value,
                source: resolved.source,
                config_type: config.config_type,
                is_sensitive: false,
                is_read_only: false,
                synonyms,
                documentation: config.documentation,
            }
        };
        topic_configs()
            .iter()
            .filter(|config| !config.is_internal || overrides.contains_key(config.name))
            .map(describe)
            .collect()
    }

    /// All configs of this broker, including unknown names that are set.
    #[must_use]
    pub fn describe_broker(&self) -> Vec<ConfigEntry> {
        let known = broker_configs().iter().filter(|config| !config.is_internal).map(|config| config.name);
        let known = known.filter(|name| !THROTTLES.contains(name));
        let others = self.properties.keys().map(String::as_str);
        let dynamic = self.layers().flat_map(|(_, values)| values.keys()).map(String::as_str);
        let names: std::collections::BTreeSet<&str> = known.chain(others).chain(dynamic).collect();
        names.into_iter().map(|name| self.describe_broker_config(name)).collect()
    }

    /// The configs that are set at run time for all brokers.
    #[must_use]
    pub fn describe_cluster_default(&self) -> Vec<ConfigEntry> {
        let none = ConfigImage::new();
        let set = self.overrides(&ConfigResource::ClusterDefault).unwrap_or(&none);
        set.iter()
            .map(|(name, value)| {
                let config = broker_config(name);
                let is_sensitive = config.is_none_or(ConfigDef::is_sensitive);
                let value = (!is_sensitive).then(|| value.clone());
                let source = ConfigSource::DynamicDefaultBroker;
                let synonym = ConfigSynonym { name: name.clone(), value: value.clone(), source };
                ConfigEntry {
                    name: name.clone(),
                    value,
                    source,
                    config_type: config.map_or(ConfigType::String, |config| config.config_type),
                    is_sensitive,
                    is_read_only: false,
                    synonyms: vec![synonym],
                    documentation: config.map_or("", |config| config.documentation),
                }
            })
            .collect()
    }

    /// All configs of a group.
    #[must_use]
    pub fn describe_group(&self, group_id: &str) -> Vec<ConfigEntry> {
        let set = self.overrides(&ConfigResource::Group(group_id.to_owned()));
        group_configs()
            .iter()
            .filter(|config| !config.is_internal || set.is_some_and(|set| set.contains_key(config.name)))
            .map(|config| {
                let own = set.and_then(|set| set.get(config.name));
                let default = config.default.map(str::to_owned);
                let synonym =
                    |value: Option<String>, source| ConfigSynonym { name: config.name.to_owned(), value, source };
                let mut synonyms: Vec<_> =
                    own.map(|value| synonym(Some(value.clone()), ConfigSource::Group)).into_iter().collect();
                match broker_config(&format!("group.{}", config.name)) {
                    Some(fallback) => synonyms.extend(self.broker_synonyms(std::iter::once(fallback.name))),
                    None => synonyms.push(synonym(default, ConfigSource::Default)),
                }
                ConfigEntry {
                    name: config.name.to_owned(),
                    value: synonyms[0].value.clone(),
                    source: synonyms[0].source,
                    config_type: config.config_type,
                    is_sensitive: false,
                    is_read_only: false,
                    synonyms,
                    documentation: config.documentation,
                }
            })
            .collect()
    }

    pub(super) fn describe_broker_config(&self, name: &str) -> ConfigEntry {
        let config = broker_config(name);
        // As in Kafka, an unknown config may be a secret.
        let is_sensitive = config.is_none_or(ConfigDef::is_sensitive);
        let resolved = self.broker_value(name);
        let group = BROKER_SYNONYMS.iter().find(|group| group.contains(&name));
        let mut synonyms = match group {
            Some(group) => self.broker_synonyms(group.iter().copied()),
            None => self.broker_synonyms(std::iter::once(name)),
        };
        if is_sensitive {
            synonyms.iter_mut().for_each(|synonym| synonym.value = None);
        }
        ConfigEntry {
            name: name.to_owned(),
            value: resolved.value.filter(|_| !is_sensitive),
            source: resolved.source,
            config_type: config.map_or(ConfigType::String, |config| config.config_type),
            is_sensitive,
            is_read_only: config.is_none_or(|config| config.dynamic == DynamicScope::ReadOnly),
            synonyms,
            documentation: config.map_or("", |config| config.documentation),
        }
    }

    /// Every value that is set for one of these broker configs, in order of precedence. Defaults come last.
    fn broker_synonyms<'n>(&self, names: impl Iterator<Item = &'n str> + Clone) -> Vec<ConfigSynonym> {
        let mut synonyms = vec![];
        for (source, values) in self.layers() {
            for name in names.clone() {
                if let Some(value) = values.get(name) {
                    synonyms.push(ConfigSynonym { name: name.to_owned(), value: Some(value.clone()), source });
                }
            }
        }
        for name in names.filter(|name| !THROTTLES.contains(name)) {
            if let Some(default) = self.broker_default(name) {
                let value = Some(default);
                synonyms.push(ConfigSynonym { name: name.to_owned(), value, source: ConfigSource::Default });
            }
        }
        synonyms
    }
}
