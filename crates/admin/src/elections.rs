//! Asks the active controller why partitions have no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::timeout;
use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::lookup::topic_name;
use crate::moves::names;
use crate::reports::{REPORTS, Report, Request};
use crate::rpc::{Channel, Failure};

pub use vltava_admin_messages::elections::{Election, Replica, Wait};

/// How long the lookup may delay a description. Without a quorum, no controller answers.
const TIMEOUT: Duration = Duration::from_secs(3);

pub type Elections = BTreeMap<Partition, Election>;

/// The partitions of these topics that have no leader.
pub fn leaderless<'a>(topics: impl IntoIterator<Item = &'a MetadataResponseTopic>) -> BTreeSet<Partition> {
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let leaderless = partitions.filter(|(_, partition)| partition.leader_id < 0);
    leaderless.map(|(topic, partition)| (topic_name(topic).to_owned(), partition.partition_index)).collect()
}

/// Needs Describe and DescribeConfigs on the cluster. Kafka and older releases report no election.
pub async fn look_up(mut admin: Admin, partitions: &BTreeSet<Partition>) -> Result<Elections, Failure> {
    let limit = TIMEOUT.min(admin.time_left() / 2);
    let ask = async move {
        let quorum = admin.describe_quorum().await.map_err(|error| Failure::new(error.to_string()))?;
        let leader = quorum.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.leader_id).next();
        Channel::new(admin, REPORTS).call::<Report>(&Request { voter: leader }).await
    };
    match timeout(limit, Box::pin(ask)).await.map_err(|_| Failure::retriable("no answer in time"))? {
        Ok(report) => Ok(report.elections.into_iter().filter(|(id, _)| partitions.contains(id)).collect()),
        Err(failure) if failure == REPORTS.unsupported() => Ok(Elections::new()),
        Err(failure) => Err(failure),
    }
}

/// One line for the partitions that wait for the same reason.
#[must_use]
pub fn summary(elections: &Elections) -> Vec<String> {
    let mut by_wait: BTreeMap<Wait, Vec<&Partition>> = BTreeMap::new();
    for (partition, election) in elections {
        by_wait.entry(election.wait).or_default().push(partition);
    }
    let lines = by_wait.into_iter().map(|(wait, partitions)| {
        let remedy = if wait.is_unlimited() { "; see `vltava doctor`" } else { "" };
        format!("no leader for {}: {wait}{remedy}", names(partitions))
    });
    lines.collect()
}
