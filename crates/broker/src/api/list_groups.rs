//! ListGroups: the groups that this broker coordinates, or on Vltava's own request what holds them up.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::rebalances::REBALANCES;
use vltava_protocol::make;
use vltava_protocol::messages::{ListGroupsRequest, ListGroupsResponse, StrBytes};

use super::request::access::{Access, AccessContext};
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

/// Describe on the cluster shows every group.
pub const ACCESS: Access<ListGroupsRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Cluster), (Operation::Describe, ResourceType::Group)]);

pub async fn handle(context: &AccessContext<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    if let Ok(question) = REBALANCES.decode(&request.unknown_tagged_fields) {
        let mut troubles = context.broker.groups.troubles(question).await;
        // As for DescribeGroups, members are shown only with the permission on their group.
        troubles.retain(|trouble| context.allows(Operation::Describe, Resource::group(&trouble.group)));
        return make!(ListGroupsResponse { unknown_tagged_fields: REBALANCES.encode(&troubles) });
    }
    // Each shard gets its own copy of the filters.
    let shards = context.image.topic_by_name(CONSUMER_OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len());
    if ![&request.states_filter, &request.types_filter].iter().all(|filter| context.budget.charge_for(*filter, shards))
    {
        return ListGroupsResponse::default();
    }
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
