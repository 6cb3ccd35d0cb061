//! How far groups are behind, in records and in time.
//!
//! Lag in time is the age of the first unread record, so that record is fetched. The same fetch shows when only
//! transaction markers are left, which is no lag. A queue's leaders report both numbers themselves.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::iter::Sum;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use vltava_client::Admin;
use vltava_client::admin::{Partition, ShareOffsets, SharePartition};
use vltava_host::clock;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::messages::{FetchRequest, FetchResponse, WireId as _};
use vltava_protocol::{batch, make};
use vltava_types::{ErrorCode, TopicId};

use crate::lookup::topic_name;
use crate::progress::{Offsets, Progress};

/// The version for [`Lags::requests`].
pub const FETCH_VERSION: i16 = 12;

/// A larger batch arrives only as the first of a response, in one of the later rounds.
pub(crate) const PARTITION_FETCH_BYTES: i32 = 32 * 1024;
const FETCH_BYTES: i32 = 4 * 1024 * 1024;
pub(crate) const MAX_UNCOMPRESSED_BYTES: usize = 16 * 1024 * 1024;

/// Up to this lag, a partition may hold only transaction markers.
pub(crate) const MAX_TRAILING_MARKERS: i64 = 16;

const MAX_RECORD_TIMES: usize = 20_000;

/// Unknown values are `None`: a leader may be down, and the user may lack the permission to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub records: Option<i64>,
    pub millis: Option<i64>,
}

/// The state of some groups' partitions. The caller sends [`Lags::requests`] until there are none, or its time is up.
pub struct Lags {
    now_ms: i64,
    ends: Offsets,
    leaders: BTreeMap<Partition, (TopicId, i32)>,
    unread: HashMap<Position, Unread>,
    /// The offsets to fetch. The highest goes first, because only markers may follow it.
    wanted: BTreeMap<Partition, BTreeSet<i64>>,
}

/// The timestamps of fetched records. With them, a caller that measures again gets further in the same time.
#[derive(Default)]
pub struct RecordTimes(HashMap<Position, i64>);

/// A topic, a partition and an offset.
type Position = (TopicId, i32, i64);

/// What follows a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unread {
    Record { timestamp: i64 },
    OnlyMarkers { end: i64 },
    Unknown,
}

impl Lag {
    pub fn of_queue(offsets: &ShareOffsets, now_ms: i64) -> Self {
        offsets.partitions.values().map(|partition| Self::of_share_partition(partition, now_ms)).sum()
    }

    fn of_share_partition(partition: &SharePartition, now_ms: i64) -> Self {
        let oldest = partition.details.as_ref().and_then(|details| details.oldest_timestamp);
        let age = oldest.map(|time| now_ms.saturating_sub(time.0).max(0));
        Self { records: partition.lag, millis: if partition.lag == Some(0) { Some(0) } else { age } }
    }
}

impl Sum for Lag {
    /// The sum of the records and the longest time. Each is unknown if it is for any partition, or if there is none.
    fn sum<I: Iterator<Item = Self>>(lags: I) -> Self {
        let add = |total: Self, lag: Self| Self {
            records: total.records.zip(lag.records).map(|(sum, more)| sum.saturating_add(more)),
            millis: total.millis.zip(lag.millis).map(|(longest, other)| longest.max(other)),
        };
        lags.reduce(add).unwrap_or_default()
    }
}

impl Lags {
    /// Measures one group's lag in records. Markers count as records where a fetch fails.
    pub async fn measure(admin: &mut Admin, progress: &Progress, ends: Offsets) -> Self {
        let names: Vec<String> = progress.topics().into_iter().cloned().collect();
        let topics = admin.topics(Some(&names)).await.unwrap_or_default();
        let mut lags = Self::new(&topics, ends, clock::now().value());
        let limit = admin.time_left();
        lags.fetch(admin, progress, false, limit).await;
        lags
    }

    /// Fetches what [`Lags::add`] plans, for at most `limit`.
    pub(crate) async fn fetch(&mut self, admin: &mut Admin, progress: &Progress, with_time: bool, limit: Duration) {
        self.add(progress, with_time, &RecordTimes::default());
        self.fetch_planned(admin, limit).await;
    }

    pub(crate) async fn fetch_planned(&mut self, admin: &mut Admin, limit: Duration) {
        let deadline = Instant::now() + limit;
        let mut times = RecordTimes::default();
        while Instant::now() < deadline
            && let Some(requests) = self.requests()
        {
            let mut responses = Vec::new();
            for (leader, request) in requests {
                let fetched = timeout_at(deadline, admin.client().call_broker(leader, FETCH_VERSION, &request)).await;
                responses.extend(fetched.into_iter().flatten());
            }
            self.on_responses(responses, &mut times);
        }
    }

    /// `ends` are the high watermarks that are known.
    pub fn new<'a>(topics: impl IntoIterator<Item = &'a MetadataResponseTopic>, ends: Offsets, now_ms: i64) -> Self {
        let mut leaders = BTreeMap::new();
        for topic in topics {
            for partition in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
                let name = (topic_name(topic).to_owned(), partition.partition_index);
                leaders.insert(name, (TopicId::from_wire(topic.topic_id), partition.leader_id));
            }
        }
        Self { now_ms, ends, leaders, unread: HashMap::new(), wanted: BTreeMap::new() }
    }

    /// Plans a group's fetches. Without `with_time`, it fetches only where markers may be all that is left.
    pub fn add(&mut self, progress: &Progress, with_time: bool, times: &RecordTimes) {
        let Progress::Committed(offsets) = progress else { return };
        for (partition, committed) in offsets {
            let records = self.of(progress, partition).records.unwrap_or(0);
            let Some(position) = self.position(partition, committed.offset).filter(|_| records > 0) else { continue };
            if let Some(&timestamp) = times.0.get(&position) {
                self.unread.insert(position, Unread::Record { timestamp });
            } else if (with_time || records <= MAX_TRAILING_MARKERS) && !self.unread.contains_key(&position) {
                self.wanted.entry(partition.clone()).or_default().insert(committed.offset);
            }
        }
    }

    /// The next round of fetches, by leader. A request can name each partition once.
    pub fn requests(&self) -> Option<BTreeMap<i32, FetchRequest>> {
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        for (partition @ (topic, index), offsets) in &self.wanted {
            let Some(&fetch_offset) = offsets.last() else { continue };
            let empty = || make!(FetchRequest { replica_id: -1, max_bytes: FETCH_BYTES, session_epoch: -1 });
            let (_, leader) = self.leaders[partition];
            let topics = &mut requests.entry(leader).or_insert_with(empty).topics;
            if topics.last().is_none_or(|last| last.topic.as_str() != topic) {
                topics.push(make!(FetchTopic { topic: topic.as_str().into() }));
            }
            let wanted =
                make!(FetchPartition { partition: *index, fetch_offset, partition_max_bytes: PARTITION_FETCH_BYTES });
            topics.last_mut().expect("it was pushed above").partitions.push(wanted);
        }
        (!requests.is_empty()).then_some(requests)
    }

    /// Takes the responses of one round. A round without progress is the last.
    pub fn on_responses(&mut self, responses: impl IntoIterator<Item = FetchResponse>, times: &mut RecordTimes) {
        if times.0.len() >= MAX_RECORD_TIMES {
            times.0.clear();
        }
        let known = self.unread.len();
        for topic in responses.into_iter().flat_map(|response| response.responses) {
            for data in topic.partitions {
                let partition = (topic.topic.to_string(), data.partition_index);
                let Some(&offset) = self.wanted.get(&partition).and_then(BTreeSet::last) else { continue };
                let unread = match ErrorCode::from_code(data.error_code) {
                    Some(ErrorCode::None) => first_unread(&data.records.unwrap_or_default(), offset),
                    // Kept as a record without a timestamp, so that polling does not repeat the denial.
                    Some(ErrorCode::TopicAuthorizationFailed) => Some(Unread::Record { timestamp: -1 }),
                    _ => Some(Unread::Unknown),
                };
                let Some((position, unread)) = self.position(&partition, offset).zip(unread) else { continue };
                if let Unread::Record { timestamp } = unread {
                    times.0.insert(position, timestamp);
                }
                self.unread.insert(position, unread);
                self.wanted.entry(partition).or_default().remove(&offset);
            }
        }
        if self.unread.len() == known {
            self.wanted.clear();
        }
    }

    pub fn of(&self, progress: &Progress, partition: &Partition) -> Lag {
        let found = match progress {
            Progress::Share(all) => all.partitions.get(partition).map(|it| Lag::of_share_partition(it, self.now_ms)),
            Progress::Committed(all) => all.get(partition).zip(self.end(partition)).map(|(committed, end)| {
                let unread = self.position(partition, committed.offset).and_then(|position| self.unread.get(&position));
                lag(committed.offset, end, unread.copied().unwrap_or(Unread::Unknown), self.now_ms)
            }),
        };
        found.unwrap_or_default()
    }

    /// A group's lag in one topic, or in all.
    pub fn total(&self, progress: &Progress, topic: Option<&str>) -> Lag {
        let partitions = progress.partitions().into_iter().filter(|(name, _)| topic.is_none_or(|topic| topic == name));
        partitions.map(|partition| self.of(progress, partition)).sum()
    }

    pub fn end(&self, partition: &Partition) -> Option<i64> {
        self.ends.get(partition).copied()
    }

    pub(crate) fn leaders(&self) -> impl Iterator<Item = (&Partition, i32)> {
        self.leaders.iter().map(|(partition, (_, leader))| (partition, *leader))
    }

    fn position(&self, partition: &Partition, offset: i64) -> Option<Position> {
        self.leaders.get(partition).map(|(topic, _)| (*topic, partition.1, offset))
    }
}

fn lag(committed: i64, end: i64, unread: Unread, now: i64) -> Lag {
    let records = end.saturating_sub(committed).max(0);
    let (records, millis) = match unread {
        _ if records == 0 => (0, Some(0)),
        Unread::OnlyMarkers { end: markers_end } if end <= markers_end => (0, Some(0)),
        Unread::Record { timestamp } if timestamp >= 0 => (records, Some((now - timestamp).max(0))),
        _ => (records, None),
    };
    Lag { records: Some(records), millis }
}

/// `None` if `bytes` hold no whole batch.
fn first_unread(bytes: &Bytes, offset: i64) -> Option<Unread> {
    let mut unread = None;
    for view in batch::batches(bytes).map_while(Result::ok) {
        if !view.header.is_control() {
            let Ok(records) = batch::records(&bytes.slice_ref(view.bytes), MAX_UNCOMPRESSED_BYTES) else {
                return Some(Unread::Unknown);
            };
            if let Some(record) = records.map_while(Result::ok).find(|record| record.offset.value() >= offset) {
                return Some(Unread::Record { timestamp: record.timestamp.value() });
            }
        }
        unread = Some(Unread::OnlyMarkers { end: view.header.next_offset().value() });
    }
    unread
}

#[cfg(test)]
mod tests {
    use vltava_protocol::batch::{BatchBuilder, ControlKind};
    use vltava_types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::*;

    #[test]
    fn lag_is_the_age_of_the_first_unread_record_and_ignores_markers() {
        let mut records = BatchBuilder::new();
        records.append(TimestampMs(1_000), None, Some(b"a"), &[]);
        records.append(TimestampMs(4_000), None, Some(b"b"), &[]);
        let marker = BatchBuilder::new().base_offset(Offset(2)).producer(ProducerId(1), ProducerEpoch(0), Sequence(0));
        let mut marker = marker.transactional().control();
        marker.append_control(TimestampMs(5_000), ControlKind::Commit, b"");
        let log = Bytes::from([records.build(), marker.build()].concat());
        let check = |committed, end| {
            let lag = lag(committed, end, first_unread(&log, committed).unwrap(), 10_000);
            (lag.records.unwrap(), lag.millis)
        };
        assert_eq!(check(0, 3), (3, Some(9_000)));
        assert_eq!(check(1, 3), (2, Some(6_000)));
        assert_eq!(check(2, 3), (0, Some(0)));
        assert_eq!(check(2, 4), (2, None), "a record follows what was fetched");
        assert_eq!(check(9, 3), (0, Some(0)), "lag is never negative");
        assert_eq!(first_unread(&log.slice(..30), 0), None);
    }
}
