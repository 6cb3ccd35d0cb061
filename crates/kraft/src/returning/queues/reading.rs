//! Reduces a partition of `__consumer_offsets` to the records that the return needs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_coordinator::records::LogRecord;
use vltava_coordinator::records::share_group::{SHARE_PAGE, SHARE_PARTITION};
use vltava_protocol::batch::ControlKind;
use vltava_types::{Offset, ProducerId};

use super::loader::{GroupType, Loader, classify};
use crate::internal_logs::{DERIVED_TYPES, kind_of, owner_of, records_of};
use crate::returning::Release;

/// No record of a log has this kind.
const OBSTACLE_KEY: &[u8] = &(-1_i16).to_be_bytes();

/// Reads one partition of `__consumer_offsets`, and keeps the live records that the conversion needs.
#[derive(Default)]
pub struct QueueRecords {
    start_offset: Offset,
    /// By key, the last record that has taken effect, and its offset.
    latest: BTreeMap<Bytes, (Offset, LogRecord)>,
    /// The records of each open transaction.
    pending: BTreeMap<ProducerId, Vec<(Offset, LogRecord)>>,
    loader: Loader,
}

/// Says that Kafka cannot load the log's history. It travels as the first record, before all of the partition's live ones.
pub(super) struct Obstacle {
    last_release: u8,
    /// A group with offsets in an open transaction.
    pub pending_group: Option<String>,
}

impl QueueRecords {
    /// Skips the records below the log start offset.
    #[must_use]
    pub fn starting_at(start_offset: Offset) -> Self {
        Self { start_offset, ..Self::default() }
    }

    /// Takes the next segment, or the next batches.
    pub fn segment(&mut self, segment: &Bytes) {
        for (header, offset, record) in records_of(segment, self.start_offset) {
            if header.is_control() {
                let pending = self.pending.remove(&header.producer_id).unwrap_or_default();
                if ControlKind::from_key(&record.key) == Some(ControlKind::Commit) {
                    pending.into_iter().for_each(|(offset, record)| self.apply(offset, record));
                }
                continue;
            }
            self.loader.replay(&record);
            if header.is_transactional() {
                self.pending.entry(header.producer_id).or_default().push((offset, detach(&record)));
            } else {
                self.apply(offset, detach(&record));
            }
        }
    }

    /// The records of share groups, or those of all groups if Kafka cannot load the log.
    #[must_use]
    pub fn finish(self) -> Vec<LogRecord> {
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
        let pending_group = self.pending.values().flatten().find_map(|(_, record)| owner_of(record));
        live.insert(0, Obstacle { last_release: release as u8, pending_group }.encode());
        live
    }

    /// Of two records with one key the later wins, wherever the markers are.
    fn apply(&mut self, offset: Offset, record: LogRecord) {
        if self.latest.get(&record.key).is_some_and(|(latest, _)| offset < *latest) {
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

impl Obstacle {
    /// `records` are those of [`QueueRecords::finish`].
    pub fn find(records: &[LogRecord], release: Release) -> Option<Self> {
        let record = records.first().filter(|record| record.key == OBSTACLE_KEY)?;
        let (&last_release, pending) = record.value.as_ref()?.split_first()?;
        let pending_group = pending.get(1..).map(|group_id| String::from_utf8_lossy(group_id).into_owned());
        (release as u8 <= last_release).then_some(Self { last_release, pending_group })
    }

    fn encode(&self) -> LogRecord {
        let mut value = vec![self.last_release];
        // A group id may be empty.
        if let Some(group_id) = &self.pending_group {
            value.push(1);
            value.extend(group_id.as_bytes());
        }
        LogRecord { key: Bytes::from_static(OBSTACLE_KEY), value: Some(value.into()) }
    }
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
