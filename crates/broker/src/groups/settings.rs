//! Builds the group coordinator's inputs from broker settings and metadata images.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_coordinator::group::{
    Assignor, ClusterSnapshot, ClusterSource, ConsumerGroupConfig, GroupConfig, GroupTimings, MigrationPolicy, Topics,
};
use vltava_metadata::configs::Configs;
use vltava_metadata::features::GROUP_VERSION;
use vltava_metadata::{ClusterImage, ConfigImage, ConfigResource};

use crate::api::access::configured_authorizer;
use crate::config::{BrokerConfig, GroupSettings};

/// Fails with a message for the client unless the consumer protocol (KIP-848) may be used.
pub(crate) fn check_consumer_protocol(config: &BrokerConfig, image: &ClusterImage) -> Result<(), &'static str> {
    let protocols = config.values().list("group.coordinator.rebalance.protocols");
    if !protocols.iter().any(|protocol| protocol == "consumer") {
        return Err("The consumer group protocol is disabled by group.coordinator.rebalance.protocols.");
    }
    if GROUP_VERSION.level(image) < 1 {
        return Err("The consumer group protocol needs group.version 1. Run `vltava features upgrade`.");
    }
    Ok(())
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
        offsets_retention_check_interval_ms: u64::try_from(settings.offsets_retention_check_interval.as_millis())
            .unwrap_or(u64::MAX),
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

/// Builds a snapshot on the first request after each new image, and shares it among all shards.
pub(super) fn cluster_source(config: &BrokerConfig, images: watch::Receiver<Arc<ClusterImage>>) -> ClusterSource {
    let (broker_id, properties) = (config.node_id, config.properties.clone());
    let cache = Mutex::new((Weak::new(), Weak::new(), Arc::default()));
    Arc::new(move || {
        let (cached_image, cached_acls, cached) = &mut *cache.lock();
        let image = Arc::clone(&images.borrow());
        if cached_image.as_ptr() != Arc::as_ptr(&image) {
            let mut next =
                snapshot(&Configs { image: &image, broker_id, properties: &properties }, Arc::as_ref(cached));
            if cached_acls.as_ptr() != Arc::as_ptr(&image.acls) {
                // ACLs decide which topics a pattern matches.
                next.topics_version = image.offset.value();
                *cached_acls = Arc::downgrade(&image.acls);
            }
            *cached = Arc::new(next);
            *cached_image = Arc::downgrade(&image);
        }
        Arc::clone(cached)
    })
}

fn snapshot(configs: &Configs<'_>, previous: &ClusterSnapshot) -> ClusterSnapshot {
    let image = configs.image;
    let mut snapshot = previous.clone();
    let topics = image
        .topics
        .values()
        .map(|topic| (topic.name.clone(), topic.topic_id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)));
    let topics: Topics = topics.collect();
    if topics != *previous.topics {
        snapshot.topics = Arc::new(topics);
        snapshot.topics_version = image.offset.value();
    }
    snapshot.default_timings = timings(configs, &ConfigImage::new());
    let groups = image.configs.iter().filter_map(|(resource, overrides)| match resource {
        ConfigResource::Group(group_id) => Some((group_id.clone(), timings(configs, overrides))),
        _ => None,
    });
    snapshot.group_timings = groups.collect();
    snapshot
}

fn timings(configs: &Configs<'_>, overrides: &ConfigImage) -> GroupTimings {
    GroupTimings {
        session_timeout_ms: configs.consumer_group_timing(overrides, "session.timeout.ms"),
        heartbeat_interval_ms: configs.consumer_group_timing(overrides, "heartbeat.interval.ms"),
        assignment_interval_ms: configs.consumer_group_timing(overrides, "assignment.interval.ms"),
    }
}
