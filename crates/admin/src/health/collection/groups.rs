//! The groups that one broker coordinates.

use std::collections::BTreeMap;

use vltava_client::admin::ShareOffsets;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::make;
use vltava_protocol::messages::ListGroupsRequest;
use vltava_types::ErrorCode;

use crate::groups::Kind;
use crate::health::facts::ConsumerGroup;
use crate::progress::{OFFSET_FETCH_VERSION, committed_offsets, offset_fetch};

const LIST_GROUPS_VERSION: i16 = 5;
const DESCRIBE_OFFSETS_VERSION: i16 = 1;
const GROUPS_PER_REQUEST: usize = 200;

/// Each share group's offsets, or why they are unknown.
pub async fn queues(admin: &mut Admin, id: i32) -> Result<Vec<(String, Result<ShareOffsets, ApiError>)>, AdminError> {
    let request = make!(ListGroupsRequest { types_filter: vec!["share".into()] });
    let listed = admin.client().call_broker(id, LIST_GROUPS_VERSION, &request).await?;
    ApiError::check(listed.error_code, None)?;
    let names: Vec<_> = listed.groups.iter().map(|group| group.group_id.as_str()).collect();
    let mut queues = Vec::new();
    for names in names.chunks(GROUPS_PER_REQUEST) {
        let response = admin.client().call_broker(id, DESCRIBE_OFFSETS_VERSION, &ShareOffsets::request(names)).await?;
        queues.extend(response.groups.iter().map(|it| (it.group_id.to_string(), ShareOffsets::from_response(it))));
    }
    Ok(queues)
}

pub async fn unready_streams_groups(admin: &mut Admin, id: i32) -> Result<Vec<String>, AdminError> {
    let request =
        make!(ListGroupsRequest { states_filter: vec!["NotReady".into()], types_filter: vec!["streams".into()] });
    let listed = admin.client().call_broker(id, LIST_GROUPS_VERSION, &request).await?;
    ApiError::check(listed.error_code, None)?;
    Ok(listed.groups.iter().map(|group| group.group_id.to_string()).collect())
}

/// Each group that commits offsets, or why its offsets are unknown.
pub async fn consumer_groups(admin: &mut Admin, id: i32) -> Result<Vec<Result<ConsumerGroup, AdminError>>, AdminError> {
    let listed = admin.client().call_broker(id, LIST_GROUPS_VERSION, &ListGroupsRequest::default()).await?;
    ApiError::check(listed.error_code, None)?;
    let listed = listed.groups.iter().filter(|group| !matches!(Kind::of(group), Kind::Share | Kind::Other(_)));
    let states = BTreeMap::from_iter(listed.map(|group| (group.group_id.as_str(), group.group_state.as_str())));
    let names = Vec::from_iter(states.keys().copied());
    let mut groups = Vec::new();
    for names in names.chunks(GROUPS_PER_REQUEST) {
        let response = admin.client().call_broker(id, OFFSET_FETCH_VERSION, &offset_fetch(names)).await?;
        for group in response.groups.iter().filter(|group| group.error_code != ErrorCode::GroupIdNotFound.code()) {
            groups.push(committed_offsets(group).map_err(AdminError::from).map(|offsets| ConsumerGroup {
                name: group.group_id.to_string(),
                has_members: !matches!(states.get(group.group_id.as_str()), None | Some(&("Empty" | "Dead"))),
                offsets: offsets.into_iter().map(|(partition, it)| (partition, it.offset)).collect(),
                ..ConsumerGroup::default()
            }));
        }
    }
    Ok(groups)
}
