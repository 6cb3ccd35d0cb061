//! ShareGroupDescribe: the members and assignments of share groups (KIP-932).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use vltava_types::ErrorCode;

use super::request::access::{Access, AccessContext};
use super::request::refused::{denied, error_fields, refuse};
use super::request::repeats::Repeats;
use super::request::share_requests::{Outcome, check_describable};

pub const ACCESS: Access<ShareGroupDescribeRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    let repeats = Repeats::count(&request.group_ids);
    let mut groups = Vec::new();
    let mut group_ids = Vec::new();
    for group_id in repeats.distinct() {
        match check_describable(context, &group_id) {
            Ok(()) => group_ids.push(group_id),
            error => groups.push(failed(&group_id, &error)),
        }
    }
    for (group_ids, outcome) in context.broker.groups.describe_share_groups(group_ids).await {
        match outcome {
            Ok(described) => groups.extend(described),
            Err(error) => groups.extend(group_ids.iter().map(|id| failed(id, &Err(refuse(error, ""))))),
        }
    }
    for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::None.code()) {
        let mut topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        let allowed =
            topics.try_for_each(|topic| context.authorize(Operation::Describe, Resource::topic(&topic.topic_name)));
        if allowed.is_err() {
            *group = failed(&group.group_id, &allowed.map_err(denied));
        } else if request.include_authorized_operations {
            group.authorized_operations = context.authorized_operations(Resource::group(&group.group_id));
        }
    }
    make!(ShareGroupDescribeResponse { groups: repeats.expand(context.budget, groups, |group| &group.group_id) })
}

fn failed(group_id: &str, error: &Outcome<()>) -> DescribedGroup {
    let (error_code, error_message) = error_fields(error);
    make!(DescribedGroup { group_id: group_id.into(), error_code, error_message })
}
