//! Creates topics automatically: those that a Metadata request names, and internal topics on first use.

pub(crate) mod streams;

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::random;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopic, CreateTopics};
use vltava_types::{ErrorCode, TopicId};

use crate::Broker;
use crate::config::BrokerConfig;

pub use vltava_metadata::controller::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};

/// Kafka's third internal topic. Clients see all three flagged, and may not write to them.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";

/// The schema registry's topic. It is not internal: clients may copy it, and another registry may use it instead.
pub const SCHEMAS_TOPIC: &str = vltava_admin_messages::inventory::SCHEMAS_TOPIC;

/// The name of the metadata log. A topic of this name would share its directory.
pub(crate) const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether a topic is one of Kafka's internal topics.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    matches!(name, CONSUMER_OFFSETS_TOPIC | TRANSACTION_STATE_TOPIC | SHARE_GROUP_STATE_TOPIC)
}

/// Whether Kafka allows a topic of this name: it becomes a directory's name.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !name.is_empty() && name.len() <= 249 && name != "." && name != ".." && name.bytes().all(is_allowed)
}

/// Tracks the topic creations in flight, so that many clients that request the same missing topic cause only one
/// controller request.
#[derive(Default)]
pub struct TopicCreation {
    in_flight: Mutex<BTreeSet<String>>,
    streams: streams::Attempts,
}

/// Releases the claimed names when dropped, even if the request fails or is cancelled.
struct Claim<'a> {
    creation: &'a TopicCreation,
    names: Vec<String>,
}

impl TopicCreation {
    /// Asks the controller to create those `names` that are not already being created, and waits until each name is in
    /// this broker's image or was rejected. Returns the errors by name. After a timeout, a topic without an error may
    /// still be created later. Names must be valid.
    pub async fn create(
        &self,
        broker: &Broker,
        names: &BTreeSet<String>,
        deadline: Instant,
    ) -> BTreeMap<String, ErrorCode> {
        let mut names = names.clone();
        let mut refused = BTreeMap::new();
        if let Some(reserved) = names.take(CLUSTER_METADATA_TOPIC) {
            refused.insert(reserved, ErrorCode::UnknownTopicOrPartition);
        }
        let ours = self.claim(&names);
        if !ours.names.is_empty() {
            let topics = ours.names.iter().map(|name| default_topic(&broker.config, name)).collect();
            let request = ControllerRequest::CreateTopics(CreateTopics { topics, validate_only: false });
            match broker.controller.call(request, deadline).await {
                Ok(ControllerResponse::CreateTopics(created)) => {
                    for topic in created {
                        match topic.result {
                            Ok(_) => {}
                            // Another broker created the topic first.
                            Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                            Err(error) => {
                                tracing::info!(
                                    topic = topic.name,
                                    "cannot create the topic automatically: {}",
                                    error.message
                                );
                                refused.insert(topic.name, error.code);
                            }
                        }
                    }
                }
                Ok(_) | Err(_) => return refused,
            }
        }
        let is_known = |name: &String, image: &vltava_metadata::ClusterImage| {
            refused.contains_key(name) || image.topic_id(name).is_some()
        };
        broker.wait_for_image(deadline, |image| names.iter().all(|name| is_known(name, image))).await;
        refused
    }

    fn claim(&self, names: &BTreeSet<String>) -> Claim<'_> {
        let mut in_flight = self.in_flight.lock();
        let names = names.iter().filter(|name| in_flight.insert((*name).clone())).cloned().collect();
        Claim { creation: self, names }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.creation.in_flight.lock();
        for name in &self.names {
            in_flight.remove(name);
        }
    }
}

/// The partition count, replication factor and configs of an automatically created topic.
pub(crate) fn default_topic(config: &BrokerConfig, name: &str) -> CreateTopic {
    // As in Kafka, the controller's setting applies unless this broker has its own.
    let mut topic = CreateTopic {
        name: name.to_owned(),
        topic_id: TopicId::from_random(random::bytes()),
        partition_count: if config.values().is_set("num.partitions") { config.topics.default_partitions } else { -1 },
        replication_factor: config.topics.default_replication_factor.unwrap_or(-1),
        assignments: BTreeMap::new(),
        configs: BTreeMap::new(),
        clamp_replication_factor: false,
    };
    if name == CONSUMER_OFFSETS_TOPIC {
        let segment_bytes = config.groups.offsets_topic_segment_bytes.to_string();
        topic.partition_count = config.groups.offsets_topic_partitions;
        topic.replication_factor = config.groups.offsets_topic_replication_factor;
        topic.clamp_replication_factor = true;
        topic.configs =
            [("cleanup.policy", "compact"), ("compression.type", "producer"), ("segment.bytes", &segment_bytes)]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into();
    }
    if name == SCHEMAS_TOPIC {
        configure_schemas(config, &mut topic);
    }
    if name == TRANSACTION_STATE_TOPIC {
        configure_transaction_state(config, &mut topic);
    }
    topic
}

/// Losing an acknowledged record would give its id to another schema, so the cluster's defaults for durability do not apply.
fn configure_schemas(config: &BrokerConfig, topic: &mut CreateTopic) {
    topic.partition_count = 1;
    topic.replication_factor = config.groups.offsets_topic_replication_factor;
    topic.clamp_replication_factor = true;
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "8388608"),
        ("unclean.leader.election.enable", "false"),
        ("vltava.durability", "flush"),
    ];
    topic.configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
}

/// The defaults work on a single broker: the replication factor is clamped, and the effective `min.insync.replicas`
/// never exceeds the replica count.
fn configure_transaction_state(config: &BrokerConfig, topic: &mut CreateTopic) {
    let values = config.values();
    topic.partition_count = values.int("transaction.state.log.num.partitions");
    topic.replication_factor = values.short("transaction.state.log.replication.factor");
    topic.clamp_replication_factor = true;
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("min.insync.replicas", &values.int("transaction.state.log.min.isr").to_string()),
        ("segment.bytes", &values.int("transaction.state.log.segment.bytes").to_string()),
        ("unclean.leader.election.enable", "false"),
    ];
    topic.configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
}

#[cfg(test)]
mod tests {
    use super::is_valid_name;

    #[test]
    fn names_that_cannot_be_directories_are_refused() {
        for name in ["a", "a.b_c-D9", &"x".repeat(249), "..."] {
            assert!(is_valid_name(name), "{name}");
        }
        for name in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert!(!is_valid_name(name), "{name}");
        }
    }
}
