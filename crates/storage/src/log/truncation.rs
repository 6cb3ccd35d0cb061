//! Truncates a log: a follower's when it diverges from its leader, or a Raft log at a conflict. Also resets a corrupt
//! log.
//!
//! A truncation is durable when it returns. Otherwise a crash could bring removed records back, mixed with those
//! appended later at the same offsets.
//!
//! # Steps, and what a crash leaves
//!
//! 1. Open every file that is needed, and cancel the log's journal entries, so that a replay cannot restore removed
//!    bytes. Raise the truncation count. That invalidates the reads, flushes, checkpoints and cleaning passes in
//!    progress.
//! 2. Lower the checkpointed recovery point, log start offset, high watermark and cleaner offset. From here on,
//!    recovery scans everything past the new end, and does not report the removed records as lost.
//! 3. Remove the producer snapshots past the new end, and write the truncated leader epochs. If the records survive a
//!    crash, the scan finds their epochs again.
//! 4. Remove the later segments, newest first, and shorten the last remaining one. Sync it, then the directory.
//!
//! A crash before step 4 leaves all records in place. A crash during step 4 may preserve any subset of its changes.
//! Recovery ends the log at the first gap past the lowered recovery point, so the result is a prefix of the old log
//! that contains every record to be kept. The caller compares the log with its leader again after a restart.
//!
//! Steps 1 to 3 remove no record, so a full disk there is an error that can be retried. Step 4 cannot be undone: a lack
//! of space or descriptors in it counts as a disk failure.
//!
//! # The corruption marker
//!
//! What a crash leaves of a corrupt log that was being emptied can look like a valid, shorter log. [`Log::reset`]
//! therefore writes a marker file first, and removes it after the log is empty. Recovery writes the same marker when it
//! finds corruption, and reports a log that has one as corrupt.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::fs::{self, Directory};
use vltava_replication::{EpochCache, ProducerStates};
use vltava_types::Offset;

use super::recovery::{VerifiedBatches, load_producers};
use crate::error::AtPath;
use crate::file::names::{SNAPSHOT_SUFFIX, file_path};
use crate::log::ActiveSegment;
use crate::segment::{Segment, Tail};
use crate::state::epoch_checkpoint::EpochsVersion;
use crate::state::producer_snapshot;
use crate::{Log, StorageError};

/// The corruption marker: exists in a corrupt log's directory until the log is reset. Holds the log end offset at the
/// time.
const CORRUPTION_MARKER_FILE: &str = "vltava-begins-anew";

impl Log {
    /// Removes all records from `offset` on, with their epochs and producer state, and returns the new log end offset.
    /// Durable on return.
    ///
    /// If `offset` is inside a batch or a gap, the whole batch or gap is removed. If it is at or past the log end
    /// offset, only an epoch without records is removed. If it is below the log start offset, that is lowered too.
    ///
    /// If the disk is too full to write the checkpoints, no record is removed. Corruption in the remaining records is
    /// returned as an error after the truncation is complete.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        if offset >= self.log_end_offset {
            // A leader that wrote nothing leaves its epoch at the log end. The new leader does not know that epoch, so
            // a follower that kept it would never agree with the leader (KIP-279).
            let mut epochs = self.epochs().clone();
            if epochs.truncate_from_end(self.log_end_offset) {
                self.replace_epochs(epochs)?;
            } else if epochs.latest().is_none() {
                // The start epoch may be such an epoch too.
                self.start_epoch = None;
            }
            return Ok(self.log_end_offset);
        }
        let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let Some(index) = after.checked_sub(1) else {
            self.truncate_fully_and_start_at(offset)?;
            return Ok(offset);
        };
        let segment = &self.segments[index];
        let batch = segment.find(offset, segment.size())?;
        let position = batch.map_or(segment.size(), |batch| batch.position);
        let new_end = segment.end_below(offset)?;

        // It becomes the active segment.
        segment
            .files()
            .into_iter()
            .filter(|file| file.is_shared())
            .try_for_each(|file| file.unshared(u64::MAX).map(drop))?;
        let directory = self.begin_truncation(index, new_end, new_end)?;
        let kept = &self.segments[..=index];
        let offsets = self.log_start_offset.min(new_end)..new_end;
        let loaded =
            load_producers(&self.directory, &mut self.snapshots, kept, position, offsets, &VerifiedBatches::default())?;
        let mut epochs = self.epochs().clone();
        epochs.truncate_from_end(new_end);
        self.replace_epochs(epochs)?;
        self.producers = loaded.producers;
        self.finish_truncation(index, position, new_end, loaded.corrupt_from, &directory)
            .map_err(StorageError::into_disk_failure)?;
        self.active.bytes_since_snapshot = loaded.replayed_bytes;
        Ok(new_end)
    }

    /// Step 4: removes the records. If this fails halfway, the log must not be used again. Every file that it needs is
    /// already open.
    fn finish_truncation(
        &mut self,
        index: usize,
        position: u64,
        new_end: Offset,
        corrupt_from: Option<Offset>,
        directory: &Directory,
    ) -> Result<(), StorageError> {
        self.remove_segments_from(index + 1)?;
        let segment = Arc::clone(self.active_segment());
        segment.truncate(position, new_end)?;
        segment.file().sync_data()?;
        self.active = ActiveSegment::new(&self.config);
        self.log_end_offset = new_end;
        self.log_start_offset = self.log_start_offset.min(new_end);
        self.start_epoch.take_if(|start| new_end < start.offset);
        self.recovery_point = self.recovery_point.min(new_end);
        self.load_last_checksum();
        directory.sync().at(&self.directory)?;
        self.write_segment_list()?;

        // The truncation is now complete, in memory and on disk, so it is safe to report corruption.
        if let Some(offset) = corrupt_from {
            let reason = format!("the batches from offset {offset} on cannot be read");
            return Err(StorageError::corrupt(&self.directory, 0, reason));
        }
        self.active.bytes_since_index_entry = self.walk_to(new_end, &segment)?.bytes_since_index_entry;
        self.active.first_timestamp = segment.first_timestamp()?;
        Ok(())
    }

    /// Walks the tail of the last segment, and checks that it ends at `log_end_offset`.
    fn walk_to(&self, log_end_offset: Offset, segment: &Segment) -> Result<Tail, StorageError> {
        let interval = self.config.index_interval_bytes;
        match segment.walk_tail(interval) {
            Ok(tail) if tail.end_offset == log_end_offset => return Ok(tail),
            // The index is wrong. Without it, the walk starts at the first batch.
            Ok(_) | Err(StorageError::Corrupt { .. }) => segment.truncate_indexes(segment.base_offset)?,
            Err(error) => return Err(error),
        }
        let tail = segment.walk_tail(interval)?;
        if tail.end_offset != log_end_offset {
            let reason = format!("the batches end at offset {} instead of {log_end_offset}", tail.end_offset);
            return Err(StorageError::corrupt(segment.path(), 0, reason));
        }
        Ok(tail)
    }

    /// Removes all records, and sets the log start and end offsets to `offset`. A follower calls it when the leader's
    /// log starts past its own end. Durable on return.
    ///
    /// A crash may leave any subset of the segments, so use [`Log::reset`] for a corrupt log.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.start_with_producers(offset, ProducerStates::default())
    }

    /// Like [`Log::truncate_fully_and_start_at`], with the producer state of the records below `offset`.
    pub fn start_with_producers(&mut self, offset: Offset, producers: ProducerStates) -> Result<(), StorageError> {
        // A crash may remove only some of the segments, so recovery must scan all of them.
        let first = self.segments[0].base_offset;
        let directory = self.begin_truncation(0, offset.min(first), offset)?;
        self.replace_epochs(EpochCache::default())?;
        self.restart_at(offset, producers, &directory).map_err(StorageError::into_disk_failure)
    }

    /// Empties a corrupt log so that it can be fetched again. The next record gets offset 0.
    ///
    /// A crash may leave any subset of the segments, with checkpoints that match them. The corruption marker makes the
    /// next start report that log as corrupt ([`crate::RecoveryReport::hole_from`]). If the disk is too full for the
    /// marker or the checkpoints, no record is removed.
    pub fn reset(&mut self) -> Result<(), StorageError> {
        self.mark_corrupt()?;
        self.truncate_fully_and_start_at(Offset(0))?;
        let marker = self.directory.join(CORRUPTION_MARKER_FILE);
        fs::remove_file(&marker).at(&marker)?;
        // The next flush makes the marker's removal durable, before any new record counts as durable.
        self.directory_version += 1;
        Ok(())
    }

    /// Makes every start report the log as corrupt, until it is reset or its records are deleted. Durable on return.
    pub fn mark_corrupt(&self) -> Result<(), StorageError> {
        write_corruption_marker(&self.directory, self.log_end_offset)
    }

    fn restart_at(
        &mut self,
        offset: Offset,
        producers: ProducerStates,
        directory: &Directory,
    ) -> Result<(), StorageError> {
        self.remove_segments_from(0)?;
        for snapshot in std::mem::take(&mut self.snapshots) {
            let path = file_path(&self.directory, snapshot, SNAPSHOT_SUFFIX);
            self.unflushed.retain(|unflushed| unflushed.file.path() != path);
            fs::remove_file(&path).at(&path)?;
        }
        if !producers.is_empty() {
            // Durable before the segment exists, so that no crash leaves the new log without it.
            let path = file_path(&self.directory, offset, SNAPSHOT_SUFFIX);
            fs::write_atomically(&path, &producer_snapshot::encode(&producers)).at(&path)?;
            self.snapshots.insert(offset);
        }
        self.segments = Arc::new(vec![Arc::new(Segment::open(&self.directory, offset)?)]);
        directory.sync().at(&self.directory)?;
        self.active = ActiveSegment::new(&self.config);
        self.log_start_offset = offset;
        self.start_epoch = None;
        self.missing_from = None;
        self.recovery_point = offset;
        self.log_end_offset = offset;
        self.producers = producers;
        self.write_segment_list()
    }

    /// Steps 1 and 2. Afterwards the next recovery scans from `recovery_point` or earlier, and starts the log at
    /// `start_offset` or earlier. `index` is the first segment that will lose records. Returns the log's directory,
    /// opened for the final sync.
    ///
    /// If free space or file descriptors are lacking, the records are unchanged.
    fn begin_truncation(
        &mut self,
        index: usize,
        recovery_point: Offset,
        start_offset: Offset,
    ) -> Result<Directory, StorageError> {
        let directory = Directory::open(&self.directory).at(&self.directory)?;
        self.segments[index].keep_open()?;
        Segment::prepare_unlink(&self.segments[index..])?;
        self.active_segment().file().write_tail()?;
        self.release_journal_entries()?;
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.is_closed_cleanly = false;
        if let Some(checkpoints) = &self.recovery_points {
            checkpoints.checkpoint.lower(&checkpoints.partition, recovery_point)?;
            checkpoints.log_start_offsets.lower(&checkpoints.partition, start_offset)?;
            // Otherwise recovery would report the removed records as lost.
            checkpoints.high_watermarks.lower(&checkpoints.partition, recovery_point)?;
            // Records that are appended past the new end have not been compacted.
            checkpoints.cleaner_checkpoint.lower(&checkpoints.partition, recovery_point)?;
        }
        Ok(directory)
    }

    /// Writes the epoch checkpoint first, so that the epochs in memory are unchanged if the disk is full.
    pub(crate) fn replace_epochs(&mut self, epochs: EpochCache) -> Result<(), StorageError> {
        let version = self.epochs_version + 1;
        self.epoch_checkpoint.write(&EpochsVersion { version, entries: epochs.entries().to_vec() })?;
        self.epochs = Arc::new(epochs);
        self.epochs_version = version;
        self.epochs_written = version;
        self.checkpointed_last_epoch = None;
        self.has_empty_epoch = false;
        Ok(())
    }

    fn remove_segments_from(&mut self, index: usize) -> Result<(), StorageError> {
        let segments = Arc::clone(&self.segments);
        for segment in segments[index..].iter().rev() {
            self.remove_files(segment)?;
        }
        self.segments = Arc::new(segments[..index].to_vec());
        Ok(())
    }
}

/// Writes the corruption marker. Recovery then reports the log as corrupt until it is reset, or its start offset passes
/// `log_end_offset`. Durable on return.
pub(crate) fn write_corruption_marker(directory: &Path, log_end_offset: Offset) -> Result<(), StorageError> {
    let marker = directory.join(CORRUPTION_MARKER_FILE);
    fs::write_atomically(&marker, format!("{log_end_offset}\n").as_bytes()).at_or_full(&marker)
}

/// Whether the corruption marker applies to a log with this start offset. A torn marker applies to the whole log.
pub(crate) fn has_corruption_marker(directory: &Path, log_start_offset: Offset) -> Result<bool, StorageError> {
    let marker = directory.join(CORRUPTION_MARKER_FILE);
    match fs::read(&marker) {
        Ok(end) => {
            let end = std::str::from_utf8(&end).ok().and_then(|end| end.strip_suffix('\n')?.parse().ok());
            Ok(end.is_none_or(|end| log_start_offset <= Offset(end)))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).at(&marker),
    }
}
