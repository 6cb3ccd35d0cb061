//! ShareGroupHeartbeat: a member of a share group joins, learns its assignment or leaves (KIP-932).

use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::RequestContext;
use super::heartbeat::unless_replaced;
use super::join_group::caller;
use super::request::access::Access;
use super::request::refused::{error_fields, refuse};
use super::request::share_requests::member;

pub const ACCESS: Access<ShareGroupHeartbeatRequest> =
    Access::checked(|context, request: &ShareGroupHeartbeatRequest| {
        context.authorize(Operation::Read, Resource::group(&request.group_id))?;
        let mut topics = request.subscribed_topic_names.iter().flatten();
        topics.try_for_each(|topic| context.authorize(Operation::Describe, Resource::topic(topic)))
    });

pub async fn handle(context: &RequestContext<'_>, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
    let outcome = async {
        member(context, Some(&request.group_id), Some(&request.member_id))?;
        let group_id = request.group_id.clone();
        let outcome = context.broker.groups.share_group_heartbeat(caller(context), request).await;
        unless_replaced(context, &group_id, outcome).map_err(|error| refuse(error, ""))
    };
    let outcome = outcome.await;
    let (error_code, error_message) = error_fields(&outcome);
    outcome.unwrap_or_else(|_| make!(ShareGroupHeartbeatResponse { error_code, error_message }))
}
