//! Under which leader epochs the records were written, as the log's owner learns of them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::task::block_in_place;
use vltava_types::{LeaderEpoch, Offset};

use super::{Log, UnflushedFile};
use crate::StorageError;
use crate::epoch_checkpoint::EpochsVersion;

impl Log {
    /// A new leader's epoch begins at the log end (KIP-101). Does nothing if the epoch is known.
    pub fn begin_leader_epoch(&mut self, epoch: LeaderEpoch) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.has_empty_epoch |= Arc::make_mut(&mut self.epochs).assign(epoch, self.log_end_offset);
        }
    }

    /// Says who leads now, under the epoch `current`: no batch is newer. Where recovery found such a one at the end of the log,
    /// a bit has turned over in its epoch, which no CRC covers, and it gets back the one that it had. Left alone, it would have
    /// replicas cut off what is sound, and nothing could follow it.
    pub fn settle_last_epoch(&mut self, current: LeaderEpoch) -> Result<(), StorageError> {
        let doubted = self.doubted_epoch.take();
        let Some(latest) = self.epochs.latest().filter(|latest| current < latest.epoch) else { return Ok(()) };
        let before = self.epochs.epoch_of(latest.start_offset.plus(-1));
        let written = doubted.or(before).unwrap_or(LeaderEpoch(0));
        tracing::warn!(
            log = %self.directory.display(), offset = %latest.start_offset, found = %latest.epoch, %written,
            "the leader epoch of the last batch was damaged, and is mended"
        );
        block_in_place(|| self.leave_journal())?;
        // Whoever reads meanwhile would find the epochs that it knows contradicted.
        self.truncations.fetch_add(1, Ordering::AcqRel);
        if let Some(segment) = self.segments.iter().rfind(|segment| segment.base_offset <= latest.start_offset)
            && let Some(batch) = segment.find(latest.start_offset, segment.size())?
        {
            segment.write_leader_epoch(batch.position, written)?;
            let file = Arc::clone(segment.file());
            self.unflushed.push(UnflushedFile { file, version: self.directory_version });
        }
        let epochs = Arc::make_mut(&mut self.epochs);
        epochs.truncate_from_end(latest.start_offset);
        epochs.assign(written, latest.start_offset);
        self.epochs_version += 1;
        Ok(())
    }

    pub(crate) fn epochs_at_present(&self) -> EpochsVersion {
        EpochsVersion { version: self.epochs_version, entries: self.epochs.entries().to_vec() }
    }

    pub(crate) fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        let is_known = self.epochs.latest().is_some_and(|latest| latest.epoch == epoch);
        // Readers hold on to the epochs, which are copied for each change.
        if !is_known && Arc::make_mut(&mut self.epochs).assign(epoch, start_offset) {
            self.epochs_version += 1;
        }
    }
}
