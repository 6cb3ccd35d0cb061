//! Delays Produce, ListOffsets and OffsetForLeaderEpoch briefly while this broker's metadata is behind the client's.
//!
//! A client can learn of a new leader from another broker before the leader itself has applied the change. Some clients
//! do not retry the resulting error: kafka-python 2.0.2 loses the record, and admin calls of kafkajs and franz-go fail.
//! These requests therefore wait for the broker to catch up before they are rejected. A request never waits for a denied
//! topic, because the delay would reveal whether the topic exists.

use std::sync::Arc;

use vltava_acl::{Operation, Resource};
use vltava_metadata::{ClusterImage, TopicImage};
use vltava_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest, WireId as _};
use vltava_types::{LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::api::RequestContext;
use crate::api::request::access::AccessContext;

/// The image to serve a Produce request with.
pub async fn image_for_produce(context: &AccessContext<'_>, request: &ProduceRequest) -> Arc<ClusterImage> {
    let broker = context.broker;
    let is_ready = |image: &ClusterImage| {
        request.topic_data.iter().all(|data| {
            let topic = match context.version {
                13.. => image.topic(TopicId::from_wire(data.topic_id)),
                _ => image.topic_by_name(&data.name),
            };
            let name = topic.map(|topic| topic.name.as_str()).or((context.version < 13).then_some(data.name.as_str()));
            let partitions = data.partition_data.iter().map(|partition| (partition.index, LeaderEpoch::NONE));
            is_caught_up(broker, image, topic.map(Arc::as_ref), partitions)
                || name.is_some_and(|name| !context.allows(Operation::Write, Resource::topic(name)))
        })
    };
    wait_until(context, is_ready).await
}

/// The image to serve a ListOffsets request with.
pub async fn image_for_list_offsets(context: &AccessContext<'_>, request: &ListOffsetsRequest) -> Arc<ClusterImage> {
    let is_ready = |image: &ClusterImage| {
        request.topics.iter().all(|topic| {
            let asked = topic.partitions.iter().map(|it| (it.partition_index, LeaderEpoch(it.current_leader_epoch)));
            may_describe_now(context, image, &topic.name, asked)
        })
    };
    wait_until(context, is_ready).await
}

/// The image to serve an OffsetForLeaderEpoch request with.
pub async fn image_for_epochs(context: &AccessContext<'_>, request: &OffsetForLeaderEpochRequest) -> Arc<ClusterImage> {
    let is_ready = |image: &ClusterImage| {
        request.topics.iter().all(|topic| {
            let asked = topic.partitions.iter().map(|it| (it.partition, LeaderEpoch(it.current_leader_epoch)));
            may_describe_now(context, image, &topic.topic, asked)
        })
    };
    wait_until(context, is_ready).await
}

fn may_describe_now(
    context: &AccessContext<'_>,
    image: &ClusterImage,
    topic: &str,
    partitions: impl IntoIterator<Item = (i32, LeaderEpoch)>,
) -> bool {
    is_caught_up(context.broker, image, image.topic_by_name(topic).map(Arc::as_ref), partitions)
        || !context.allows(Operation::Describe, Resource::topic(topic))
}

async fn wait_until(context: &RequestContext<'_>, is_ready: impl Fn(&ClusterImage) -> bool) -> Arc<ClusterImage> {
    if is_ready(&context.image) {
        return Arc::clone(&context.image);
    }
    let mut images = context.broker.replicas.applied_images();
    // Never use an older image: there the name may belong to a topic that has since been deleted, and records appended
    // to it would be lost.
    let ready = images.wait_for(|image| context.image.offset <= image.offset && is_ready(image));
    if let Ok(Ok(image)) = tokio::time::timeout(context.patience.remaining(), ready).await {
        return Arc::clone(&image);
    }
    context.patience.on_timeout();
    context.broker.image()
}

/// Whether all partitions are in the image with the leader epochs that the client knows, none has just lost its leader, and
/// this broker has become leader of those that the image assigns to it.
fn is_caught_up(
    broker: &Broker,
    image: &ClusterImage,
    topic: Option<&TopicImage>,
    partitions: impl IntoIterator<Item = (i32, LeaderEpoch)>,
) -> bool {
    let Some(topic) = topic else { return false };
    partitions.into_iter().all(|(index, known_epoch)| {
        let Some(expected) = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index)) else {
            return false;
        };
        if expected.leader_epoch < known_epoch {
            return false;
        }
        if let Some(other) = expected.leader.filter(|leader| *leader != broker.node_id) {
            return !broker.replicas.lost_leaders(image).contains(&other);
        }
        if expected.leader.is_none() {
            return true;
        }
        let id = TopicPartition { topic_id: topic.topic_id, partition: PartitionIndex(index) };
        let led = broker.replicas.partition(id).and_then(|partition| partition.leader_epoch());
        led >= Some(expected.leader_epoch)
    })
}
