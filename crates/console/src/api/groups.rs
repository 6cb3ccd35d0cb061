//! Groups with their members and their lag.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Query;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_client::ClientError;
use vltava_protocol::make;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    ConsumerGroupDescribeRequest, DecodeLimits, DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest,
    OffsetFetchRequest, decode_consumer_protocol_assignment,
};
use vltava_types::ErrorCode;

use super::lag::Lags;
use super::{Long, Named, Paging, Reply, done};
use crate::Error;
use crate::cluster::{ByPartition, Cluster, Layout, address, lookup};
use crate::sessions::User;

const LIST_GROUPS_VERSION: i16 = 5;
const FIND_COORDINATOR_VERSION: i16 = 3;
const OFFSET_FETCH_VERSION: i16 = 8;
const DESCRIBE_GROUPS_VERSION: i16 = 6;
const CONSUMER_GROUP_DESCRIBE_VERSION: i16 = 1;

/// Groups in one round of OffsetFetch requests, which bounds the responses held at once.
const GROUPS_PER_ROUND: usize = 250;

#[derive(Deserialize)]
pub struct Topics {
    /// Separated by commas.
    names: String,
}

pub struct Listing {
    pub layout: Layout,
    /// Each with its coordinator.
    groups: BTreeMap<String, (i32, ListedGroup)>,
    /// The share groups, which `groups` leaves out.
    pub queues: BTreeMap<String, (i32, ListedGroup)>,
    /// Why groups may be missing.
    pub warnings: Vec<String>,
}

#[derive(Serialize)]
struct Described {
    state: String,
    protocol: &'static str,
    assignor: String,
    members: Vec<Member>,
}

#[derive(Serialize)]
struct Member {
    id: String,
    instance: Option<String>,
    client: String,
    host: String,
    assignment: BTreeMap<String, Vec<i32>>,
}

pub async fn list(User { cluster, .. }: User, Query(paging): Query<Paging>) -> Reply {
    let Listing { layout, groups, warnings, .. } = listing(&cluster).await?;
    let (groups, page) = paging.select(groups);
    let committed = committed_of_all(&cluster, &layout, &groups).await;
    let lags = Lags::measure(&cluster, &committed, true).await?;
    let groups = groups.iter().map(|(name, (coordinator, group))| {
        let offsets = committed.get(name);
        let lag = offsets.filter(|offsets| !offsets.is_empty()).map(|offsets| lags.total(offsets)).unwrap_or_default();
        json!({
            "name": name,
            "state": group.group_state.as_str(),
            "protocol": group.group_type.as_str(),
            "coordinator": coordinator,
            "topics": offsets.into_iter().flat_map(BTreeMap::keys).collect::<Vec<_>>(),
            "lag": lag.records.map(Long),
            "lag_ms": lag.millis.map(Long),
        })
    });
    Ok(Json(json!({ "page": page, "groups": groups.collect::<Vec<_>>(), "warnings": warnings })))
}

/// The groups that have offsets in each of some topics.
pub async fn of_topics(User { cluster, .. }: User, Query(topics): Query<Topics>) -> Reply {
    let wanted: BTreeSet<&str> = topics.names.split(',').collect();
    let Listing { layout, groups, warnings, .. } = listing(&cluster).await?;
    let groups: Vec<_> = groups.into_iter().collect();
    let mut committed = BTreeMap::new();
    for groups in groups.chunks(GROUPS_PER_ROUND) {
        for (group, mut offsets) in committed_of_all(&cluster, &layout, groups).await {
            offsets.retain(|topic, _| wanted.contains(topic.as_str()));
            committed.insert(group, offsets);
        }
    }
    let lags = Lags::measure(&cluster, &committed, wanted.len() == 1).await?;
    let mut rows = Vec::new();
    for (name, (_, group)) in &groups {
        for (topic, offsets) in committed.get(name).into_iter().flatten() {
            let lag = lags.total([(topic, offsets)]);
            rows.push(json!({
                "topic": topic,
                "name": name,
                "state": group.group_state.as_str(),
                "lag": lag.records.map(Long),
                "lag_ms": lag.millis.map(Long),
            }));
        }
    }
    Ok(Json(json!({ "groups": rows, "warnings": warnings })))
}

pub async fn describe(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let (coordinator_id, coordinator) = coordinator(&cluster, &name).await?;
    let group = members(&cluster, &coordinator, &name).await?;
    let request = make!(OffsetFetchRequest { groups: vec![all_offsets(&name)] });
    let response = cluster.call(&coordinator, OFFSET_FETCH_VERSION, &request).await?;
    let mut offsets = offsets(response.groups.first().ok_or(ClientError::Incomplete)?)?;
    let mut owners: BTreeMap<(&str, i32), Option<&Member>> = BTreeMap::new();
    for member in &group.members {
        for (topic, partitions) in &member.assignment {
            offsets.entry(topic.clone()).or_default();
            owners.extend(partitions.iter().map(|partition| ((topic.as_str(), *partition), Some(member))));
        }
    }
    let committed = BTreeMap::from([(name.clone(), offsets)]);
    let lags = Lags::measure(&cluster, &committed, true).await?;
    let offsets = &committed[&name];
    for (topic, partitions) in offsets {
        for partition in partitions.keys() {
            owners.entry((topic, *partition)).or_default();
        }
    }
    let partitions = owners.into_iter().map(|((topic, partition), owner)| {
        let offset = lookup(offsets, topic, partition);
        let lag = offset.map(|offset| lags.of(topic, partition, offset)).unwrap_or_default();
        json!({
            "topic": topic,
            "partition": partition,
            "offset": offset.map(Long),
            "end": lags.end(topic, partition).map(Long),
            "lag": lag.records.map(Long),
            "lag_ms": lag.millis.map(Long),
            "client": owner.map(|member| &member.client),
        })
    });
    let partitions: Vec<Value> = partitions.collect();
    let lag = lags.total(offsets);
    let has_offsets = offsets.values().any(|partitions| !partitions.is_empty());
    Ok(Json(json!({
        "group": group,
        "coordinator": coordinator_id,
        "partitions": partitions,
        "lag": lag.records.filter(|_| has_offsets).map(Long),
        "lag_ms": lag.millis.filter(|_| has_offsets).map(Long),
    })))
}

pub async fn delete(User { cluster, .. }: User, Json(Named { name }): Json<Named>) -> Reply {
    cluster.admin().await?.delete_group(&name).await?;
    done()
}

/// The id and the address of a group's coordinator.
pub async fn coordinator(cluster: &Cluster, group: &str) -> Result<(i32, String), Error> {
    let request = make!(FindCoordinatorRequest { key: group.into() });
    let found = cluster.call_any(FIND_COORDINATOR_VERSION, &request).await?;
    Error::check(found.error_code)?;
    Ok((found.node_id, address(&found.host, found.port)))
}

pub async fn listing(cluster: &Cluster) -> Result<Listing, Error> {
    let layout = cluster.layout(Some(Vec::new())).await?;
    let (mut groups, mut warnings) = (Vec::new(), Vec::new());
    for (broker, response) in cluster.call_all(&layout, LIST_GROUPS_VERSION, ListGroupsRequest::default()).await {
        match response.and_then(|response| Error::check(response.error_code).map(|()| response.groups)) {
            Ok(listed) => groups.extend(listed.into_iter().map(|group| (group.group_id.to_string(), (broker, group)))),
            Err(error) => warnings.push(format!("the groups of broker {broker} are missing: {}", error.message)),
        }
    }
    let (queues, groups) = groups.into_iter().partition(|(_, (_, group))| group.group_type.as_str() == "share");
    Ok(Listing { layout, groups, queues, warnings })
}

/// Leaves out a group whose coordinator fails.
async fn committed_of_all(
    cluster: &Cluster,
    layout: &Layout,
    groups: &[(String, (i32, ListedGroup))],
) -> BTreeMap<String, ByPartition<i64>> {
    let mut requests: BTreeMap<i32, OffsetFetchRequest> = BTreeMap::new();
    for (name, (coordinator, _)) in groups {
        requests.entry(*coordinator).or_default().groups.push(all_offsets(name));
    }
    let responses = cluster.call_each(layout, OFFSET_FETCH_VERSION, requests).await;
    let groups = responses.into_values().flatten().flat_map(|response| response.groups);
    groups.filter_map(|group| Some((group.group_id.to_string(), offsets(&group).ok()?))).collect()
}

fn all_offsets(group: &str) -> OffsetFetchRequestGroup {
    make!(OffsetFetchRequestGroup { group_id: group.into(), member_epoch: -1, topics: None })
}

fn offsets(group: &OffsetFetchResponseGroup) -> Result<ByPartition<i64>, Error> {
    Error::check(group.error_code)?;
    let topics = group.topics.iter().map(|topic| {
        let committed = topic.partitions.iter().filter(|p| p.error_code == 0 && p.committed_offset >= 0);
        (topic.name.to_string(), committed.map(|p| (p.partition_index, p.committed_offset)).collect())
    });
    Ok(topics.collect())
}

/// Each of the two describing requests reports a group of the other protocol as not found.
async fn members(cluster: &Cluster, coordinator: &str, name: &str) -> Result<Described, Error> {
    let request = make!(DescribeGroupsRequest { groups: vec![name.into()] });
    let mut response = cluster.call(coordinator, DESCRIBE_GROUPS_VERSION, &request).await?;
    let group = response.groups.pop().ok_or(ClientError::Incomplete)?;
    if group.error_code == ErrorCode::GroupIdNotFound.code() {
        return consumer_group_members(cluster, coordinator, name).await;
    }
    Error::check(group.error_code)?;
    let members = group.members.into_iter().map(|member| {
        // Only consumers have assignments of this form.
        let assignment = decode_consumer_protocol_assignment(member.member_assignment, DecodeLimits::default());
        let topics = assignment.into_iter().flat_map(|(_, assignment)| assignment.assigned_partitions);
        Member {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.map(|id| id.to_string()),
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment: topics.map(|topic| (topic.topic.to_string(), topic.partitions)).collect(),
        }
    });
    let (state, assignor) = (group.group_state.to_string(), group.protocol_data.to_string());
    Ok(Described { state, protocol: "classic", assignor, members: members.collect() })
}

async fn consumer_group_members(cluster: &Cluster, coordinator: &str, name: &str) -> Result<Described, Error> {
    let request = make!(ConsumerGroupDescribeRequest { group_ids: vec![name.into()] });
    let mut response = cluster.call(coordinator, CONSUMER_GROUP_DESCRIBE_VERSION, &request).await?;
    let group = response.groups.pop().ok_or(ClientError::Incomplete)?;
    Error::check(group.error_code)?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        Member {
            id: member.member_id.to_string(),
            instance: member.instance_id.map(|id| id.to_string()),
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment: topics.map(|topic| (topic.topic_name.to_string(), topic.partitions)).collect(),
        }
    });
    let (state, assignor) = (group.group_state.to_string(), group.assignor_name.to_string());
    Ok(Described { state, protocol: "consumer", assignor, members: members.collect() })
}
