//! DescribeGroups: the state and members of groups.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use vltava_types::ErrorCode;

use super::request::access::{Access, AccessContext};
use super::request::repeats::Repeats;

pub const ACCESS: Access<DescribeGroupsRequest> = Access::per_resource(&[(Operation::Describe, ResourceType::Group)]);

pub async fn handle(context: &AccessContext<'_>, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let repeats = Repeats::count(&request.groups);
    let (allowed, denied) = repeats.authorize_describe(context);
    let mut parts = context.broker.groups.describe_groups(context.version, allowed).await;
    parts.push((denied, Err(ErrorCode::GroupAuthorizationFailed)));
    let mut groups = Vec::new();
    for (group_ids, outcome) in parts {
        match outcome {
            Ok(described) => groups.extend(described),
            Err(error) => groups.extend(
                group_ids
                    .into_iter()
                    .map(|group_id| make!(DescribedGroup { group_id: group_id.into(), error_code: error.code() })),
            ),
        }
    }
    if context.version >= 3 && request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::None.code()) {
            group.authorized_operations = context.authorized_operations(Resource::group(&group.group_id));
        }
    }
    make!(DescribeGroupsResponse { groups: repeats.expand(context.budget, groups, |group| &group.group_id) })
}
