//! The committed offsets of all groups, and the logs that they point into.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio::time::timeout;
use vltava_client::{Admin, AdminError, ClientError};

use super::broker::DESCRIBE_GROUPS;
use super::{DESCRIBE_TOPICS, cause, groups};
use crate::groups::Group;
use crate::health::facts::{Cause, Check, Facts};
use crate::moves::name;
use crate::progress::Offsets;
use crate::retention::logs;

/// Asks only the brokers that have answered before. The others have their gaps.
pub async fn examine(admin: &mut Admin, facts: &mut Facts) {
    let reachable = facts.brokers.iter().filter(|(_, broker)| !broker.is_fenced && broker.address_failure.is_none());
    let reachable = BTreeSet::from_iter(reachable.map(|(id, _)| *id));
    let listings = Vec::from_iter(reachable.iter().map(|&id| {
        let mut admin = admin.fork();
        async move { (id, timeout(admin.time_left() / 2, groups::consumer_groups(&mut admin, id)).await) }
    }));
    for (id, listed) in join_all(listings).await {
        let listed = listed.unwrap_or(Err(ClientError::TimedOut.into()));
        for group in listed.unwrap_or_else(|error| vec![Err(error)]) {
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
    facts.logs = logs::read(admin, &leaders, &retentions).await?;
    for partition in leaders.keys() {
        if facts.logs.get(partition).is_none_or(|log| log.retention.is_none()) {
            facts.add_gap(Check::Groups, name(partition), Cause::Outage("its offsets or configs are not available"));
        }
    }
    logs::add_old_ends(admin, &slowest, facts.now_ms, &mut facts.logs).await
}

/// Looks again at the running groups that seem to be at risk.
async fn confirm(admin: &mut Admin, facts: &mut Facts) -> Result<(), AdminError> {
    for group in &mut facts.groups {
        if group.has_members && group.risks(&facts.logs).next().is_some() {
            // Kafka Streams deletes what it has committed, so the log start may have passed an offset that was read earlier.
            let committed = admin.committed_offsets(&group.name).await?;
            group.offsets = committed.into_iter().map(|(partition, it)| (partition, it.offset)).collect();
            let members = Group::describe(admin, &group.name).await?.members;
            group.assigned_topics = members.into_iter().flat_map(|it| it.partitions).map(|(topic, _)| topic).collect();
        }
    }
    Ok(())
}
