//! Reduces a partition of `__consumer_offsets` to the records that the return needs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut as _, Bytes};
use vltava_coordinator::records::LogRecord;
use vltava_coordinator::records::codec::Reader;
use vltava_coordinator::records::share_group::{SHARE_PAGE, SHARE_PARTITION};
use vltava_protocol::batch::ControlKind;
use vltava_types::{Offset, ProducerEpoch, ProducerId};

use super::loader::{GroupType, Loader, classify};
use crate::internal_logs::{DERIVED_TYPES, kind_of, owner_of, records_of};
use crate::returning::Release;

// No record of a log has these kinds.
/// Its value is the newest release that cannot load the log's history. It precedes all live records of the partition.
const OBSTACLE: i16 = -1;
/// A record of an open transaction. Its key has the producer's id and epoch, and then the record's own key.
const PENDING: i16 = -2;

/// Adjacent records of one open transaction.
pub type Pending = ((ProducerId, ProducerEpoch), Vec<LogRecord>);

/// Reads one partition of `__consumer_offsets`, and keeps the live records that the conversion needs.
#[derive(Default)]
pub struct QueueRecords {
    start_offset: Offset,
    /// By key, the last record that has taken effect, and its offset.
    latest: BTreeMap<Bytes, (Offset, LogRecord)>,
    /// The records of each open transaction.
    pending: BTreeMap<ProducerId, Vec<(ProducerEpoch, Offset, LogRecord)>>,
    loader: Loader,
}

impl QueueRecords {
    /// Skips the records below the log start offset.
    #[must_use]
    pub fn starting_at(start_offset: Offset) -> Self {
        Self { start_offset, ..Self::default() }
    }

    /// Treats the log as one that Kafka cannot load.
    pub const fn restate(&mut self) {
        self.loader.fails_up_to = Some(Release::V4_4);
    }

    /// Takes the next segment, or the next batches.
    pub fn segment(&mut self, segment: &Bytes) {
        for (header, offset, record) in records_of(segment, self.start_offset) {
            if header.is_control() {
                let pending = self.pending.remove(&header.producer_id).unwrap_or_default();
                if ControlKind::from_key(&record.key) == Some(ControlKind::Commit) {
                    pending.into_iter().for_each(|(_, offset, record)| self.apply(offset, record));
                }
                continue;
            }
            self.loader.replay(&record);
            if header.is_transactional() {
                self.pending.entry(header.producer_id).or_default().push((
                    header.producer_epoch,
                    offset,
                    detach(&record),
                ));
            } else {
                self.apply(offset, detach(&record));
            }
        }
    }

    /// The records of share groups, or those of all groups if Kafka cannot load the log.
    #[must_use]
    pub fn finish(self) -> Vec<LogRecord> {
        let pending = self.pending_records();
        let live = self.latest.into_values().map(|(_, record)| record).filter(|record| record.value.is_some());
        let mut live = Vec::from_iter(live);
        let known = live.iter().filter(|record| !DERIVED_TYPES.contains(&kind_of(record)));
        let known = BTreeSet::from_iter(known.filter_map(|record| Some((owner_of(record)?, type_of(record)? as u8))));
        // Vltava never deletes the derived records of an import, from which Kafka would make a group.
        let revives_group = self.loader.groups().any(|(group_id, group_type)| {
            group_type != GroupType::Simple && !known.contains(&(group_id.to_owned(), group_type as u8))
        });
        let fails_up_to = if revives_group { Some(Release::V4_4) } else { self.loader.fails_up_to };
        let Some(release) = fails_up_to else {
            live.retain(is_of_share_group);
            return live;
        };
        let key = Vec::from(OBSTACLE.to_be_bytes()).into();
        [vec![LogRecord { key, value: Some(vec![release as u8].into()) }], live, pending].concat()
    }

    /// Without those that a later record outweighs.
    fn pending_records(&self) -> Vec<LogRecord> {
        let mut records = vec![];
        for (producer_id, pending) in &self.pending {
            for (epoch, offset, record) in pending.iter().filter(|(_, offset, record)| !self.has_later(*offset, record))
            {
                let mut key = Vec::from(PENDING.to_be_bytes());
                key.put_i64(producer_id.value());
                key.put_i16(epoch.value());
                key.put_slice(&record.key);
                records.push((*offset, LogRecord { key: key.into(), value: record.value.clone() }));
            }
        }
        records.sort_by_key(|(offset, _)| *offset);
        records.into_iter().map(|(_, record)| record).collect()
    }

    fn has_later(&self, offset: Offset, record: &LogRecord) -> bool {
        self.latest.get(&record.key).is_some_and(|(latest, _)| offset < *latest)
    }

    /// Of two records with one key the later wins, wherever the markers are.
    fn apply(&mut self, offset: Offset, record: LogRecord) {
        if self.has_later(offset, &record) {
            return;
        }
        // Only an open transaction can bring an earlier record that the tombstone must outweigh.
        if record.value.is_none() && self.pending.is_empty() {
            self.latest.remove(&record.key);
        } else {
            self.latest.insert(record.key.clone(), (offset, record));
        }
    }
}

/// Whether the release cannot load the log's history. `records` are those of [`QueueRecords::finish`].
pub(in crate::returning) fn needs_restatement(records: &[LogRecord], release: Release) -> bool {
    let obstacle = records.first().filter(|record| kind_of(record) == OBSTACLE);
    obstacle.and_then(|record| record.value.as_ref()?.first()).is_some_and(|newest| release as u8 <= *newest)
}

/// In the order of the log.
pub(super) fn pending(records: &[LogRecord]) -> Vec<Pending> {
    let read = |record: &LogRecord| {
        let mut key = Reader(&record.key[size_of::<i16>()..]);
        let producer = (ProducerId(key.i64().ok()?), ProducerEpoch(key.i16().ok()?));
        Some((producer, LogRecord { key: record.key.slice_ref(key.0), value: record.value.clone() }))
    };
    let mut runs = Vec::<Pending>::new();
    for (producer, record) in records.iter().filter(|record| kind_of(record) == PENDING).filter_map(read) {
        match runs.last_mut() {
            Some((last, run)) if *last == producer => run.push(record),
            _ => runs.push((producer, vec![record])),
        }
    }
    runs
}

pub(super) fn type_of(record: &LogRecord) -> Option<GroupType> {
    classify(kind_of(record)).map(|(group_type, _)| group_type)
}

pub(super) fn is_of_share_group(record: &LogRecord) -> bool {
    type_of(record) == Some(GroupType::Share) || [SHARE_PARTITION, SHARE_PAGE].contains(&kind_of(record))
}

/// Copies the record, so that it does not keep its segment in memory. Offsets get the newer of their two kinds.
fn detach(record: &LogRecord) -> LogRecord {
    let mut key = record.key.to_vec();
    if kind_of(record) == 0 {
        key[1] = 1;
    }
    LogRecord { key: key.into(), value: record.value.as_deref().map(Bytes::copy_from_slice) }
}
