//! Updates the leader epochs of an open log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::task::block_in_place;
use vltava_types::{LeaderEpoch, Offset};

use super::{Log, UnflushedFile};
use crate::StorageError;
use crate::state::epoch_checkpoint::EpochsVersion;
use crate::state::start_epochs::StartEpoch;

impl Log {
    /// False if only the header of the last batch has its epoch, which may therefore be corrupt.
    #[must_use]
    pub const fn is_last_epoch_checkpointed(&self) -> bool {
        self.checkpointed_last_epoch.is_none()
    }

    /// A new leader's epoch begins at the log end (KIP-101). Does nothing if the epoch is known.
    pub fn begin_leader_epoch(&mut self, epoch: LeaderEpoch) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.has_empty_epoch |= Arc::make_mut(&mut self.epochs).assign(epoch, self.log_end_offset);
        }
    }

    /// For a log that deletions have emptied, an epoch that none of its deleted records exceeded. Like the last included
    /// term of a Raft snapshot, it shows which history the log start offset belongs to. It is checkpointed with that
    /// offset, and lasts until the offset changes.
    #[must_use]
    pub fn start_epoch(&self) -> Option<LeaderEpoch> {
        self.start_epoch.map(|start| start.epoch)
    }

    /// Records that this log matches the leader of `epoch`, if it is emptied and has no [`Log::start_epoch`], as after a
    /// reset. Returns whether it did.
    pub fn set_start_epoch_if_unknown(&mut self, epoch: LeaderEpoch) -> bool {
        let offset = self.log_start_offset;
        let is_emptied = Offset(0) < offset && offset == self.log_end_offset && self.missing_from.is_none();
        let is_set = is_emptied && self.start_epoch.is_none();
        if is_set {
            self.start_epoch = Some(StartEpoch { topic_id: self.topic_id, offset, epoch });
        }
        is_set
    }

    /// Checks the last epoch of the log against the partition's `current` leader epoch, which no batch can exceed.
    ///
    /// A higher epoch is a corrupt header field, which the CRC does not cover. This restores the batch's original
    /// epoch. Otherwise replicas would truncate valid records, and every append would be rejected for its lower epoch.
    pub fn repair_last_epoch(&mut self, current: LeaderEpoch) -> Result<(), StorageError> {
        let checkpointed = self.checkpointed_last_epoch.take();
        let Some(latest) = self.epochs.latest().filter(|latest| current < latest.epoch) else { return Ok(()) };
        let before = self.epochs.epoch_of(latest.start_offset.plus(-1));
        let written = checkpointed.or(before).unwrap_or(LeaderEpoch(0));
        tracing::warn!(
            log = %self.directory.display(), offset = %latest.start_offset, found = %latest.epoch, %written,
            "repaired the corrupt leader epoch of the last batch"
        );
        block_in_place(|| self.release_journal_entries())?;
        // Invalidate existing readers: the repaired header would contradict their copy of the epochs.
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

    pub(crate) fn current_epochs(&self) -> EpochsVersion {
        EpochsVersion { version: self.epochs_version, entries: self.epochs.entries().to_vec() }
    }

    pub(crate) fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        let is_known = self.epochs.latest().is_some_and(|latest| latest.epoch == epoch);
        // Readers share the epoch cache, so every change copies it.
        if !is_known && Arc::make_mut(&mut self.epochs).assign(epoch, start_offset) {
            self.epochs_version += 1;
        }
    }
}
