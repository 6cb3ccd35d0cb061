//! Tracks the logs that may be missing records which this replica acknowledged.
//!
//! When every in-sync replica has had an unclean shutdown, a complete log shortens the wait for an election (see
//! docs/reference/durability.md). [`LoadedLog::verdict`] decides which logs are not, and this module records that.
//!
//! In `flush` mode a replica acknowledges only records that are on disk, so its log is complete unless recovery
//! truncated it. A later start can see neither an earlier truncation nor the earlier durability mode. Three files
//! record them:
//!
//! - The **flushed marker** (`vltava-flushed`) exists only while every acknowledged record in the directory is on disk.
//!   It is removed before any replica acknowledges from the page cache, and is not written again until the next start.
//! - The **marks** (`vltava-doubtful-replicas`) list the possibly incomplete logs. A mark is removed when its replica
//!   is in sync again. If the file is lost or malformed, every log counts as marked.
//! - The [**start id**](super::start_id) shows that a directory was missing at a start.
//!
//! # Loading
//!
//! A start may be interrupted at any step, and the next one must reach the same verdicts. Loading therefore records each
//! finding durably before the repair that hides it:
//!
//! | finding | record | repair |
//! |---|---|---|
//! | A torn tail or a new hole | The log is marked. | Recovery truncates the log, or rebuilds its indexes. |
//! | A damaged journal or checkpoint | The flushed marker is removed. | The journal is removed, or the checkpoint rewritten. |
//! | Lost marks, or a stale directory | The same. | The marks and the start id are written. |
//!
//! The last step marks every log that is possibly incomplete by its verdict, could not be opened, or was not found. Only
//! then is a missing flushed marker written.
//!
//! If the disk is too full to write a mark, the marks and the flushed marker are both removed. That needs no free
//! space, and makes this run and the next start treat every log as possibly incomplete.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use vltava_host::fs;
use vltava_host::task::block_in_place;
use vltava_replication::integrity::{History, LastRun};
use vltava_types::Offset;

use super::markers::{FLUSHED_MARKER_FILE, REPLACED_METADATA_FILE, RUN_MARKER_FILES, exists, mark_metadata_replaced};
use super::{Entry, LoadFailure, LoadedLog, LogDir};
use crate::error::AtPath;
use crate::log::recovery::Damage;
use crate::{PartitionName, StorageError};

/// The marks have the format of an offset checkpoint. The "offset" of a partition is the kind of its mark:
/// - 0: the log may be missing acknowledged records.
/// - [`RESET`]: in addition, the log was reset or may have missed tombstones.
const RESET: Offset = Offset(1);

impl LogDir {
    /// Whether the log may be missing records that this replica acknowledged.
    #[must_use]
    pub fn is_possibly_incomplete(&self, partition: &PartitionName) -> bool {
        self.facts().lacks_marks || self.incomplete_marks.get(partition).is_some()
    }

    /// Whether the replica has not been in sync since the metadata log was replaced or rolled back.
    #[must_use]
    pub fn may_be_of_other_history(&self, partition: &PartitionName) -> bool {
        self.is_other_history_unwritten.load(Ordering::Acquire)
            || (self.is_possibly_incomplete(partition) && exists(&self.path, REPLACED_METADATA_FILE))
    }

    /// What the marker files say about a log that is being opened.
    #[must_use]
    pub fn last_run(&self, partition: &PartitionName) -> LastRun {
        let mut last_run = *self.last_run.lock();
        last_run.unreplicated_end = self.unreplicated_tails.as_ref().and_then(|ends| ends.get(partition));
        let is_listed = self.unreplicated_tails.is_none() || last_run.unreplicated_end.is_some();
        last_run.has_unreplicated_tails = is_listed && self.has_unreplicated_tails();
        last_run.history = match last_run.history {
            _ if !self.may_be_of_other_history(partition) => History::Current,
            History::Imported => History::Imported,
            _ => History::Other,
        };
        last_run
    }

    /// Marks every log as possibly incomplete, and as possibly of another history. Durable on return. After an error it
    /// holds in memory.
    pub fn mark_other_history(&self) -> Result<(), StorageError> {
        self.last_run.lock().history = History::Other;
        self.is_other_history_unwritten.store(true, Ordering::Release);
        self.write_other_history()
    }

    pub(super) fn write_other_history(&self) -> Result<(), StorageError> {
        if !self.is_other_history_unwritten.load(Ordering::Acquire) {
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
        self.is_other_history_unwritten.store(false, Ordering::Release);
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
        self.facts.lock().lacks_marks = true;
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

    /// Makes [`LogDir::load`] mark every log, because the broker's directories hold different start ids. With
    /// `may_lack_deletions`, the logs are marked as reset: a directory that is still missing may hold a newer copy,
    /// with tombstones that the copy here has missed.
    pub(crate) fn assume_logs_are_stale(&self, may_lack_deletions: bool) {
        let mut facts = self.facts.lock();
        facts.may_be_stale = true;
        facts.lacks_marks |= may_lack_deletions;
    }

    /// The first step of loading: records what is known about the whole directory, and repairs its checkpoints.
    pub(super) fn begin_loading(&self) -> Result<(), StorageError> {
        // An interrupted start may have left its records in the page cache.
        self.sync()?;
        let has_flushed_marker = exists(&self.path, FLUSHED_MARKER_FILE);
        self.facts.lock().has_flushed_marker = has_flushed_marker;
        *self.has_flushed_marker.lock() = has_flushed_marker;
        self.repair_checkpoints()?;
        let facts = self.facts();
        if facts.may_be_stale || facts.lacks_marks { self.remove_flushed_marker() } else { self.write_start_id() }
    }

    pub(super) fn repair_checkpoints(&self) -> Result<(), StorageError> {
        if self.facts().has_damaged_checkpoint {
            self.distrust_last_run()?;
        }
        [&self.log_start_offsets, &self.high_watermarks, &self.cleaned].iter().try_for_each(|it| it.renew_limits())
    }

    /// Until loading completes, any later start counts the last run as a crash with unflushed writes. Durable on return.
    pub(super) fn distrust_last_run(&self) -> Result<(), StorageError> {
        *self.has_flushed_marker.lock() = false;
        for marker in RUN_MARKER_FILES.map(|name| self.path.join(name)) {
            fs::remove_if_present(&marker).at(&marker)?;
        }
        self.sync()
    }

    /// Call it before the journal is removed. A clean shutdown has synced all segments, and needs no journal.
    pub(super) fn record_damaged_journal(&self) -> Result<(), StorageError> {
        self.facts.lock().has_damaged_journal = true;
        if self.facts().is_clean_shutdown { Ok(()) } else { self.remove_flushed_marker() }
    }

    /// Call it before recovery repairs the log. Durable on return.
    pub(super) fn record_damage(&self, partition: &PartitionName, damage: Damage) -> Result<(), StorageError> {
        if damage == Damage::NewHole {
            self.forget_clean_shutdown()?;
            self.sync()?;
        }
        // Without the marker the next start marks every log, and a marks file must not replace a lost one yet.
        if !*self.has_flushed_marker.lock() || self.incomplete_marks.get(partition).is_some() {
            return Ok(());
        }
        match self.incomplete_marks.update([(partition, Offset(0))]) {
            Err(error) if error.is_full() => self.remove_flushed_marker(),
            marked => marked,
        }
    }

    /// The last step of loading: writes the marks, then the flushed marker.
    pub(super) fn record_recovery(&self, loaded: &[LoadedLog], failures: &[LoadFailure]) -> Result<(), StorageError> {
        let suspect = loaded.iter().filter(|log| log.verdict().possibly_incomplete.is_some());
        let suspect = suspect.map(|log| log.partition.clone());
        let missing = failures.iter().map(|failure| failure.partition.clone()).chain(self.lost_partitions());
        // A log that is stale, or whose mark was lost, may have missed tombstones. It is treated like a log that was
        // reset.
        let min_kind = if self.facts().lacks_marks { RESET } else { Offset(0) };
        let mark = |partition: PartitionName| {
            let previous_kind = self.incomplete_marks.get(&partition).unwrap_or_default();
            (partition, previous_kind.max(min_kind))
        };
        let marks: Vec<_> = suspect.chain(missing).map(mark).collect();
        let written = self.incomplete_marks.write(marks.clone()).and_then(|()| self.write_flushed_marker());
        match written {
            Ok(()) => {
                self.facts.lock().lacks_marks = false;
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

    /// Durable on return.
    pub(super) fn write_flushed_marker(&self) -> Result<(), StorageError> {
        if exists(&self.path, FLUSHED_MARKER_FILE) {
            return Ok(());
        }
        let path = self.path.join(FLUSHED_MARKER_FILE);
        fs::write_atomically(&path, b"").at_or_full(&path)
    }
}

/// Removes the flushed marker and syncs the directory. After any error the directory must not be used.
fn remove_marker_durably(log_dir: &LogDir) -> Result<(), StorageError> {
    let path = log_dir.path.join(FLUSHED_MARKER_FILE);
    fs::remove_if_present(&path).at(&path)?;
    log_dir.sync()
}
