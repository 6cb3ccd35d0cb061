//! Flushes a log, and prepares the checkpoints of its offsets.

use std::path::PathBuf;
use std::sync::Arc;

use smallvec::SmallVec;
use vltava_host::fs;
use vltava_types::Offset;

use super::Log;
use super::deletion_guard::DeletionGuard;
use crate::error::{AtPath, ignore_if_full};
use crate::file::lazy_file::LazyFile;
use crate::file::pacer::{LOGS_PER_STEP, SYNC_BYTES};
use crate::journal::JournalAppend;
use crate::segment::Segment;
use crate::state::epoch_checkpoint::{EpochCheckpoint, EpochsVersion};
use crate::{Commit, Journal, LogCheckpoint, PacedJob, Pacer, StorageError};

/// The syncs that make a log durable below [`Flush::up_to`]. The owner takes it under the log's lock with
/// [`crate::Log::begin_flush`], runs it without the lock, and passes it to [`crate::Log::end_flush`].
#[derive(Debug)]
pub struct Flush {
    /// Exclusive.
    pub(crate) up_to: Offset,
    /// The log's truncation count when the flush began. If the count has changed, the flush's result is ignored.
    pub(crate) truncations: u64,
    pub(crate) deletion_guard: DeletionGuard,
    pub(crate) files: SmallVec<[Arc<LazyFile>; 1]>,
    /// The log's directory, if its entries have changed. A new file survives a crash only if its directory is synced
    /// too.
    pub(crate) directory: Option<PathBuf>,
    pub(crate) directory_version: u64,
    pub(crate) epochs: Option<(Arc<EpochCheckpoint>, EpochsVersion)>,
    /// What the journal can commit instead of a sync of `files`.
    pub(crate) journaled: Option<JournalAppend>,
    /// The journal tail's reset count when the flush began, if the flush covers the active segment.
    pub(crate) tail_resets: Option<u64>,
    /// Whether acknowledgements wait for the log's flushes.
    pub(crate) is_awaited: bool,
}

impl Flush {
    /// The end of what this flush makes durable, exclusive.
    #[must_use]
    pub const fn up_to(&self) -> Offset {
        self.up_to
    }

    /// Whether [`Journal::commit`] can be used instead of [`Flush::run`].
    #[must_use]
    pub const fn is_journaled(&self) -> bool {
        self.journaled.is_some()
    }

    /// The bytes that a commit would take. Zero unless the flush is journaled.
    pub(crate) fn journaled_bytes(&self) -> usize {
        self.journaled.as_ref().map_or(0, |append| (append.positions().end - append.positions().start) as usize)
    }

    /// A commit writes no epoch checkpoint. Until that is written, recovery reads the epochs from the batches.
    fn on_commit(flushes: &mut [Self], commit: Commit) {
        if commit == Commit::Durable {
            flushes.iter_mut().for_each(|flush| flush.epochs = None);
        }
    }

    /// Whether so much is only in memory that a sync is sure to follow.
    pub(crate) fn is_worth_starting(&self) -> bool {
        self.files.iter().any(|file| file.unwritten_bytes() >= SYNC_BYTES as u64)
    }

    /// Starts to write the bytes to the disk, so that [`Flush::run`] has less to wait for.
    pub(crate) fn start(&self) {
        self.files.iter().for_each(|file| file.start_sync());
    }

    /// Blocks until everything is on disk. Does nothing if the log has been deleted.
    ///
    /// An error means that the log directory has failed, and the flush must never be retried. The exception is
    /// [`StorageError::is_full`]: no sync has failed, but a checkpoint could not be written or a file could not be
    /// opened.
    pub fn run(&self) -> Result<(), StorageError> {
        self.deletion_guard.unless_deleted(|| self.write()).unwrap_or(Ok(()))
    }

    fn write(&self) -> Result<(), StorageError> {
        for file in &self.files {
            file.sync_data()?;
        }
        if let Some(directory) = &self.directory {
            fs::sync_dir(directory).at(directory)?;
        }
        if let Some((checkpoint, epochs)) = &self.epochs {
            checkpoint.write(epochs)?;
        }
        Ok(())
    }
}

impl AsRef<JournalAppend> for Flush {
    fn as_ref(&self) -> &JournalAppend {
        self.journaled.as_ref().expect("the flush is journaled")
    }
}

impl Journal {
    /// Makes the appends of `flushes` durable with one write and one sync. All must be [`Flush::is_journaled`]. After
    /// [`Commit::Durable`], pass each to [`Log::end_flush`]. An error means that the log directory has failed.
    pub fn commit(&self, flushes: &mut [Flush]) -> Result<Commit, StorageError> {
        self.commit_appends(flushes).inspect(|commit| Flush::on_commit(flushes, *commit))
    }

    /// Like [`Journal::commit`], in the spare file, so that it need not wait for a commit in flight. Returns
    /// [`Commit::Stale`] if that file does not take the appends.
    pub fn commit_beside(&self, flushes: &mut [Flush]) -> Result<Commit, StorageError> {
        self.commit_to_spare(flushes).inspect(|commit| Flush::on_commit(flushes, *commit))
    }
}

/// A recovery point that is to be checkpointed: see [`crate::LogDir::checkpoint_recovery_points`].
#[derive(Debug)]
pub struct RecoveryCheckpoint {
    pub(crate) checkpoint: LogCheckpoint,
    /// Recovery trusts index entries below the recovery point, so these files are synced before it is written. Empty
    /// for a closed log, whose indexes are already on disk.
    pub(crate) indexes: Vec<Arc<LazyFile>>,
}

impl RecoveryCheckpoint {
    /// Syncs the indexes in advance, and yields to commits. One that fails is left to the checkpoint, which reports that.
    pub fn sync_indexes_together(checkpoints: &mut [Self], pacer: &Pacer) {
        for batch in checkpoints.chunks_mut(LOGS_PER_STEP) {
            pacer.step(PacedJob::Checkpoint, || {
                batch.iter().flat_map(|checkpoint| &checkpoint.indexes).for_each(|index| index.start_sync());
                let mut bytes = 0;
                for checkpoint in batch.iter_mut().filter(|checkpoint| !checkpoint.indexes.is_empty()) {
                    checkpoint.indexes.retain(|index| index.sync_data().is_err());
                    bytes += SYNC_BYTES as u64;
                }
                ((), bytes)
            });
        }
    }

    /// Whether this is still valid, if `current` was just taken from the partition.
    #[must_use]
    pub fn is_valid_beside(&self, current: &Self) -> bool {
        self.checkpoint.is_of_same_log(&current.checkpoint) && !self.checkpoint.is_stale()
    }
}

impl Log {
    /// The recovery point, to be checkpointed without the log's lock. `None` if it is already checkpointed, or if the
    /// epoch checkpoint is not up to date: recovery trusts that file below the recovery point.
    #[must_use]
    pub fn recovery_checkpoint(&self) -> Option<RecoveryCheckpoint> {
        let known = self.recovery_points.as_ref().and_then(|points| points.checkpoint.get(&points.partition));
        let below = |segment: &&Arc<Segment>| segment.base_offset < self.recovery_point;
        let indexes = || self.segments.iter().rfind(below).unwrap_or_else(|| self.active_segment()).indexes();
        (known != Some(self.recovery_point) && self.epochs_written == self.epochs_version).then(|| RecoveryCheckpoint {
            checkpoint: self.checkpoint_at(self.recovery_point),
            // The segment with the recovery point may have been sealed since, which adds index entries.
            indexes: if self.is_closed_cleanly { vec![] } else { indexes().into() },
        })
    }

    /// An offset of this log (its start, a high watermark), to be checkpointed without the log's lock.
    #[must_use]
    pub fn checkpoint_at(&self, offset: Offset) -> LogCheckpoint {
        LogCheckpoint::new(offset, self.start_epoch, &self.deletion_guard, &self.truncations)
    }

    /// Closes the files that were not used since the last call, if everything is synced. They are reopened on demand.
    pub fn close_unused_files(&self) {
        if self.begin_flush().is_none() && !self.journal_tail.has_live_entries() {
            self.segments.iter().for_each(|segment| segment.close_if_unused());
        }
    }

    /// Closes all files. Call it only when everything is on disk.
    pub(crate) fn close_files(&self) {
        self.segments.iter().for_each(|segment| segment.close());
    }

    /// Collects the syncs that make all appends so far durable. `None` if they already are.
    #[must_use]
    pub fn begin_flush(&self) -> Option<Flush> {
        let has_new_data = self.recovery_point < self.log_end_offset;
        let has_new_entries = self.directory_flushed < self.directory_version;
        let has_new_epochs = self.epochs_written < self.epochs_version && self.checkpointed_last_epoch.is_none();
        if !has_new_data && !has_new_entries && !has_new_epochs && self.unflushed.is_empty() {
            return None;
        }
        let mut files: SmallVec<_> = self.unflushed.iter().map(|unflushed| Arc::clone(&unflushed.file)).collect();
        if has_new_data {
            files.push(Arc::clone(self.active_segment().file()));
        }
        let covers_active_segment = files.iter().any(|file| Arc::ptr_eq(file, self.active_segment().file()));
        Some(Flush {
            journaled: if has_new_data { self.journal_append() } else { None },
            tail_resets: covers_active_segment.then(|| self.journal_tail.resets()),
            is_awaited: self.journal_tail.is_enabled(),
            up_to: self.log_end_offset,
            truncations: self.truncation_count(),
            deletion_guard: self.deletion_guard.clone(),
            files,
            directory: has_new_entries.then(|| self.directory.clone()),
            directory_version: self.directory_version,
            epochs: has_new_epochs.then(|| (Arc::clone(&self.epoch_checkpoint), self.current_epochs())),
        })
    }

    /// Records a completed flush, and returns the new recovery point. The flush is ignored if the log was truncated
    /// after it began.
    pub fn end_flush(&mut self, flush: &Flush) -> Offset {
        if flush.truncations == self.truncation_count() {
            self.recovery_point = self.recovery_point.max(flush.up_to);
            self.directory_flushed = self.directory_flushed.max(flush.directory_version);
            self.unflushed.retain(|unflushed| unflushed.version > flush.directory_version);
            if let Some(resets) = flush.tail_resets {
                self.journal_tail.on_flushed(flush.up_to, resets);
            }
            if let Some((_, epochs)) = &flush.epochs {
                self.epochs_written = self.epochs_written.max(epochs.version);
            }
        }
        self.recovery_point
    }

    /// Blocks until everything appended so far is durable. Also writes the index entries, but does not sync them.
    pub fn flush(&mut self) -> Result<(), StorageError> {
        if let Some(flush) = self.begin_flush() {
            flush.run()?;
            self.end_flush(&flush);
        }
        self.active_segment().indexes().iter().try_for_each(|index| ignore_if_full(index.write_tail()))
    }
}
