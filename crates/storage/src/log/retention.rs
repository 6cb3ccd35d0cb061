//! Deletes segments by age, by size and below the log start offset, and removes their files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;
use vltava_host::fs;
use vltava_types::{Offset, TimestampMs};

use crate::error::{AtPath, ignore_if_full};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{DELETED_SUFFIX, SNAPSHOT_SUFFIX, file_path};
use crate::file::remove_if_present;
use crate::segment::Segment;
use crate::{Log, Pacer, StorageError};

/// A timestamp that is less than this far in the future causes no warning.
const CLOCK_SKEW_MS: i64 = 60 * 60 * 1000;

/// What [`Log::delete_old_segments`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletedSegments {
    pub segments: usize,
    pub bytes: u64,
    /// The log start offset afterwards. A leader replicates it, so that deleted records do not return after a failover.
    pub log_start_offset: Offset,
}

/// A `.deleted` file whose delay has passed. If it is not removed, the next start removes it.
#[derive(Debug)]
pub struct DeletedFile(PathBuf);

impl DeletedFile {
    /// Succeeds if the file is gone already: an operator may have removed it, or the log was deleted.
    pub fn remove(self) -> Result<(), StorageError> {
        remove_if_present(&self.0)
    }

    /// Like [`DeletedFile::remove`], but yields to commits. Hold no lock.
    pub fn remove_paced(self, pacer: &Pacer) -> Result<(), StorageError> {
        pacer.remove_file(&self.0)
    }
}

impl Log {
    /// Deletes whole segments that retention (`retention.ms`, `retention.bytes`) or the log start offset no longer
    /// protects, oldest first, and never one that reaches beyond `high_watermark`. Their files are renamed to
    /// `.deleted` and stay for `file.delete.delay.ms`: see [`Log::remove_deleted_files`].
    pub fn delete_old_segments(
        &mut self,
        now: TimestampMs,
        high_watermark: Offset,
    ) -> Result<DeletedSegments, StorageError> {
        let mut deleted = DeletedSegments { segments: 0, bytes: 0, log_start_offset: self.log_start_offset };
        while let Some(bytes) = self.delete_oldest_segment(now, high_watermark)? {
            deleted.segments += 1;
            deleted.bytes += bytes;
        }
        deleted.log_start_offset = self.log_start_offset;
        Ok(deleted)
    }

    /// Like [`Log::delete_old_segments`] for one segment, so that the owner can release its lock between disk
    /// operations. Returns the segment's size, or `None` if no segment can be deleted. Call it until then.
    pub fn delete_oldest_segment(
        &mut self,
        now: TimestampMs,
        high_watermark: Offset,
    ) -> Result<Option<u64>, StorageError> {
        let deleted = self.delete_oldest_unlisted(now, high_watermark)?;
        // The list names every segment, so it is written once, after the last deletion.
        if std::mem::replace(&mut self.is_deleting, deleted.is_some()) && deleted.is_none() {
            self.write_segment_list()?;
        }
        Ok(deleted)
    }

    fn delete_oldest_unlisted(
        &mut self,
        now: TimestampMs,
        high_watermark: Offset,
    ) -> Result<Option<u64>, StorageError> {
        if !self.is_oldest_deletable(now, high_watermark)? {
            return Ok(None);
        }
        if self.segments.len() == 1 {
            // A log always has a segment to append to.
            match self.roll(self.log_end_offset) {
                Err(error) if error.is_full() => return Ok(None),
                outcome => outcome?,
            }
        }
        match self.journal_tail.release_oldest(self.segments[0].base_offset) {
            Err(error) if error.is_full() => return Ok(None),
            released => released?,
        }
        // Advance the log start offset first, so that new readers do not look for the deleted segment.
        self.advance_log_start_offset(self.segments[1].base_offset)?;
        // Sync earlier directory changes first: the deletion of the previous segment, and the creation of the next. A
        // crash then leaves a log without gaps and with the same end offset.
        if self.directory_flushed < self.directory_version {
            fs::sync_dir(&self.directory).at(&self.directory)?;
        }
        let segment = Arc::clone(&self.segments[0]);
        Segment::prepare_unlink(&self.segments[..1])?;
        self.rename_deleted(&segment, now)?;
        self.rename_deleted_snapshots_below(self.segments[1].base_offset, now)?;
        Arc::make_mut(&mut self.segments).remove(0);
        if !segment.aborted.read().is_empty() {
            // The segment must not come back after a crash without its index.
            let synced = fs::sync_dir(&self.directory).at(&self.directory);
            ignore_if_full(synced.and_then(|()| self.write_transaction_indexes()))?;
        }
        Ok(Some(segment.size()))
    }

    /// Removes files that were renamed to `.deleted` long enough ago.
    pub fn remove_deleted_files(&mut self, now: TimestampMs) -> Result<(), StorageError> {
        while self.remove_deleted_file(now)? {}
        Ok(())
    }

    /// Removes one such file, because a large file can take long. Returns whether there was one.
    pub fn remove_deleted_file(&mut self, now: TimestampMs) -> Result<bool, StorageError> {
        self.take_deleted_file(now).map_or(Ok(false), |file| file.remove().map(|()| true))
    }

    /// Takes one such file, to be removed without the log's lock.
    pub fn take_deleted_file(&mut self, now: TimestampMs) -> Option<DeletedFile> {
        let delay_ms = self.config.file_delete_delay_ms;
        let is_due = |deleted_at: &TimestampMs| now.value().saturating_sub(deleted_at.value()) >= delay_ms;
        let (path, _) = self.deleted.extract_if(.., |_, deleted_at| is_due(deleted_at)).next()?;
        Some(DeletedFile(path))
    }

    /// The active segment can be deleted too, if all of its records have expired or `retention.bytes` is 0.
    fn is_oldest_deletable(&self, now: TimestampMs, high_watermark: Offset) -> Result<bool, StorageError> {
        let segment = &self.segments[0];
        let next_base_offset = self.segments.get(1).map(|next| next.base_offset);
        if next_base_offset.unwrap_or(self.log_end_offset) > high_watermark {
            return Ok(false);
        }
        if next_base_offset.is_some_and(|next| next <= self.log_start_offset) {
            return Ok(true);
        }
        let is_removable = next_base_offset.is_some() || segment.size() > 0;
        if !is_removable || !self.config.delete_by_retention {
            return Ok(false);
        }
        let excess_bytes = match u64::try_from(self.config.retention_bytes) {
            Ok(limit) => self.size_bytes().saturating_sub(limit),
            Err(_) => 0,
        };
        let is_excess = excess_bytes > 0 && segment.size() <= excess_bytes;
        if is_excess || !self.is_older_than_retention(segment, now)? {
            return Ok(is_excess);
        }
        segment.verify_largest_timestamp()?;
        self.is_older_than_retention(segment, now)
    }

    /// Uses the segment's largest timestamp, or the file's modification time if its records have no timestamps.
    fn is_older_than_retention(&self, segment: &Segment, now: TimestampMs) -> Result<bool, StorageError> {
        if self.config.retention_ms < 0 {
            return Ok(false);
        }
        let largest_timestamp = match segment.largest_timestamp() {
            Some(largest) => largest.timestamp,
            // The modification time does not cover these appends yet.
            None if segment.file().unwritten_bytes() > 0 => now.value(),
            // It only stands for compacted offsets, and an import may have written it just now.
            None if segment.holds_one_empty_batch() => 0,
            None => {
                let modified =
                    fs::metadata(segment.path()).and_then(|metadata| metadata.modified()).at(segment.path())?;
                let since_epoch = modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
                i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
            }
        };
        // A caller that does not know the time passes zero.
        if now.value() > 0 && largest_timestamp.saturating_sub(now.value()) > CLOCK_SKEW_MS {
            warn!(
                name: "every-5-minutes",
                segment = %segment.path().display(), largest_timestamp,
                "a record's timestamp lies in the future and keeps its segment from being deleted by age"
            );
        }
        Ok(now.value().saturating_sub(largest_timestamp) > self.config.retention_ms
            || vltava_types::mutation::is_off("retention"))
    }

    /// Renames a segment's files to `.deleted`, after [`Segment::prepare_unlink`].
    pub(crate) fn rename_deleted(&mut self, segment: &Segment, now: TimestampMs) -> Result<(), StorageError> {
        let rename = |file: &Arc<LazyFile>| LazyFile::unlink_all([file], || self.rename_deleted_file(file.path(), now));
        segment.files().into_iter().try_for_each(rename)
    }

    /// Renames the producer snapshot at `offset` to `.deleted`, if there is one.
    pub(crate) fn rename_deleted_snapshot(&mut self, offset: Offset, now: TimestampMs) -> Result<(), StorageError> {
        if self.snapshots.remove(&offset) {
            self.rename_deleted_file(&file_path(&self.directory, offset, SNAPSHOT_SUFFIX), now)?;
        }
        Ok(())
    }

    pub(crate) fn rename_deleted_snapshots_below(&mut self, end: Offset, now: TimestampMs) -> Result<(), StorageError> {
        while let Some(&offset) = self.snapshots.range(..end).next() {
            self.rename_deleted_snapshot(offset, now)?;
        }
        Ok(())
    }

    fn rename_deleted_file(&mut self, path: &Path, now: TimestampMs) -> Result<(), StorageError> {
        let mut renamed = path.to_owned().into_os_string();
        renamed.push(".");
        renamed.push(DELETED_SUFFIX);
        let renamed = PathBuf::from(renamed);
        match fs::rename(path, &renamed).at_or_full(path) {
            // Compaction may have deleted a file of this name before, which the rename has replaced.
            Ok(()) => drop(self.deleted.insert(renamed, now)),
            // There is no space for the new name, so remove the file at once. Readers have it open.
            Err(error) if error.is_full() => fs::remove_file(path).at(path)?,
            Err(error) => return Err(error),
        }
        self.unflushed.retain(|unflushed| unflushed.file.path() != path);
        self.directory_version += 1;
        Ok(())
    }
}
