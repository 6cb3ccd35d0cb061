//! Checks the logs of Kafka's coordinators. A running coordinator skips a record that it cannot read, so the import must
//! find those.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_coordinator::records::codec::Reader;
use vltava_coordinator::records::consumer_group::ConsumerGroupRecord;
use vltava_coordinator::records::share_group::ShareGroupRecord;
use vltava_coordinator::records::streams_group::StreamsGroupRecord;
use vltava_coordinator::records::{GroupRecord, LogRecord, RecordError};
use vltava_coordinator::transaction;
use vltava_metadata::controller::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use vltava_protocol::batch::{self, BatchHeader};
use vltava_types::Offset;

use crate::conversion::SHARE_STATE_TOPIC;
use crate::share_records::{PARTITION_LIST, SNAPSHOT};
use crate::share_states::ShareStates;
use crate::{Converted, Options, Refusal, Unsupported};

pub(crate) const MAX_BATCH_BYTES: usize = 128 << 20;

/// Types of records in `__consumer_offsets` that coordinators derive from the others.
pub(crate) const DERIVED_TYPES: [i16; 6] = [4, 9, 12, 13, 15, 18];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contents {
    Groups,
    Transactions,
    ShareProgress,
}

/// The check of one partition.
#[derive(Debug)]
pub struct InternalLog {
    contents: Contents,
    start_offset: Offset,
    /// The keys whose last record cannot be carried over, each with its offset and the reason.
    unusable: BTreeMap<Vec<u8>, (i64, String)>,
    /// By key, the value of each share group's list of partitions.
    partition_lists: BTreeMap<Vec<u8>, Vec<u8>>,
    share_states: ShareStates,
}

impl InternalLog {
    /// `None` unless the topic is a coordinator's.
    #[must_use]
    pub fn of(topic: &str) -> Option<Self> {
        let contents = match topic {
            CONSUMER_OFFSETS_TOPIC => Contents::Groups,
            TRANSACTION_STATE_TOPIC => Contents::Transactions,
            SHARE_STATE_TOPIC => Contents::ShareProgress,
            _ => return None,
        };
        Some(Self {
            contents,
            start_offset: Offset(0),
            unusable: BTreeMap::new(),
            partition_lists: BTreeMap::new(),
            share_states: ShareStates::default(),
        })
    }

    /// A segment may still have records below the log start offset.
    pub const fn skip_below(&mut self, start_offset: Offset) {
        self.start_offset = start_offset;
    }

    /// Takes the next segment. Torn and corrupt batches are left to the log's recovery.
    pub fn segment(&mut self, segment: &Bytes) {
        for (_, offset, record) in records_of(segment, self.start_offset).filter(|(header, ..)| !header.is_control()) {
            if self.contents == Contents::ShareProgress {
                self.replay_share_state(offset, &record);
                continue;
            }
            match record.value.as_ref().and_then(|_| self.problem(&record)) {
                Some(reason) => self.unusable.insert(record.key.to_vec(), (offset.value(), reason)),
                None => self.unusable.remove(&record.key[..]),
            };
            if self.contents == Contents::Groups && kind_of(&record) == PARTITION_LIST {
                match record.value {
                    Some(value) => self.partition_lists.insert(record.key.to_vec(), value.to_vec()),
                    None => self.partition_lists.remove(&record.key[..]),
                };
            }
        }
    }

    /// What the log says about the progress of share groups: their lists of partitions, or a snapshot of each state.
    #[must_use]
    pub fn queue_records(&self) -> Vec<LogRecord> {
        let lists = self.partition_lists.iter();
        let lists = lists.map(|(key, value)| LogRecord { key: key.clone().into(), value: Some(value.clone().into()) });
        lists.chain(self.share_states.0.iter().map(|(key, state)| state.merged().to_snapshot(key, 0))).collect()
    }

    /// Adds what stands in the way of the import to `converted`.
    pub fn finish(self, partition: &str, options: &Options, converted: &mut Converted) {
        let unusable = self.unusable.into_values().min();
        if self.contents != Contents::ShareProgress {
            if let Some((offset, reason)) = unusable {
                converted.refusals.push(Refusal::CoordinatorRecord { partition: partition.to_owned(), offset, reason });
            }
            return;
        }
        if let Some((offset, reason)) = unusable {
            let detail = format!("the record at offset {offset} of {partition} cannot be read: {reason}");
            converted.leave_behind(Unsupported::Queues, detail, options);
        }
        if options.left_behind.contains(&Unsupported::Queues) {
            for group_id in BTreeSet::from_iter(self.share_states.0.keys().map(|key| &key.group_id)) {
                converted.leave_behind(Unsupported::Queues, format!("group {group_id} has some"), options);
            }
        }
    }

    /// A snapshot or its tombstone replaces all earlier records of its share partition, whatever their kind.
    fn replay_share_state(&mut self, offset: Offset, record: &LogRecord) {
        let share_partition = record.key.get(size_of::<i16>()..).unwrap_or_default();
        match self.share_states.replay(record) {
            Ok(()) if kind_of(record) == SNAPSHOT => _ = self.unusable.remove(share_partition),
            Ok(()) => {}
            Err(error) => {
                let reason =
                    format!("it belongs to {:?}, and is invalid: {error}", owner_of(record).unwrap_or_default());
                self.unusable.insert(share_partition.to_vec(), (offset.value(), reason));
            }
        }
    }

    fn problem(&self, record: &LogRecord) -> Option<String> {
        let kind = kind_of(record);
        let is_known = if self.contents == Contents::Groups {
            is_group_record(record).map(|is_known| is_known || DERIVED_TYPES.contains(&kind))
        } else {
            transaction::record::decode(record).map(|found| found.is_some())
        };
        let reason = match is_known {
            Ok(true) => return None,
            Ok(false) => format!("has the unknown type {kind}"),
            Err(error) => format!("is invalid: {error}"),
        };
        Some(format!("it belongs to {:?}, and {reason}", owner_of(record).unwrap_or_default()))
    }
}

/// The records of the intact batches from `start_offset` on, each with its batch's header and its offset.
pub(crate) fn records_of(
    segment: &Bytes,
    start_offset: Offset,
) -> impl Iterator<Item = (BatchHeader, Offset, LogRecord)> {
    let intact = batch::batches(segment).map_while(Result::ok).filter(|view| view.verify_crc().is_ok());
    let records = intact.flat_map(move |view| {
        let header = view.header;
        let records = batch::records(&segment.slice_ref(view.bytes), MAX_BATCH_BYTES);
        records.into_iter().flatten().map_while(Result::ok).map(move |record| {
            (header, record.offset, LogRecord { key: record.key.unwrap_or_default(), value: record.value })
        })
    });
    records.filter(move |(_, offset, _)| start_offset <= *offset)
}

/// -1 if the key is too short.
pub(crate) fn kind_of(record: &LogRecord) -> i16 {
    record.key.first_chunk().map_or(-1, |kind| i16::from_be_bytes(*kind))
}

/// Every key begins with a group or a transactional id.
pub(crate) fn owner_of(record: &LogRecord) -> Option<String> {
    Reader(record.key.get(size_of::<i16>()..)?).string("the owner").ok()
}

fn is_group_record(record: &LogRecord) -> Result<bool, RecordError> {
    Ok(GroupRecord::decode(record)?.is_some()
        || ConsumerGroupRecord::decode(record)?.is_some()
        || ShareGroupRecord::decode(record)?.is_some()
        || StreamsGroupRecord::decode(record)?.is_some())
}
