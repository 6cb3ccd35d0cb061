//! A log directory's checkpoint files, which hold one offset per partition.
//!
//! They are written without the logs' locks, so a truncation can overtake a pending offset. A truncation first raises
//! the log's truncation count, and then lowers the checkpoint under the file's lock. A writer checks that count under
//! the same lock. Either the writer sees that its offset is stale and skips it, or the truncation lowers it afterwards.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::Offset;

use super::LogDir;
use crate::error::ignore_if_full;
use crate::log::{LogOptions, RecoveryCheckpoint, RecoveryPoints};
use crate::{CleanableRange, CleanedUpTo, LogCheckpoint, PartitionName, StorageError};

impl LogDir {
    /// Syncs the index entries that recovery will trust, then writes `recovery-point-offset-checkpoint`. Other
    /// partitions keep their offsets, and so do logs that were truncated or deleted meanwhile.
    pub fn checkpoint_recovery_points(
        &self,
        checkpoints: BTreeMap<PartitionName, RecoveryCheckpoint>,
    ) -> Result<(), StorageError> {
        for index in checkpoints.values().flat_map(|checkpoint| &checkpoint.indexes) {
            index.sync_data()?;
        }
        self.recovery_points.update(skip_stale(checkpoints.into_iter().map(|(name, point)| (name, point.checkpoint))))
    }

    /// Writes high watermarks to `replication-offset-checkpoint`. Other partitions keep their offsets, and so do logs
    /// that were truncated or deleted meanwhile.
    pub fn checkpoint_high_watermarks<P: Borrow<PartitionName>>(
        &self,
        offsets: impl IntoIterator<Item = (P, LogCheckpoint)>,
    ) -> Result<(), StorageError> {
        self.high_watermarks.update(skip_stale(offsets))
    }

    /// For a directory without logs. After a crash, a checkpoint that was never written would count as lost.
    pub(super) fn create_high_watermark_checkpoint(&self) -> Result<(), StorageError> {
        ignore_if_full(self.high_watermarks.write([]))
    }

    /// Writes the start epochs and `log-start-offset-checkpoint`, like [`LogDir::checkpoint_high_watermarks`].
    pub fn checkpoint_log_start_offsets<P: Borrow<PartitionName>>(
        &self,
        offsets: impl IntoIterator<Item = (P, LogCheckpoint)>,
    ) -> Result<(), StorageError> {
        let offsets = Vec::from_iter(offsets);
        let current = offsets.iter().filter(|(_, checkpoint)| !checkpoint.is_stale());
        self.start_epochs.update(current.map(|(name, checkpoint)| (P::borrow(name), checkpoint.start_epoch)))?;
        self.log_start_offsets.update(skip_stale(offsets))
    }

    /// Whether the log's [start epoch](crate::Log::start_epoch) as of `checkpoint` is on disk.
    #[must_use]
    pub fn has_start_epoch_of(&self, partition: &PartitionName, checkpoint: &LogCheckpoint) -> bool {
        self.start_epochs.get(partition) == checkpoint.start_epoch
    }

    /// The offset up to which the partition's log is compacted, from `cleaner-offset-checkpoint`.
    #[must_use]
    pub fn cleaned_up_to(&self, partition: &PartitionName) -> Option<Offset> {
        self.cleaned.get(partition)
    }

    /// Writes `cleaner-offset-checkpoint`, unless the log has been truncated since the pass began.
    pub fn checkpoint_cleaned(&self, partition: &PartitionName, cleaned: &CleanedUpTo) -> Result<(), StorageError> {
        let valid = std::iter::once_with(|| cleaned.offset_unless_stale()).flatten();
        self.cleaned.update(valid.map(|offset| (partition.clone(), offset)))
    }

    /// Compaction may have removed tombstones and transaction markers below this offset. That is all of the compacted
    /// section, unless the passes have kept some for a replica that lags.
    #[must_use]
    pub fn tombstones_removed_below(&self, partition: &PartitionName) -> Offset {
        let cleaned = self.cleaned.get(partition).unwrap_or_default();
        self.kept_tombstones.get(partition).map_or(cleaned, |kept_from| kept_from.min(cleaned))
    }

    /// Records that neither the pass over `range` nor an earlier one removes a tombstone from `kept_from` on. Call it
    /// before the pass. Durable on return.
    pub fn checkpoint_kept_tombstones(
        &self,
        partition: &PartitionName,
        range: &CleanableRange,
        kept_from: Offset,
    ) -> Result<(), StorageError> {
        if kept_from < range.end_offset.max(range.first_dirty_offset) {
            self.kept_tombstones.update([(partition, kept_from)])
        } else {
            self.kept_tombstones.remove(partition)
        }
    }

    /// Removes the partition from every checkpoint, so that its absence is not reported as a loss.
    pub fn forget(&self, partition: &PartitionName) -> Result<(), StorageError> {
        self.forget_all(&BTreeSet::from([partition.clone()]))
    }

    /// [`LogDir::forget`] for many partitions, with one write of each file.
    pub(super) fn forget_all(&self, partitions: &BTreeSet<PartitionName>) -> Result<(), StorageError> {
        self.recovery_points.remove_all(partitions)?;
        self.high_watermarks.remove_all(partitions)?;
        self.cleaned.remove_all(partitions)?;
        ignore_if_full(self.kept_tombstones.remove_all(partitions))?;
        ignore_if_full(self.start_epochs.update(partitions.iter().map(|partition| (partition, None))))?;
        self.mark_complete(partitions)?;
        self.log_start_offsets.remove_all(partitions)
    }

    /// Writes the checkpoints of a log that is moving here from another directory. Durable on return.
    pub(crate) fn write_checkpoints(
        &self,
        partition: &PartitionName,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        // An earlier log of this name, which was set aside, may have been compacted further than this one.
        self.cleaned.remove(partition)?;
        self.log_start_offsets.update([(partition.clone(), options.log_start_offset)])?;
        self.high_watermarks.update([(partition.clone(), options.high_watermark)])?;
        self.recovery_points.update([(partition.clone(), options.recovery_point)])
    }

    pub(crate) fn recovery_points_of(&self, partition: &PartitionName) -> RecoveryPoints {
        RecoveryPoints {
            checkpoint: Arc::clone(&self.recovery_points),
            high_watermarks: Arc::clone(&self.high_watermarks),
            log_start_offsets: Arc::clone(&self.log_start_offsets),
            cleaner_checkpoint: Arc::clone(&self.cleaned),
            partition: partition.clone(),
        }
    }
}

/// Drops stale offsets. The iterator is lazy, so the check runs under the checkpoint file's lock. It must not take a
/// log's lock there: a truncation holds that lock while it waits for the file's.
fn skip_stale<P>(offsets: impl IntoIterator<Item = (P, LogCheckpoint)>) -> impl Iterator<Item = (P, Offset)> {
    offsets
        .into_iter()
        .filter(|(_, checkpoint)| !checkpoint.is_stale())
        .map(|(name, checkpoint)| (name, checkpoint.offset))
}
