//! DeleteGroups: deletes groups without members, with all their offsets.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::delete_groups_response::DeletableGroupResult;
use vltava_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use vltava_types::ErrorCode;

use super::request::access::{Access, AccessContext};
use super::request::audit::changes;

pub const ACCESS: Access<DeleteGroupsRequest> =
    Access::per_resource(&[(Operation::Delete, ResourceType::Group)]).audited(changes::delete_groups);

pub async fn handle(context: &AccessContext<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let group_ids = request.groups_names.iter().map(|group_id| group_id.as_str().to_owned());
    let (allowed, denied): (_, Vec<_>) =
        group_ids.partition(|id| context.authorize(Operation::Delete, Resource::group(id)).is_ok());
    let mut parts = context.broker.groups.delete_groups(allowed).await;
    parts.push((denied, Err(ErrorCode::GroupAuthorizationFailed)));
    let mut results = Vec::new();
    for (group_ids, outcome) in parts {
        match outcome {
            Ok(deleted) => results.extend(deleted),
            Err(error) => {
                results.extend(group_ids.into_iter().map(|group_id| {
                    make!(DeletableGroupResult { group_id: group_id.into(), error_code: error.code() })
                }))
            }
        }
    }
    make!(DeleteGroupsResponse { results })
}
