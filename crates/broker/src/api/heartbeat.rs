//! Heartbeat: a member is alive, and learns whether a rebalance is under way.

use vltava_protocol::make;
use vltava_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::routing::presumed_fenced;

pub async fn handle(context: &RequestContext<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let outcome = context.broker.groups.heartbeat(request).await;
    if presumed_fenced(context.broker, &context.image).is_some() {
        // The heartbeat has counted here, but the member must look for a new coordinator before that one expires it.
        return make!(HeartbeatResponse { error_code: ErrorCode::NotCoordinator.code() });
    }
    outcome.unwrap_or_else(|error| match error {
        // All sessions start afresh when the load ends, so the member may believe that all is well.
        ErrorCode::CoordinatorLoadInProgress => make!(HeartbeatResponse { error_code: ErrorCode::None.code() }),
        error => make!(HeartbeatResponse { error_code: error.code() }),
    })
}
