//! Computes consumer lag, in records and in seconds, for the metrics.
//!
//! Lag is reported for every offset committed to a local coordinator, even if its group is empty: a stopped consumer is
//! the case that matters most. The coordinator has the committed offsets and the partition leaders have the logs, so
//! this module polls the leaders. The cost is bounded: it tracks at most [`MAX_OFFSETS`] offsets, sends one request at
//! a time, and does not read a log again for an offset that has not moved.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Duration;
use vltava_coordinator::group::{CommittedOffset, CommittedOffsets};
use vltava_metadata::ClusterImage;
use vltava_peer::positions::{LagInfo, Position};
use vltava_types::{Offset, TimestampMs, TopicPartition};

use crate::Broker;

/// How often the partition leaders are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The most offsets to track. Further offsets only count towards [`Lags::unknown`].
const MAX_OFFSETS: usize = 5_000;

/// The result of the latest poll.
#[derive(Debug, Default)]
pub struct GroupLags {
    latest: Mutex<Arc<Lags>>,
    streams_groups: Mutex<BTreeMap<&'static str, usize>>,
}

/// The lag of the groups whose coordinator is here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lags {
    pub partitions: Vec<PartitionLag>,
    /// The number of committed offsets with unknown lag, because there are too many or the leader did not respond.
    pub unknown: usize,
}

/// How far a group is behind in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    pub committed: CommittedOffset,
    info: LagInfo,
}

impl PartitionLag {
    /// The distance from the committed offset to the high watermark. As in Kafka, it includes compacted offsets.
    #[must_use]
    pub fn records(&self) -> i64 {
        (self.info.high_watermark.value() - self.committed.offset.value()).max(0)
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

impl GroupLags {
    #[must_use]
    pub fn latest(&self) -> Arc<Lags> {
        Arc::clone(&self.latest.lock())
    }

    /// The number of streams groups in each state whose coordinator is here.
    #[must_use]
    pub fn streams_groups(&self) -> Vec<(&'static str, usize)> {
        self.streams_groups.lock().clone().into_iter().collect()
    }
}

/// Refreshes the lags periodically until the broker is dropped.
pub(crate) async fn refresh_periodically(broker: Weak<Broker>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(broker) = broker.upgrade() else { return };
        let streams_groups = broker.groups.count_streams_groups().await;
        *broker.group_lags.streams_groups.lock() = streams_groups;
        let lags = poll(&broker).await;
        *broker.group_lags.latest.lock() = Arc::new(lags);
    }
}

async fn poll(broker: &Broker) -> Lags {
    let committed = broker.groups.committed_offsets(MAX_OFFSETS).await;
    let image = broker.image();
    let plan = Plan::new(committed, &image, &broker.group_lags.latest());
    let positions: Vec<_> = plan.entries.iter().map(|entry| entry.position).collect();
    plan.into_lags(&broker.replicas.ask_leaders(&image, &positions).await)
}

/// The committed offsets of one poll, with the results of the previous poll.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    entries: Vec<Entry>,
    unknown: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    committed: CommittedOffset,
    position: Position,
    /// The leader's previous response, if the committed offset has not moved since.
    known: Option<LagInfo>,
}

impl Plan {
    fn new(committed: CommittedOffsets, image: &ClusterImage, previous: &Lags) -> Self {
        let known: BTreeMap<&CommittedOffset, LagInfo> =
            previous.partitions.iter().map(|lag| (&lag.committed, lag.info)).collect();
        let entries = committed.offsets.into_iter().filter_map(|committed| {
            let topic = image.topic_by_name(&committed.topic)?;
            // An offset of a deleted topic says nothing about a new one of the same name.
            if !committed.topic_id.is_zero() && committed.topic_id != topic.topic_id {
                return None;
            }
            topic.partition(committed.partition)?;
            let known = known.get(&committed).copied();
            let position = Position {
                partition: TopicPartition { topic_id: topic.topic_id, partition: committed.partition },
                offset: committed.offset.max(Offset(0)),
                with_timestamp: known.is_none_or(|known| known.timestamp.is_none()),
            };
            Some(Entry { committed, position, known })
        });
        Self { entries: entries.collect(), unknown: committed.untold }
    }

    /// An entry without a response keeps its previous result, so its lag in seconds keeps growing while there is no
    /// leader.
    fn into_lags(self, responses: &BTreeMap<usize, LagInfo>) -> Lags {
        let mut lags = Lags { partitions: Vec::with_capacity(self.entries.len()), unknown: self.unknown };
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

    use vltava_coordinator::group::{CommittedOffset, CommittedOffsets};
    use vltava_metadata::{ClusterImage, MetadataRecord, PartitionRecord};
    use vltava_peer::positions::LagInfo;
    use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TimestampMs, TopicId};

    use super::{Lags, PartitionLag, Plan};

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

    /// Runs one poll for an offset in partition 0, given the previous result and the leader's response. Returns whether
    /// the poll requested a timestamp, and the new lags.
    fn poll(offset: i64, previous: Option<PartitionLag>, answer: Option<LagInfo>) -> (bool, Lags) {
        let offsets = CommittedOffsets { offsets: vec![committed(TOPIC, 0, offset)], untold: 0 };
        let previous = Lags { partitions: previous.into_iter().collect(), unknown: 0 };
        let plan = Plan::new(offsets, &image(), &previous);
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
    fn offsets_of_deleted_topics_are_skipped_and_leaderless_ones_are_unknown() {
        let other = TopicId(vltava_types::Uuid([2; 16]));
        let offsets = vec![committed(other, 0, 7), committed(TopicId::ZERO, 0, 7), committed(TOPIC, 1, 7), {
            let mut gone = committed(TOPIC, 0, 7);
            gone.topic = "gone".to_owned();
            gone
        }];
        let plan = Plan::new(CommittedOffsets { offsets, untold: 40 }, &image(), &Lags::default());
        let lags = plan.into_lags(&BTreeMap::from([(0, info(9, None))]));
        assert_eq!((lags.partitions.len(), lags.unknown), (1, 41));
    }
}
