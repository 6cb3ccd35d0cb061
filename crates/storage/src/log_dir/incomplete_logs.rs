//! Tracks the logs that may be missing records which this replica acknowledged.
//!
//! When every in-sync replica has had an unclean shutdown, the controller elects one with a complete log at once.
//! Without one it must wait for all of them and compare their logs (see docs/reference/durability.md). Reporting a log as
//! complete by mistake can therefore lose committed records. The opposite mistake only delays an election, so every
//! unclear case counts as possibly incomplete.
//!
//! In `flush` mode a replica acknowledges only records that are on disk, so its log is complete unless recovery
//! truncated it. A later start can see neither an earlier truncation nor the earlier durability mode. Three files
//! record them:
//!
//! - The **flushed marker** (`vltava-flushed`) exists only while every acknowledged record in the directory is on disk.
//!   It is removed before any replica acknowledges from the page cache, and is not written again until the next start.
//! - The **marks** (`vltava-doubtful-replicas`) list the possibly incomplete logs. A mark is removed when its replica
//!   is in sync again. If the file is lost or malformed, every log counts as marked.
//! - The **start id** (`vltava-last-start`) identifies the last broker start that loaded the directory. If a broker's
//!   directories hold different ids, some of them were missing at a start. Their partitions may have continued in
//!   another directory, which leaves no trace in the stale logs. The ids do not say which directory was missing, so
//!   every log is marked.
//!
//! # Loading
//!
//! 1. Remove the flushed marker, durably. The clean-shutdown marker is already gone.
//! 2. Replay the journal, recover the logs and flush them.
//! 3. Mark every log that recovery truncated, found corrupt, could not open or did not find. Mark all logs if the last
//!    run left neither a clean-shutdown marker nor a flushed marker with an intact journal and readable checkpoints.
//! 4. Write the flushed marker.
//!
//! A crash after step 1 and before step 4 leaves no marker, so the next start marks every log. That covers a truncation
//! in step 2 that step 3 did not get to record. After step 4 the marks are on disk.
//!
//! If the start ids differ, the new id is written after step 3, so a crash cannot erase the difference before the logs
//! are marked. Otherwise it is written in step 1.
//!
//! If the disk is too full to write a mark, the marks and the flushed marker are both removed. That needs no free
//! space, and makes this run and the next start treat every log as possibly incomplete.
//!
//! This module cannot detect flushed data that a disk loses without a trace.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use vltava_host::fs;
use vltava_host::task::block_in_place;
use vltava_types::Offset;

use super::{Entry, LoadFailure, LoadedLog, LogDir};
use crate::error::AtPath;
use crate::{PartitionName, RecoveryReport, StorageError};

/// The marks, in the format of an offset checkpoint. The "offset" of a partition is the kind of its mark:
/// - 0: the log may be missing acknowledged records.
/// - [`RESET`]: in addition, the log was reset or may have missed tombstones.
pub(crate) const INCOMPLETE_MARKS_FILE: &str = "vltava-doubtful-replicas";
const RESET: Offset = Offset(1);
pub(crate) const FLUSHED_MARKER_FILE: &str = "vltava-flushed";
/// Exists from a replacement or a rollback of the metadata log until no mark is left.
const REPLACED_METADATA_FILE: &str = "vltava-replaced-metadata";
pub(super) const START_ID_FILE: &str = "vltava-last-start";

impl LogDir {
    /// Whether the log may be missing records that this replica acknowledged.
    #[must_use]
    pub fn is_possibly_incomplete(&self, partition: &PartitionName) -> bool {
        self.are_all_incomplete.load(Ordering::Acquire) || self.incomplete_marks.get(partition).is_some()
    }

    /// Whether the replica has not been in sync since the metadata log was replaced or rolled back.
    #[must_use]
    pub fn may_be_of_other_history(&self, partition: &PartitionName) -> bool {
        self.has_unwritten_distrust.load(Ordering::Acquire)
            || (self.is_possibly_incomplete(partition) && fs::metadata(self.path.join(REPLACED_METADATA_FILE)).is_ok())
    }

    /// Marks every log as possibly incomplete, and as possibly of another history. Durable on return. After an error it
    /// holds in memory.
    pub fn distrust_logs(&self) -> Result<(), StorageError> {
        self.has_unwritten_distrust.store(true, Ordering::Release);
        self.write_distrust()
    }

    pub(super) fn write_distrust(&self) -> Result<(), StorageError> {
        if !self.has_unwritten_distrust.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut marks = vec![];
        for entry in fs::read_dir(&self.path).at(&self.path)? {
            if let Ok(Entry::Log(partition)) = Entry::at(&entry.at(&self.path)?.path()) {
                let kind = self.incomplete_marks.get(&partition).unwrap_or_default();
                marks.push((partition, kind));
            }
        }
        if !marks.is_empty() {
            self.incomplete_marks.update(marks)?;
            mark_metadata_replaced(&self.path)?;
        }
        self.has_unwritten_distrust.store(false, Ordering::Release);
        Ok(())
    }

    /// Marks a log as reset, and so as possibly incomplete. Call it before the log is emptied. If the disk is too full
    /// for the mark, all logs of the directory count as possibly incomplete. Durable on return.
    pub fn mark_reset(&self, partition: &PartitionName) -> Result<(), StorageError> {
        self.mark(partition, RESET)
    }

    /// Copies a log's mark from `source`, if it has one. Call it before the log moves to this directory. Durable on
    /// return.
    pub fn inherit_incomplete_mark(&self, source: &Self, partition: &PartitionName) -> Result<(), StorageError> {
        if !source.is_possibly_incomplete(partition) {
            return Ok(());
        }
        self.mark(partition, source.incomplete_marks.get(partition).unwrap_or_default())?;
        if !source.may_be_of_other_history(partition) {
            return Ok(());
        }
        mark_metadata_replaced(&self.path)
    }

    fn mark(&self, partition: &PartitionName, kind: Offset) -> Result<(), StorageError> {
        match self.incomplete_marks.update([(partition, kind)]) {
            Err(StorageError::Full { .. }) => {
                self.treat_all_as_incomplete()?;
                self.incomplete_marks.update([(partition, kind)])
            }
            outcome => outcome,
        }
    }

    /// Whether the log is marked as reset: the replica has not been in sync since [`LogDir::mark_reset`].
    #[must_use]
    pub fn is_marked_reset(&self, partition: &PartitionName) -> bool {
        self.incomplete_marks.get(partition) == Some(RESET)
    }

    /// The fallback for a full disk: treats all logs as possibly incomplete. Removes the marks and the flushed marker,
    /// which needs no free space, so that the next start does the same.
    fn treat_all_as_incomplete(&self) -> Result<(), StorageError> {
        self.are_all_incomplete.store(true, Ordering::Release);
        self.incomplete_marks.remove_file_and_keep_in_memory()?;
        *self.has_flushed_marker.lock() = false;
        remove_marker_durably(self)
    }

    /// Removes the marks of these partitions. Their replicas must be in sync, and so hold every committed record, or be gone.
    pub fn mark_complete(&self, partitions: &BTreeSet<PartitionName>) -> Result<(), StorageError> {
        self.incomplete_marks.remove_all(partitions)?;
        if partitions.is_empty() || !self.incomplete_marks.partitions().is_empty() {
            return Ok(());
        }
        let replaced = self.path.join(REPLACED_METADATA_FILE);
        fs::remove_if_present(&replaced).at(&replaced)
    }

    /// Removes the flushed marker. Call it before a replica in this directory acknowledges records that are only in the
    /// page cache. Durable on return.
    pub fn remove_flushed_marker(&self) -> Result<(), StorageError> {
        let mut has_flushed_marker = self.has_flushed_marker.lock();
        if *has_flushed_marker {
            block_in_place(|| remove_marker_durably(self))?;
            *has_flushed_marker = false;
        }
        Ok(())
    }

    /// The id of the last broker start that loaded this directory. `None` if there was none, or if its release wrote no
    /// id.
    pub(crate) fn last_start_id(&self) -> Option<Vec<u8>> {
        fs::read(self.path.join(START_ID_FILE)).ok()
    }

    /// Makes [`LogDir::load`] mark every log, because the broker's directories hold different start ids. With
    /// `may_lack_deletions`, the logs are marked as reset: a directory that is still missing may hold a newer copy,
    /// with tombstones that the copy here has missed.
    pub(crate) fn assume_logs_are_stale(&self, may_lack_deletions: bool) {
        self.may_be_stale.store(true, Ordering::Release);
        self.are_all_incomplete.fetch_or(may_lack_deletions, Ordering::AcqRel);
    }

    /// Step 1 of loading. Removes the flushed marker and returns whether it existed. The removal is durable on return,
    /// so after a crash during loading the next start marks every log.
    pub(super) fn take_flushed_marker(&self) -> Result<bool, StorageError> {
        let had_flushed_marker = fs::metadata(self.path.join(FLUSHED_MARKER_FILE)).is_ok();
        if had_flushed_marker {
            remove_marker_durably(self)?;
        }
        if !self.may_be_stale.load(Ordering::Acquire) && !self.are_all_incomplete.load(Ordering::Acquire) {
            // Written now, so that a power loss during loading does not make this directory look as if it had missed a
            // start.
            self.write_start_id()?;
        }
        Ok(had_flushed_marker)
    }

    /// Steps 3 and 4 of loading: writes the marks, then the flushed marker. `was_flushed` says that every acknowledged
    /// record was on disk when the last run ended.
    pub(super) fn record_recovery(
        &self,
        loaded: &[LoadedLog],
        failures: &[LoadFailure],
        was_flushed: bool,
    ) -> Result<(), StorageError> {
        let are_all_incomplete = self.are_all_incomplete.load(Ordering::Acquire);
        let is_trusted = was_flushed && !are_all_incomplete && !self.may_be_stale.load(Ordering::Acquire);
        let has_lost_data = |log: &LoadedLog| {
            let RecoveryReport { bytes_cut, lost_below, hole_from, .. } = &log.recovery;
            *bytes_cut > 0 || lost_below.is_some() || hole_from.is_some()
        };
        let suspect = loaded.iter().filter(|log| !is_trusted || has_lost_data(log)).map(|log| log.partition.clone());
        let missing = failures.iter().map(|failure| failure.partition.clone()).chain(self.lost_partitions());
        // A log that is stale, or whose mark was lost, may have missed tombstones. It is treated like a log that was
        // reset.
        let min_kind = if are_all_incomplete { RESET } else { Offset(0) };
        let mark = |partition: PartitionName| {
            let previous_kind = self.incomplete_marks.get(&partition).unwrap_or_default();
            (partition, previous_kind.max(min_kind))
        };
        let marks: Vec<_> = suspect.chain(missing).map(mark).collect();
        let written = self.incomplete_marks.write(marks.clone()).and_then(|()| {
            let path = self.path.join(FLUSHED_MARKER_FILE);
            fs::write_atomically(&path, b"").at_or_full(&path)
        });
        match written {
            Ok(()) => {
                self.are_all_incomplete.store(false, Ordering::Release);
                *self.has_flushed_marker.lock() = true;
            }
            Err(error) if error.is_full() => {
                self.treat_all_as_incomplete()?;
                self.incomplete_marks.write(marks)?;
            }
            Err(error) => return Err(error),
        }
        self.write_start_id()
    }

    /// Writes the id of this start. If the disk is full, removes the old id instead: a directory that is missing now
    /// holds that id too, and the two must not match when it returns.
    fn write_start_id(&self) -> Result<(), StorageError> {
        let (path, start_id) = (self.path.join(START_ID_FILE), self.start_id.to_string());
        if self.last_start_id().as_deref() == Some(start_id.as_bytes()) {
            return Ok(());
        }
        match fs::write_atomically(&path, start_id.as_bytes()).at_or_full(&path) {
            Err(error) if error.is_full() => {
                fs::remove_if_present(&path).at(&path)?;
                self.sync()
            }
            written => written,
        }
    }
}

/// Removes the flushed marker and syncs the directory. After any error the directory must not be used.
fn remove_marker_durably(log_dir: &LogDir) -> Result<(), StorageError> {
    let path = log_dir.path.join(FLUSHED_MARKER_FILE);
    fs::remove_if_present(&path).at(&path)?;
    log_dir.sync()
}

pub(crate) fn mark_metadata_replaced(directory: &Path) -> Result<(), StorageError> {
    let replaced = directory.join(REPLACED_METADATA_FILE);
    fs::write_atomically(&replaced, b"").at_or_full(&replaced)
}
