//! How far groups are behind, in records and in time.
//!
//! Lag in time is the age of the first unread record, so that record is fetched. The same fetch shows when only
//! transaction markers are left, which is no lag. A page waits only briefly for fetches; their results are kept, so its
//! next request gets further.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_client::admin::LATEST;
use vltava_host::clock;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::{FetchRequest, WireId as _};
use vltava_protocol::{batch, make};
use vltava_types::{ErrorCode, TopicId};

use crate::Error;
use crate::cluster::{ByPartition, Cluster, Layout, Position, lookup};

const FETCH_VERSION: i16 = 12;

/// No further round of fetches starts after this time.
const FETCH_BUDGET: Duration = Duration::from_millis(80);

/// A larger batch arrives only as the first of a response, in one of the later rounds.
const PARTITION_FETCH_BYTES: i32 = 32 * 1024;
const FETCH_BYTES: i32 = 4 * 1024 * 1024;
const MAX_UNCOMPRESSED_BYTES: usize = 16 * 1024 * 1024;

/// Up to this lag, a partition may hold only transaction markers.
const MAX_TRAILING_MARKERS: i64 = 16;

/// Timestamps that a session keeps.
const MAX_RECORD_TIMES: usize = 20_000;

/// Unknown values are `None`: a leader may be down, and the user may lack the permission to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub end: Option<i64>,
    pub records: Option<i64>,
    pub millis: Option<i64>,
}

/// The state of the partitions that some groups have committed offsets for.
pub struct Lags {
    layout: Layout,
    ends: ByPartition<i64>,
    unread: HashMap<Position, Unread>,
}

/// What follows a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unread {
    Record { timestamp: i64 },
    OnlyMarkers { end: i64 },
    Unknown,
}

impl Lags {
    /// Without `with_time`, fetches only where markers may be all that is left.
    pub async fn measure(
        cluster: &Cluster,
        groups: &BTreeMap<String, ByPartition<i64>>,
        with_time: bool,
    ) -> Result<Self, Error> {
        let topics: BTreeSet<&String> = groups.values().flat_map(BTreeMap::keys).collect();
        let topics = topics.into_iter().cloned().collect();
        let layout = cluster.layout(Some(topics)).await?;
        let ends = cluster.offsets(&layout, LATEST, false).await;
        let mut lags = Self { layout, ends, unread: HashMap::new() };
        let mut wanted = BTreeSet::new();
        for (topic, offsets) in groups.values().flatten() {
            for (partition, offset) in offsets {
                let records = lags.of(topic, *partition, *offset).records.unwrap_or(0);
                let Some(position) = lags.position(topic, *partition, *offset).filter(|_| records > 0) else {
                    continue;
                };
                if let Some(timestamp) = cluster.record_times.lock().get(&position).copied() {
                    lags.unread.insert(position, Unread::Record { timestamp });
                } else if with_time || records <= MAX_TRAILING_MARKERS {
                    wanted.insert((records > MAX_TRAILING_MARKERS, topic.clone(), position));
                }
            }
        }
        let deadline = Instant::now() + FETCH_BUDGET;
        while !wanted.is_empty() && Instant::now() < deadline {
            lags.fetch(cluster, &wanted).await;
            let before = wanted.len();
            wanted.retain(|(_, _, position)| !lags.unread.contains_key(position));
            if wanted.len() == before {
                break;
            }
        }
        Ok(lags)
    }

    pub fn of(&self, topic: &str, partition: i32, committed: i64) -> Lag {
        let Some(end) = self.end(topic, partition) else { return Lag::default() };
        let unread = self.position(topic, partition, committed).and_then(|position| self.unread.get(&position));
        lag(committed, end, unread.copied().unwrap_or(Unread::Unknown), clock::now().value())
    }

    pub fn end(&self, topic: &str, partition: i32) -> Option<i64> {
        lookup(&self.ends, topic, partition)
    }

    /// The sum of the records and the longest time. Each is unknown if it is for any partition.
    pub fn total<'a>(&self, committed: impl IntoIterator<Item = (&'a String, &'a BTreeMap<i32, i64>)>) -> Lag {
        let mut total = Lag { end: None, records: Some(0), millis: Some(0) };
        for (topic, offsets) in committed {
            for (partition, offset) in offsets {
                let lag = self.of(topic, *partition, *offset);
                total.records = total.records.zip(lag.records).map(|(sum, more)| sum.saturating_add(more));
                total.millis = total.millis.zip(lag.millis).map(|(longest, other)| longest.max(other));
            }
        }
        total
    }

    fn position(&self, topic: &str, partition: i32, offset: i64) -> Option<Position> {
        Some(Position { topic: TopicId::from_wire(self.layout.topics.get(topic)?.topic_id), partition, offset })
    }

    /// One round: a request can name each partition once.
    async fn fetch(&mut self, cluster: &Cluster, wanted: &BTreeSet<(bool, String, Position)>) {
        let mut asked: ByPartition<Position> = ByPartition::new();
        for (_, topic, position) in wanted {
            asked.entry(topic.clone()).or_default().entry(position.partition).or_insert(*position);
        }
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        for (topic, positions) in &asked {
            for Position { partition, offset, .. } in positions.values().copied() {
                let Some(leader) = self.layout.leader(topic, partition) else { continue };
                let empty = || make!(FetchRequest { replica_id: -1, max_bytes: FETCH_BYTES, session_epoch: -1 });
                let topics = &mut requests.entry(leader).or_insert_with(empty).topics;
                if topics.last().is_none_or(|last| last.topic.as_str() != topic) {
                    topics.push(make!(FetchTopic { topic: topic.as_str().into() }));
                }
                let wanted = make!(FetchPartition {
                    partition,
                    fetch_offset: offset,
                    partition_max_bytes: PARTITION_FETCH_BYTES
                });
                topics.last_mut().expect("it was pushed above").partitions.push(wanted);
            }
        }
        let responses = cluster.call_each(&self.layout, FETCH_VERSION, requests).await;
        let mut times = cluster.record_times.lock();
        if times.len() >= MAX_RECORD_TIMES {
            times.clear();
        }
        for topic in responses.into_values().flatten().flat_map(|response| response.responses) {
            for data in topic.partitions {
                let Some(position) = lookup(&asked, &topic.topic, data.partition_index) else { continue };
                let unread = match data.error_code {
                    0 => first_unread(&data.records.unwrap_or_default(), position.offset),
                    // Kept as a record without a timestamp, so that polling does not repeat the denial.
                    code if code == ErrorCode::TopicAuthorizationFailed.code() => {
                        Some(Unread::Record { timestamp: -1 })
                    }
                    _ => Some(Unread::Unknown),
                };
                if let Some(Unread::Record { timestamp }) = unread {
                    times.insert(position, timestamp);
                }
                self.unread.extend(unread.map(|unread| (position, unread)));
            }
        }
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
    Lag { end: Some(end), records: Some(records), millis }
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
