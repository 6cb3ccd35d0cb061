//! The lag of share groups, for DescribeShareGroupOffsets and the metrics. The coordinator has the stored states, and asks
//! the leaders for their log ends and locks.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use vltava_coordinator::group::ShareOffset;
use vltava_peer::positions::MAX_POSITIONS;
use vltava_protocol::share::ShareDetails;
use vltava_types::share::{LeaderQuery, LeaderReport};
use vltava_types::{BrokerId, Offset, TimestampMs, TopicPartition};

use super::peers::peer;
use crate::Broker;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const QUERY_TIMEOUT: Duration = vltava_peer::client::FIRST_CALL_TIMEOUT;

/// The most share partitions in the metrics. Further ones only count towards [`Progress::unknown`].
const MAX_PARTITIONS: usize = 5_000;

/// The share partitions of the groups whose coordinator is here.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// By group id and partition: the start offset, and the counts.
    pub partitions: BTreeMap<(String, TopicPartition), (Offset, ShareDetails)>,
    /// The share partitions above the limit, or whose leader did not respond. The latter keep their last counts.
    pub unknown: usize,
}

/// Runs until the broker is dropped.
pub(crate) async fn refresh_periodically(broker: Weak<Broker>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(broker) = broker.upgrade() else { return };
        let progress = poll(&broker, &broker.shares.progress()).await;
        *broker.shares.progress.lock() = Arc::new(progress);
    }
}

async fn poll(broker: &Arc<Broker>, previous: &Progress) -> Progress {
    let (offsets, unknown) = broker.groups.all_share_offsets(MAX_PARTITIONS).await;
    // A log is not read again for a start offset that has not moved.
    let known_timestamp = |offset: &ShareOffset| {
        let (start_offset, details) = previous.partitions.get(&(offset.group_id.clone(), offset.partition))?;
        details.oldest_timestamp.filter(|_| offset.summary.is_some_and(|now| now.start_offset == *start_offset))
    };
    let all = details(broker, &offsets, known_timestamp).await;
    let mut progress = Progress { partitions: BTreeMap::new(), unknown };
    for (offset, details) in offsets.into_iter().zip(all) {
        let (key, Some(summary)) = ((offset.group_id, offset.partition), offset.summary) else { continue };
        progress.unknown += usize::from(details.is_none());
        let current = details.map(|details| (summary.start_offset, details));
        if let Some(entry) = current.or_else(|| previous.partitions.get(&key).cloned()) {
            progress.partitions.insert(key, entry);
        }
    }
    progress
}

/// For each offset: its counts, or `None` if it has no state or its leader does not respond.
pub(crate) async fn details(
    broker: &Arc<Broker>,
    offsets: &[ShareOffset],
    known_timestamp: impl Fn(&ShareOffset) -> Option<TimestampMs>,
) -> Vec<Option<ShareDetails>> {
    let image = broker.image();
    let mut by_leader: BTreeMap<BrokerId, Vec<(usize, LeaderQuery)>> = BTreeMap::new();
    for (index, offset) in offsets.iter().enumerate() {
        let leader = image.partition(offset.partition.topic_id, offset.partition.partition).and_then(|it| it.leader);
        let Some((leader, summary)) = leader.zip(offset.summary) else { continue };
        let query = LeaderQuery {
            group_id: offset.group_id.clone(),
            partition: offset.partition,
            owner: offset.owner,
            start_offset: summary.start_offset,
            with_timestamp: known_timestamp(offset).is_none(),
            has_pending_dead_letters: summary.pending_dead_letters > 0,
        };
        by_leader.entry(leader).or_default().push((index, query));
    }
    let reports = join_all(by_leader.into_iter().map(|(leader, queries)| ask(broker, leader, queries))).await;
    let mut all = vec![None; offsets.len()];
    for (index, report) in reports.into_iter().flatten() {
        let timestamp = report.timestamp.or_else(|| known_timestamp(&offsets[index]));
        let report = LeaderReport { timestamp, delayed: report.delayed.max(offsets[index].delayed), ..report };
        all[index] = offsets[index].summary.map(|summary| {
            // The response has room for one problem. The client's `ShareProblem::of` is the inverse of this choice.
            let problem = match summary.pending_dead_letters {
                0 => summary.backoff_problem(&report, &broker.groups.share_config(&offsets[index].group_id)),
                _ => report.problem.clone(),
            };
            summary.details(LeaderReport { problem, ..report })
        });
    }
    all
}

async fn ask(broker: &Arc<Broker>, leader: BrokerId, queries: Vec<(usize, LeaderQuery)>) -> Vec<(usize, LeaderReport)> {
    let mut reports = Vec::new();
    let Some(leader) = peer(broker, leader) else { return reports };
    for queries in queries.chunks(MAX_POSITIONS) {
        let (indexes, queries): (Vec<_>, _) = queries.iter().cloned().unzip();
        let Ok(Ok(results)) = tokio::time::timeout(QUERY_TIMEOUT, leader.query(queries)).await else { break };
        reports.extend(indexes.into_iter().zip(results).filter_map(|(index, result)| Some((index, result.ok()?))));
    }
    reports
}
