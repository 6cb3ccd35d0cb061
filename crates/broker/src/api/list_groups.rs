//! ListGroups: the groups that this broker coordinates.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::{ListGroupsRequest, ListGroupsResponse, StrBytes};

use super::access::{Access, AccessContext};

/// Describe on the cluster shows every group.
pub const ACCESS: Access<ListGroupsRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Cluster), (Operation::Describe, ResourceType::Group)]);

pub async fn handle(context: &AccessContext<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let owned = |filter: Vec<StrBytes>| filter.into_iter().map(StrBytes::into_string).collect();
    let groups = context.broker.groups.list_groups(owned(request.states_filter), owned(request.types_filter));
    match groups.await {
        Ok(mut groups) => {
            if !context.allows(Operation::Describe, Resource::CLUSTER) {
                groups.retain(|group| context.allows(Operation::Describe, Resource::group(&group.group_id)));
            }
            make!(ListGroupsResponse { groups })
        }
        Err(error) => make!(ListGroupsResponse { error_code: error.code() }),
    }
}
