//! The lag of share groups, for DescribeShareGroupOffsets and the metrics. The coordinator has the stored states, and asks
//! the leaders for their log ends and locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use vltava_coordinator::group::ShareOffset;
use vltava_host::clock;
use vltava_peer::positions::MAX_POSITIONS;
use vltava_protocol::share::ShareDetails;
use vltava_types::share::{LeaderQuery, LeaderReport};
use vltava_types::{BrokerId, Offset, TimestampMs, TopicId, TopicPartition};

use super::peers::peer;
use crate::Broker;
use crate::groups::lag::choose_for_series;
use crate::metrics::group_series::{Liveness, poll_interval};

const QUERY_TIMEOUT: Duration = vltava_peer::client::FIRST_CALL_TIMEOUT;

/// The share partitions of the groups whose coordinator is here.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// By group id and partition: the start offset, and the counts. A limited number, of groups with members first, and
    /// all that have pending dead letters.
    pub partitions: BTreeMap<(String, TopicPartition), (Offset, ShareDetails)>,
    /// The share partitions above the limit, or whose leader did not respond. The latter keep their last counts.
    pub unknown: usize,
    /// For every group and topic: the timestamp of the oldest unfinished record, if there is one.
    pub oldest_by_topic: BTreeMap<(String, TopicId), Option<TimestampMs>>,
    /// For every group and topic, as of the poll.
    pub(crate) lag_by_topic: BTreeMap<(String, TopicId), TopicLag>,
}

#[derive(Debug, Default)]
pub(crate) struct TopicLag {
    /// The unfinished records.
    pub records: i64,
    /// Of the oldest one.
    pub age_ms: Option<i64>,
}

/// One share partition in the latest poll.
struct Polled {
    start_offset: Offset,
    details: ShareDetails,
    /// The leader did not respond, so the values are those of an earlier poll.
    is_stale: bool,
}

type Partitions = BTreeMap<(String, TopicPartition), Polled>;

/// Runs until the broker is dropped.
pub(crate) async fn refresh_periodically(broker: Weak<Broker>) {
    let mut all = Partitions::new();
    let mut unknown = 0;
    loop {
        tokio::time::sleep(poll_interval(all.len() + unknown)).await;
        let Some(broker) = broker.upgrade() else { return };
        (all, unknown) = poll(&broker, all).await;
        let mut live = BTreeSet::new();
        if !all.is_empty() {
            let listed = broker.groups.list_groups(vec!["Stable".to_owned()], vec!["share".to_owned()]).await;
            live.extend(listed.into_iter().flatten().map(|group| group.group_id.as_str().to_owned()));
        }
        *broker.shares.progress.lock() = Arc::new(Progress::new(&all, unknown, &live, clock::now()));
    }
}

/// Also returns the number of share partitions whose leader has never responded.
async fn poll(broker: &Arc<Broker>, mut previous: Partitions) -> (Partitions, usize) {
    let offsets = broker.groups.all_share_offsets().await;
    // A log is not read again for a start offset that has not moved.
    let known_timestamp = |offset: &ShareOffset| {
        let known = previous.get(&(offset.group_id.clone(), offset.partition))?;
        let is_unmoved = offset.summary.is_some_and(|now| now.start_offset == known.start_offset);
        known.details.oldest_timestamp.filter(|_| is_unmoved)
    };
    let all = details(broker, &offsets, known_timestamp).await;
    let mut partitions = Partitions::new();
    let mut unknown = 0;
    for (offset, details) in offsets.into_iter().zip(all) {
        let (key, Some(summary)) = ((offset.group_id, offset.partition), offset.summary) else { continue };
        let current = details.map(|details| Polled { start_offset: summary.start_offset, details, is_stale: false });
        match current.or_else(|| previous.remove(&key).map(|known| Polled { is_stale: true, ..known })) {
            Some(polled) => _ = partitions.insert(key, polled),
            None => unknown += 1,
        }
    }
    (partitions, unknown)
}

impl Progress {
    fn new(all: &Partitions, unknown: usize, live: &BTreeSet<String>, now: TimestampMs) -> Self {
        let liveness =
            |group_id: &str| if live.contains(group_id) { Liveness::HasMembers } else { Liveness::Abandoned };
        let chosen = choose_for_series(all.keys().map(|(group_id, _)| group_id.as_str()), liveness);
        let mut progress = Self { unknown, ..Self::default() };
        for ((group_id, id), Polled { start_offset, details, is_stale }) in all {
            let oldest = progress.oldest_by_topic.entry((group_id.clone(), id.topic_id)).or_default();
            *oldest = oldest.iter().copied().chain(details.oldest_timestamp).min();
            let lag = progress.lag_by_topic.entry((group_id.clone(), id.topic_id)).or_default();
            lag.records = lag.records.saturating_add(details.lag());
            lag.age_ms = oldest.map(|written| now.value().saturating_sub(written.value()).max(0));
            let has_series = chosen.contains(group_id.as_str()) || details.pending_dead_letters > 0;
            if has_series {
                progress.partitions.insert((group_id.clone(), *id), (*start_offset, details.clone()));
            }
            progress.unknown += usize::from(*is_stale || !has_series);
        }
        progress
    }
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

#[cfg(test)]
mod tests {
    use vltava_types::PartitionIndex;

    use super::*;

    #[test]
    fn a_group_above_the_limit_keeps_its_oldest_record_and_its_dead_letters() {
        let topic_id = TopicId::from_random([1; 16]);
        let key = |group_id: &str, index| {
            (group_id.to_owned(), TopicPartition { topic_id, partition: PartitionIndex(index) })
        };
        let polled = || Polled { start_offset: Offset(0), details: ShareDetails::default(), is_stale: false };
        let keys = (0..5_000).map(|index| key("abandoned", index)).chain([key("live", 0)]);
        let mut all: Partitions = keys.map(|key| (key, polled())).collect();
        for (index, written, dead_letters) in [(7, 900, 1), (8, 400, 0)] {
            let details = &mut all.get_mut(&key("abandoned", index)).expect("a partition").details;
            (details.oldest_timestamp, details.pending_dead_letters) = (Some(TimestampMs(written)), dead_letters);
        }
        let progress = Progress::new(&all, 0, &BTreeSet::from(["live".to_owned()]), TimestampMs(1000));
        assert_eq!(Vec::from_iter(progress.lag_by_topic.values().map(|lag| lag.age_ms)), [Some(600), None]);
        assert_eq!(Vec::from_iter(progress.partitions.into_keys()), [key("abandoned", 7), key("live", 0)]);
        assert_eq!(Vec::from_iter(progress.oldest_by_topic.into_values()), [Some(TimestampMs(400)), None]);
        assert_eq!(progress.unknown, 4_999);
    }
}
