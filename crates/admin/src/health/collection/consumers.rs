//! The committed offsets of all groups, the logs that they point into, and what holds groups up.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use tokio::time::timeout;
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError, ClientError};

use super::broker::DESCRIBE_GROUPS;
use super::{DESCRIBE_TOPICS, cause, groups};
use crate::groups::{Group, rebalances};
use crate::health::facts::{Cause, Check, ConsumerGroup, Facts};
use crate::moves::name;
use crate::progress::Offsets;
use crate::retention::logs;

/// A rebalance hangs once it has waited this long for one member. The default session of a dead member ends sooner.
const HANG_MS: u64 = 60_000;

/// The most groups that are looked at again at the same time.
const MAX_CONFIRMATIONS: usize = 8;

/// Asks only the brokers that have answered before. The others have their gaps.
pub async fn examine(admin: &mut Admin, facts: &mut Facts) {
    let reachable = facts.brokers.iter().filter(|(_, broker)| !broker.is_fenced && broker.address_failure.is_none());
    let reachable = BTreeSet::from_iter(reachable.map(|(id, _)| *id));
    let listings = Vec::from_iter(reachable.iter().map(|&id| {
        let mut admin = admin.fork();
        async move {
            let limit = admin.time_left() / 2;
            let listing = async {
                let troubles = rebalances::troubles(&mut admin, id, None, HANG_MS).await?;
                Ok::<_, AdminError>((troubles, groups::consumer_groups(&mut admin, id).await?))
            };
            (id, timeout(limit, listing).await)
        }
    }));
    for (id, listed) in join_all(listings).await {
        let listed = listed.unwrap_or(Err(ClientError::TimedOut.into()));
        let (troubles, groups) = listed.unwrap_or_else(|error| (vec![], vec![Err(error)]));
        facts.troubles.extend(troubles);
        for group in groups {
            match group {
                Ok(group) => facts.groups.push(group),
                Err(error) => facts.add_gap(Check::Groups, format!("broker {id}"), cause(error, DESCRIBE_GROUPS)),
            }
        }
    }
    let examined = timeout(admin.time_left(), async {
        read_logs(admin, &reachable, facts).await?;
        confirm(admin, facts).await
    });
    if let Err(error) = examined.await.unwrap_or(Err(ClientError::TimedOut.into())) {
        facts.add_gap(Check::Groups, "", cause(error, DESCRIBE_TOPICS));
    }
}

async fn read_logs(admin: &mut Admin, reachable: &BTreeSet<i32>, facts: &mut Facts) -> Result<(), AdminError> {
    let mut slowest = Offsets::new();
    for (partition, &offset) in facts.groups.iter().flat_map(|group| &group.offsets) {
        slowest.entry(partition.clone()).and_modify(|lowest| *lowest = offset.min(*lowest)).or_insert(offset);
    }
    // A partition without a leader that answers has a finding of its own.
    let leaders = BTreeMap::from_iter(slowest.keys().filter_map(|partition| {
        Some((partition.clone(), facts.partitions.get(partition)?.leader.filter(|id| reachable.contains(id))?))
    }));
    let retentions = facts.topics.iter().map(|(topic, config)| (topic.clone(), config.retention)).collect();
    let mut by_leader = BTreeMap::<i32, BTreeMap<Partition, i32>>::new();
    for (partition, &leader) in &leaders {
        by_leader.entry(leader).or_default().insert(partition.clone(), leader);
    }
    let retentions = &retentions;
    let slowest = &slowest;
    let now_ms = facts.now_ms;
    let reads = Vec::from_iter(by_leader.into_values().map(|led| {
        let mut admin = admin.fork();
        async move {
            let mut logs = logs::read(&mut admin, &led, retentions).await?;
            logs::add_old_ends(&mut admin, slowest, now_ms, &mut logs).await?;
            Ok::<_, AdminError>(logs)
        }
    }));
    facts.logs = try_join_all(reads).await?.into_iter().flatten().collect();
    for partition in leaders.keys() {
        if facts.logs.get(partition).is_none_or(|log| log.retention.is_none()) {
            facts.add_gap(Check::Groups, name(partition), Cause::Outage("its offsets or configs are not available"));
        }
    }
    Ok(())
}

/// Looks again at the running groups that seem to be at risk.
async fn confirm(admin: &mut Admin, facts: &mut Facts) -> Result<(), AdminError> {
    let mut at_risk = Vec::from_iter(&mut facts.groups);
    at_risk.retain(|group| group.has_members && group.risks(&facts.logs).next().is_some());
    let size = at_risk.len().div_ceil(MAX_CONFIRMATIONS).max(1);
    try_join_all(Vec::from_iter(at_risk.chunks_mut(size).map(|groups| look_again(admin.fork(), groups)))).await?;
    Ok(())
}

async fn look_again(mut admin: Admin, groups: &mut [&mut ConsumerGroup]) -> Result<(), AdminError> {
    for group in groups {
        // Kafka Streams deletes what it has committed, so the log start may have passed an offset that was read earlier.
        let committed = admin.committed_offsets(&group.name).await?;
        group.offsets = committed.into_iter().map(|(partition, it)| (partition, it.offset)).collect();
        let members = Group::describe(&mut admin, &group.name).await?.members;
        group.assigned_topics = members.into_iter().flat_map(|it| it.partitions).map(|(topic, _)| topic).collect();
    }
    Ok(())
}
