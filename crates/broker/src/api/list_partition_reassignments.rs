//! ListPartitionReassignments: lists the reassignments in progress (KIP-455).

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_acl::Operation;
use vltava_admin_messages::balancer::REASSIGNMENT_TOOL;
use vltava_metadata::{PartitionImage, TopicImage};
use vltava_protocol::make;
use vltava_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use vltava_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use vltava_types::{BrokerId, PartitionIndex, TopicPartition};

use crate::api::RequestContext;
use crate::api::request::access::Access;

pub const ACCESS: Access<ListPartitionReassignmentsRequest> =
    Access::cluster(Operation::Describe).with_denial_message();

/// Whether a partition's move is hidden from this client. Kafka's tool refuses to start a reassignment while it sees any
/// other, and takes the length of a moving partition's replica list for its replication factor.
fn hides_move(context: &RequestContext<'_>, topic: &TopicImage, partition: PartitionIndex) -> bool {
    context.client_id == Some(REASSIGNMENT_TOOL)
        && context.image.balancer.is_moving_unasked(TopicPartition { topic_id: topic.topic_id, partition })
}

/// Removes the replicas that a hidden move adds.
pub(super) fn hide_new_replicas(context: &RequestContext<'_>, topic: &str, index: i32, replicas: &mut Vec<i32>) {
    let topic = context.image.topic_by_name(topic);
    let index = PartitionIndex(index);
    if let Some(moving) = topic.filter(|topic| hides_move(context, topic, index)).and_then(|it| it.partition(index)) {
        replicas.retain(|id| !moving.adding_replicas.contains(&BrokerId(*id)));
    }
}

pub async fn handle(
    context: &RequestContext<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = &context.image;
    let topics: Vec<_> = match &request.topics {
        None => {
            image.topics.values().filter_map(|topic| describe(context, topic, topic.indexed_partitions())).collect()
        }
        Some(wanted) => wanted
            .iter()
            .filter_map(|wanted| {
                let topic = image.topic_by_name(&wanted.name)?;
                let indexes: BTreeSet<_> = wanted.partition_indexes.iter().copied().map(PartitionIndex).collect();
                describe(context, topic, indexes.into_iter().filter_map(|index| Some((index, topic.partition(index)?))))
            })
            .collect(),
    };
    make!(ListPartitionReassignmentsResponse { topics })
}

/// `None` if no requested partition is being reassigned.
fn describe<'a>(
    context: &RequestContext<'_>,
    topic: &TopicImage,
    wanted: impl Iterator<Item = (PartitionIndex, &'a Arc<PartitionImage>)>,
) -> Option<OngoingTopicReassignment> {
    let moving = wanted.filter(|(index, partition)| partition.is_reassigning() && !hides_move(context, topic, *index));
    let numbers = |brokers: &[BrokerId]| brokers.iter().map(|id| id.value()).collect::<Vec<_>>();
    let partitions: Vec<_> = moving
        .map(|(index, partition)| {
            make!(OngoingPartitionReassignment {
                partition_index: index.value(),
                replicas: numbers(&partition.replicas),
                adding_replicas: numbers(&partition.adding_replicas),
                removing_replicas: numbers(&partition.removing_replicas),
            })
        })
        .collect();
    let is_moving = !partitions.is_empty();
    is_moving.then(|| make!(OngoingTopicReassignment { name: topic.name.as_str().into(), partitions }))
}
