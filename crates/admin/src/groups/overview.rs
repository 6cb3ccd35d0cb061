//! The lag of all groups at once. Each request covers many groups, and what does not arrive in time stays unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use vltava_client::admin::{LATEST, Partition, ShareOffsets};
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_host::clock;
use vltava_protocol::make;
use vltava_protocol::messages::ShareGroupDescribeRequest;

use super::{Kind, list_groups_on};
use crate::lag::{Lags, RecordTimes};
use crate::progress::{self, GROUPS_PER_REQUEST, Offsets, Progress};
use crate::queues::SHARE_GROUP_DESCRIBE_VERSION;

#[non_exhaustive]
pub struct Overview {
    /// The groups that have offsets, by name.
    pub groups: BTreeMap<String, Reader>,
    /// Why groups or lags are missing.
    pub gaps: Vec<String>,
}

#[non_exhaustive]
pub struct Reader {
    pub kind: Kind,
    pub state: String,
    /// In records.
    pub lag: Option<i64>,
    /// The age of its oldest unread record. Only [`lags_with_time`] fetches what that needs.
    pub lag_ms: Option<i64>,
}

/// With a `topic`, only the groups that have offsets in it, and their lag there. Takes at most `limit`.
pub async fn lags(admin: &mut Admin, topic: Option<&str>, limit: Duration) -> Result<Overview, AdminError> {
    measure(admin, topic, false, limit).await
}

/// As [`lags`], and fetches each group's first unread records for at most half of `limit`.
pub async fn lags_with_time(admin: &mut Admin, topic: Option<&str>, limit: Duration) -> Result<Overview, AdminError> {
    measure(admin, topic, true, limit).await
}

async fn measure(
    admin: &mut Admin,
    topic: Option<&str>,
    with_time: bool,
    limit: Duration,
) -> Result<Overview, AdminError> {
    let deadline = Instant::now() + limit;
    let brokers = admin.describe_cluster(false).await?.brokers;
    let listings = Vec::from_iter(brokers.iter().map(|broker| {
        let id = broker.broker_id;
        let admin = admin.fork();
        async move { (id, within(limit / 2, coordinated_by(admin, id, topic)).await) }
    }));
    let mut groups = Vec::new();
    let mut gaps = Vec::new();
    for (id, listed) in join_all(listings).await {
        match listed {
            Ok((found, None)) => groups.extend(found),
            Ok((found, Some(error))) => {
                groups.extend(found);
                gaps.push(format!("no offsets of some groups of broker {id}: {error}"));
            }
            Err(error) => gaps.push(format!("no offsets of the groups of broker {id}: {error}")),
        }
    }
    let partitions = BTreeSet::from_iter(groups.iter().flat_map(|(.., progress)| progress.partitions()));
    let mut lags = read_ends(admin, &partitions, limit / 3, &mut gaps).await?;
    groups.iter().for_each(|(.., progress)| lags.add(progress, false, &RecordTimes::default()));
    lags.fetch_planned(admin, limit / 6).await;
    if with_time {
        groups.iter().for_each(|(.., progress)| lags.add(progress, true, &RecordTimes::default()));
        lags.fetch_planned(admin, deadline.saturating_duration_since(Instant::now()).min(limit / 2)).await;
    }
    let with_lag = |(name, reader, progress)| {
        let lag = lags.total(&progress, None);
        (name, Reader { lag: lag.records, lag_ms: lag.millis, ..reader })
    };
    Ok(Overview { groups: groups.into_iter().map(with_lag).collect(), gaps })
}

/// Each queue's number of members and its offsets. Leaves out what fails, so that the caller can ask again for the cause.
pub async fn queues(admin: &mut Admin) -> Result<BTreeMap<String, (usize, ShareOffsets)>, AdminError> {
    let brokers = admin.describe_cluster(false).await?.brokers;
    let limit = admin.time_left() / 2;
    let listings = Vec::from_iter(brokers.iter().map(|it| within(limit, queues_of(admin.fork(), it.broker_id))));
    Ok(join_all(listings).await.into_iter().flatten().flatten().collect())
}

async fn queues_of(mut admin: Admin, id: i32) -> Result<Vec<(String, (usize, ShareOffsets))>, AdminError> {
    let listed = list_groups_on(&mut admin, id, &[], &["share"]).await?;
    let names = Vec::from_iter(listed.iter().map(|group| group.group_id.as_str()));
    let mut members = BTreeMap::new();
    for names in names.chunks(GROUPS_PER_REQUEST) {
        let request = make!(ShareGroupDescribeRequest { group_ids: names.iter().map(|name| (*name).into()).collect() });
        let described = admin.client().call_broker(id, SHARE_GROUP_DESCRIBE_VERSION, &request).await?.groups;
        let described = described.iter().filter(|group| group.error_code == 0);
        members.extend(described.map(|group| (group.group_id.to_string(), group.members.len())));
    }
    let offsets = progress::of_queues(&mut admin, id, &names).await?.into_iter();
    Ok(offsets
        .filter_map(|(name, offsets)| members.get(&name).copied().zip(offsets.ok()).map(|it| (name, it)))
        .collect())
}

/// With the last error of a single group.
pub(crate) async fn coordinated_by(
    mut admin: Admin,
    id: i32,
    topic: Option<&str>,
) -> Result<(Vec<(String, Reader, Progress)>, Option<ApiError>), AdminError> {
    let listed = list_groups_on(&mut admin, id, &[], &[]).await?;
    let listed = BTreeMap::from_iter(listed.iter().map(|group| (group.group_id.as_str(), group)));
    let (queues, others): (Vec<&str>, Vec<&str>) =
        listed.keys().copied().partition(|name| Kind::of(listed[name]) == Kind::Share);
    let queues = progress::of_queues(&mut admin, id, &queues).await?.into_iter();
    let others = progress::of_groups(&mut admin, id, &others).await?.into_iter();
    let all = (queues.map(|(name, offsets)| (name, offsets.map(Progress::Share))))
        .chain(others.map(|(name, offsets)| (name, offsets.map(Progress::Committed))));
    let mut groups = Vec::new();
    let mut error = None;
    for (name, progress) in all {
        let Ok(mut progress) = progress.map_err(|cause| error = Some(cause)) else { continue };
        if let Some(topic) = topic {
            progress.retain_topics(&BTreeSet::from([topic]));
        }
        if let Some(group) = listed.get(name.as_str()).filter(|_| !progress.partitions().is_empty()) {
            let reader =
                Reader { kind: Kind::of(group), state: group.group_state.to_string(), lag: None, lag_ms: None };
            groups.push((name, reader, progress));
        }
    }
    Ok((groups, error))
}

/// Asks each leader on its own, so that a silent one hides only its partitions.
pub(crate) async fn read_ends(
    admin: &mut Admin,
    partitions: &BTreeSet<&Partition>,
    limit: Duration,
    gaps: &mut Vec<String>,
) -> Result<Lags, AdminError> {
    let names = Vec::from_iter(BTreeSet::from_iter(partitions.iter().map(|(topic, _)| topic.clone())));
    let topics = admin.topics(Some(&names)).await?;
    let mut by_leader = BTreeMap::<i32, Offsets>::new();
    for (partition, leader) in Lags::new(&topics, Offsets::new(), 0).leaders() {
        if partitions.contains(&partition) {
            by_leader.entry(leader).or_default().insert(partition.clone(), LATEST);
        }
    }
    let reads = Vec::from_iter(by_leader.into_iter().map(|(id, wanted)| {
        let mut admin = admin.fork();
        async move { (id, within(limit, admin.list_offsets(&wanted)).await) }
    }));
    let mut ends = Offsets::new();
    for (id, found) in join_all(reads).await {
        match found {
            Ok(found) => ends.extend(found.into_iter().filter_map(|(partition, end)| Some((partition, end.ok()?)))),
            Err(error) => gaps.push(format!("no end offsets from broker {id}: {error}")),
        }
    }
    Ok(Lags::new(&topics, ends, clock::now().value()))
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, AdminError>>) -> Result<T, AdminError> {
    timeout(limit, work).await.unwrap_or(Err(ClientError::TimedOut.into()))
}
