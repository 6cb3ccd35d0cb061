//! Translates the requests whose previous version has another form, so that callers know only the newer one.
//!
//! Requests and responses pass through here encoded, because the caller's types are generic.

use bytes::Bytes;
use vltava_host::task::Boxed;
use vltava_protocol::make;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use vltava_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use vltava_protocol::messages::{
    ApiVersion, DescribeGroupsRequest, DescribeGroupsResponse, KafkaDecode as _, KafkaEncode as _, ListGroupsRequest,
    ListGroupsResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use super::decode_limits;
use crate::{ClientError, Connection};

const CLASSIC: &str = "classic";

/// Takes a request for which [`crate::versions::is_translated`] holds. It and the response are in version `newest`.
pub(super) fn call(
    connection: &mut Connection,
    api: ApiKey,
    newest: ApiVersion,
    request: Bytes,
) -> Boxed<'_, Result<Bytes, ClientError>> {
    Box::pin(async move {
        let limits = decode_limits(&connection.options);
        let response = match api {
            ApiKey::OffsetFetch => {
                let request = OffsetFetchRequest::decode_from_bytes(request, newest, limits)?;
                fetch_offsets(connection, request).await?.encode_to_bytes(newest)
            }
            ApiKey::ListGroups => {
                let request = ListGroupsRequest::decode_from_bytes(request, newest, limits)?;
                list_groups(connection, request).await?.encode_to_bytes(newest)
            }
            _ => {
                let request = DescribeGroupsRequest::decode_from_bytes(request, newest, limits)?;
                describe_groups(connection, request).await?.encode_to_bytes(newest)
            }
        };
        Ok(response?)
    })
}

/// Before Kafka 3.0, a request names one group.
async fn fetch_offsets(
    connection: &mut Connection,
    request: OffsetFetchRequest,
) -> Result<OffsetFetchResponse, ClientError> {
    let mut groups = Vec::new();
    for group in request.groups {
        let topics = group.topics.map(|topics| {
            let topics = topics.into_iter();
            topics
                .map(|it| make!(OffsetFetchRequestTopic { name: it.name, partition_indexes: it.partition_indexes }))
                .collect()
        });
        let single = make!(OffsetFetchRequest {
            group_id: group.group_id.clone(),
            topics,
            require_stable: request.require_stable,
        });
        let response = connection.call(7, &single).await?;
        let topics = response.topics.into_iter().map(batched_topic).collect();
        groups.push(make!(OffsetFetchResponseGroup {
            group_id: group.group_id,
            topics,
            error_code: response.error_code
        }));
    }
    Ok(make!(OffsetFetchResponse { groups }))
}

fn batched_topic(topic: OffsetFetchResponseTopic) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.into_iter().map(|partition| {
        make!(OffsetFetchResponsePartitions {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: partition.error_code,
        })
    });
    make!(OffsetFetchResponseTopics { name: topic.name, partitions: partitions.collect() })
}

/// Before Kafka 3.8, groups have no type, because all are classic.
async fn list_groups(
    connection: &mut Connection,
    mut request: ListGroupsRequest,
) -> Result<ListGroupsResponse, ClientError> {
    let types = std::mem::take(&mut request.types_filter);
    let mut response = connection.call(4, &request).await?;
    if !types.is_empty() && !types.iter().any(|name| name.eq_ignore_ascii_case(CLASSIC)) {
        response.groups.clear();
    }
    for group in &mut response.groups {
        group.group_type = CLASSIC.into();
    }
    Ok(response)
}

/// Before Kafka 4.0, a missing group is dead instead of an error.
async fn describe_groups(
    connection: &mut Connection,
    request: DescribeGroupsRequest,
) -> Result<DescribeGroupsResponse, ClientError> {
    let mut response = connection.call(5, &request).await?;
    for group in &mut response.groups {
        if group.error_code == ErrorCode::None.code() && group.group_state.as_str() == "Dead" {
            group.error_code = ErrorCode::GroupIdNotFound.code();
            group.error_message = Some(format!("Group {} not found.", group.group_id).as_str().into());
        }
    }
    Ok(response)
}
