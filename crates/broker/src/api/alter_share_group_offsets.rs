//! AlterShareGroupOffsets: sets where an empty share group continues, and forgets its delivery counts (KIP-932).

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as PartitionResult, AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use vltava_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, WireId as _};
use vltava_types::{Offset, PartitionIndex, TopicId, TopicPartition};

use super::request::access::{Access, AccessContext};
use super::request::audit::changes;
use super::request::refused::{error_fields, refuse};
use super::request::share_requests::{Outcome, check_group, readable_topic, unknown_partition};
use super::request::stored_offsets::StoredOffsets;

pub const ACCESS: Access<AlterShareGroupOffsetsRequest> =
    Access::checked(|context, request: &AlterShareGroupOffsetsRequest| {
        context.authorize(Operation::Read, Resource::group(&request.group_id))
    })
    .and_per_resource(&[(Operation::Read, ResourceType::Topic)])
    .audited(changes::alter_share_group_offsets);

pub async fn handle(
    context: &AccessContext<'_>,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let outcome = alter(context, request).await;
    let (error_code, error_message) = error_fields(&outcome);
    make!(AlterShareGroupOffsetsResponse { error_code, error_message, responses: outcome.unwrap_or_default() })
}

async fn alter(context: &AccessContext<'_>, request: AlterShareGroupOffsetsRequest) -> Outcome<Vec<TopicResult>> {
    check_group(context, &request.group_id)?;
    let mut offsets = BTreeMap::new();
    let mut results = Vec::new();
    for topic in request.topics {
        let found = readable_topic(context, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|given| {
            let (error_code, error_message) = error_fields(&found.clone().and_then(|topic_id| {
                let partition = PartitionIndex(given.partition_index);
                context.image.partition(topic_id, partition).ok_or_else(unknown_partition)?;
                Ok(offsets.insert(TopicPartition { topic_id, partition }, Offset(given.start_offset)))
            }));
            make!(PartitionResult { partition_index: given.partition_index, error_code, error_message })
        });
        let partitions = partitions.collect();
        let topic_id = found.unwrap_or(TopicId::ZERO).to_wire();
        results.push(make!(TopicResult { topic_name: topic.topic_name, topic_id, partitions }));
    }
    let stored = StoredOffsets::read(context, request.group_id.clone()).await;
    let altered = context.broker.groups.alter_share_offsets(&request.group_id, offsets.clone()).await;
    altered.map_err(|(code, message)| refuse(code, message))?;
    let named = offsets.into_iter().filter_map(|(id, offset)| {
        Some(((context.image.topic_name(id.topic_id)?.into(), id.partition.value()), offset.value()))
    });
    stored.record_reset(context, named);
    Ok(results)
}
