//! The groups that one broker coordinates.

use std::collections::BTreeMap;

use vltava_client::admin::ShareOffsets;
use vltava_client::{Admin, AdminError, ApiError};

use crate::groups::{Kind, list_groups_on};
use crate::health::facts::ConsumerGroup;
use crate::progress;

/// Each share group's offsets, or why they are unknown.
pub async fn queues(admin: &mut Admin, id: i32) -> Result<Vec<(String, Result<ShareOffsets, ApiError>)>, AdminError> {
    let listed = list_groups_on(admin, id, &[], &["share"]).await?;
    let names: Vec<_> = listed.iter().map(|group| group.group_id.as_str()).collect();
    progress::of_queues(admin, id, &names).await
}

pub async fn unready_streams_groups(admin: &mut Admin, id: i32) -> Result<Vec<String>, AdminError> {
    let listed = list_groups_on(admin, id, &["NotReady"], &["streams"]).await?;
    Ok(listed.iter().map(|group| group.group_id.to_string()).collect())
}

/// Each group that commits offsets, or why its offsets are unknown.
pub async fn consumer_groups(admin: &mut Admin, id: i32) -> Result<Vec<Result<ConsumerGroup, AdminError>>, AdminError> {
    let listed = list_groups_on(admin, id, &[], &[]).await?;
    let listed = listed.iter().filter(|group| !matches!(Kind::of(group), Kind::Share | Kind::Other(_)));
    let states = BTreeMap::from_iter(listed.map(|group| (group.group_id.as_str(), group.group_state.as_str())));
    let names = Vec::from_iter(states.keys().copied());
    let groups = progress::of_groups(admin, id, &names).await?.into_iter().map(|(name, offsets)| {
        offsets.map_err(AdminError::from).map(|offsets| ConsumerGroup {
            has_members: !matches!(states.get(name.as_str()), None | Some(&("Empty" | "Dead"))),
            name,
            offsets: offsets.into_iter().map(|(partition, it)| (partition, it.offset)).collect(),
            ..ConsumerGroup::default()
        })
    });
    Ok(groups.collect())
}
