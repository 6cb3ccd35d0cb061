//! Takes and removes a log's producer snapshots. Recovery and truncation replay the batches after the newest one.
//!
//! A roll and a close write a snapshot under the log's lock. In between, a background job adds snapshots in these steps:
//!
//! 1. Capture the producer state at the log end offset, in memory. Wait until the high watermark has reached that offset,
//!    so that the truncation after a failover keeps the snapshot.
//! 2. Without the lock, write and sync the snapshot and the changed transaction indexes under temporary names.
//! 3. Rename the indexes.
//! 4. Without the lock, sync the directory. Recovery trusts the indexes below a snapshot, so they must be durable first.
//!    This also makes the name of the previous snapshot durable.
//! 5. Remove the snapshots that the previous one replaces, and rename the new one.
//!
//! No acknowledgement depends on these files, so the log's flushes ignore them and its appends stay in the journal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::Offset;

use super::deletion_guard::DeletionGuard;
use super::{Log, UnflushedFile};
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::names::{SNAPSHOT_SUFFIX, file_path};
use crate::file::pacer::SYNC_BYTES;
use crate::file::remove_if_present;
use crate::file::staged::{StagedFile, Stager};
use crate::segment::Segment;
use crate::segment::transaction_index::{StagedIndexes, TransactionIndexFiles, entries_of};
use crate::state::producer_snapshot;
use crate::{LogCheckpoint, PacedJob, Pacer, StorageError};

/// A snapshot rewrites every producer and the active segment's aborted transactions. It must save this many bytes of replay
/// for each, which is several times their size.
const BYTES_PER_PRODUCER: usize = if cfg!(vltava_sim) { 16 } else { 2048 };
const BYTES_PER_ABORT: usize = BYTES_PER_PRODUCER / 8;

/// A snapshot that is being written. Alternate [`PendingSnapshot::run`], without the log's lock, and
/// [`Log::advance_snapshot`]. A log may have one at a time. It may be dropped at any step, and must be after an error.
#[derive(Debug)]
pub struct PendingSnapshot {
    captured: CapturedProducers,
    directory: PathBuf,
    deletion_guard: DeletionGuard,
    /// As of [`Log::begin_snapshot`].
    indexes: TransactionIndexFiles,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Stage(Arc<Vec<Arc<Segment>>>),
    InstallIndexes(StagedFile, Option<StagedIndexes>),
    SyncDirectory(StagedFile),
    InstallSnapshot(StagedFile),
}

#[derive(Debug)]
pub(crate) struct CapturedProducers {
    end: LogCheckpoint,
    contents: Vec<u8>,
    /// The bytes between the previous snapshot and `end`.
    covered_bytes: u64,
}

impl PendingSnapshot {
    /// Does the next writes and syncs, and yields to commits. Returns `None` if the log has been deleted.
    pub fn run(self, pacer: &Pacer) -> Result<Option<Self>, StorageError> {
        let guard = self.deletion_guard.clone();
        pacer.step(PacedJob::Checkpoint, || (guard.unless_deleted(|| self.write()).transpose(), SYNC_BYTES as u64))
    }

    fn write(mut self) -> Result<Self, StorageError> {
        self.step = match self.step {
            Step::Stage(segments) => {
                let path = file_path(&self.directory, self.captured.end.offset, SNAPSHOT_SUFFIX);
                let snapshot = StagedFile::write(path, &self.captured.contents, Stager::Background)?;
                let indexes = self.indexes.stage(&self.directory, &entries_of(&segments), Stager::Background)?;
                for path in indexes.iter().flat_map(StagedIndexes::paths).chain([snapshot.path()]) {
                    LazyFile::new(path.to_owned()).sync_data()?;
                }
                Step::InstallIndexes(snapshot, indexes)
            }
            Step::SyncDirectory(snapshot) => {
                fs::sync_dir(&self.directory).at(&self.directory)?;
                Step::InstallSnapshot(snapshot)
            }
            step @ (Step::InstallIndexes(..) | Step::InstallSnapshot(_)) => step,
        };
        Ok(self)
    }
}

impl Log {
    /// The bytes of replay that a new producer snapshot would save. Zero if that is not worth the snapshot's size, or if a
    /// captured state is waiting.
    #[must_use]
    pub fn snapshot_backlog(&self) -> u64 {
        let aborts = self.active_segment().aborted.read().len();
        let min_bytes = (self.producers.len() * BYTES_PER_PRODUCER + aborts * BYTES_PER_ABORT) as u64;
        let bytes = self.active.bytes_since_snapshot;
        if self.active.captured.is_none() && min_bytes <= bytes { bytes } else { 0 }
    }

    /// Keeps the current producer state in memory for [`Log::begin_snapshot`].
    pub fn capture_producers(&mut self) {
        let covered_bytes = self.active.bytes_since_snapshot;
        self.active.captured = (covered_bytes > 0).then(|| CapturedProducers {
            end: self.checkpoint_at(self.log_end_offset),
            contents: producer_snapshot::encode(&self.producers),
            covered_bytes,
        });
    }

    /// Takes the captured producer state, if all records below it are committed.
    pub fn begin_snapshot(&mut self, high_watermark: Offset) -> Option<PendingSnapshot> {
        Some(PendingSnapshot {
            captured: self.active.captured.take_if(|captured| captured.end.offset <= high_watermark)?,
            directory: self.directory.clone(),
            deletion_guard: self.deletion_guard.clone(),
            indexes: self.transaction_indexes.clone(),
            step: Step::Stage(Arc::clone(&self.segments)),
        })
    }

    /// Renames what [`PendingSnapshot::run`] has written, and syncs nothing. Returns `None` if the snapshot is complete, or
    /// was discarded because the log has been truncated, rolled, compacted or replaced meanwhile.
    pub fn advance_snapshot(&mut self, mut pending: PendingSnapshot) -> Result<Option<PendingSnapshot>, StorageError> {
        let CapturedProducers { end, covered_bytes, .. } = &pending.captured;
        let is_same_log = end.is_of_same_log(&self.checkpoint_at(end.offset));
        if !is_same_log || end.is_stale() || pending.indexes.version() != self.transaction_indexes.version() {
            return Ok(None);
        }
        pending.step = match pending.step {
            Step::InstallIndexes(snapshot, indexes) => {
                indexes.map_or(Ok(()), |indexes| self.transaction_indexes.install(&self.directory, indexes))?;
                Step::SyncDirectory(snapshot)
            }
            Step::InstallSnapshot(snapshot) => {
                self.transaction_indexes.on_directory_synced();
                // A power loss may take the records above the recovery point, and with them their snapshots.
                remove_replaced(&self.directory, &mut self.snapshots, &self.segments, self.recovery_point)?;
                snapshot.install()?;
                self.snapshots.insert(end.offset);
                self.active.bytes_since_snapshot = self.active.bytes_since_snapshot.saturating_sub(*covered_bytes);
                return Ok(None);
            }
            step @ (Step::Stage(_) | Step::SyncDirectory(_)) => step,
        };
        Ok(Some(pending))
    }

    /// Writes a producer snapshot at the log end offset. The next flush makes it durable.
    pub(crate) fn take_snapshot(&mut self) -> Result<(), StorageError> {
        let file = Arc::new(LazyFile::open_and_keep(self.write_snapshot()?)?);
        self.unflushed.push(UnflushedFile { file, version: self.directory_version });
        Ok(())
    }

    /// Writes a producer snapshot at the log end offset, and returns its path for the caller to sync.
    pub(super) fn write_snapshot(&mut self) -> Result<PathBuf, StorageError> {
        self.write_transaction_indexes()?;
        let path = file_path(&self.directory, self.log_end_offset, SNAPSHOT_SUFFIX);
        self.unflushed.retain(|unflushed| unflushed.file.path() != path);
        if let Err(error) = producer_snapshot::write(&path, &self.producers) {
            self.snapshots.remove(&self.log_end_offset);
            return Err(error);
        }
        self.snapshots.insert(self.log_end_offset);
        self.directory_version += 1;
        self.active.bytes_since_snapshot = 0;
        self.active.captured = None;
        Ok(path)
    }
}

/// Removes all snapshots but those at the start of a segment, the newest one up to `safe_end`, and the newest two above it.
/// `safe_end` is an offset below which the log is not expected to lose records.
pub(super) fn remove_replaced(
    directory: &Path,
    snapshots: &mut BTreeSet<Offset>,
    segments: &[Arc<Segment>],
    safe_end: Offset,
) -> Result<(), StorageError> {
    let (safe, later): (Vec<Offset>, Vec<Offset>) = snapshots.iter().rev().partition(|offset| **offset <= safe_end);
    for offset in safe.into_iter().skip(1).chain(later.into_iter().skip(2)) {
        if segments.binary_search_by_key(&offset, |segment| segment.base_offset).is_err() {
            remove_if_present(&file_path(directory, offset, SNAPSHOT_SUFFIX))?;
            snapshots.remove(&offset);
        }
    }
    Ok(())
}
