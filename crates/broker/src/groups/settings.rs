//! Builds the group coordinator's inputs from broker settings and metadata images.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_coordinator::group::{
    Assignor, ClusterSnapshot, ClusterSource, ConsumerGroupConfig, GroupConfig, GroupTimings, MigrationPolicy,
    StreamsConfig,
};
use vltava_coordinator::share::ShareConfig;
use vltava_metadata::configs::{Configs, Values};
use vltava_metadata::features::{GROUP_VERSION, SHARE_STATE_VERSION, STREAMS_VERSION};
use vltava_metadata::{ClusterImage, ConfigImage, ConfigResource};

use crate::authorizer::configured_authorizer;
use crate::config::{BrokerConfig, GroupSettings};

/// Fails with a message for the client unless the consumer protocol (KIP-848) may be used.
pub(crate) fn check_consumer_protocol(config: &BrokerConfig, image: &ClusterImage) -> Result<(), &'static str> {
    if !is_enabled(config, "consumer") {
        return Err("The consumer group protocol is disabled by group.coordinator.rebalance.protocols.");
    }
    if GROUP_VERSION.level(image) < 1 {
        return Err("The consumer group protocol needs group.version 1. Run `vltava features upgrade`.");
    }
    Ok(())
}

/// Fails with a message for the client unless streams groups (KIP-1071) may be used.
pub(crate) fn check_streams_protocol(config: &BrokerConfig, image: &ClusterImage) -> Result<(), &'static str> {
    if !is_enabled(config, "streams") {
        return Err("The streams group protocol is disabled by group.coordinator.rebalance.protocols.");
    }
    if STREAMS_VERSION.level(image) < 1 {
        return Err("The streams group protocol needs streams.version 1. Run `vltava features upgrade`.");
    }
    Ok(())
}

fn is_enabled(config: &BrokerConfig, protocol: &str) -> bool {
    config.values().list("group.coordinator.rebalance.protocols").iter().any(|enabled| enabled == protocol)
}

pub(super) fn group_config(settings: &GroupSettings) -> GroupConfig {
    let millis = |duration: std::time::Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
    GroupConfig {
        min_session_timeout_ms: millis(settings.min_session_timeout),
        max_session_timeout_ms: millis(settings.max_session_timeout),
        initial_rebalance_delay_ms: millis(settings.initial_rebalance_delay),
        max_size: settings.max_size,
        offset_metadata_max_bytes: settings.offset_metadata_max_bytes,
        offsets_retention_ms: i64::try_from(settings.offsets_retention.as_millis()).unwrap_or(i64::MAX),
        offsets_retention_check_interval_ms: 0,
    }
}

pub(super) fn consumer_group_config(config: &BrokerConfig) -> ConsumerGroupConfig {
    let values = config.values();
    let mut consumer = ConsumerGroupConfig::default();
    consumer.has_authorizer = configured_authorizer(config).is_some();
    consumer.max_size = values.size("group.consumer.max.size");
    let policy = values.text("group.consumer.migration.policy").unwrap_or_default().to_lowercase();
    let allows = |direction: &str| policy == direction || policy == "bidirectional";
    consumer.migration_policy = MigrationPolicy { upgrade: allows("upgrade"), downgrade: allows("downgrade") };
    let assignors: Vec<_> = values.list("group.consumer.assignors").iter().filter_map(|name| assignor(name)).collect();
    if !assignors.is_empty() {
        consumer.assignors = assignors;
    }
    consumer
}

fn assignor(name: &str) -> Option<Assignor> {
    match name {
        "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Assignor::Uniform),
        "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Assignor::Range),
        _ => {
            tracing::warn!("group.consumer.assignors: {name} is ignored; only uniform and range are available");
            None
        }
    }
}

/// Updates the snapshot on the first request after each new image, and shares it among all shards.
pub(super) fn cluster_source(config: &BrokerConfig, images: watch::Receiver<Arc<ClusterImage>>) -> ClusterSource {
    let broker_id = config.node_id;
    let properties = config.properties.clone();
    let cache: Mutex<(Arc<ClusterImage>, Arc<ClusterSnapshot>)> = Mutex::default();
    Arc::new(move || {
        let (previous, snapshot) = &mut *cache.lock();
        let image = Arc::clone(&images.borrow());
        if !Arc::ptr_eq(previous, &image) {
            let snapshot = Arc::make_mut(snapshot);
            update_topics(snapshot, previous, &image);
            update_group_configs(snapshot, previous, &Configs { image: &image, broker_id, properties: &properties });
            *previous = image;
        }
        Arc::clone(snapshot)
    })
}

fn update_topics(snapshot: &mut ClusterSnapshot, previous: &ClusterImage, image: &ClusterImage) {
    // ACLs decide which topics a pattern matches.
    let mut has_changed = !Arc::ptr_eq(&previous.acls, &image.acls);
    for change in image.topics.changes_since(&previous.topics) {
        let [before, after] = [change.before, change.after].map(|topic| topic.map(|topic| topic.partitions.len()));
        if before == after {
            continue;
        }
        has_changed = true;
        let topics = Arc::make_mut(&mut snapshot.topics);
        match change.after {
            Some(topic) => {
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                topics.insert(topic.name.clone(), topic.topic_id, count);
            }
            None => topics.remove(*change.key),
        }
    }
    if has_changed {
        snapshot.topics_version = image.offset.value();
    }
}

fn update_group_configs(snapshot: &mut ClusterSnapshot, previous: &ClusterImage, configs: &Configs<'_>) {
    snapshot.default_timings = timings(configs, &ConfigImage::new());
    snapshot.default_share_config = share_config(configs, &ConfigImage::new());
    snapshot.default_streams_config = streams_config(configs, &ConfigImage::new());
    let mut groups = Vec::new();
    if SHARE_STATE_VERSION.level(previous) != SHARE_STATE_VERSION.level(configs.image) {
        groups.extend(snapshot.share_configs.keys().cloned());
    }
    for change in configs.image.configs.changes_since(&previous.configs) {
        match change.key {
            ConfigResource::Group(group_id) => groups.push(group_id.clone()),
            // The defaults and bounds of every group's timings may have changed.
            ConfigResource::Broker(_) | ConfigResource::ClusterDefault => {
                groups.extend(snapshot.group_timings.keys().cloned());
            }
            ConfigResource::Topic(_) | ConfigResource::ClientMetrics(_) => {}
        }
    }
    for group_id in groups {
        match configs.image.configs.get(&ConfigResource::Group(group_id.clone())) {
            Some(overrides) => {
                snapshot.share_configs.insert(group_id.clone(), share_config(configs, overrides));
                snapshot.streams_configs.insert(group_id.clone(), streams_config(configs, overrides));
                snapshot.group_timings.insert(group_id, timings(configs, overrides));
            }
            None => {
                snapshot.share_configs.remove(&group_id);
                snapshot.streams_configs.remove(&group_id);
                snapshot.group_timings.remove(&group_id);
            }
        }
    }
}

fn share_config(configs: &Configs<'_>, overrides: &ConfigImage) -> Arc<ShareConfig> {
    let number = |name| configs.share_group_number(overrides, name);
    let text = |name: &str| overrides.get(name).map_or("", |value| value.trim());
    let dead_letter_topic = text("errors.deadletterqueue.topic.name");
    let mut config = ShareConfig::default();
    config.max_size = Values::new(configs.properties).size("group.share.max.size");
    config.session_timeout_ms = number("share.session.timeout.ms");
    config.heartbeat_interval_ms = number("share.heartbeat.interval.ms");
    config.assignment_interval_ms = number("share.assignment.interval.ms");
    config.lock_duration_ms = number("share.record.lock.duration.ms");
    config.delivery_limit = number("share.delivery.count.limit").try_into().unwrap_or(i16::MAX);
    config.max_record_locks = number("share.partition.max.record.locks").into();
    config.is_read_committed = text("share.isolation.level").eq_ignore_ascii_case("read_committed");
    config.allows_renewal = !text("share.renew.acknowledge.enable").eq_ignore_ascii_case("false");
    config.backoff_ms = number("vltava.share.redelivery.backoff.ms");
    config.max_backoff_ms = number("vltava.share.redelivery.backoff.max.ms");
    config.dead_letter_topic = (!dead_letter_topic.is_empty()).then(|| dead_letter_topic.to_owned());
    config.copies_dead_letters = text("errors.deadletterqueue.copy.record.enable").eq_ignore_ascii_case("true");
    config.stores_changes = SHARE_STATE_VERSION.level(configs.image) >= 1;
    Arc::new(config)
}

fn streams_config(configs: &Configs<'_>, overrides: &ConfigImage) -> Arc<StreamsConfig> {
    let number = |name| configs.streams_group_number(overrides, name);
    let millis = |name| i32::try_from(number(name)).unwrap_or(i32::MAX);
    let mut config = StreamsConfig::default();
    config.timings = GroupTimings {
        session_timeout_ms: millis("streams.session.timeout.ms"),
        heartbeat_interval_ms: millis("streams.heartbeat.interval.ms"),
        assignment_interval_ms: millis("streams.assignment.interval.ms"),
    };
    config.max_size = Values::new(configs.properties).size("group.streams.max.size");
    config.initial_rebalance_delay_ms = millis("streams.initial.rebalance.delay.ms");
    config.standby_replicas = number("streams.num.standby.replicas").try_into().unwrap_or(0);
    config.rack_tags = configs.streams_group_rack_tags(overrides);
    config.task_offset_interval_ms = millis("streams.task.offset.interval.ms");
    config.acceptable_recovery_lag = number("streams.acceptable.recovery.lag");
    Arc::new(config)
}

fn timings(configs: &Configs<'_>, overrides: &ConfigImage) -> GroupTimings {
    GroupTimings {
        session_timeout_ms: configs.consumer_group_timing(overrides, "session.timeout.ms"),
        heartbeat_interval_ms: configs.consumer_group_timing(overrides, "heartbeat.interval.ms"),
        assignment_interval_ms: configs.consumer_group_timing(overrides, "assignment.interval.ms"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use vltava_coordinator::group::Topics;
    use vltava_metadata::MetadataRecord;
    use vltava_types::{BrokerId, TopicId, Uuid};

    use super::*;

    #[derive(Default)]
    struct Follower {
        image: ClusterImage,
        snapshot: ClusterSnapshot,
    }

    impl Follower {
        fn apply(&mut self, records: &[MetadataRecord]) -> &ClusterSnapshot {
            let previous = self.image.clone();
            self.image.replay_all(records);
            self.image.offset.0 += 1;
            update_topics(&mut self.snapshot, &previous, &self.image);
            let configs = Configs { image: &self.image, broker_id: BrokerId(1), properties: &BTreeMap::new() };
            update_group_configs(&mut self.snapshot, &previous, &configs);
            &self.snapshot
        }
    }

    #[test]
    fn a_topic_that_is_created_again_replaces_its_predecessor() {
        let id = |byte| TopicId(Uuid([byte; 16]));
        let create = |byte| MetadataRecord::Topic { topic_id: id(byte), name: "t".to_owned() };
        let mut follower = Follower::default();
        follower.apply(&[create(2)]);
        // Changes are ordered by id, so the removal comes after the creation and then before it.
        for (old, new) in [(2, 1), (1, 3)] {
            let snapshot = follower.apply(&[MetadataRecord::RemoveTopic { topic_id: id(old) }, create(new)]);
            assert_eq!(*snapshot.topics, Topics::from_iter([("t".to_owned(), id(new), 0)]));
        }
        let version = follower.image.offset.value();
        assert_eq!(follower.apply(&[MetadataRecord::NoOp]).topics_version, version);
    }

    #[test]
    fn timings_follow_a_group_s_configs() {
        let set = |value: Option<&str>| MetadataRecord::Config {
            resource: ConfigResource::Group("g".to_owned()),
            name: "consumer.session.timeout.ms".to_owned(),
            value: value.map(str::to_owned),
        };
        let mut follower = Follower::default();
        assert_eq!(follower.apply(&[set(Some("50000"))]).group_timings["g"].session_timeout_ms, 50_000);
        assert_eq!(follower.apply(&[set(Some("55000"))]).group_timings["g"].session_timeout_ms, 55_000);
        assert!(follower.apply(&[set(None)]).group_timings.is_empty());
    }
}
