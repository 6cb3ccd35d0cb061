//! JoinGroup: joins a group or its next generation. The response is sent when the join phase ends.

use vltava_acl::{Operation, Resource};
use vltava_coordinator::group::Caller;
use vltava_protocol::make;
use vltava_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::request::access::Access;

pub const ACCESS: Access<JoinGroupRequest> =
    Access::checked(|context, request| context.authorize(Operation::Read, Resource::group(&request.group_id)));

pub async fn handle(context: &RequestContext<'_>, mut request: JoinGroupRequest) -> JoinGroupResponse {
    if context.version == 0 {
        // Version 0 has one timeout for both the session and the rebalance.
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    let member_id = request.member_id.clone();
    let outcome = context.broker.groups.join_group(caller(context), request).await;
    let mut response = outcome.unwrap_or_else(|error| match error {
        ErrorCode::NotCoordinator => make!(JoinGroupResponse { error_code: error.code() }),
        _ => make!(JoinGroupResponse { error_code: error.code(), member_id }),
    });
    if context.version < 7 {
        // The field is not nullable in this version.
        response.protocol_name.get_or_insert_default();
    } else {
        response.protocol_name.take_if(|name| name.is_empty());
    }
    response
}

/// The client id and host that a group stores for a member.
pub(super) fn caller(context: &RequestContext<'_>) -> Caller {
    Caller {
        version: context.version,
        client_id: context.client_id.unwrap_or_default().to_owned(),
        client_host: format!("/{}", context.connection.peer.ip().to_canonical()),
    }
}
