//! OffsetDelete: drops offsets of topics that a group is no longer subscribed to (KIP-496).

use std::collections::BTreeSet;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use vltava_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use vltava_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use vltava_types::{ErrorCode, PartitionIndex};

use super::request::access::{Access, AccessContext};
use super::request::audit::changes;
use super::request::routing::merge_topics;
use super::request::stored_offsets::StoredOffsets;

pub const ACCESS: Access<OffsetDeleteRequest> = Access::checked(|context, request: &OffsetDeleteRequest| {
    context.authorize(Operation::Delete, Resource::group(&request.group_id))
})
.and_per_resource(&[(Operation::Read, ResourceType::Topic)])
.audited(changes::offset_delete);

pub async fn handle(context: &AccessContext<'_>, mut request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let mut refused = Vec::new();
    let mut valid = Vec::new();
    for mut topic in std::mem::take(&mut request.topics) {
        if let Err(denied) = context.authorize(Operation::Read, Resource::topic(&topic.name)) {
            refused.push(with_error(&topic, &topic.partitions, denied));
            continue;
        }
        let topic_id = context.image.topic_id(&topic.name);
        let exists = |partition: &OffsetDeleteRequestPartition| {
            let index = PartitionIndex(partition.partition_index);
            topic_id.is_some_and(|topic_id| context.image.partition(topic_id, index).is_some())
        };
        let (known, others): (Vec<_>, Vec<_>) = std::mem::take(&mut topic.partitions).into_iter().partition(exists);
        if !others.is_empty() {
            refused.push(with_error(&topic, &others, ErrorCode::UnknownTopicOrPartition));
        }
        topic.partitions = known;
        if !topic.partitions.is_empty() {
            valid.push(topic);
        }
    }
    request.topics = valid;
    let stored = StoredOffsets::read(context, request.group_id.clone()).await;
    let outcome = context.broker.groups.offset_delete(request).await;
    let mut response = outcome.unwrap_or_else(|error| make!(OffsetDeleteResponse { error_code: error.code() }));
    if response.error_code == ErrorCode::None.code() {
        let deleted = BTreeSet::from_iter(response.topics.iter().flat_map(|topic| {
            let results = topic.partitions.iter().filter(|result| result.error_code == ErrorCode::None.code());
            results.map(|result| (topic.name.clone(), result.partition_index))
        }));
        stored.record_deletion(context, |partition| deleted.contains(partition));
        merge_topics(&mut response.topics, refused, |topic| topic.name.clone(), |topic| &mut topic.partitions);
    }
    response
}

fn with_error(
    topic: &OffsetDeleteRequestTopic,
    partitions: &[OffsetDeleteRequestPartition],
    error: ErrorCode,
) -> OffsetDeleteResponseTopic {
    let partitions = partitions.iter().map(|partition| {
        make!(OffsetDeleteResponsePartition { partition_index: partition.partition_index, error_code: error.code() })
    });
    make!(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() })
}
