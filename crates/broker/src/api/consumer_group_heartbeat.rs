//! ConsumerGroupHeartbeat: a member of a consumer group joins, learns its assignment or leaves (KIP-848).

use vltava_protocol::make;
use vltava_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::heartbeat::unless_replaced;
use super::join_group::caller;
use crate::groups::settings::check_consumer_protocol;

pub async fn handle(
    context: &RequestContext<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(message) = check_consumer_protocol(&context.broker.config, &context.image) {
        let error_code = ErrorCode::UnsupportedVersion.code();
        return make!(ConsumerGroupHeartbeatResponse { error_code, error_message: Some(message.into()) });
    }
    let outcome = context.broker.groups.consumer_group_heartbeat(caller(context), request).await;
    unless_replaced(context, outcome)
        .unwrap_or_else(|error| make!(ConsumerGroupHeartbeatResponse { error_code: error.code() }))
}
