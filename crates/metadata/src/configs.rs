//! The settings of Kafka 4.4 and Vltava's own: names, types, defaults, valid values and precedence.
//!
//! A topic config takes the first value that is set, from: the topic, this broker's dynamic configs, the cluster's
//! dynamic defaults, this broker's properties file, the default. Within one source, synonyms have their own order, such
//! as `log.retention.ms` before `.minutes` before `.hours`.
//!
//! Settings that Vltava does not implement are defined too, so that a Kafka configuration works unedited.
//! [`ConfigDef::is_honoured`] distinguishes them.

mod broker;
mod conflicts;
mod connection_limits;
mod copy_class;
mod define;
mod describe;
mod group;
pub(crate) mod ignored;
pub mod near_miss;
pub(crate) mod operation;
mod resolve;
mod share_group;
mod source;
mod streams_group;
mod tiering;
mod topic;
mod topic_config;
mod value;
mod values;

#[cfg(test)]
mod tests;

pub use conflicts::{Conflict, broker_conflicts};
pub use connection_limits::{InvalidOverride, per_ip_overrides};
pub use copy_class::CopyClass;
pub use define::{BrokerSynonym, ConfigDef, ConfigType, DynamicScope, Importance, Valid};
pub use describe::{ConfigEntry, ConfigSynonym};
pub use ignored::Ignored;
pub use resolve::{Configs, Resolved};
pub use share_group::ShareOffsetReset;
pub use source::ConfigSource;
pub use tiering::TieringConfig;
pub use topic_config::{CompressionType, TimestampType, TopicConfig};
pub use value::{ConfigValue, InvalidConfig, split_list};
pub use values::Values;

/// The configs of a broker, in alphabetical order; those of Vltava last.
#[must_use]
pub fn broker_configs() -> &'static [ConfigDef] {
    &broker::TABLE
}

/// The configs of a topic.
#[must_use]
pub fn topic_configs() -> &'static [ConfigDef] {
    topic::TABLE
}

/// The configs of a consumer, share or streams group.
#[must_use]
pub fn group_configs() -> &'static [ConfigDef] {
    group::TABLE
}

/// A broker config by name. A listener's own variant (`listener.name.<listener>.ssl.keystore.location`) is the config
/// that it overrides.
#[must_use]
pub fn broker_config(name: &str) -> Option<&'static ConfigDef> {
    let table = broker_configs();
    let exact = |name: &str| table.binary_search_by_key(&name, |config| config.name).ok().map(|index| &table[index]);
    exact(name).or_else(|| {
        let (_listener, name) = name.strip_prefix("listener.name.")?.split_once('.')?;
        exact(name).or_else(|| {
            // SASL settings of a listener carry the mechanism too.
            let (_mechanism, name) = name.split_once('.')?;
            exact(name)
        })
    })
}

/// A topic config by name.
#[must_use]
pub fn topic_config(name: &str) -> Option<&'static ConfigDef> {
    find(topic::TABLE, name)
}

/// What mirrors and restores do with a topic config. An unknown one is ordinary.
#[must_use]
pub fn copy_class(name: &str) -> CopyClass {
    topic::DEFINITIONS.iter().find(|(config, _)| config.name == name).map_or(CopyClass::Ordinary, |(_, class)| *class)
}

/// A group config by name.
#[must_use]
pub fn group_config(name: &str) -> Option<&'static ConfigDef> {
    find(group::TABLE, name)
}

/// The broker config that a misspelt name most likely means, if one is near enough.
#[must_use]
pub fn nearest_broker_config(name: &str) -> Option<&'static str> {
    nearest(broker::TABLE.iter().map(|config| config.name), name)
}

/// The topic config that a misspelt name most likely means, if one is near enough.
#[must_use]
pub fn nearest_topic_config(name: &str) -> Option<&'static str> {
    nearest(topic::TABLE.iter().map(|config| config.name), name)
}

/// Whether these configs can be set on a topic, as Kafka checks them at creation and after each change: every name
/// known, every value valid, and no two in conflict. `configs` are all overrides that the topic would have.
pub fn validate_topic_overrides<'a>(
    configs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(), InvalidConfig> {
    let mut min_compaction_lag_ms = None;
    let mut max_compaction_lag_ms = None;
    for (name, value) in configs {
        let config = topic_config(name).ok_or_else(|| InvalidConfig::UnknownTopicConfig { name: name.to_owned() })?;
        let value = config.parse(value)?;
        match (name, value) {
            ("min.compaction.lag.ms", ConfigValue::Number(lag)) => min_compaction_lag_ms = Some(lag),
            ("max.compaction.lag.ms", ConfigValue::Number(lag)) => max_compaction_lag_ms = Some(lag),
            _ => {}
        }
    }
    if let (Some(min), Some(max)) = (min_compaction_lag_ms, max_compaction_lag_ms)
        && min > max
    {
        return Err(InvalidConfig::CompactionLags { min, max });
    }
    Ok(())
}

fn find(table: &'static [ConfigDef], name: &str) -> Option<&'static ConfigDef> {
    table.iter().find(|config| config.name == name)
}

/// The name with the smallest edit distance, if that is at most a quarter of the length.
fn nearest(names: impl Iterator<Item = &'static str>, wanted: &str) -> Option<&'static str> {
    let most = wanted.len().div_ceil(4);
    // The edit distance is at least the difference of the lengths. This skips the work for a very long name from a
    // client.
    let possible = names.filter(|name| name.len().abs_diff(wanted.len()) <= most);
    let (distance, name) = possible.map(|name| (strsim::levenshtein(name, wanted), name)).min()?;
    (distance <= most).then_some(name)
}
