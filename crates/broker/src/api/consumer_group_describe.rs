//! ConsumerGroupDescribe: the epochs, members and assignments of consumer groups (KIP-848).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::consumer_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use vltava_types::ErrorCode;

use super::request::repeats::Repeats;
use crate::api::request::access::{Access, AccessContext};
use crate::groups::settings::check_consumer_protocol;

pub const ACCESS: Access<ConsumerGroupDescribeRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)]);

pub async fn handle(
    context: &AccessContext<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    if check_consumer_protocol(&context.broker.config, &context.image).is_err() {
        let group_ids = request.group_ids.iter().map(|group_id| group_id.as_str().to_owned());
        // Clients fall back to DescribeGroups.
        return make!(ConsumerGroupDescribeResponse {
            groups: refuse(group_ids.collect(), ErrorCode::UnsupportedVersion)
        });
    }
    let repeats = Repeats::count(&request.group_ids);
    let (allowed, denied) = repeats.authorize_describe(context);
    let (empty, group_ids) = allowed.into_iter().partition(String::is_empty);
    let mut groups = refuse(denied, ErrorCode::GroupAuthorizationFailed);
    groups.extend(refuse(empty, ErrorCode::InvalidGroupId));
    for (group_ids, outcome) in context.broker.groups.describe_consumer_groups(group_ids).await {
        groups.extend(outcome.unwrap_or_else(|error| refuse(group_ids, error)));
    }
    for group in groups.iter_mut().filter(|group| !may_describe_topics(context, group)) {
        *group = make!(DescribedGroup {
            group_id: group.group_id.clone(),
            error_code: ErrorCode::TopicAuthorizationFailed.code(),
            error_message: Some(
                "The group has described topic(s) that the client is not authorized to describe.".into()
            ),
        });
    }
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::None.code()) {
            group.authorized_operations = context.authorized_operations(Resource::group(&group.group_id));
        }
    }
    make!(ConsumerGroupDescribeResponse { groups: repeats.expand(context.budget, groups, |group| &group.group_id) })
}

fn may_describe_topics(context: &AccessContext<'_>, group: &DescribedGroup) -> bool {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let mut topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    topics.all(|topic| context.authorize(Operation::Describe, Resource::topic(&topic.topic_name)).is_ok())
}

fn refuse(group_ids: Vec<String>, error: ErrorCode) -> Vec<DescribedGroup> {
    group_ids.into_iter().map(|id| make!(DescribedGroup { group_id: id.into(), error_code: error.code() })).collect()
}
