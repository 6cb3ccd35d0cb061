//! ConsumerGroupDescribe: the epochs, members and assignments of consumer groups (KIP-848).

use vltava_protocol::make;
use vltava_protocol::messages::consumer_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use vltava_types::ErrorCode;

use super::RequestContext;
use super::authorized_operations::ALL_GROUP_OPERATIONS;
use crate::groups::settings::check_consumer_protocol;

pub async fn handle(
    context: &RequestContext<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let group_ids = request.group_ids.iter().map(|group_id| group_id.as_str().to_owned());
    if check_consumer_protocol(&context.broker.config, &context.image).is_err() {
        // Clients fall back to DescribeGroups.
        return make!(ConsumerGroupDescribeResponse {
            groups: refuse(group_ids.collect(), ErrorCode::UnsupportedVersion)
        });
    }
    let (empty, group_ids) = group_ids.partition(String::is_empty);
    let mut groups = refuse(empty, ErrorCode::InvalidGroupId);
    for (group_ids, outcome) in context.broker.groups.describe_consumer_groups(group_ids).await {
        groups.extend(outcome.unwrap_or_else(|error| refuse(group_ids, error)));
    }
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::None.code()) {
            group.authorized_operations = ALL_GROUP_OPERATIONS;
        }
    }
    make!(ConsumerGroupDescribeResponse { groups })
}

fn refuse(group_ids: Vec<String>, error: ErrorCode) -> Vec<DescribedGroup> {
    group_ids.into_iter().map(|id| make!(DescribedGroup { group_id: id.into(), error_code: error.code() })).collect()
}
