//! Writes the entries of a journal back to their segments, and sets aside those that have no place there.

use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::contents::{JournalContents, is_log_of, runs, share_segment};
use super::format::{self, Entry};
use super::target::Target;
use super::{FILE_NAMES, Journal, live_files, mount, sync_together, volume};
use crate::error::{AtPath, ignore_if_full};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{DELETE_SUFFIX, name_of, parse_unique_name};
use crate::file::remove_if_present;
use crate::file::tail::RESERVE_FILE;
use crate::{OffsetCheckpoint, PartitionName, SetAsideReason, StorageError, set_aside, set_aside_bytes};

impl Journal {
    /// Restores all journaled bytes to their segments, durably, and removes the journal. The caller must sync the log
    /// directory before any segment changes. Returns false if any log may be missing acknowledged records.
    pub(crate) fn replay(&self, clean_shutdown: bool, log_starts: &OffsetCheckpoint) -> Result<bool, StorageError> {
        let log_dir = &self.log_dir;
        let contents = JournalContents::read_with(log_dir, self.journal_dir())?;
        // Its space is for the appends that the segments lack.
        remove_if_present(&log_dir.join(RESERVE_FILE))?;
        let is_complete =
            self.restore(&contents, clean_shutdown, log_starts).inspect_err(|error| explain_if_full(log_dir, error))?;
        for path in &contents.corrupt_files {
            tracing::warn!(path = %path.display(), "part of the journal is torn, corrupt or missing");
        }
        if let Some(path) = contents.lost_files.first() {
            tracing::error!(
                path = %path.display(),
                "the journal is missing or outdated; partitions without an intact replica may have lost their last records"
            );
        }
        live_files::clear(log_dir)?;
        contents.files.iter().for_each(|path| volume::remove_replayed(path, log_dir));
        FILE_NAMES.iter().try_for_each(|name| remove_if_present(&log_dir.join(name)))?;
        if let Some(volume) = self.volume.get() {
            ignore_if_full(mount::record(log_dir, &volume.root))?;
            volume.remove_leftovers(log_dir);
        } else {
            mount::forget(log_dir);
        }
        Ok(is_complete && contents.corrupt_files.is_empty())
    }

    /// Replays the entries of logs that are now in one of `others`, before any directory loads. `on_found` gets the
    /// index of such a directory. [`Journal::replay`] sets aside what this has not restored.
    pub(crate) fn replay_into(&self, others: &[&Path], on_found: impl Fn(usize)) -> Result<(), StorageError> {
        for (log, entries) in &JournalContents::read_with(&self.log_dir, self.journal_dir())?.entries {
            if is_log_of(&self.log_dir.join(log), &entries[0])? {
                continue;
            }
            for (index, other) in others.iter().enumerate() {
                if is_log_of(&other.join(log), &entries[0])? {
                    on_found(index);
                    let mut segments = Vec::new();
                    let is_restored = write_log(&other.join(log), entries, &mut segments)?.is_empty();
                    sync_segments(other, segments)?;
                    self.replayed_elsewhere.lock().extend(is_restored.then(|| log.clone()));
                }
            }
        }
        Ok(())
    }

    /// Returns whether every entry was written, or is known to be obsolete.
    fn restore(
        &self,
        contents: &JournalContents,
        clean_shutdown: bool,
        log_starts: &OffsetCheckpoint,
    ) -> Result<bool, StorageError> {
        let replayed_elsewhere = std::mem::take(&mut *self.replayed_elsewhere.lock());
        let (mut segments, mut unreplayed) = (Vec::new(), Vec::new());
        for (log, entries) in contents.entries.iter().filter(|(log, _)| !replayed_elsewhere.contains(*log)) {
            let mut left = write_log(&self.log_dir.join(log), entries, &mut segments)?;
            // A deletion on a full disk cannot cancel its entries.
            let log_start_offset = log.parse().ok().and_then(|name| log_starts.get(&name)).unwrap_or_default();
            left.retain(|entry| log_start_offset < entry.offsets.end);
            // A clean shutdown has synced all segments, so its journal is from an earlier copy of the directory.
            if !left.is_empty() && !clean_shutdown && !self.was_deleted(log, left[0])? {
                tracing::error!(partition = log, entries = left.len(), "journal entries do not fit into any log");
                unreplayed.extend(left.into_iter().map(|entry| (log.as_str(), entry)));
            }
        }
        sync_segments(&self.log_dir, segments)?;
        let reason = SetAsideReason::UnreplayedJournal;
        if !unreplayed.is_empty() {
            set_aside_bytes(&self.log_dir, FILE_NAMES[0], &format::encode(&unreplayed), reason)?;
        }
        for path in &contents.unreadable_files {
            if path.parent() == Some(&self.log_dir) {
                set_aside(path, reason)?;
            } else {
                set_aside_bytes(&self.log_dir, name_of(path), &fs::read(path).at(path)?, reason)?;
            }
        }
        Ok(unreplayed.is_empty())
    }

    /// Whether the entry's log has been renamed for deletion.
    fn was_deleted(&self, log: &str, entry: &Entry) -> Result<bool, StorageError> {
        let Ok(name) = log.parse().map(|name: PartitionName| name.shortened()) else { return Ok(false) };
        if is_log_of(&self.log_dir.join(log), entry)? {
            return Ok(false);
        }
        for found in fs::read_dir(&self.log_dir).at(&self.log_dir)? {
            let path = found.at(&self.log_dir)?.path();
            if parse_unique_name(name_of(&path), DELETE_SUFFIX).as_ref() == Some(&name) && is_log_of(&path, entry)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Writes a log's entries, and adds their segments to `segments`. Returns the entries that do not fit.
fn write_log<'a>(
    directory: &Path,
    entries: &'a [Entry],
    segments: &mut Vec<PathBuf>,
) -> Result<Vec<&'a Entry>, StorageError> {
    let mut left = Vec::new();
    for entries in entries.chunk_by(share_segment) {
        let target = if is_log_of(directory, &entries[0])? { Target::open(directory, &entries[0])? } else { None };
        let Some(mut target) = target else {
            left.extend(entries);
            continue;
        };
        for run in runs(entries) {
            if !target.write(run)? {
                left.extend(run);
            }
        }
        segments.push(target.path().to_owned());
    }
    Ok(left)
}

fn sync_segments(log_dir: &Path, segments: Vec<PathBuf>) -> Result<(), StorageError> {
    if !segments.is_empty() {
        tracing::info!(log_dir = %log_dir.display(), segments = segments.len(), "replayed the journal");
    }
    if !sync_together(log_dir, segments.len())? {
        for segment in segments {
            LazyFile::open_and_keep(segment)?.sync_data()?;
        }
    }
    Ok(())
}

fn explain_if_full(log_dir: &Path, error: &StorageError) {
    if matches!(error, StorageError::Full { .. }) {
        tracing::error!(
            log_dir = %log_dir.display(),
            "the disk is too full to restore records from the journal; free 128 MiB and start again. Do not delete \
             vltava-journal-0 or vltava-journal-1: they may hold the only copy of acknowledged records"
        );
    }
}
