//! Replays a snapshot and the segments after it.
//!
//! No file says which records were committed, so all count, as they would after an election of this node. Only an
//! unfinished transaction and a torn last write are left out.

use std::ops::RangeInclusive;

use bytes::Bytes;
use vltava_protocol::batch::{self, BatchView, ControlKind};

use crate::records::{self, Record};
use crate::{Damage, KafkaMetadata, Refusal};

/// Kafka writes batches of at most 8 MiB, and does not compress them.
const MAX_BATCH_BYTES: usize = 16 << 20;

/// A tail with more headers whose batches fail their CRC counts as damaged without a further search.
const MAX_FALSE_HEADERS: usize = 64;

const CONTROL_TYPES: RangeInclusive<i16> = 2..=6;
const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;
const VOTERS: i16 = 6;

/// The end of a log. A greater one is more recent, as in an election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Of the last record.
    pub epoch: i32,
    /// Exclusive.
    pub offset: i64,
}

#[derive(Debug, Default)]
pub struct Replay {
    metadata: KafkaMetadata,
    /// Of the last batch. The end of the metadata takes it only once it is confirmed.
    last_epoch: i32,
    /// The records of the open transaction.
    transaction: Option<Vec<Record>>,
}

impl Replay {
    /// Starts from the snapshot that ends at `end`.
    pub fn from_snapshot(end: LogEnd, snapshot: &Bytes) -> Result<Self, Refusal> {
        let mut replay = Self::default();
        let mut control_types = vec![];
        for view in batch::batches(snapshot) {
            control_types.extend(replay.apply_batch(snapshot, &view.map_err(batch::RecordError::from)?, 0)?);
        }
        if !matches!(control_types[..], [SNAPSHOT_HEADER, .., SNAPSHOT_FOOTER]) {
            return Err(Damage::IncompleteSnapshot.into());
        }
        if end.offset == 0 {
            // The format tool has written it. The first controller repeats its records in the log.
            replay.metadata = KafkaMetadata { voters: replay.metadata.voters, ..KafkaMetadata::default() };
        }
        replay.metadata.end = end;
        replay.last_epoch = end.epoch;
        Ok(replay)
    }

    /// Takes the next segment. Only the last one may end with a torn write.
    pub fn segment(&mut self, base_offset: i64, segment: &Bytes, is_last: bool) -> Result<(), Refusal> {
        let mut next_offset = base_offset;
        let mut position = 0;
        if self.metadata.end.offset < base_offset {
            return Err(Damage::Discontinued(self.metadata.end.offset).into());
        }
        for view in batch::batches(segment) {
            let view = match view.and_then(|view| view.verify_crc().map(|()| view)) {
                Ok(view) => view,
                Err(_) if is_last && is_torn(&segment[position..]) => return Ok(()),
                Err(error) => return Err(batch::RecordError::from(error).into()),
            };
            // No CRC covers a batch's offset and epoch.
            let epoch = view.header.partition_leader_epoch.0;
            let end = self.metadata.end;
            let end_offset = next_offset.checked_add(i64::from(view.header.last_offset_delta) + 1);
            let end_offset = end_offset.filter(|_| view.header.base_offset.value() == next_offset);
            let offset = end_offset.ok_or(Damage::Discontinued(next_offset))?;
            if end.offset < offset {
                if epoch < self.last_epoch {
                    return Err(Damage::Discontinued(end.offset).into());
                }
                // Older releases may end a snapshot inside a batch.
                self.apply_batch(segment, &view, end.offset)?;
                // Kafka 3.5 may write an epoch's first records ahead of its leader change. If they end the log, their
                // epoch may also be damage, which must not make this log the most recent one.
                let is_confirmed = view.header.is_control() || epoch == self.last_epoch;
                self.metadata.end = LogEnd { epoch: if is_confirmed { epoch } else { end.epoch }, offset };
                self.last_epoch = epoch;
            }
            (next_offset, position) = (offset, view.position + view.bytes.len());
        }
        Ok(())
    }

    #[must_use]
    pub fn finish(self) -> KafkaMetadata {
        self.metadata
    }

    /// Skips the records below the offset `start`. Returns the types of the control records.
    fn apply_batch(&mut self, file: &Bytes, view: &BatchView<'_>, start: i64) -> Result<Vec<i16>, Refusal> {
        view.verify_crc().map_err(batch::RecordError::from)?;
        let mut control_types = vec![];
        for record in batch::records(&file.slice_ref(view.bytes), MAX_BATCH_BYTES)? {
            let record = record?;
            if record.offset.value() < start {
                continue;
            }
            let value = record.value.unwrap_or_default();
            if !view.header.is_control() {
                self.apply(records::decode(&value)?)?;
                continue;
            }
            let kind = match ControlKind::from_key(&record.key.unwrap_or_default()) {
                Some(ControlKind::Other(kind)) => kind,
                _ => return Err(Damage::Inconsistent("it is a transaction marker").into()),
            };
            if !CONTROL_TYPES.contains(&kind) {
                return Err(Refusal::UnknownRecord { what: "a control record", kind: kind.into(), version: 0 });
            }
            if kind == VOTERS {
                self.metadata.voters = records::decode_voters(&value)?;
            }
            control_types.push(kind);
        }
        Ok(control_types)
    }

    fn apply(&mut self, record: Record) -> Result<(), Damage> {
        match (record, &mut self.transaction) {
            (Record::BeginTransaction, open @ None) => *open = Some(vec![]),
            (Record::AbortTransaction, open @ Some(_)) => *open = None,
            (Record::EndTransaction, open @ Some(_)) => {
                open.take().into_iter().flatten().try_for_each(|record| self.metadata.apply(record))?;
            }
            (record, Some(records)) => records.push(record),
            (record, None) => self.metadata.apply(record)?,
        }
        Ok(())
    }
}

/// Whether no intact batch follows the invalid one with which `tail` begins.
fn is_torn(tail: &[u8]) -> bool {
    let mut later = (1..tail.len()).filter_map(|start| batch::batches(&tail[start..]).next()?.ok());
    !later.by_ref().take(MAX_FALSE_HEADERS).any(|view| view.verify_crc().is_ok()) && later.next().is_none()
}
