//! Heartbeat: extends a member's session, and reports whether its group is rebalancing.

use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;
use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::request::access::Access;
use super::request::routing::{hosted_partition_by_name, presumed_fenced};

pub const ACCESS: Access<HeartbeatRequest> =
    Access::checked(|context, request| context.authorize(Operation::Read, Resource::group(&request.group_id)));

pub async fn handle(context: &RequestContext<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let group_id = request.group_id.clone();
    let outcome = context.broker.groups.heartbeat(request).await;
    unless_replaced(context, &group_id, outcome).unwrap_or_else(|error| match error {
        // All sessions restart when loading ends, so the member need not act.
        ErrorCode::CoordinatorLoadInProgress => make!(HeartbeatResponse { error_code: ErrorCode::None.code() }),
        error => make!(HeartbeatResponse { error_code: error.code() }),
    })
}

/// Replaces the outcome with NOT_COORDINATOR on an isolated broker. The heartbeat has still extended the session here,
/// in case no other broker takes over. But the member must find any new coordinator before that one expires it.
pub(super) fn unless_replaced<T>(
    context: &RequestContext<'_>,
    group_id: &str,
    outcome: Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let broker = context.broker;
    let image = &context.image;
    let is_confirmed = || {
        let index = broker.groups.partition_of(group_id);
        let log =
            index.and_then(|index| hosted_partition_by_name(broker, image, CONSUMER_OFFSETS_TOPIC, index.value()).ok());
        log.is_some_and(|log| log.is_serving())
    };
    if presumed_fenced(broker, image).is_some() || broker.replicas.split_for().is_some() && !is_confirmed() {
        Err(ErrorCode::NotCoordinator)
    } else {
        outcome
    }
}
