//! Heartbeat: a member is alive, and learns whether a rebalance is under way.

use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::access::Access;
use super::routing::presumed_fenced;

pub const ACCESS: Access<HeartbeatRequest> = Access::checked(
    |context, request| context.authorize(Operation::Read, Resource::group(&request.group_id)),
    |_, _, error| make!(HeartbeatResponse { error_code: error.code() }),
);

pub async fn handle(context: &RequestContext<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let outcome = context.broker.groups.heartbeat(request).await;
    unless_replaced(context, outcome).unwrap_or_else(|error| match error {
        // All sessions start afresh when the load ends, so the member may believe that all is well.
        ErrorCode::CoordinatorLoadInProgress => make!(HeartbeatResponse { error_code: ErrorCode::None.code() }),
        error => make!(HeartbeatResponse { error_code: error.code() }),
    })
}

/// A heartbeat extends the session even on a cut-off broker, in case no other takes over. But the member must look for
/// a new coordinator before that one expires it.
pub(super) fn unless_replaced<T>(context: &RequestContext<'_>, outcome: Result<T, ErrorCode>) -> Result<T, ErrorCode> {
    if presumed_fenced(context.broker, &context.image).is_some() { Err(ErrorCode::NotCoordinator) } else { outcome }
}
