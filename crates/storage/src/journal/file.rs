//! One of a journal's two files: which logs have entries in it, and whether it takes commits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::fs;
use vltava_types::Offset;

use super::format::{self, End, FIRST_ENTRY_POSITION};
use super::size::{self, BASE_BYTES, Space};
use super::volume::Volume;
use super::writer::Writer;
use super::{Commit, JournalAppend, live_files};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::pacer::REMOVAL_STEP_BYTES;

/// The segments of one log that have live entries, by base offset. `None` for one that needs no further sync.
type Segments = BTreeMap<Offset, Option<Arc<LazyFile>>>;

#[derive(Debug)]
pub(super) struct JournalFile {
    path: PathBuf,
    /// `None` while the file does not exist. Held over blocking writes and syncs.
    open: Mutex<Option<OpenFile>>,
    /// The file takes no commits until it is created or recycled. Changed only under the lock of `open`.
    is_sealed: AtomicBool,
    /// How much of the file's limit its entries take.
    used_percent: AtomicU8,
    /// The file's size, for readers that must not wait for a write.
    size: AtomicU64,
    /// The logs with live entries. Changed only under the lock of `open`, and never held over I/O.
    logs: Mutex<BTreeMap<Arc<str>, Segments>>,
}

/// Invariant: `writer.position + reserved_bytes <= writer.size <= max_size`.
#[derive(Debug)]
struct OpenFile {
    writer: Writer,
    /// Space for a cancel entry of each log, so that a full file or disk never prevents a deletion.
    reserved_bytes: u64,
    max_size: u64,
    /// When it was last recycled with entries that needed its size.
    last_needed: Instant,
    /// Whether [`live_files`] has the salt. It may lag by only one recycling.
    is_recorded: bool,
}

impl JournalFile {
    pub fn new(path: PathBuf) -> Self {
        let is_sealed = AtomicBool::new(true);
        Self {
            path,
            open: Mutex::default(),
            is_sealed,
            used_percent: AtomicU8::new(0),
            size: AtomicU64::new(0),
            logs: Mutex::default(),
        }
    }

    pub fn takes_commits(&self) -> bool {
        !self.is_sealed.load(Ordering::Acquire)
    }

    /// Whether the file takes commits, and is less full than this.
    pub fn has_room_below(&self, percent: u8) -> bool {
        self.takes_commits() && self.used_percent.load(Ordering::Relaxed) < percent
    }

    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    pub fn is_large(&self) -> bool {
        BASE_BYTES < self.size()
    }

    pub fn log_count(&self) -> usize {
        self.logs.lock().len()
    }

    pub fn holds(&self, log: &str) -> bool {
        self.logs.lock().contains_key(log)
    }

    /// Makes all appends durable, or none. Seals the file if they do not fit. `releases` is the journal's count.
    pub fn commit(&self, appends: &[impl AsRef<JournalAppend>], releases: &AtomicU64) -> Result<Commit, StorageError> {
        // Checked before taking the lock, which may be held for a long time while a sealed file is recycled.
        if !self.takes_commits() {
            return Ok(Commit::NoSpace);
        }
        let mut open = self.open.lock();
        let Some(open) = open.as_mut().filter(|_| self.takes_commits()) else { return Ok(Commit::NoSpace) };
        let needed_size = open.size_for(appends);
        let limit = size::limit(self.log_count(), open.max_size);
        if limit < needed_size {
            return self.outcome_of(Err(self.full()));
        }
        let grown = open.writer.grow_to(needed_size);
        self.size.store(open.writer.size, Ordering::Relaxed);
        if grown.is_err() {
            return self.outcome_of(grown);
        }
        if !self.track(open, appends, releases) {
            return Ok(Commit::Stale);
        }
        self.used_percent.store((needed_size * 100 / limit) as u8, Ordering::Relaxed);
        self.outcome_of(open.writer.append(appends))
    }

    /// Records the logs of the appends. Returns false if they are stale.
    fn track(&self, open: &mut OpenFile, appends: &[impl AsRef<JournalAppend>], releases: &AtomicU64) -> bool {
        // Under this lock, a concurrent release has either made the appends stale already, or will find their log in
        // `logs`.
        let mut logs = self.logs.lock();
        let releases = releases.load(Ordering::SeqCst);
        if appends.iter().map(AsRef::as_ref).any(|append| append.releases_seen != releases) {
            return false;
        }
        for append in appends.iter().map(AsRef::as_ref) {
            let segments = logs.entry(Arc::clone(&append.log)).or_insert_with(|| {
                open.reserved_bytes += format::cancel_bytes(&append.log);
                Segments::new()
            });
            let segment = &append.segment;
            segments.entry(segment.base_offset).or_default().get_or_insert_with(|| Arc::clone(segment.file()));
        }
        true
    }

    /// Seals the file if a write lacked space. On a copy-on-write file system, even an overwrite needs some.
    fn outcome_of(&self, written: Result<(), StorageError>) -> Result<Commit, StorageError> {
        match written {
            Ok(()) => Ok(Commit::Durable),
            Err(error) if error.is_full() => {
                self.is_sealed.store(true, Ordering::Release);
                Ok(Commit::NoSpace)
            }
            Err(error) => Err(error),
        }
    }

    /// Syncs the log's segments and cancels its entries, if any is for a segment that begins at `last_base_offset` or
    /// earlier.
    pub fn release(&self, log: &str, last_base_offset: Offset) -> Result<(), StorageError> {
        let segments = self.logs.lock().get(log).cloned().unwrap_or_default();
        if segments.range(..=last_base_offset).next().is_none() {
            return Ok(());
        }
        for segment in segments.values().flatten() {
            segment.sync_data()?;
        }
        let mut open = self.open.lock();
        // The file may have been recycled meanwhile.
        let Some(open) = open.as_mut().filter(|_| self.holds(log)) else { return Ok(()) };
        open.writer.cancel(log)?;
        open.reserved_bytes -= format::cancel_bytes(log);
        self.logs.lock().remove(log);
        Ok(())
    }

    /// Syncs one segment and stops tracking it. Its entries stay live.
    pub fn forget_segment(&self, log: &str, base_offset: Offset) -> Result<(), StorageError> {
        let segment = self.logs.lock().get(log).and_then(|segments| segments.get(&base_offset)?.clone());
        let Some(segment) = segment else { return Ok(()) };
        segment.sync_data()?;
        let _open = self.open.lock();
        // The key stays, so that a later release still cancels the entries.
        if let Some(tracked) = self.logs.lock().get_mut(log).and_then(|segments| segments.get_mut(&base_offset)) {
            *tracked = None;
        }
        Ok(())
    }

    /// Stops tracking all segments of a log, without a sync. Its entries stay live.
    pub fn forget_log(&self, log: &str) {
        let _open = self.open.lock();
        self.logs.lock().get_mut(log).into_iter().flat_map(Segments::values_mut).for_each(|segment| *segment = None);
    }

    /// Seals the file if it has entries. Returns whether it has.
    pub fn seal_unless_empty(&self) -> bool {
        let open = self.open.lock();
        let has_entries = open.as_ref().is_some_and(|open| open.writer.position > FIRST_ENTRY_POSITION as u64);
        self.is_sealed.fetch_or(has_entries, Ordering::AcqRel);
        has_entries
    }

    pub fn is_oversized(&self, space: Space) -> bool {
        let unneeded_for = |open: &OpenFile| open.unneeded_since().map(|since| since.elapsed());
        self.open.lock().as_ref().is_some_and(|open| space.is_oversized(open.writer.size, unneeded_for(open)))
    }

    /// Frees a part of the space that is beyond both the entries and [`BASE_BYTES`]. Returns whether there was any.
    pub fn shrink(&self, space: Space) -> Result<bool, StorageError> {
        let mut open = self.open.lock();
        let Some(open) = open.as_mut() else { return Ok(false) };
        let min_size = BASE_BYTES.max(size::grown(open.writer.position + open.reserved_bytes));
        if open.writer.size <= min_size {
            return Ok(false);
        }
        open.writer.shrink_to(min_size.max(open.writer.size.saturating_sub(REMOVAL_STEP_BYTES)))?;
        open.max_size = open.writer.size.max(space.max_file_bytes());
        self.size.store(open.writer.size, Ordering::Relaxed);
        Ok(true)
    }

    /// Seals the file, and returns the segments that have live entries.
    pub fn seal(&self) -> Vec<Arc<LazyFile>> {
        let _open = self.open.lock();
        self.is_sealed.store(true, Ordering::Release);
        self.logs.lock().values().flat_map(Segments::values).flatten().cloned().collect()
    }

    /// The segments to sync before [`JournalFile::recycle`], each with its log.
    pub fn segments_if_sealed(&self) -> Option<Vec<(Arc<str>, Arc<LazyFile>)>> {
        if self.takes_commits() {
            return None;
        }
        let logs = self.logs.lock();
        let segments = logs.iter().flat_map(|(log, segments)| segments.values().flatten().map(move |file| (log, file)));
        Some(segments.map(|(log, file)| (Arc::clone(log), Arc::clone(file))).collect())
    }

    /// Empties or creates the file, and opens it for commits. It must be sealed, and its segments synced.
    pub fn recycle(
        &self,
        log_dir: &Path,
        volume: Option<&Volume>,
        index: usize,
        space: Space,
    ) -> Result<(), StorageError> {
        let max_size = space.max_file_bytes();
        let mut open = self.open.lock();
        let last_needed = open.as_ref().and_then(OpenFile::unneeded_since).unwrap_or_else(Instant::now);
        if let Some(open) = open.as_mut().filter(|open| open.is_recorded) {
            open.writer.write_new_header()?;
            self.logs.lock().clear();
        }
        let writer = match open.take() {
            Some(open) => open.writer,
            None if max_size == 0 => {
                return Err(volume.map_or_else(|| self.full(), |it| StorageError::Full { path: it.directory.clone() }));
            }
            None => self.create(log_dir, volume).inspect_err(|_| {
                // If the removal fails, the file holds no entry, and the next start removes it.
                let _ = fs::remove_file(&self.path);
            })?,
        };
        let max_size = max_size.max(writer.size);
        let open = open.insert(OpenFile { max_size, last_needed, writer, reserved_bytes: 0, is_recorded: false });
        live_files::record(log_dir, index, open.writer.salt)?;
        open.is_recorded = true;
        self.size.store(open.writer.size, Ordering::Relaxed);
        self.used_percent.store(0, Ordering::Relaxed);
        self.is_sealed.store(false, Ordering::Release);
        Ok(())
    }

    fn create(&self, log_dir: &Path, volume: Option<&Volume>) -> Result<Writer, StorageError> {
        match volume {
            Some(volume) => volume.create(&self.path, log_dir),
            None => Writer::create(&self.path, log_dir),
        }
    }

    /// The end of the entries. It waits for a commit in flight.
    pub fn end(&self) -> End {
        self.open
            .lock()
            .as_ref()
            .map_or(End::default(), |open| End { salt: open.writer.salt, position: open.writer.written })
    }

    /// Deletes the file, or its link. It must be sealed, and its segments synced.
    pub fn remove(&self) -> Result<(), StorageError> {
        let mut open = self.open.lock();
        if open.is_some() {
            fs::remove_if_present(&self.path).at(&self.path)?;
            *open = None;
            self.logs.lock().clear();
        }
        Ok(())
    }

    fn full(&self) -> StorageError {
        StorageError::Full { path: self.path.clone() }
    }
}

impl OpenFile {
    /// `None` while its entries need its size.
    fn unneeded_since(&self) -> Option<Instant> {
        (!size::is_needed(self.writer.size, self.writer.position + self.reserved_bytes)).then_some(self.last_needed)
    }

    /// The size that the file needs for these appends, if all their logs are new to it.
    fn size_for(&self, appends: &[impl AsRef<JournalAppend>]) -> u64 {
        let bytes = |append: &JournalAppend| format::append_bytes(append) + format::cancel_bytes(&append.log);
        self.writer.position + self.reserved_bytes + appends.iter().map(AsRef::as_ref).map(bytes).sum::<u64>()
    }
}
