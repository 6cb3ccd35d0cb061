//! ListPartitionReassignments: the moves under way (KIP-455).

use vltava_acl::Operation;
use vltava_metadata::TopicImage;
use vltava_protocol::make;
use vltava_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use vltava_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use vltava_types::{BrokerId, ErrorCode, PartitionIndex};

use crate::api::RequestContext;
use crate::api::access::Access;
use crate::api::refused::{denied, told};

pub const ACCESS: Access<ListPartitionReassignmentsRequest> = Access::cluster(Operation::Describe, deny);

pub async fn handle(
    context: &RequestContext<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = &context.image;
    let topics: Vec<_> = match &request.topics {
        None => image.topics.values().filter_map(|topic| describe(topic, |_| true)).collect(),
        Some(wanted) => wanted
            .iter()
            .filter_map(|wanted| {
                let topic = image.topic_by_name(&wanted.name)?;
                describe(topic, |index| wanted.partition_indexes.contains(&index.value()))
            })
            .collect(),
    };
    make!(ListPartitionReassignmentsResponse { topics })
}

/// `None` if no wanted partition is being moved.
fn describe(topic: &TopicImage, is_wanted: impl Fn(PartitionIndex) -> bool) -> Option<OngoingTopicReassignment> {
    let moving =
        topic.indexed_partitions().filter(|(index, partition)| partition.is_reassigning() && is_wanted(*index));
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

fn deny(_: i16, request: ListPartitionReassignmentsRequest, error: ErrorCode) -> ListPartitionReassignmentsResponse {
    let (error_code, error_message) = told::<()>(&Err(denied(error)));
    let topics = request.topics.into_iter().flatten().map(|topic| {
        let indexes = topic.partition_indexes.into_iter();
        let partitions = indexes.map(|partition_index| make!(OngoingPartitionReassignment { partition_index }));
        make!(OngoingTopicReassignment { name: topic.name, partitions: partitions.collect() })
    });
    make!(ListPartitionReassignmentsResponse { error_code, error_message, topics: topics.collect() })
}
