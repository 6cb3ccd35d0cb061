//! A client can know of a new leader before that leader does: it asked a broker that has heard of it earlier.
//!
//! Such a client is right, and one that does not retry would fail for nothing: kafka-python 2.0.2 loses its record,
//! administration with kafkajs and franz-go breaks off. So requests to leaders wait a moment for this broker to catch
//! up, and are refused only then. Consumers' fetches need no such patience: all consumers retry them.
//! Nothing waits for a denied topic, because the delay would reveal whether it exists.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource};
use vltava_metadata::{ClusterImage, TopicImage};
use vltava_protocol::messages::{ListOffsetsRequest, ProduceRequest, WireId as _};
use vltava_types::{PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::api::RequestContext;
use crate::api::access::AccessContext;

/// Later requests of the connection wait as well, so this is short: some times what a follower of the quorum lags.
const PATIENCE: Duration = Duration::from_millis(300);

/// A connection's. Once a request has waited in vain, those behind it do not wait: a partition that does not know an idempotent
/// producer takes whatever number comes first, and librdkafka then believes that the refused batch before it was written too.
#[derive(Default)]
pub struct Patience {
    lost_at: Mutex<Option<Instant>>,
}

impl Patience {
    fn left(&self) -> Duration {
        if self.lost_at.lock().is_some_and(|at| at.elapsed() < PATIENCE) { Duration::ZERO } else { PATIENCE }
    }
}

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
            is_caught_up(broker, topic.map(Arc::as_ref), data.partition_data.iter().map(|partition| partition.index))
                || name.is_some_and(|name| !context.allows(Operation::Write, Resource::topic(name)))
        })
    };
    wait_until(context, is_ready).await
}

/// The image to serve a ListOffsets request with.
pub async fn image_for_list_offsets(context: &AccessContext<'_>, request: &ListOffsetsRequest) -> Arc<ClusterImage> {
    let broker = context.broker;
    let is_ready = |image: &ClusterImage| {
        request.topics.iter().all(|asked| {
            let topic = image.topic_by_name(&asked.name);
            let partitions = asked.partitions.iter().map(|partition| partition.partition_index);
            is_caught_up(broker, topic.map(Arc::as_ref), partitions)
                || !context.allows(Operation::Describe, Resource::topic(&asked.name))
        })
    };
    wait_until(context, is_ready).await
}

async fn wait_until(context: &RequestContext<'_>, is_ready: impl Fn(&ClusterImage) -> bool) -> Arc<ClusterImage> {
    if is_ready(&context.image) {
        return Arc::clone(&context.image);
    }
    let mut images = context.broker.replicas.applied_images();
    // In an older image the name of a topic may be that of one that is deleted by now: what it gets is lost.
    let ready = images.wait_for(|image| context.image.offset <= image.offset && is_ready(image));
    if let Ok(Ok(image)) = tokio::time::timeout(context.patience.left(), ready).await {
        return Arc::clone(&image);
    }
    *context.patience.lost_at.lock() = Some(Instant::now());
    context.broker.image()
}

/// Whether all partitions are known, and those that this broker should lead are led.
fn is_caught_up(broker: &Broker, topic: Option<&TopicImage>, partitions: impl IntoIterator<Item = i32>) -> bool {
    let Some(topic) = topic else { return false };
    partitions.into_iter().all(|index| {
        let Some(expected) = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index)) else {
            return false;
        };
        if expected.leader != Some(broker.node_id) {
            return true;
        }
        let id = TopicPartition { topic_id: topic.topic_id, partition: PartitionIndex(index) };
        let led = broker.replicas.partition(id).and_then(|partition| partition.leader_epoch());
        led >= Some(expected.leader_epoch)
    })
}
