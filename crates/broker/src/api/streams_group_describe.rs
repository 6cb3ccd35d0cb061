//! StreamsGroupDescribe: the topologies, members and tasks of streams groups (KIP-1071).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::streams_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use vltava_types::ErrorCode;

use super::request::repeats::Repeats;
use crate::api::request::access::{Access, AccessContext};
use crate::groups::settings::check_streams_protocol;

/// Kafka stores descriptions of topologies only with a plugin (KIP-1331).
const DESCRIPTION_NOT_STORED: i8 = 1;

pub const ACCESS: Access<StreamsGroupDescribeRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: StreamsGroupDescribeRequest) -> StreamsGroupDescribeResponse {
    if check_streams_protocol(&context.broker.config, &context.image).is_err() {
        let group_ids = request.group_ids.iter().map(|group_id| group_id.as_str().to_owned());
        return make!(StreamsGroupDescribeResponse {
            groups: refuse(group_ids.collect(), ErrorCode::UnsupportedVersion)
        });
    }
    let repeats = Repeats::count(&request.group_ids);
    let (allowed, denied) = repeats.authorize_describe(context);
    let (empty, group_ids) = allowed.into_iter().partition(String::is_empty);
    let mut groups = refuse(denied, ErrorCode::GroupAuthorizationFailed);
    groups.extend(refuse(empty, ErrorCode::InvalidGroupId));
    for (group_ids, outcome) in context.broker.groups.describe_streams_groups(group_ids).await {
        groups.extend(outcome.unwrap_or_else(|error| refuse(group_ids, error)));
    }
    for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::None.code()) {
        if !may_describe_topics(context, group) {
            *group = make!(DescribedGroup {
                group_id: group.group_id.clone(),
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: Some(
                    "The described group uses topics that the client is not authorized to describe.".into()
                ),
            });
            continue;
        }
        if request.include_authorized_operations {
            group.authorized_operations = context.authorized_operations(Resource::group(&group.group_id));
        }
        if request.include_topology_description {
            group.topology_description_status = DESCRIPTION_NOT_STORED;
        }
    }
    make!(StreamsGroupDescribeResponse { groups: repeats.expand(context.budget, groups, |group| &group.group_id) })
}

fn may_describe_topics(context: &AccessContext<'_>, group: &DescribedGroup) -> bool {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()).all(|subtopology| {
        let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let others = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        let mut names = others.chain(internal.map(|topic| &topic.name));
        names.all(|name| context.authorize(Operation::Describe, Resource::topic(name)).is_ok())
    })
}

fn refuse(group_ids: Vec<String>, error: ErrorCode) -> Vec<DescribedGroup> {
    group_ids.into_iter().map(|id| make!(DescribedGroup { group_id: id.into(), error_code: error.code() })).collect()
}
