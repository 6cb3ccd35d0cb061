//! Checks the logs of Kafka's coordinators. A running coordinator skips a record that it cannot read, so the import must
//! find those.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_coordinator::records::consumer_group::ConsumerGroupRecord;
use vltava_coordinator::records::share_group::ShareGroupRecord;
use vltava_coordinator::records::streams_group::StreamsGroupRecord;
use vltava_coordinator::records::{GroupRecord, LogRecord, RecordError};
use vltava_coordinator::transaction;
use vltava_metadata::controller::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use vltava_protocol::batch::{self, BatchView};

use crate::conversion::SHARE_STATE_TOPIC;
use crate::{Converted, Options, Refusal, Unsupported};

pub(crate) const MAX_BATCH_BYTES: usize = 128 << 20;

/// Types of records in `__consumer_offsets` that coordinators derive from the others.
const DERIVED_TYPES: [i16; 6] = [4, 9, 12, 13, 15, 18];

/// The type of the snapshot of a share partition. Its tombstone also ends the updates.
const SHARE_SNAPSHOT: i16 = 0;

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
    /// The keys whose last record cannot be carried over, each with its offset and the reason.
    unusable: BTreeMap<Vec<u8>, (i64, String)>,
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
        Some(Self { contents, unusable: BTreeMap::new() })
    }

    /// Takes the next segment. Torn and corrupt batches are left to the log's recovery.
    pub fn segment(&mut self, segment: &Bytes) {
        let is_data = |view: &BatchView<'_>| !view.header.is_control() && view.verify_crc().is_ok();
        for view in batch::batches(segment).map_while(Result::ok).filter(is_data) {
            let records = batch::records(&segment.slice_ref(view.bytes), MAX_BATCH_BYTES);
            for record in records.into_iter().flatten().map_while(Result::ok) {
                let (offset, key) = (record.offset.value(), record.key.unwrap_or_default());
                let record = LogRecord { key, value: record.value };
                match record.value.as_ref().and_then(|_| self.problem(&record)) {
                    Some(reason) => self.unusable.insert(record.key.to_vec(), (offset, reason)),
                    None => self.unusable.remove(&record.key[..]),
                };
            }
        }
    }

    /// Adds what stands in the way of the import to `converted`.
    pub fn finish(self, partition: &str, options: &Options, converted: &mut Converted) {
        if self.contents == Contents::ShareProgress {
            let mut groups = Vec::from_iter(self.unusable.into_values().map(|(_, group)| group));
            groups.sort();
            groups.dedup();
            groups.into_iter().for_each(|group| converted.leave_behind(Unsupported::Queues, group, options));
        } else if let Some((offset, reason)) = self.unusable.into_values().min() {
            converted.refusals.push(Refusal::CoordinatorRecord { partition: partition.to_owned(), offset, reason });
        }
    }

    fn problem(&self, record: &LogRecord) -> Option<String> {
        let kind = record.key.first_chunk().map_or(-1, |kind| i16::from_be_bytes(*kind));
        // Every key begins with a group or a transactional id.
        let owner = || {
            let mut key = vltava_coordinator::records::codec::Reader(record.key.get(size_of::<i16>()..)?);
            key.string("the owner").ok()
        };
        let is_known = match self.contents {
            Contents::ShareProgress => {
                return (kind == SHARE_SNAPSHOT).then(|| format!("group {} has some", owner().unwrap_or_default()));
            }
            Contents::Groups => is_group_record(record).map(|is_known| is_known || DERIVED_TYPES.contains(&kind)),
            Contents::Transactions => transaction::record::decode(record).map(|found| found.is_some()),
        };
        let reason = match is_known {
            Ok(true) => return None,
            Ok(false) => format!("has the unknown type {kind}"),
            Err(error) => format!("is invalid: {error}"),
        };
        Some(format!("it belongs to {:?}, and {reason}", owner().unwrap_or_default()))
    }
}

fn is_group_record(record: &LogRecord) -> Result<bool, RecordError> {
    Ok(GroupRecord::decode(record)?.is_some()
        || ConsumerGroupRecord::decode(record)?.is_some()
        || ShareGroupRecord::decode(record)?.is_some()
        || StreamsGroupRecord::decode(record)?.is_some())
}
