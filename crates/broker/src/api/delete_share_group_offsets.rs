//! DeleteShareGroupOffsets: makes an empty share group forget topics (KIP-932).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as TopicResult;
use vltava_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, WireId as _};
use vltava_types::{ErrorCode, TopicId};

use super::request::access::{Access, AccessContext};
use super::request::audit::changes;
use super::request::refused::{error_fields, refuse};
use super::request::share_requests::{Outcome, check_group, readable_topic};
use super::request::stored_offsets::StoredOffsets;

pub const ACCESS: Access<DeleteShareGroupOffsetsRequest> =
    Access::checked(|context, request: &DeleteShareGroupOffsetsRequest| {
        context.authorize(Operation::Delete, Resource::group(&request.group_id))
    })
    .and_per_resource(&[(Operation::Read, ResourceType::Topic)])
    .audited(changes::delete_share_group_offsets);

pub async fn handle(
    context: &AccessContext<'_>,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let outcome = delete(context, request).await;
    let (error_code, error_message) = error_fields(&outcome);
    make!(DeleteShareGroupOffsetsResponse { error_code, error_message, responses: outcome.unwrap_or_default() })
}

async fn delete(context: &AccessContext<'_>, request: DeleteShareGroupOffsetsRequest) -> Outcome<Vec<TopicResult>> {
    check_group(context, &request.group_id)?;
    let found: Vec<_> = request.topics.iter().map(|topic| readable_topic(context, &topic.topic_name)).collect();
    let topics = found.iter().flatten().copied().collect();
    let stored = StoredOffsets::read(context, request.group_id.clone()).await;
    let deleted = context.broker.groups.delete_share_offsets(&request.group_id, topics).await;
    let deleted = deleted.map_err(|(code, message)| refuse(code, message))?;
    stored.record_deletion(context, |(topic, _)| context.image.topic_id(topic).is_some_and(|id| deleted.contains(&id)));
    let results = request.topics.into_iter().zip(found).map(|(topic, found)| {
        let absent = || refuse(ErrorCode::UnknownTopicOrPartition, "There is no offset information to delete.");
        let outcome = found.and_then(|topic_id| deleted.get(&topic_id).copied().ok_or_else(absent));
        let (error_code, error_message) = error_fields(&outcome);
        let topic_id = outcome.unwrap_or(TopicId::ZERO).to_wire();
        make!(TopicResult { topic_name: topic.topic_name, topic_id, error_code, error_message })
    });
    Ok(results.collect())
}
