//! One of a journal's two files. It is filled with zeros in advance, so that a commit overwrites allocated blocks and
//! its `fdatasync` writes no metadata.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use vltava_host::fs::{self, FileExt};
use vltava_host::random;
use vltava_types::Offset;

use super::format::{self, FIRST_ENTRY_POSITION};
use super::{Commit, JournalAppend};
use crate::StorageError;
use crate::error::AtPath;
use crate::lazy_file::LazyFile;

/// A file starts with the first size, and grows to the next each time commits fill it.
const SIZES: [u64; 3] = if cfg!(vltava_sim) { [2 << 10, 8 << 10, 32 << 10] } else { [1 << 20, 8 << 20, 64 << 20] };

/// A file grows only if the free space above the reserve is this many times its new size.
const FREE_SPACE_FACTOR: u64 = 32;

/// Zeros are synced in steps of this size, so that commits to the other file do not queue behind them.
const FILL_STEP_BYTES: u64 = 1 << 20;

/// The size of one write of zeros. Larger writes create large pages in the cache, which each commit would dirty.
const FILL_WRITE_BYTES: usize = 16 << 10;

/// The segments of one log that have live entries, by base offset.
type Segments = BTreeMap<Offset, Arc<LazyFile>>;

#[derive(Debug)]
pub(super) struct JournalFile {
    path: PathBuf,
    /// `None` while the file does not exist. Held over writes and syncs.
    writer: Mutex<Option<Writer>>,
    /// The file takes no commits until it is created or recycled. Changed only under the lock of `writer`.
    is_sealed: AtomicBool,
    /// The logs with live entries. Changed only under the lock of `writer`, and never held over I/O.
    logs: Mutex<BTreeMap<Arc<str>, Segments>>,
}

#[derive(Debug)]
struct Writer {
    file: Arc<LazyFile>,
    salt: u64,
    /// Invariant: `position + reserved_bytes <= size`.
    position: u64,
    /// Space for a cancel entry of each log, so that a full file or disk never prevents a deletion.
    reserved_bytes: u64,
    size: u64,
    has_overflowed: bool,
}

impl JournalFile {
    pub fn new(path: PathBuf) -> Self {
        Self { path, writer: Mutex::default(), is_sealed: AtomicBool::new(true), logs: Mutex::default() }
    }

    pub fn takes_commits(&self) -> bool {
        !self.is_sealed.load(Ordering::Acquire)
    }

    pub fn holds(&self, log: &str) -> bool {
        self.logs.lock().contains_key(log)
    }

    /// Writes and syncs all appends, or none. Seals the file if they do not fit.
    pub fn commit(&self, appends: &[&JournalAppend], is_current: impl Fn() -> bool) -> Result<Commit, StorageError> {
        // Checked before taking the lock, which may be held for a long time while a sealed file is recycled.
        if !self.takes_commits() {
            return Ok(Commit::NoSpace);
        }
        let mut writer = self.writer.lock();
        let Some(writer) = writer.as_mut().filter(|_| self.takes_commits()) else { return Ok(Commit::NoSpace) };
        let chunks = appends.iter().flat_map(|append| &append.chunks);
        let mut entries =
            Vec::with_capacity(chunks.map(|chunk| chunk.bytes.len()).sum::<usize>() + 128 * appends.len());
        appends.iter().for_each(|append| format::put_append(&mut entries, writer.salt, append));
        {
            // Under this lock, a concurrent release has either made the appends stale already, or will find their log
            // in `logs`.
            let mut logs = self.logs.lock();
            if !is_current() {
                return Ok(Commit::Stale);
            }
            let new_logs = appends.iter().filter(|append| !logs.contains_key(&append.log));
            let reserved_bytes =
                writer.reserved_bytes + new_logs.map(|new| format::cancel_bytes(&new.log)).sum::<u64>();
            if writer.position + entries.len() as u64 + reserved_bytes > writer.size {
                writer.has_overflowed = true;
                self.is_sealed.store(true, Ordering::Release);
                return Ok(Commit::NoSpace);
            }
            writer.reserved_bytes = reserved_bytes;
            for append in appends {
                let segments = logs.entry(Arc::clone(&append.log)).or_default();
                segments.entry(append.segment_base_offset).or_insert_with(|| Arc::clone(&append.segment));
            }
        }
        let written = writer.write_at(&entries, writer.position);
        // Advance after a failure too: some entries may have been written, and a cancel entry must come after them.
        writer.position += entries.len() as u64;
        match written {
            Ok(()) => writer.file.sync_data().map(|()| Commit::Durable),
            // A copy-on-write file system needs space for an overwrite.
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
        for segment in segments.values() {
            segment.sync_data()?;
        }
        let mut writer = self.writer.lock();
        // The file may have been recycled meanwhile.
        let Some(writer) = writer.as_mut().filter(|_| self.holds(log)) else { return Ok(()) };
        let mut cancel = Vec::new();
        format::put_cancel(&mut cancel, writer.salt, log);
        writer.write_at(&cancel, writer.position)?;
        writer.file.sync_data()?;
        writer.position += cancel.len() as u64;
        writer.reserved_bytes -= cancel.len() as u64;
        self.logs.lock().remove(log);
        Ok(())
    }

    /// Seals the file if it has entries. Returns whether it has.
    pub fn seal_unless_empty(&self) -> bool {
        let writer = self.writer.lock();
        let has_entries = writer.as_ref().is_some_and(|writer| writer.position > FIRST_ENTRY_POSITION as u64);
        self.is_sealed.fetch_or(has_entries, Ordering::AcqRel);
        has_entries
    }

    /// Seals the file, and returns the segments that have live entries.
    pub fn seal(&self) -> Vec<Arc<LazyFile>> {
        let _writer = self.writer.lock();
        self.is_sealed.store(true, Ordering::Release);
        self.logs.lock().values().flat_map(Segments::values).cloned().collect()
    }

    /// The segments to sync before [`JournalFile::recycle`], each with its log.
    pub fn segments_if_sealed(&self) -> Option<Vec<(Arc<str>, Arc<LazyFile>)>> {
        if self.takes_commits() {
            return None;
        }
        let logs = self.logs.lock();
        let segments = logs.iter().flat_map(|(log, segments)| segments.values().map(move |file| (log, file)));
        Some(segments.map(|(log, file)| (Arc::clone(log), Arc::clone(file))).collect())
    }

    /// Empties or creates the file, and opens it for commits. It must be sealed, and its segments synced.
    pub fn recycle(&self, log_dir: &Path, reserve_bytes: u64) -> Result<(), StorageError> {
        let has_space_for = |size: &u64| {
            let available_bytes = fs::space(log_dir).map_or(0, |space| space.available_bytes);
            size * FREE_SPACE_FACTOR <= available_bytes.saturating_sub(reserve_bytes)
        };
        let mut writer = match self.empty()? {
            Some(writer) => writer,
            None if has_space_for(&SIZES[0]) => Writer::create(&self.path, log_dir).inspect_err(|_| {
                // If the removal fails, the file holds no entry, and the next start removes it.
                let _ = fs::remove_file(&self.path);
            })?,
            None => return Err(StorageError::Full { path: self.path.clone() }),
        };
        let next_size = SIZES.into_iter().find(|size| *size > writer.size);
        if std::mem::take(&mut writer.has_overflowed)
            && let Some(size) = next_size.filter(has_space_for)
        {
            match writer.grow_to(size) {
                Err(error) if error.is_full() => writer.file.handle()?.set_len(writer.size).at(&self.path)?,
                grown => grown?,
            }
        }
        let mut slot = self.writer.lock();
        *slot = Some(writer);
        self.is_sealed.store(false, Ordering::Release);
        Ok(())
    }

    /// Durably invalidates all entries, and takes the writer out of its lock. A sealed file without entries has no
    /// other user.
    fn empty(&self) -> Result<Option<Writer>, StorageError> {
        let mut slot = self.writer.lock();
        if let Some(writer) = slot.as_mut() {
            writer.write_new_header()?;
            self.logs.lock().clear();
        }
        Ok(slot.take())
    }

    /// Deletes the file. It must be sealed, and its segments synced.
    pub fn remove(&self) -> Result<(), StorageError> {
        let mut writer = self.writer.lock();
        if writer.is_some() {
            fs::remove_if_present(&self.path).at(&self.path)?;
            *writer = None;
            self.logs.lock().clear();
        }
        Ok(())
    }
}

impl Writer {
    fn create(path: &Path, log_dir: &Path) -> Result<Self, StorageError> {
        let (file, _) = LazyFile::create_or_open(path.to_owned())?;
        file.keep_open()?;
        let file = Arc::new(file);
        let mut writer = Self { file, salt: 0, position: 0, reserved_bytes: 0, size: 0, has_overflowed: false };
        writer.grow_to(SIZES[0])?;
        writer.write_new_header()?;
        fs::sync_dir(log_dir).at(log_dir)?;
        Ok(writer)
    }

    fn write_new_header(&mut self) -> Result<(), StorageError> {
        // Never zero, so that unused space does not match the salt.
        let salt = random::u64() | 1;
        self.write_at(&format::header(salt), 0)?;
        self.file.sync_data()?;
        (self.salt, self.position, self.reserved_bytes) = (salt, FIRST_ENTRY_POSITION as u64, 0);
        Ok(())
    }

    fn grow_to(&mut self, size: u64) -> Result<(), StorageError> {
        let zeros = vec![0; FILL_WRITE_BYTES];
        let mut position = self.size;
        while position < size {
            let length = FILL_WRITE_BYTES.min(usize::try_from(size - position).unwrap_or(usize::MAX));
            self.write_at(&zeros[..length], position)?;
            position += length as u64;
            if position == size || position.is_multiple_of(FILL_STEP_BYTES) {
                self.file.sync_data()?;
            }
        }
        self.size = size;
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        self.file.handle()?.write_all_at(bytes, position).at_or_full(self.file.path())
    }
}
