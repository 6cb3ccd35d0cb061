//! LeaveGroup: removes members from a group, at their own or an administrator's request.

use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::leave_group_request::MemberIdentity;
use vltava_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::request::access::Access;

pub const ACCESS: Access<LeaveGroupRequest> =
    Access::checked(|context, request| context.authorize(Operation::Read, Resource::group(&request.group_id)));

pub async fn handle(context: &RequestContext<'_>, mut request: LeaveGroupRequest) -> LeaveGroupResponse {
    if context.version < 3 {
        request.members = vec![make!(MemberIdentity { member_id: std::mem::take(&mut request.member_id) })];
    }
    let outcome = context.broker.groups.leave_group(request).await;
    let mut response = outcome.unwrap_or_else(|error| make!(LeaveGroupResponse { error_code: error.code() }));
    if context.version < 3 {
        // These versions have only one member, so its error is the top-level error.
        let member = response.members.pop();
        if response.error_code == ErrorCode::None.code() {
            response.error_code = member.map_or(ErrorCode::None.code(), |member| member.error_code);
        }
    }
    response
}
