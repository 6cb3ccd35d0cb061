//! Decides which of a source topic's configs its copy gets.

use vltava_metadata::ConfigImage;
use vltava_metadata::configs::{ConfigSource, Configs, CopyClass, TieringConfig, copy_class, topic_config};
use vltava_metadata::controller::{ConfigOperation, check_record_limit_enabled, check_topic_operations};
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use vltava_types::TopicId;

/// The value of `local.retention.*` that keeps all records on the disks.
const AS_RETENTION: &str = "-2";

/// Returns the configs to set, and those that cannot be set with the reasons. `tiering` fails with the reason why this
/// cluster cannot tier a copy.
pub fn choose(
    source: &[DescribeConfigsResourceResult],
    here: &Configs<'_>,
    tiering: Result<(), &str>,
) -> (ConfigImage, Vec<(String, String)>) {
    let mut configs = ConfigImage::new();
    let mut dropped = vec![];
    let is_true = |value: Option<&str>| value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    let is_tiered = source.iter().any(|it| it.name.as_str() == TieringConfig::ENABLE && is_true(it.value.as_deref()));
    match tiering {
        Ok(()) if is_tiered => _ = configs.insert(TieringConfig::ENABLE.to_owned(), "true".to_owned()),
        Err(reason) if is_tiered => {
            dropped
                .push((TieringConfig::ENABLE.to_owned(), format!("all history goes to local disks, because {reason}")));
        }
        _ => {}
    }
    let is_copied = |name: &str| match copy_class(name) {
        CopyClass::LocalTier => is_tiered,
        CopyClass::RemoteDeletion => false,
        class => !class.is_local(),
    };
    let is_unset_on_both_sides = |entry: &DescribeConfigsResourceResult| {
        entry.config_source == ConfigSource::Default.code() && here.image.is_min_insync_unset()
    };
    for entry in source.iter().filter(|entry| is_copied(&entry.name)) {
        let (name, Some(value)) = (entry.name.as_str(), entry.value.as_deref()) else { continue };
        let default = || here.topic_value(TopicId::ZERO, name).and_then(|default| default.value).unwrap_or_default();
        let is_wanted = entry.config_source == ConfigSource::DynamicTopic.code()
            || (copy_class(name).is_default_mirrored() && value != default())
            || (name.starts_with("local.retention.") && value != AS_RETENTION && default() == AS_RETENTION)
            || (name == "min.insync.replicas"
                && !is_unset_on_both_sides(entry)
                && value.parse::<i32>().ok() > default().parse().ok());
        if !is_wanted {
            continue;
        }
        let checked =
            check_topic_operations(&[ConfigOperation::Set { name: name.to_owned(), value: value.to_owned() }]);
        match checked.and_then(|()| check_record_limit_enabled(here.image, name, value)) {
            Ok(()) => _ = configs.insert(name.to_owned(), value.to_owned()),
            Err(_) if topic_config(name).is_none() => dropped.push((name.to_owned(), "Vltava does not have it".into())),
            Err(error) => dropped.push((name.to_owned(), error.message)),
        }
    }
    (configs, dropped)
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;
    use vltava_types::BrokerId;

    use super::*;

    #[test]
    fn own_and_inherited_configs_are_copied_and_foreign_ones_are_reported() {
        let source = [
            ("segment.ms", "60000", ConfigSource::DynamicTopic),
            ("retention.ms", "-1", ConfigSource::Default),
            ("retention.bytes", "-1", ConfigSource::StaticBroker),
            ("segment.bytes", "5000000", ConfigSource::StaticBroker),
            ("min.insync.replicas", "1", ConfigSource::Default),
            ("leader.replication.throttled.replicas", "0:1", ConfigSource::DynamicTopic),
            ("confluent.tier.enable", "true", ConfigSource::DynamicTopic),
        ]
        .map(|(name, value, source)| {
            make!(DescribeConfigsResourceResult {
                name: name.into(),
                value: Some(value.into()),
                config_source: source.code()
            })
        });
        let properties = [("min.insync.replicas".into(), "2".into())].into();
        let here = Configs { image: &Default::default(), broker_id: BrokerId(1), properties: &properties };
        let (configs, dropped) = choose(&source, &here, Ok(()));
        assert_eq!(configs.keys().collect::<Vec<_>>(), ["retention.ms", "segment.ms"]);
        assert_eq!(dropped, [("confluent.tier.enable".into(), "Vltava does not have it".into())]);
    }
}
