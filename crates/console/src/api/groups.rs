//! Groups of every kind, with their members and their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use vltava_admin::groups::rebalances::explain;
use vltava_admin::groups::streams::input_topics;
use vltava_admin::groups::{Group, Kind, Member};
use vltava_admin::lag::{FETCH_VERSION, Lag, Lags};
use vltava_admin::lookup::partitions_of;
use vltava_admin::progress::{OFFSET_FETCH_VERSION, Progress, committed_offsets, offset_fetch};
use vltava_admin::retention::Expiry;
use vltava_client::ClientError;
use vltava_client::admin::{BrokerAddress, LATEST, ShareOffsets};
use vltava_host::clock;
use vltava_protocol::make;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest,
    ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use vltava_types::ErrorCode;

use super::{Long, Named, Paging, Reply, done};
use crate::Error;
use crate::cluster::{Cluster, Layout, READ_TIMEOUT, address, if_supported};
use crate::sessions::User;

const LIST_GROUPS_VERSION: i16 = 5;
const FIND_COORDINATOR_VERSION: i16 = 3;
const DESCRIBE_GROUPS_VERSION: i16 = 6;
const CONSUMER_GROUP_DESCRIBE_VERSION: i16 = 1;
const STREAMS_GROUP_DESCRIBE_VERSION: i16 = 0;
/// Of ShareGroupDescribe and DescribeShareGroupOffsets.
const SHARE_VERSION: i16 = 1;

/// No further round of fetches for the lag starts after this time.
const FETCH_BUDGET: Duration = Duration::from_millis(80);
/// The same for a list of all groups, whose order depends on every lag.
const FULL_FETCH_BUDGET: Duration = Duration::from_secs(2);

/// Groups in one round of OffsetFetch requests, which bounds the responses held at once.
const GROUPS_PER_ROUND: usize = 250;

#[derive(Deserialize)]
pub struct Topics {
    /// Separated by commas. All if absent.
    names: Option<String>,
}

#[derive(Deserialize)]
pub struct Including {
    /// Share groups, which have routes of their own.
    #[serde(default)]
    queues: bool,
}

pub struct Listing {
    pub layout: Layout,
    /// Each with its coordinator.
    pub groups: BTreeMap<String, (i32, ListedGroup)>,
    /// Why groups may be missing.
    pub warnings: Vec<String>,
}

pub async fn list(
    User { cluster, .. }: User,
    Query(paging): Query<Paging>,
    Query(including): Query<Including>,
) -> Reply {
    let Listing { layout, groups, warnings } =
        listing(&cluster, &|kind| including.queues || kind != Kind::Share).await?;
    let (groups, page) = paging.select(groups);
    let mut progress = BTreeMap::new();
    for groups in groups.chunks(GROUPS_PER_ROUND) {
        progress.extend(progress_of_all(&cluster, &layout, groups).await);
    }
    let budget = if paging.all { FULL_FETCH_BUDGET } else { FETCH_BUDGET };
    let lags = measure(&cluster, &progress, BTreeSet::new(), true, budget).await?;
    let groups = groups.iter().map(|(name, (coordinator, group))| {
        let mut row = row(group, progress.get(name).map(|progress| lags.total(progress, None)).unwrap_or_default());
        row["coordinator"] = json!(coordinator);
        row["topics"] = json!(progress.get(name).map(Progress::topics).unwrap_or_default());
        row
    });
    Ok(Json(json!({ "page": page, "groups": groups.collect::<Vec<_>>(), "warnings": warnings })))
}

/// The groups that have offsets in each of some topics.
pub async fn of_topics(
    User { cluster, .. }: User,
    Query(topics): Query<Topics>,
    Query(including): Query<Including>,
) -> Reply {
    let wanted: Option<BTreeSet<&str>> = topics.names.as_ref().map(|names| names.split(',').collect());
    let Listing { layout, groups, warnings } =
        listing(&cluster, &|kind| including.queues || kind != Kind::Share).await?;
    let groups: Vec<_> = groups.into_iter().collect();
    let mut progress = BTreeMap::new();
    for groups in groups.chunks(GROUPS_PER_ROUND) {
        for (group, mut found) in progress_of_all(&cluster, &layout, groups).await {
            if let Some(wanted) = &wanted {
                found.retain_topics(wanted);
            }
            progress.insert(group, found);
        }
    }
    let with_time = wanted.is_some_and(|wanted| wanted.len() == 1);
    let lags = measure(&cluster, &progress, BTreeSet::new(), with_time, FETCH_BUDGET).await?;
    let mut rows = Vec::new();
    for (name, (_, group)) in &groups {
        let Some(progress) = progress.get(name) else { continue };
        for topic in progress.topics() {
            let mut row = row(group, lags.total(progress, Some(topic)));
            row["topic"] = json!(topic);
            rows.push(row);
        }
    }
    Ok(Json(json!({ "groups": rows, "warnings": warnings })))
}

pub async fn describe(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let group = group(&cluster, &name).await?;
    let coordinator = address(&group.coordinator.host, group.coordinator.port);
    let progress = if group.kind == Kind::Share {
        let response = cluster.call(&coordinator, SHARE_VERSION, &ShareOffsets::request(&[&name])).await?;
        Progress::Share(ShareOffsets::from_response(response.groups.first().ok_or(ClientError::Incomplete)?)?)
    } else {
        let response = cluster.call(&coordinator, OFFSET_FETCH_VERSION, &offset_fetch(&[&name])).await?;
        committed(response.groups.first().ok_or(ClientError::Incomplete)?)?
    };
    let topics = group.partitions(&progress).into_iter().map(|(topic, _)| topic).collect();
    let progress = BTreeMap::from([(name.clone(), progress)]);
    let lags = measure(&cluster, &progress, topics, true, FETCH_BUDGET).await?;
    let partitions = group.rows_with_lag(&progress[&name], &lags).into_iter().map(|(row, lag)| {
        let shown = json!({
            "topic": row.topic,
            "partition": row.partition,
            "offset": row.offset.map(Long),
            "end": row.log_end_offset.map(Long),
            "lag": lag.records.map(Long),
            "lag_ms": lag.millis.map(Long),
            "client": row.client_id,
        });
        ((row.topic, row.partition), shown)
    });
    let lag = lags.total(&progress[&name], None);
    Ok(Json(json!({
        "group": {
            "state": group.state,
            "protocol": group.kind.group_type(),
            "kind": group.kind.name(),
            "has_offsets": group.kind.has_offsets(),
            "assignor": group.assignor,
            "members": group.members.iter().map(member).collect::<Vec<_>>(),
        },
        "coordinator": group.coordinator.id,
        "partitions": Vec::from_iter(BTreeMap::from_iter(partitions).into_values()),
        "lag": lag.records.map(Long),
        "lag_ms": lag.millis.map(Long),
    })))
}

/// What `vltava groups describe` says of retention. It costs more than [`describe`], so pages ask less often.
pub async fn retention(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let group = group(&cluster, &name).await?;
    let rows = Box::pin(group.outlooks(&mut cluster.admin_within(READ_TIMEOUT).await?, &name)).await?;
    let partitions = rows.iter().filter(|(row, ..)| row.offset.is_some()).map(|(row, _, outlook)| {
        json!({
            "topic": row.topic,
            "partition": row.partition,
            "missed": outlook.missed.map(Long),
            "expires_in_ms": if let Expiry::InMs(ms) = outlook.expiry { Some(Long(ms)) } else { None },
            "is_expiry_known": outlook.expiry != Expiry::Unknown,
        })
    });
    Ok(Json(json!({ "partitions": Vec::from_iter(partitions) })))
}

/// What `vltava groups describe` says of rebalances and past losses.
pub async fn history(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let explanation = Box::pin(explain(&mut cluster.admin_within(READ_TIMEOUT).await?, &name)).await;
    let events = explanation.events.iter().rev();
    let events =
        events.map(|it| json!({ "time_ms": Long(it.time_ms), "is_warning": it.is_warning, "message": it.message }));
    Ok(Json(
        json!({ "problems": explanation.problems, "events": Vec::from_iter(events), "silent_nodes": explanation.silent_nodes }),
    ))
}

pub async fn delete(User { cluster, .. }: User, Json(Named { name }): Json<Named>) -> Reply {
    cluster.admin().await?.delete_group(&name).await?;
    done()
}

/// A group's coordinator, and its address as text.
pub async fn coordinator(cluster: &Cluster, group: &str) -> Result<(BrokerAddress, String), Error> {
    let request = make!(FindCoordinatorRequest { key: group.into() });
    let found = cluster.call_any(FIND_COORDINATOR_VERSION, &request).await?;
    Error::check(found.error_code)?;
    let broker = BrokerAddress { id: found.node_id, host: found.host.to_string(), port: found.port };
    Ok((broker, address(&found.host, found.port)))
}

pub async fn listing(cluster: &Cluster, is_wanted: &(dyn Fn(Kind) -> bool + Sync)) -> Result<Listing, Error> {
    let layout = cluster.layout(Some(Vec::new())).await?;
    let mut groups = Vec::new();
    let mut warnings = Vec::new();
    for (broker, response) in cluster.call_all(&layout, LIST_GROUPS_VERSION, ListGroupsRequest::default()).await {
        match response.and_then(|response| Error::check(response.error_code).map(|()| response.groups)) {
            Ok(listed) => groups.extend(listed.into_iter().map(|group| (group.group_id.to_string(), (broker, group)))),
            Err(error) => warnings.push(format!("the groups of broker {broker} are missing: {}", error.message)),
        }
    }
    groups.retain(|(_, (_, group))| is_wanted(Kind::of(group)));
    Ok(Listing { layout, groups: groups.into_iter().collect(), warnings })
}

fn row(group: &ListedGroup, lag: Lag) -> Value {
    let kind = Kind::of(group);
    json!({
        "name": group.group_id.as_str(),
        "state": group.group_state.as_str(),
        "protocol": group.group_type.as_str(),
        "kind": kind.name(),
        "has_offsets": kind.has_offsets(),
        "lag": lag.records.map(Long),
        "lag_ms": lag.millis.map(Long),
    })
}

pub fn member(Member { id, instance_id, client_id, host, partitions, .. }: &Member) -> Value {
    let mut assignment: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        assignment.entry(topic).or_default().push(*index);
    }
    json!({ "id": id, "instance": instance_id, "client": client_id, "host": host, "assignment": assignment })
}

/// Covers the groups' topics and `topics`. The session keeps what was fetched, so a page's next request gets further.
async fn measure(
    cluster: &Cluster,
    groups: &BTreeMap<String, Progress>,
    mut topics: BTreeSet<String>,
    with_time: bool,
    budget: Duration,
) -> Result<Lags, Error> {
    topics.extend(groups.values().flat_map(Progress::topics).cloned());
    let layout = cluster.layout(Some(Vec::from_iter(topics))).await?;
    let mut ends = BTreeMap::new();
    for (topic, offsets) in cluster.offsets(&layout, LATEST, false).await {
        ends.extend(offsets.into_iter().map(|(index, end)| ((topic.clone(), index), end)));
    }
    let mut lags = Lags::new(layout.topics.values(), ends, clock::now().value());
    for progress in groups.values() {
        lags.add(progress, with_time, &cluster.record_times.lock());
    }
    let deadline = Instant::now() + budget;
    while Instant::now() < deadline
        && let Some(requests) = lags.requests()
    {
        let responses = cluster.call_each(&layout, FETCH_VERSION, requests).await;
        lags.on_responses(responses.into_values().flatten(), &mut cluster.record_times.lock());
    }
    Ok(lags)
}

/// Leaves out a group whose coordinator fails.
async fn progress_of_all(
    cluster: &Cluster,
    layout: &Layout,
    groups: &[(String, (i32, ListedGroup))],
) -> BTreeMap<String, Progress> {
    let [mut queues, mut others]: [BTreeMap<i32, Vec<&str>>; 2] = Default::default();
    for (name, (coordinator, group)) in groups {
        let names = if Kind::of(group) == Kind::Share { &mut queues } else { &mut others };
        names.entry(*coordinator).or_default().push(name);
    }
    let queues = queues.iter().map(|(broker, names)| (*broker, ShareOffsets::request(names))).collect();
    let others = others.iter().map(|(broker, names)| (*broker, offset_fetch(names))).collect();
    let queues = cluster.call_each(layout, SHARE_VERSION, queues).await;
    let others = cluster.call_each(layout, OFFSET_FETCH_VERSION, others).await;
    let queues = (queues.values().flatten().flat_map(|response| &response.groups))
        .map(|group| (&group.group_id, ShareOffsets::from_response(group).ok().map(Progress::Share)));
    let others = (others.values().flatten().flat_map(|response| &response.groups))
        .map(|group| (&group.group_id, committed(group).ok()));
    queues.chain(others).filter_map(|(name, progress)| Some((name.to_string(), progress?))).collect()
}

fn committed(group: &OffsetFetchResponseGroup) -> Result<Progress, Error> {
    Ok(Progress::Committed(committed_offsets(group)?))
}

/// As [`Group::describe`], through the pooled connections.
async fn group(cluster: &Cluster, name: &str) -> Result<Group, Error> {
    let (broker, address) = coordinator(cluster, name).await?;
    let request = make!(DescribeGroupsRequest { groups: vec![name.into()] });
    let group = cluster.call(&address, DESCRIBE_GROUPS_VERSION, &request).await?.groups.pop();
    if let Some(group) = group.filter(|group| is_found(group.error_code)) {
        return Error::check(group.error_code).map(|()| Group::of_classic_group((broker, group)));
    }
    let request = make!(ConsumerGroupDescribeRequest { group_ids: vec![name.into()] });
    let response = if_supported(cluster.call(&address, CONSUMER_GROUP_DESCRIBE_VERSION, &request).await)?;
    let group = response.and_then(|mut response| response.groups.pop());
    if let Some(group) = group.filter(|group| is_found(group.error_code)) {
        return Error::check(group.error_code).map(|()| Group::of_consumer_group((broker, group)));
    }
    let request = make!(ShareGroupDescribeRequest { group_ids: vec![name.into()] });
    let response = if_supported(cluster.call(&address, SHARE_VERSION, &request).await)?;
    let group = response.and_then(|mut response| response.groups.pop());
    if let Some(group) = group.filter(|group| is_found(group.error_code)) {
        return Error::check(group.error_code).map(|()| Group::of_share_group((broker, group)));
    }
    let request = make!(StreamsGroupDescribeRequest { group_ids: vec![name.into()] });
    let response = if_supported(cluster.call(&address, STREAMS_GROUP_DESCRIBE_VERSION, &request).await)?;
    let group = response.and_then(|mut response| response.groups.pop());
    let group = group.filter(|group| is_found(group.error_code)).ok_or(ErrorCode::GroupIdNotFound)?;
    Error::check(group.error_code)?;
    let layout = cluster.layout(Some(Vec::from_iter(input_topics(&group)))).await?;
    let existing = partitions_of(&Vec::from_iter(layout.topics.into_values()));
    Ok(Group::of_streams_group(broker, &group, |partition| existing.contains_key(partition)))
}

/// A broker answers UNSUPPORTED_VERSION for a type of group that is turned off.
fn is_found(code: i16) -> bool {
    !matches!(ErrorCode::from_code(code), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}
