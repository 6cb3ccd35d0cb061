//! The first phase of a pass: maps each key in the dirty section to its latest offset.
//!
//! It also maps the expired tombstones of the clean section, so that no earlier value outlives them. There is one if the
//! checkpoint is too high, as it is for a log that an operator has replaced with a less compacted copy.

use vltava_protocol::batch::records;

use super::reading::{Cursor, ReadBatch};
use super::{CleaningError, CleaningPass, CleaningStep, MAX_UNCOMPRESSED_BYTES, Phase};
use crate::cleaner::transactions::CleanedTransactions;

impl CleaningPass {
    pub(super) fn begin_mapping(&self) -> Phase {
        Phase::Map { cursor: Cursor { segment: 0, position: 0 }, transactions: self.transactions() }
    }

    pub(super) fn map_step(
        &mut self,
        mut cursor: Cursor,
        mut transactions: CleanedTransactions,
    ) -> Result<Option<CleaningStep>, CleaningError> {
        let end = self.segments_below(self.range.end_offset);
        let Some(chunk) = self.read_chunk(&mut cursor, end)? else {
            self.phase = self.begin_cleaning();
            return Ok(None);
        };
        for batch in chunk.batches(&self.log)? {
            let is_discardable = batch.is_discardable(&mut transactions)?;
            if !is_discardable && !batch.header.is_control() && !self.map_batch(&batch)? {
                self.mapped_end = batch.header.base_offset.max(self.range.first_dirty_offset);
                self.phase = self.begin_cleaning();
                return Ok(None);
            }
        }
        self.phase = Phase::Map { cursor, transactions };
        Ok(None)
    }

    /// Returns false if the map cannot take all keys of the batch.
    pub(super) fn map_batch(&mut self, batch: &ReadBatch) -> Result<bool, CleaningError> {
        let (header, first_dirty) = (&batch.header, self.range.first_dirty_offset);
        let offset = header.base_offset;
        let has_expired = offset < first_dirty && self.context_of(header).is_past_horizon(header);
        if header.record_count == 0 || header.last_offset() < first_dirty && !has_expired {
            return Ok(true);
        }
        if has_expired {
            self.map.reserve(self.range.dirty_offsets() + u64::from(header.record_count.unsigned_abs()));
        }
        let failed = |error| CleaningError::Batch { offset, error };
        for record in records(&batch.bytes, MAX_UNCOMPRESSED_BYTES).map_err(failed)? {
            let record = record.map_err(failed)?;
            let is_dirty = first_dirty <= record.offset;
            let Some(key) = record.key.filter(|_| is_dirty || has_expired && record.value.is_none()) else { continue };
            if self.map.put(&key, record.offset).is_err() {
                // This batch's dirty keys that are already in the map do no harm: their records are past the mapped
                // section, and are kept.
                let is_progress = first_dirty < offset || self.has_expired_tombstones;
                let too_small = CleaningError::MapTooSmall { offset, keys: self.map.capacity() };
                return if is_progress { Ok(false) } else { Err(too_small) };
            }
            self.has_expired_tombstones |= !is_dirty;
        }
        Ok(true)
    }
}
