//! ConsumerGroupHeartbeat: a member of a consumer group joins, learns its assignment or leaves (KIP-848).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use vltava_types::ErrorCode;

use super::heartbeat::unless_replaced;
use super::join_group::caller;
use crate::api::request::access::{Access, AccessContext};
use crate::groups::settings::check_consumer_protocol;

/// Named topics must all be describable. A pattern matches only topics that are.
pub const ACCESS: Access<ConsumerGroupHeartbeatRequest> =
    Access::checked(|context, request: &ConsumerGroupHeartbeatRequest| {
        context.authorize(Operation::Read, Resource::group(&request.group_id))?;
        let mut topics = request.subscribed_topic_names.iter().flatten();
        topics.try_for_each(|topic| context.authorize(Operation::Describe, Resource::topic(topic)))
    })
    .and_per_resource(&[(Operation::Describe, ResourceType::Topic)]);

pub async fn handle(
    context: &AccessContext<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(message) = check_consumer_protocol(&context.broker.config, &context.image) {
        let error_code = ErrorCode::UnsupportedVersion.code();
        return make!(ConsumerGroupHeartbeatResponse { error_code, error_message: Some(message.into()) });
    }
    let group_id = request.group_id.clone();
    let outcome = context
        .broker
        .groups
        .filtered_consumer_group_heartbeat(caller(context), request, context.describable_topics())
        .await;
    unless_replaced(context, &group_id, outcome)
        .unwrap_or_else(|error| make!(ConsumerGroupHeartbeatResponse { error_code: error.code() }))
}
