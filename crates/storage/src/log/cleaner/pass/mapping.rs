//! The first phase of a pass: maps each key in the dirty section to its latest offset.
//!
//! The checkpoint is too high for a log that an operator has replaced with a less compacted copy. So after a start, the
//! tombstones of the clean section are mapped once more. Otherwise their keys' earlier values could outlive them.

use vltava_protocol::batch::records;

use super::reading::{Cursor, ReadBatch};
use super::{CleaningError, CleaningPass, CleaningStep, MAX_UNCOMPRESSED_BYTES, Phase};
use crate::log::cleaner::transactions::CleanedTransactions;

impl CleaningPass {
    pub(super) fn begin_mapping(&self) -> Phase {
        let segment = self.log.segments.partition_point(|segment| segment.base_offset <= self.mapped_start);
        let cursor = Cursor { segment: segment.saturating_sub(1), position: 0 };
        Phase::Map { cursor, transactions: self.transactions_from(self.mapped_start) }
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
            if batch.header.last_offset() < self.mapped_start {
                continue;
            }
            let is_discardable = batch.is_discardable(&mut transactions)?;
            if !is_discardable && !batch.header.is_control() && !self.map_batch(&batch)? {
                self.mapped_end = batch.header.base_offset;
                self.phase = self.begin_cleaning();
                return Ok(None);
            }
        }
        self.phase = Phase::Map { cursor, transactions };
        Ok(None)
    }

    /// Returns false if the map cannot take all keys of the batch.
    pub(super) fn map_batch(&mut self, batch: &ReadBatch) -> Result<bool, CleaningError> {
        if batch.header.record_count == 0 {
            return Ok(true);
        }
        let offset = batch.header.base_offset;
        let is_progress = self.range.first_dirty_offset < offset || self.map.key_count() > 0;
        let failed = |error| CleaningError::Batch { offset, error };
        for record in records(&batch.bytes, MAX_UNCOMPRESSED_BYTES).map_err(failed)? {
            let record = record.map_err(failed)?;
            let Some(key) = record.key else { continue };
            if record.offset < self.range.first_dirty_offset && record.value.is_some() {
                continue;
            }
            if self.map.put(&key, record.offset).is_err() {
                // This batch's keys that are already in the map do no harm: their records are past the mapped section,
                // and are kept.
                let too_small = CleaningError::MapTooSmall { offset, keys: self.map.capacity() };
                return if is_progress { Ok(false) } else { Err(too_small) };
            }
        }
        Ok(true)
    }
}
