//! Computes consumer lag, in records and in seconds, for the metrics. The same polls find missed records, and
//! feed the findings about groups.
//!
//! Lag is reported for every offset committed to a local coordinator, even if its group is empty: a stopped consumer is
//! the case that matters most. The coordinator has the committed offsets and the partition leaders have the logs, so
//! this module polls the leaders. It sends one request at a time, and does not read a log again for an offset that has not
//! moved. `metrics::group_series` bounds the rate of the polls and the number of series.
//!
//! A partition without a committed offset has no lag, because many healthy consumers never commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use vltava_coordinator::group::{CommittedOffset, Consumption};
use vltava_history::findings::Finding;
use vltava_host::{clock, events, task};
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::Configs;
use vltava_peer::positions::{LagInfo, Position};
use vltava_types::{Offset, TimestampMs, TopicPartition};

use super::losses::{LogStarts, Losses};
use super::watcher::{self, Watcher};
use crate::Broker;
use crate::metrics::group_series::{Liveness, poll_interval, with_partition_series};

/// A group without members counts as live for this long after a commit.
const RECENT_COMMIT_MS: i64 = 60 * 60 * 1000;

/// The result of the latest poll.
#[derive(Debug, Default)]
pub struct GroupLags {
    latest: Mutex<Arc<Lags>>,
    topics: Mutex<Arc<[TopicLag]>>,
    streams_groups: Mutex<BTreeMap<&'static str, usize>>,
    polled_at: Mutex<Option<TimestampMs>>,
    pub(crate) watcher: Watcher,
}

/// The lag of the groups whose coordinator is here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lags {
    /// A limited number, of live groups first. [`GroupLags::topics`] covers all groups.
    pub partitions: Vec<PartitionLag>,
    /// The number of committed offsets that are left out, because there are too many or the leader did not respond.
    pub unknown: usize,
}

/// How far a group is behind in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    pub committed: CommittedOffset,
    info: LagInfo,
}

/// How far a group is behind in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicLag {
    records: i64,
    /// The partition with the oldest record that the group has not consumed.
    oldest: PartitionLag,
}

impl PartitionLag {
    /// The distance from the committed offset to the high watermark. As in Kafka, it includes compacted offsets.
    #[must_use]
    pub fn records(&self) -> i64 {
        (self.info.high_watermark.value() - self.committed.offset.value()).max(0)
    }

    pub(super) const fn high_watermark(&self) -> Offset {
        self.info.high_watermark
    }

    /// The age of the oldest record that the group has not consumed. Zero if there is no such record, and `None` if it
    /// has no timestamp.
    #[must_use]
    pub fn seconds(&self, now: TimestampMs) -> Option<f64> {
        if self.records() == 0 {
            return Some(0.0);
        }
        let written = self.info.timestamp?;
        Some(now.value().saturating_sub(written.value()).max(0) as f64 / 1000.0)
    }
}

impl TopicLag {
    /// `partitions` are all of one group and topic.
    fn of(partitions: &[PartitionLag]) -> Option<Self> {
        let age = |lag: &&PartitionLag| (lag.records() == 0, lag.info.timestamp.is_none(), lag.info.timestamp);
        let oldest = partitions.iter().min_by_key(age)?.clone();
        Some(Self { records: partitions.iter().map(PartitionLag::records).fold(0, i64::saturating_add), oldest })
    }

    #[must_use]
    pub fn group_id(&self) -> &str {
        &self.oldest.committed.group_id
    }

    #[must_use]
    pub fn topic(&self) -> &str {
        &self.oldest.committed.topic
    }

    /// The sum of [`PartitionLag::records`].
    #[must_use]
    pub const fn records(&self) -> i64 {
        self.records
    }

    /// The maximum of [`PartitionLag::seconds`].
    #[must_use]
    pub fn seconds(&self, now: TimestampMs) -> Option<f64> {
        self.oldest.seconds(now)
    }
}

impl GroupLags {
    /// The lag of every group in each of its topics.
    #[must_use]
    pub fn topics(&self) -> Arc<[TopicLag]> {
        Arc::clone(&self.topics.lock())
    }

    #[must_use]
    pub fn latest(&self) -> Arc<Lags> {
        Arc::clone(&self.latest.lock())
    }

    /// What is wrong with the groups whose coordinator is here. `now_ms` is the wall clock.
    #[doc(hidden)]
    #[must_use]
    pub fn findings(&self, now_ms: i64) -> Vec<Finding> {
        self.watcher.findings(now_ms)
    }

    /// When the offsets of [`GroupLags::topics`] were read.
    pub(crate) fn polled_at(&self) -> TimestampMs {
        self.polled_at.lock().unwrap_or(TimestampMs::NONE)
    }

    /// The number of streams groups in each state whose coordinator is here.
    #[must_use]
    pub fn streams_groups(&self) -> Vec<(&'static str, usize)> {
        self.streams_groups.lock().clone().into_iter().collect()
    }
}

/// Refreshes the lags periodically until the broker is dropped.
pub(crate) async fn refresh_periodically(broker: Weak<Broker>) {
    let mut all = Lags::default();
    let mut losses = Losses::default();
    loop {
        tokio::time::sleep(poll_interval(all.partitions.len() + all.unknown)).await;
        let Some(broker) = broker.upgrade() else { return };
        let streams_groups = broker.groups.count_streams_groups().await;
        *broker.group_lags.streams_groups.lock() = streams_groups;
        (all, losses) = poll(broker, all, losses).await;
    }
}

/// Publishes the lags, and returns all of them. With many offsets, the computations would stall the runtime's other tasks.
async fn poll(broker: Arc<Broker>, previous: Lags, losses: Losses) -> (Lags, Losses) {
    let visited = broker.group_lags.watcher.take_visits(&broker.image());
    let groups = broker.groups.consumption().await;
    let image = broker.image();
    let now = clock::now();
    let (plan, groups, image) = task::blocking(move || (Plan::new(&groups, &image, &previous), groups, image)).await;
    let positions: Vec<_> = plan.entries.iter().map(|entry| entry.position).collect();
    let responses = broker.replicas.ask_leaders_with_log_starts(&image, &positions).await;
    let publisher = Arc::clone(&broker);
    let (all, groups, starts, losses, (unconfirmed, suspected)) = task::blocking(move || {
        let configs = Configs { image: &image, broker_id: publisher.node_id, properties: &publisher.config.properties };
        let starts = plan.log_starts(&responses, &configs);
        let all = plan.into_lags(&responses.into_iter().map(|(index, (info, _))| (index, info)).collect());
        let liveness = groups.iter().map(|group| (group.group_id.clone(), liveness(group, now))).collect();
        let limited = Arc::new(all.limited(&liveness));
        let topics = all.by_topic();
        *publisher.group_lags.latest.lock() = limited;
        *publisher.group_lags.topics.lock() = topics;
        *publisher.group_lags.polled_at.lock() = Some(now);
        let found = losses.after(&groups, &starts, now);
        (all, groups, starts, losses, found)
    })
    .await;
    let all = watcher::follow(&broker, groups, all, visited).await;
    if suspected.is_empty() {
        return (all, unconfirmed);
    }
    // An application may delete what it has just committed. Offsets that are read after the log starts rule that out.
    let groups = broker.groups.consumption().await;
    let (losses, confirmed) = task::blocking(move || losses.after(&groups, &starts, now)).await;
    confirmed.into_iter().for_each(events::emit);
    (all, losses)
}

pub(super) fn liveness(group: &Consumption, now: TimestampMs) -> Liveness {
    match group.last_commit {
        _ if group.has_members => Liveness::HasMembers,
        Some(at) if now.value().saturating_sub(at.value()) < RECENT_COMMIT_MS => Liveness::CommittedRecently,
        _ => Liveness::Abandoned,
    }
}

/// The groups that get series for their partitions. `group_ids` has the group of each partition.
pub(crate) fn choose_for_series<'a>(
    group_ids: impl Iterator<Item = &'a str>,
    liveness: impl Fn(&str) -> Liveness,
) -> BTreeSet<&'a str> {
    let mut sizes = BTreeMap::<&str, usize>::new();
    group_ids.for_each(|group_id| *sizes.entry(group_id).or_default() += 1);
    with_partition_series(sizes.into_iter().map(|(group_id, size)| (liveness(group_id), group_id, size)))
}

impl Lags {
    fn limited(&self, liveness: &BTreeMap<String, Liveness>) -> Self {
        let group_ids = self.partitions.iter().map(|lag| lag.committed.group_id.as_str());
        let chosen = choose_for_series(group_ids, |group_id| liveness[group_id]);
        let is_chosen = |lag: &&PartitionLag| chosen.contains(lag.committed.group_id.as_str());
        let partitions: Vec<_> = self.partitions.iter().filter(is_chosen).cloned().collect();
        Self { unknown: self.unknown + self.partitions.len() - partitions.len(), partitions }
    }

    /// Relies on the order of a [`Plan`].
    fn by_topic(&self) -> Arc<[TopicLag]> {
        let is_same = |a: &CommittedOffset, b: &CommittedOffset| a.group_id == b.group_id && a.topic == b.topic;
        self.partitions.chunk_by(|a, b| is_same(&a.committed, &b.committed)).filter_map(TopicLag::of).collect()
    }
}

/// The committed offsets of one poll, with the results of the previous poll. Those of one group and topic are
/// adjacent.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    entries: Vec<Entry>,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    committed: CommittedOffset,
    position: Position,
    /// The leader's previous response, if the committed offset has not moved since.
    known: Option<LagInfo>,
}

impl Plan {
    fn new(groups: &[Consumption], image: &ClusterImage, previous: &Lags) -> Self {
        let known: BTreeMap<&CommittedOffset, LagInfo> =
            previous.partitions.iter().map(|lag| (&lag.committed, lag.info)).collect();
        let entries = groups.iter().flat_map(|group| &group.offsets).cloned().filter_map(|committed| {
            let topic = image.topic_by_name(&committed.topic)?;
            // An offset of a deleted topic says nothing about a new one of the same name.
            if !committed.topic_id.is_zero() && committed.topic_id != topic.topic_id {
                return None;
            }
            // Clients take a negative offset for none.
            topic.partition(committed.partition).filter(|_| committed.offset >= Offset(0))?;
            let known = known.get(&committed).copied();
            let position = Position {
                partition: TopicPartition { topic_id: topic.topic_id, partition: committed.partition },
                offset: committed.offset,
                with_timestamp: known.is_none_or(|known| known.timestamp.is_none()),
            };
            Some(Entry { committed, position, known })
        });
        Self { entries: entries.collect() }
    }

    /// What compaction removes is no loss.
    fn log_starts(&self, responses: &BTreeMap<usize, (LagInfo, Option<Offset>)>, configs: &Configs<'_>) -> LogStarts {
        let mut starts = LogStarts::new();
        let mut only_compacted = BTreeMap::new();
        for (index, (_, start)) in responses {
            let Entry { committed, position, .. } = &self.entries[*index];
            let Some(start) = start.filter(|start| *start > Offset(0)) else { continue };
            let is_only_compacted = only_compacted.entry(position.partition.topic_id).or_insert_with_key(|topic_id| {
                let config = configs.topic(*topic_id);
                config.is_compacted && !config.is_deleted
            });
            if !*is_only_compacted {
                starts.entry(committed.topic.clone()).or_default().insert(committed.partition, start);
            }
        }
        starts
    }

    /// An entry without a response keeps its previous result, so its lag in seconds keeps growing while there is no
    /// leader.
    fn into_lags(self, responses: &BTreeMap<usize, LagInfo>) -> Lags {
        let mut lags = Lags { partitions: Vec::with_capacity(self.entries.len()), unknown: 0 };
        for (index, Entry { committed, known, .. }) in self.entries.into_iter().enumerate() {
            let known_timestamp = known.and_then(|known| known.timestamp);
            let response = responses
                .get(&index)
                .map(|response| LagInfo { timestamp: response.timestamp.or(known_timestamp), ..*response });
            match response.or(known) {
                Some(info) => lags.partitions.push(PartitionLag { committed, info }),
                None => lags.unknown += 1,
            }
        }
        lags
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use vltava_coordinator::group::{CommittedOffset, Consumption};
    use vltava_metadata::{ClusterImage, MetadataRecord, PartitionRecord};
    use vltava_peer::positions::LagInfo;
    use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TimestampMs, TopicId};

    use super::{Lags, Liveness, PartitionLag, Plan, TopicLag, liveness};

    const TOPIC: TopicId = TopicId(vltava_types::Uuid([1; 16]));

    /// Topic `t`. Broker 1 leads partition 0, and partition 1 has no leader.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::default();
        image.replay(&MetadataRecord::Topic { topic_id: TOPIC, name: "t".to_owned() });
        for (partition, leader) in [(0, Some(BrokerId(1))), (1, None)] {
            image.replay(&MetadataRecord::Partition(PartitionRecord {
                topic_id: TOPIC,
                partition: PartitionIndex(partition),
                replicas: vec![BrokerId(1)],
                isr: vec![BrokerId(1)],
                eligible_leader_replicas: vec![],
                last_known_eligible_replicas: vec![],
                last_known_leader: None,
                adding_replicas: vec![],
                removing_replicas: vec![],
                leader,
                leader_recovering: false,
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
            }));
        }
        image
    }

    fn committed(topic_id: TopicId, partition: i32, offset: i64) -> CommittedOffset {
        CommittedOffset {
            group_id: "g".to_owned(),
            topic: "t".to_owned(),
            topic_id,
            partition: PartitionIndex(partition),
            offset: Offset(offset),
        }
    }

    fn info(high_watermark: i64, timestamp: Option<i64>) -> LagInfo {
        LagInfo { high_watermark: Offset(high_watermark), timestamp: timestamp.map(TimestampMs) }
    }

    fn lag(offset: i64, info: LagInfo) -> PartitionLag {
        PartitionLag { committed: committed(TOPIC, 0, offset), info }
    }

    fn group(offsets: Vec<CommittedOffset>) -> Consumption {
        let mut group = Consumption::default();
        (group.group_id, group.offsets) = ("g".to_owned(), offsets);
        group
    }

    /// Runs one poll for an offset in partition 0, given the previous result and the leader's response. Returns whether
    /// the poll requested a timestamp, and the new lags.
    fn poll(offset: i64, previous: Option<PartitionLag>, answer: Option<LagInfo>) -> (bool, Lags) {
        let previous = Lags { partitions: previous.into_iter().collect(), unknown: 0 };
        let plan = Plan::new(&[group(vec![committed(TOPIC, 0, offset)])], &image(), &previous);
        let with_timestamp = plan.entries[0].position.with_timestamp;
        (with_timestamp, plan.into_lags(&answer.map(|answer| (0, answer)).into_iter().collect()))
    }

    #[test]
    fn lag_is_measured_from_the_first_unconsumed_record() {
        let now = TimestampMs(10_000);
        for (offset, info, records, seconds) in [
            (7, info(10, Some(4_000)), 3, Some(6.0)),
            (10, info(10, None), 0, Some(0.0)),
            // The cached timestamp of a record that has since been consumed.
            (10, info(10, Some(4_000)), 0, Some(0.0)),
            // The leader lost records, or the group committed an offset past the log end.
            (11, info(10, None), 0, Some(0.0)),
            (7, info(10, None), 3, None),
            // A producer whose clock is ahead.
            (7, info(10, Some(11_000)), 3, Some(0.0)),
        ] {
            let lag = lag(offset, info);
            assert_eq!((lag.records(), lag.seconds(now)), (records, seconds), "{lag:?}");
        }
    }

    #[test]
    fn timestamp_is_looked_up_once_while_the_offset_is_unchanged() {
        let (with_timestamp, lags) = poll(7, None, Some(info(10, Some(4_000))));
        assert!(with_timestamp);
        assert_eq!(lags.partitions, [lag(7, info(10, Some(4_000)))]);
        let (with_timestamp, lags) = poll(7, lags.partitions.into_iter().next(), Some(info(12, None)));
        assert!(!with_timestamp);
        assert_eq!(lags.partitions, [lag(7, info(12, Some(4_000)))]);
        let (with_timestamp, lags) = poll(8, lags.partitions.into_iter().next(), Some(info(12, Some(5_000))));
        assert!(with_timestamp);
        assert_eq!(lags.partitions, [lag(8, info(12, Some(5_000)))]);
    }

    #[test]
    fn previous_result_for_the_same_offset_is_kept_without_a_response() {
        let before = lag(7, info(10, Some(4_000)));
        assert_eq!(poll(7, Some(before.clone()), None).1, Lags { partitions: vec![before.clone()], unknown: 0 });
        assert_eq!(poll(8, Some(before), None).1, Lags { partitions: vec![], unknown: 1 });
    }

    #[test]
    fn only_an_offset_that_is_not_negative_has_a_lag() {
        for (offset, records) in [(i64::MIN, None), (-1, None), (0, Some(10)), (i64::MAX, Some(0))] {
            let plan = Plan::new(&[group(vec![committed(TOPIC, 0, offset)])], &image(), &Lags::default());
            let lags = plan.into_lags(&BTreeMap::from([(0, info(10, None))]));
            assert_eq!((lags.by_topic().first().map(TopicLag::records), lags.unknown), (records, 0), "{offset}");
        }
    }

    #[test]
    fn offsets_of_deleted_topics_are_skipped_and_leaderless_ones_are_unknown() {
        let other = TopicId(vltava_types::Uuid([2; 16]));
        let offsets = vec![committed(other, 0, 7), committed(TopicId::ZERO, 0, 7), committed(TOPIC, 1, 7), {
            let mut gone = committed(TOPIC, 0, 7);
            gone.topic = "gone".to_owned();
            gone
        }];
        let plan = Plan::new(&[group(offsets)], &image(), &Lags::default());
        let lags = plan.into_lags(&BTreeMap::from([(0, info(9, None))]));
        assert_eq!((lags.partitions.len(), lags.unknown), (1, 1));
    }

    #[test]
    fn a_group_above_the_limit_keeps_the_lag_of_its_topics() {
        let of = |group_id: &str, mut lag: PartitionLag| {
            lag.committed.group_id = group_id.to_owned();
            lag
        };
        // The first has the cached timestamp of a consumed record.
        let mut partitions = vec![of("abandoned", lag(10, info(10, Some(1_000)))); 4_997];
        partitions.extend([Some(6_000), Some(4_000), None].map(|written| of("abandoned", lag(7, info(10, written)))));
        partitions.push(of("live", lag(10, info(10, None))));
        let all = Lags { partitions, unknown: 2 };
        let ranks = [("abandoned".to_owned(), Liveness::Abandoned), ("live".to_owned(), Liveness::HasMembers)];
        assert_eq!(all.limited(&ranks.into()), Lags { partitions: all.partitions[5_000..].to_vec(), unknown: 5_002 });
        let topics = all.by_topic();
        let topics = topics.iter().map(|lag| (lag.group_id(), lag.records(), lag.seconds(TimestampMs(10_000))));
        assert_eq!(topics.collect::<Vec<_>>(), [("abandoned", 9, Some(6.0)), ("live", 0, Some(0.0))]);
    }

    #[test]
    fn a_group_without_members_is_live_while_it_commits() {
        let mut group = group(vec![]);
        group.last_commit = Some(TimestampMs(0));
        let after_minutes = [59, 60].map(|minutes| liveness(&group, TimestampMs(minutes * 60_000)));
        assert_eq!(after_minutes, [Liveness::CommittedRecently, Liveness::Abandoned]);
    }
}
