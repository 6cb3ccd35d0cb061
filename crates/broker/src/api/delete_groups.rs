//! DeleteGroups: deletes groups without members, with all their offsets.

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::delete_groups_response::DeletableGroupResult;
use vltava_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use vltava_types::ErrorCode;

use super::request::access::{Access, AccessContext};
use super::request::audit::changes;
use super::request::stored_offsets::StoredOffsets;

/// The groups of a request whose events show their offsets.
const MAX_GROUPS_WITH_OFFSETS: usize = 100;

pub const ACCESS: Access<DeleteGroupsRequest> =
    Access::per_resource(&[(Operation::Delete, ResourceType::Group)]).audited(changes::delete_groups);

pub async fn handle(context: &AccessContext<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let group_ids = request.groups_names.iter().map(|group_id| group_id.as_str().to_owned());
    let (allowed, denied): (Vec<_>, Vec<_>) =
        group_ids.partition(|id| context.authorize(Operation::Delete, Resource::group(id)).is_ok());
    let mut stored = BTreeMap::new();
    for id in allowed.iter().take(MAX_GROUPS_WITH_OFFSETS) {
        stored.insert(id.clone(), StoredOffsets::read(context, id.as_str().into()).await);
    }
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
    let deleted = results.iter().filter(|result| result.error_code == ErrorCode::None.code());
    for offsets in deleted.filter_map(|result| stored.remove(result.group_id.as_str())) {
        offsets.record_deletion(context, |_| true);
    }
    make!(DeleteGroupsResponse { results })
}
