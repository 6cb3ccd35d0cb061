//! Writes the entries of a journal back to their segments, and sets aside those that have no place there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use parking_lot::Mutex;
use vltava_host::{fs, thread};
use vltava_types::{Offset, TopicId};

use super::contents::{JournalContents, is_log_of, runs};
use super::format::Entry;
use super::merge::{Part, for_each_part, for_each_window};
use super::target::Target;
use super::unreplayed::{Unreplayed, keep_file};
use super::{FILE_NAMES, Journal, live_files, mount, sync_together, volume};
use crate::error::{AtPath, ignore_if_full};
use crate::file::names::{DELETE_SUFFIX, name_of, parse_unique_name};
use crate::file::remove_if_present;
use crate::file::tail::RESERVE_FILE;
use crate::{OffsetCheckpoint, PartitionName, StorageError};

impl Journal {
    /// Restores all journaled bytes to their segments, durably, and removes the journal. The caller must sync the log
    /// directory before any segment changes. If any log may be missing acknowledged records, calls `on_damage` before
    /// the evidence is removed.
    pub(crate) fn replay(
        &self,
        threads: usize,
        clean_shutdown: bool,
        log_starts: &OffsetCheckpoint,
        on_damage: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let log_dir = &self.log_dir;
        let contents = JournalContents::read_with(log_dir, self.journal_dir())?;
        // Its space is for the appends that the segments lack.
        remove_if_present(&log_dir.join(RESERVE_FILE))?;
        let is_complete = self
            .restore(&contents, threads, clean_shutdown, log_starts)
            .inspect_err(|error| explain_if_full(log_dir, &contents, error))?;
        for path in &contents.corrupt_files {
            tracing::warn!(path = %path.display(), "part of the journal is torn, corrupt or missing");
        }
        if let Some(path) = contents.lost_files.first() {
            tracing::error!(
                path = %path.display(),
                "the journal is missing or outdated; partitions without an intact replica may have lost their last records"
            );
        }
        if !is_complete || !contents.corrupt_files.is_empty() {
            on_damage()?;
        }
        for file in contents.files.iter().filter(|file| file.is_unreadable) {
            keep_file(log_dir, &file.path)?;
        }
        live_files::clear(log_dir)?;
        contents.files.iter().for_each(|file| volume::remove_replayed(&file.path, log_dir));
        FILE_NAMES.iter().try_for_each(|name| remove_if_present(&log_dir.join(name)))?;
        self.remove_leftovers();
        if let Some(volume) = self.volume.get() {
            ignore_if_full(mount::record(log_dir, &volume.root))?;
        } else {
            mount::forget(log_dir);
        }
        Ok(())
    }

    /// A crash can leave a file that has no link yet. If the setting has changed, no later start would find it.
    fn remove_leftovers(&self) {
        let Some(owner) = self.owner.get() else { return };
        let last = mount::read(&self.log_dir).map(|(path, _)| path);
        for root in BTreeSet::from_iter(last.as_deref().into_iter().chain(self.journal_dir())) {
            volume::remove_leftovers(root, &self.log_dir, *owner, self.volume.get());
        }
    }

    /// Replays the entries of logs that are now in one of `others`, before any directory loads. `on_found` gets the
    /// index of such a directory. [`Journal::replay`] sets aside what this has not restored.
    pub(crate) fn replay_into(&self, others: &[&Path], on_found: impl Fn(usize)) -> Result<(), StorageError> {
        let files = JournalContents::read_with(&self.log_dir, self.journal_dir())?.files;
        let mut moved = vec![BTreeSet::new(); others.len()];
        for (log, summary) in files.iter().flat_map(|file| &file.logs) {
            if !is_log_of(&self.log_dir.join(log), summary.topic_id)? {
                for (other, moved) in others.iter().zip(&mut moved) {
                    moved.extend(is_log_of(&other.join(log), summary.topic_id)?.then(|| log.clone()));
                }
            }
        }
        for (index, moved) in moved.iter().enumerate().filter(|(_, moved)| !moved.is_empty()) {
            on_found(index);
            let segments = Segments::new(others[index]);
            let mut restored = moved.clone();
            for_each_part(&files, |log, entries| {
                if moved.contains(log) && !segments.write(log, entries)?.is_empty() {
                    restored.remove(log);
                }
                Ok(())
            })?;
            segments.sync()?;
            self.replayed_elsewhere.lock().extend(restored);
        }
        Ok(())
    }

    /// Returns whether every entry was written, or is known to be obsolete.
    fn restore(
        &self,
        contents: &JournalContents,
        threads: usize,
        clean_shutdown: bool,
        log_starts: &OffsetCheckpoint,
    ) -> Result<bool, StorageError> {
        let replayed_elsewhere = std::mem::take(&mut *self.replayed_elsewhere.lock());
        let segments = Segments::new(&self.log_dir);
        let mut unreplayed = Unreplayed::new(&self.log_dir);
        // The number of each log's entries that are set aside. `None` for a deleted log.
        let mut misfits: BTreeMap<String, Option<usize>> = BTreeMap::new();
        let mut set_aside = |log: &str, mut left: Vec<&Entry>| {
            // A deletion on a full disk cannot cancel its entries.
            let log_start_offset = || log.parse().ok().and_then(|name| log_starts.get(&name)).unwrap_or_default();
            left.retain(|entry| log_start_offset() < entry.offsets.end);
            // A clean shutdown has synced all segments, so its journal is from an earlier copy of the directory.
            if left.is_empty() || clean_shutdown {
                return Ok(());
            }
            if !misfits.contains_key(log) {
                misfits.insert(log.to_owned(), (!self.was_deleted(log, left[0].topic_id)?).then_some(0));
            }
            let Some(Some(count)) = misfits.get_mut(log) else { return Ok(()) };
            *count += left.len();
            left.into_iter().try_for_each(|entry| unreplayed.push(log, entry))
        };
        for_each_window(&contents.files, |mut parts| {
            parts.retain(|(log, _)| !replayed_elsewhere.contains(log));
            let left = segments.write_parts(&parts, threads)?;
            parts.iter().zip(left).try_for_each(|((log, _), left)| set_aside(log, left))
        })?;
        misfits.retain(|_, count| count.is_some());
        for (partition, entries) in &misfits {
            tracing::error!(partition, entries, "journal entries do not fit into any log");
        }
        segments.sync()?;
        unreplayed.keep_as(FILE_NAMES[0])?;
        Ok(misfits.is_empty())
    }

    /// Whether the log has been renamed for deletion.
    fn was_deleted(&self, log: &str, topic_id: TopicId) -> Result<bool, StorageError> {
        let Ok(name) = log.parse().map(|name: PartitionName| name.shortened()) else { return Ok(false) };
        if is_log_of(&self.log_dir.join(log), topic_id)? {
            return Ok(false);
        }
        for found in fs::read_dir(&self.log_dir).at(&self.log_dir)? {
            let path = found.at(&self.log_dir)?.path();
            if parse_unique_name(name_of(&path), DELETE_SUFFIX).as_ref() == Some(&name) && is_log_of(&path, topic_id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The segments of one log directory that a replay writes to.
struct Segments<'a> {
    log_dir: &'a Path,
    /// By log, topic id and base offset. `None` for one that does not exist. A thread takes out the one that it writes to.
    targets: Mutex<BTreeMap<TargetKey, Option<Target>>>,
}

type TargetKey = (String, TopicId, Offset);

impl<'a> Segments<'a> {
    const fn new(log_dir: &'a Path) -> Self {
        Self { log_dir, targets: Mutex::new(BTreeMap::new()) }
    }

    /// [`Segments::write`] for parts of different logs, on several threads. The results are in their order.
    fn write_parts<'e>(&self, parts: &'e [Part], threads: usize) -> Result<Vec<Vec<&'e Entry>>, StorageError> {
        let mut left = vec![Vec::new(); parts.len()];
        let write = |((log, entries), left): (&'e Part, &mut Vec<&'e Entry>)| {
            *left = self.write(log, entries)?;
            Ok(())
        };
        thread::try_for_each(threads, parts.iter().zip(&mut left), write, || {}).map(|()| left)
    }

    /// Writes the next entries of a log, and returns those that do not fit.
    fn write<'e>(&self, log: &str, entries: &'e [Entry]) -> Result<Vec<&'e Entry>, StorageError> {
        let mut left = Vec::new();
        for run in runs(entries) {
            if !self.write_run(log, run)? {
                left.extend(run);
            }
        }
        Ok(left)
    }

    /// Returns whether the entries fit.
    fn write_run(&self, log: &str, run: &[Entry]) -> Result<bool, StorageError> {
        let key = (log.to_owned(), run[0].topic_id, run[0].segment_base_offset);
        let known = self.targets.lock().remove(&key);
        let mut target = known.map_or_else(|| self.open(log, &run[0]), Ok)?;
        let fits = target.as_mut().map_or(Ok(false), |target| target.write(run))?;
        self.targets.lock().insert(key, target);
        Ok(fits)
    }

    fn open(&self, log: &str, first: &Entry) -> Result<Option<Target>, StorageError> {
        let directory = self.log_dir.join(log);
        if is_log_of(&directory, first.topic_id)? { Target::open(&directory, first) } else { Ok(None) }
    }

    fn sync(self) -> Result<(), StorageError> {
        let targets: Vec<_> = self.targets.into_inner().into_values().flatten().collect();
        if !targets.is_empty() {
            tracing::info!(log_dir = %self.log_dir.display(), segments = targets.len(), "replayed the journal");
        }
        sync_together(self.log_dir, &Vec::from_iter(targets.into_iter().map(|target| target.file)), &|| {})
    }
}

fn explain_if_full(log_dir: &Path, contents: &JournalContents, error: &StorageError) {
    if matches!(error, StorageError::Full { .. }) {
        let mib =
            contents.files.iter().map(|file| file.end.position).sum::<u64>().div_ceil(1 << 20).next_multiple_of(128);
        tracing::error!(
            log_dir = %log_dir.display(),
            "the disk is too full to restore records from the journal; free {mib} MiB and start again. Do not delete \
             vltava-journal-0 or vltava-journal-1: they may hold the only copy of acknowledged records"
        );
    }
}
