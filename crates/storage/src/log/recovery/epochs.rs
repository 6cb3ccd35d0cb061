//! Rebuilds a log's leader epochs during recovery.
//!
//! There are two sources. `leader-epoch-checkpoint` is correct below the recovery point, but may lack the latest
//! epochs. Batch headers are complete, but the CRC does not cover their epoch field. Recovery compares the two, and
//! repairs a header that contradicts the checkpoint.

use tracing::warn;
use vltava_protocol::batch::BatchHeader;
use vltava_replication::{EpochCache, EpochEntry};
use vltava_types::{LeaderEpoch, Offset};

use super::Recovery;
use crate::StorageError;
use crate::error::none_if_corrupt;
use crate::segment::Segment;
use crate::segment::scan::{Scan, ScannedBatch};
use crate::state::epoch_checkpoint::{EpochCheckpoint, EpochsVersion};

/// The initial values of a log's epoch version: one for the contents of the checkpoint, and a later one for the result
/// of recovery.
pub(super) const EPOCHS_CHECKPOINTED: u64 = 1;
pub(super) const EPOCHS_FOUND: u64 = 2;

/// Truncates the checkpointed epochs to a log that ends at `end_offset`, and returns them. The file is rewritten at
/// once: the next batches appended there may have an older epoch, and the next recovery would treat them as corrupt.
pub(super) fn truncate_checkpointed_epochs(
    end_offset: Offset,
    checkpointed: Option<EpochCache>,
    checkpoint: &EpochCheckpoint,
) -> Result<Option<EpochCache>, StorageError> {
    let Some(mut known) = checkpointed else { return Ok(None) };
    if !known.truncate_from_end(end_offset) {
        return Ok(Some(known));
    }
    let version = EpochsVersion { version: EPOCHS_CHECKPOINTED, entries: known.entries().to_vec() };
    match checkpoint.write(&version) {
        // The next flush rewrites the whole file.
        Err(error) if error.is_full() => Ok(None),
        written => written.map(|()| Some(known)),
    }
}

impl Recovery<'_> {
    /// Records the epoch of a scanned batch that begins at or after `end_offset`. If its epoch field is corrupt, writes
    /// the correct epoch back to the segment.
    pub(super) fn recover_epoch(
        &mut self,
        segment: &Segment,
        end_offset: Offset,
        batch: &ScannedBatch,
    ) -> Result<(), StorageError> {
        let BatchHeader { partition_leader_epoch: found, base_offset, .. } = batch.header;
        let written = self.original_epoch(segment, batch)?;
        if found != written {
            warn!(
                segment = %segment.path().display(), offset = %base_offset, %found, %written,
                "repaired the corrupt leader epoch of a batch"
            );
            segment.write_leader_epoch(batch.position, written)?;
        }
        if end_offset < base_offset {
            // Until our cleaner has restored them, an imported log may lack the last batches of earlier epochs.
            self.adopt_checkpointed_epochs_below(base_offset.plus(1));
        }
        self.record_epoch(end_offset, written);
        Ok(())
    }

    /// The epoch in which the batch was really written.
    ///
    /// The checkpoint is written with the flush of a new epoch, and before any truncation. A batch is therefore never
    /// older than the checkpoint says. It can be newer only at or after the start of the latest checkpointed epoch, and
    /// it is never newer than the next batch. A header that breaks these rules is corrupt, and the checkpoint's epoch
    /// applies.
    fn original_epoch(&self, segment: &Segment, batch: &ScannedBatch) -> Result<LeaderEpoch, StorageError> {
        let BatchHeader { partition_leader_epoch: found, base_offset, .. } = batch.header;
        let latest = self.checkpointed_epochs.latest();
        let Some((known, latest)) = self.checkpointed_epochs.epoch_of(base_offset).zip(latest) else {
            return Ok(found);
        };
        let is_newer = known < found
            && latest.start_offset <= base_offset
            && segment.header_after(batch, segment.size())?.is_none_or(|next| found <= next.partition_leader_epoch);
        Ok(if is_newer || found == LeaderEpoch::NONE { found } else { known })
    }

    /// Reads from the batches the epochs that precede the first checkpointed one. The epoch checkpoint drops them when
    /// the log start offset advances, and a crash can undo that advance if the new start offset was not checkpointed.
    pub(super) fn restore_first_epochs(&mut self, log_start_offset: Offset) -> Result<(), StorageError> {
        // Trusted segments take their epochs from the checkpoint, even if a scanned segment precedes them.
        let first = self.checkpointed_epochs.entries().first().or(self.epochs.entries().first());
        let known_from = first.map_or(self.end_offset, |first| first.start_offset).min(self.end_offset);
        let mut below: Vec<EpochEntry> = Vec::new();
        for segment in self.segments.iter().take_while(|segment| segment.base_offset < known_from) {
            let Some(first) = none_if_corrupt(segment.find(log_start_offset, segment.size()))? else { continue };
            let mut start_offset = first.header.base_offset.min(segment.base_offset.max(log_start_offset));
            let mut scan = segment.scan(first.position, segment.size(), Scan::LONG);
            while let Some(ScannedBatch { header, .. }) =
                none_if_corrupt(scan.next())?.filter(|batch| batch.header.base_offset < known_from)
            {
                let epoch = header.partition_leader_epoch;
                if epoch > LeaderEpoch::NONE && below.last().is_none_or(|last| last.epoch < epoch) {
                    below.push(EpochEntry { epoch, start_offset });
                }
                start_offset = header.next_offset();
            }
        }
        if let Some(last) = below.last().map(|last| last.epoch) {
            let above: Vec<_> = self.epochs.entries().iter().copied().filter(|entry| last < entry.epoch).collect();
            self.epochs = EpochCache::from_entries(below.into_iter().chain(above));
        }
        Ok(())
    }

    /// Adopts the checkpointed epochs that begin below `offset`.
    pub(super) fn adopt_checkpointed_epochs_below(&mut self, offset: Offset) {
        for entry in self.checkpointed_epochs.entries().iter().filter(|entry| entry.start_offset < offset) {
            if self.epochs.latest().is_none_or(|latest| latest.epoch < entry.epoch) {
                self.epochs.assign(entry.epoch, entry.start_offset);
            }
        }
    }

    /// Records the epoch of a batch. A new epoch begins at `end_offset`, the end of the previous batch. Compaction
    /// keeps the last batch of every epoch, so a gap before a batch belongs to that batch's epoch.
    pub(super) fn record_epoch(&mut self, end_offset: Offset, epoch: LeaderEpoch) {
        if epoch > LeaderEpoch::NONE && self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.epochs.assign(epoch, end_offset);
        }
    }
}
