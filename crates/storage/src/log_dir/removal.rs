//! Takes logs out of a log directory, by renaming their directories and removing their checkpoint entries.
//!
//! A checkpoint file has a line for every partition, so a batch of logs shares one sync of the log directory and one
//! write of each file. Each step is durable before the next:
//! 1. The recovery points are removed, because start-up reports a recovery point without a log as a lost log. After a
//!    crash here, recovery scans the whole of these logs.
//! 2. The directories are renamed.
//! 3. The other entries are removed. They come last, or a log could survive without its log start offset. After a crash
//!    before this step, [`LogDir::create`] removes them before it reuses the name.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::TimestampMs;

use super::LogDir;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::names::{DELETE_SUFFIX, STRAY_SUFFIX, name_of, unique_name};
use crate::segment::Segment;
use crate::{Log, PartitionName, SetAsideReason, StorageError, set_aside};

/// A batch of logs that leave a log directory. Nothing is durable, and no log may take one of their names, until
/// [`Removal::finish`] has returned.
#[must_use = "the removal is not durable until it is finished"]
pub struct Removal<'a> {
    log_dir: &'a LogDir,
    has_renamed: bool,
    /// The renamed directories of deleted logs, with the time of their deletion.
    deleted: Vec<(TimestampMs, PathBuf)>,
    /// The renamed directories of the logs that are set aside.
    kept: Vec<(PathBuf, SetAsideReason)>,
    /// The partitions whose checkpoint entries are to be removed.
    partitions: BTreeSet<PartitionName>,
    /// The deleted logs whose journal entries could not be cancelled, because the disk is full.
    still_journaled: Vec<String>,
}

impl LogDir {
    /// Begins to remove the logs in these directories. Each is then passed to the [`Removal`], or left for a later one.
    pub fn begin_removal<'a>(
        &self,
        directories: impl IntoIterator<Item = &'a Path>,
    ) -> Result<Removal<'_>, StorageError> {
        let partitions = directories.into_iter().filter_map(|directory| name_of(directory).parse().ok()).collect();
        match self.recovery_points.remove_all(&partitions) {
            // The deletion must go on, since it may be what frees the disk.
            Err(error) if error.is_full() => {}
            outcome => outcome?,
        }
        Ok(Removal {
            log_dir: self,
            has_renamed: false,
            deleted: Vec::new(),
            kept: Vec::new(),
            partitions: BTreeSet::new(),
            still_journaled: Vec::new(),
        })
    }
}

impl Removal<'_> {
    /// Adds a log as [`LogDir::delete`] deletes it. After an error the log stays, and the batch can go on.
    pub fn delete(&mut self, log: &Log, now: TimestampMs) -> Result<(), StorageError> {
        log.segments[0].indexes().iter().for_each(|index| index.cancel_creation());
        Segment::prepare_unlink(&log.segments)?;
        log.deletion_guard.mark_deleted();
        self.delete_directory(&log.directory, &log.segments, now)
    }

    /// Adds a log as [`LogDir::set_aside`] renames it, and returns the new path. Its checkpoint entries are removed
    /// too, so that the next start does not report it as lost.
    pub fn set_aside(&mut self, log: &Log) -> Result<PathBuf, StorageError> {
        self.set_aside_as(log, SetAsideReason::UnknownTopicId)
    }

    /// [`Removal::set_aside`] with a reason.
    pub fn set_aside_as(&mut self, log: &Log, reason: SetAsideReason) -> Result<PathBuf, StorageError> {
        log.active_segment().files().into_iter().try_for_each(|file| file.write_tail())?;
        log.segments[0].indexes().iter().for_each(|index| index.cancel_creation());
        let renamed = log.deletion_guard.mark_deleted_by(|| self.set_aside_directory(&log.directory, reason))?;
        self.partitions.extend(name_of(&log.directory).parse().ok());
        Ok(renamed)
    }

    /// Makes the renames durable, then removes the checkpoint entries. A full disk keeps the entries, which is no
    /// error.
    pub fn finish(self) -> Result<(), StorageError> {
        if !self.has_renamed {
            return Ok(());
        }
        self.log_dir.sync()?;
        self.still_journaled.iter().for_each(|log| self.log_dir.journal.forget_deleted(log));
        self.log_dir.deleted.lock().extend(self.deleted);
        for (item, reason) in &self.kept {
            let labelled = set_aside::label(item, *reason);
            self.log_dir.on_set_aside();
            labelled?;
        }
        match self.log_dir.forget_all(&self.partitions) {
            Err(error) if error.is_full() => Ok(()),
            outcome => outcome,
        }
    }

    pub(super) fn delete_directory(
        &mut self,
        directory: &Path,
        segments: &[Arc<Segment>],
        now: TimestampMs,
    ) -> Result<(), StorageError> {
        let renamed = self.rename(directory, segments, DELETE_SUFFIX)?;
        self.deleted.push((now, renamed));
        self.partitions.extend(name_of(directory).parse().ok());
        Ok(())
    }

    pub(super) fn set_aside_directory(
        &mut self,
        directory: &Path,
        reason: SetAsideReason,
    ) -> Result<PathBuf, StorageError> {
        let renamed = self.rename(directory, &[], STRAY_SUFFIX)?;
        self.kept.push((renamed.clone(), reason));
        Ok(renamed)
    }

    fn rename(&mut self, directory: &Path, segments: &[Arc<Segment>], suffix: &str) -> Result<PathBuf, StorageError> {
        let renamed = self.log_dir.path.join(unique_name(name_of(directory), suffix));
        let is_still_journaled = match self.log_dir.release_from_journal(directory) {
            // The deletion must go on, since it may be what frees the disk.
            Err(StorageError::Full { .. }) if suffix == DELETE_SUFFIX => true,
            released => released.map(|()| false)?,
        };
        let files = segments.iter().flat_map(|segment| segment.files());
        LazyFile::unlink_all(files, || fs::rename(directory, &renamed).at_or_full(directory))?;
        self.still_journaled.extend(is_still_journaled.then(|| name_of(directory).to_owned()));
        self.has_renamed = true;
        Ok(renamed)
    }
}
