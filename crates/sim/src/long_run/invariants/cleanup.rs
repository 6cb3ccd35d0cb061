//! Checks what retention and compaction remove from a replica, and when. Each replica cleans its own log, so clients
//! would see a mistake only if that replica became the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use vltava_broker::cluster_clock::TOLERANCE_MS;
use vltava_protocol::batch::{Record, batches, records};
use vltava_storage::{LogReader, ReadLimits};
use vltava_types::{Offset, TimestampMs, TopicPartition};

use super::READ_BYTES;
use crate::cluster::EPOCH;
use crate::long_run::plan::{DELETE_RETENTION, RETENTION};

/// The last record of each key.
type Table = BTreeMap<Option<Bytes>, Record>;

/// The committed records of topics with retention or compaction.
#[derive(Default)]
pub(super) struct Cleanup {
    /// The largest timestamp of each batch that no replica has deleted yet.
    retained: BTreeMap<TopicPartition, BTreeMap<Offset, TimestampMs>>,
    tables: BTreeMap<TopicPartition, Table>,
    /// The largest backward and forward skew of any clock so far.
    behind_ms: i64,
    ahead_ms: i64,
    /// The brokers whose clocks have been ahead.
    ahead: BTreeSet<i32>,
}

impl Cleanup {
    pub fn on_clock_set(&mut self, broker: i32, offset_ms: i64) {
        self.ahead.extend((offset_ms > 0).then_some(broker));
        self.behind_ms = self.behind_ms.max(-offset_ms);
        self.ahead_ms = self.ahead_ms.max(offset_ms);
    }

    pub fn on_retained_batch(&mut self, id: TopicPartition, base_offset: Offset, timestamp: TimestampMs) {
        self.retained.entry(id).or_default().insert(base_offset, timestamp);
    }

    pub fn on_compacted_record(&mut self, id: TopicPartition, record: Record) {
        let table = self.tables.entry(id).or_default();
        if table.get(&record.key).is_none_or(|last| last.offset < record.offset) {
            table.insert(record.key.clone(), record);
        }
    }

    /// Returns the offset of a deleted batch that was younger than `retention.ms`, if there is one.
    pub fn deleted_early(&mut self, id: TopicPartition, log_start_offset: Offset, now: Duration) -> Option<Offset> {
        let batches = self.retained.get_mut(&id)?;
        let left = batches.split_off(&log_start_offset);
        let deleted = std::mem::replace(batches, left);
        // Two wrong clocks can confirm each other.
        let ahead_ms = if self.ahead.len() > 1 { self.ahead_ms } else { self.ahead_ms.min(TOLERANCE_MS) };
        let is_young = |timestamp| age_ms(timestamp, now) + ahead_ms < RETENTION.as_millis() as i64;
        deleted.into_iter().find_map(|(offset, timestamp)| is_young(timestamp).then_some(offset))
    }

    /// Compares the last record of each key in a compacted log with the committed one, and returns the first violation.
    /// The log must hold all committed records below `end_offset`.
    pub fn check_compaction(
        &self,
        id: TopicPartition,
        log: &LogReader,
        end_offset: Offset,
        now: Duration,
    ) -> Option<(&'static str, String)> {
        let committed = self.tables.get(&id)?;
        let found = read_table(log, end_offset)?;
        committed.iter().find_map(|(key, last)| {
            let found = found.get(key);
            // The timestamp and the delete horizon may come from two different skewed clocks.
            let age_ms = age_ms(last.timestamp, now) + 2 * self.ahead_ms + self.behind_ms;
            let kind = match found {
                Some(found) if last.offset <= found.offset => return None,
                _ if last.value.is_some() => "lost-last-value",
                Some(found) if found.value.is_some() => "deleted-key-is-back",
                _ if age_ms < DELETE_RETENTION.as_millis() as i64 => "tombstone-gone-early",
                _ => return None,
            };
            let found = found.map(|found| found.offset);
            Some((kind, format!("{key:?} was last written at {}, and is last found at {found:?}", last.offset)))
        })
    }
}

fn age_ms(timestamp: TimestampMs, now: Duration) -> i64 {
    (EPOCH + now).as_millis() as i64 - timestamp.value()
}

/// Returns `None` if the log cannot be read. Other checks report that.
fn read_table(log: &LogReader, end_offset: Offset) -> Option<Table> {
    let mut table = Table::new();
    let mut offset = log.log_start_offset();
    while offset < end_offset {
        let bytes =
            log.read(offset, ReadLimits { max_bytes: READ_BYTES, end_offset, at_least_one_batch: true }).ok()?;
        if bytes.is_empty() {
            break;
        }
        for view in batches(&bytes).map_while(Result::ok) {
            offset = view.header.next_offset();
            let batch = records(&bytes.slice_ref(view.bytes), READ_BYTES).ok()?;
            table.extend(batch.flatten().map(|record| (record.key.clone(), record)));
        }
    }
    Some(table)
}
