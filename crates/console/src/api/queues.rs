//! Share groups with their members, and their records by state. An unknown count is null.

pub mod changes;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use serde_json::{Value, json};
use vltava_admin::groups;
use vltava_client::ClientError;
use vltava_client::admin::{ConfigResourceType, ShareDetails, ShareOffsets};
use vltava_host::clock;
use vltava_protocol::make;
use vltava_protocol::messages::ShareGroupDescribeRequest;

use super::groups::{Listing, coordinator, listing, member};
use super::{Long, Named, Paging, Reply};
use crate::jobs::Kind;
use crate::sessions::User;
use crate::{Error, Shared};

const DESCRIBE_VERSION: i16 = 1;
const DESCRIBE_OFFSETS_VERSION: i16 = 1;

pub async fn list(User { cluster, .. }: User, Query(paging): Query<Paging>) -> Reply {
    let Listing { layout, groups, warnings } = listing(&cluster, &|kind| kind == groups::Kind::Share).await?;
    let (queues, page) = paging.select(groups);
    let mut names: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
    for (name, (coordinator, _)) in &queues {
        names.entry(*coordinator).or_default().push(name);
    }
    let for_members = names.iter().map(|(broker, names)| (*broker, describe_request(names))).collect();
    let for_offsets = names.iter().map(|(broker, names)| (*broker, ShareOffsets::request(names))).collect();
    let members = cluster.call_each(&layout, DESCRIBE_VERSION, for_members).await;
    let offsets = cluster.call_each(&layout, DESCRIBE_OFFSETS_VERSION, for_offsets).await;
    let members =
        BTreeMap::from_iter(members.values().flatten().flat_map(|it| &it.groups).map(|it| (it.group_id.as_str(), it)));
    let offsets =
        BTreeMap::from_iter(offsets.values().flatten().flat_map(|it| &it.groups).map(|it| (it.group_id.as_str(), it)));
    let queues = queues.iter().map(|(name, _)| {
        let described = members.get(name.as_str());
        let offsets = offsets.get(name.as_str());
        let offsets = offsets.and_then(|group| ShareOffsets::from_response(group).ok()).unwrap_or_default();
        json!({
            "name": name,
            "members": described.filter(|group| group.error_code == 0).map(|group| group.members.len()),
            "topics": offsets.topics(),
            "counts": offsets.total().as_ref().map(counts),
            "problems": Vec::from_iter(offsets.problems().into_keys()),
        })
    });
    Ok(Json(json!({ "page": page, "queues": queues.collect::<Vec<_>>(), "warnings": warnings })))
}

pub async fn describe(user: User, State(shared): State<Arc<Shared>>, Query(Named { name }): Query<Named>) -> Reply {
    let cluster = &user.cluster;
    let (broker, address) = coordinator(cluster, &name).await?;
    let described = cluster.call(&address, DESCRIBE_VERSION, &describe_request(&[&name])).await?;
    let group = described.groups.into_iter().next().ok_or(ClientError::Incomplete)?;
    Error::check(group.error_code)?;
    let group = groups::Group::of_share_group((broker, group));
    let response = cluster.call(&address, DESCRIBE_OFFSETS_VERSION, &ShareOffsets::request(&[&name])).await?;
    let offsets = ShareOffsets::from_response(response.groups.first().ok_or(ClientError::Incomplete)?)?;
    let partitions = offsets.partitions.iter().map(|((topic, index), found)| {
        let start = found.start_offset.map(Long);
        let counts = found.details.as_ref().map(counts);
        json!({ "topic": topic, "partition": index, "start": start, "counts": counts })
    });
    Ok(Json(json!({
        "jobs": shared.jobs.list(&user, &[Kind::Redrive], &name),
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "partitions": partitions.collect::<Vec<_>>(),
        "counts": offsets.total().as_ref().map(counts),
        "problems": Vec::from_iter(offsets.problems().into_keys()),
        "stopped": vltava_admin::queues::stopped(&offsets),
    })))
}

/// The group's configs by name. They need another right than its records do.
pub async fn configs(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    Ok(Json(json!(super::configs::values(&cluster, None, ConfigResourceType::Group, &name).await?)))
}

fn describe_request(names: &[&str]) -> ShareGroupDescribeRequest {
    make!(ShareGroupDescribeRequest { group_ids: names.iter().map(|name| (*name).into()).collect() })
}

fn counts(details: &ShareDetails) -> Value {
    json!({
        "waiting": Long(details.waiting),
        "in_flight": Long(details.in_flight),
        "delayed": Long(details.delayed),
        "dead_pending": Long(details.pending_dead_letters),
        "dead": Long(details.dead_lettered),
        "discarded": Long(details.discarded),
        "deleted": Long(details.deleted),
        "is_empty": details.lag() == 0,
        "oldest_ms": details.oldest_timestamp.map(|time| Long(clock::now().0.saturating_sub(time.0).max(0))),
    })
}
