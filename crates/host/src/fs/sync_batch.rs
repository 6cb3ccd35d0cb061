//! Syncs many files: start all their writes, and then sync each, on several threads.
//!
//! `syncfs` is no substitute. It waits for the writes of all other processes, without a sign of progress. On FUSE it
//! succeeds without reaching the disk.
//!
//! On macOS, `fsync` only moves a file's data to the drive. [`File::sync_all`] and [`File::sync_data`] therefore use
//! `F_FULLFSYNC`, which takes milliseconds because it flushes the drive's whole cache. That flush also makes every
//! earlier `fsync` on the device durable. On Linux, each `fsync` includes a flush.

use std::io;
use std::path::Path;

use super::{Directory, File, OpenOptions, file_id, max_open_files, start_writeback};
use crate::thread;

/// Syncs that wait at the same time share the file system's commits and the drive's flushes.
const SYNC_THREADS: usize = 32;

/// A low limit on open files allows fewer threads, because each opens a few.
const OPEN_FILES_PER_THREAD: usize = 32;

/// Starts to write a file to the disk. Files that are started together share the file system's commit of their metadata.
/// Only a hint: the sync reports any error. It waits while the disk's queue is full, and calls `on_progress` in between.
pub fn start_sync(path: &Path, on_progress: impl Fn()) {
    const STEP_BYTES: usize = 8 << 20;
    let Some(metadata) = super::metadata(path).ok().filter(|metadata| metadata.is_file()) else { return };
    let Ok(file) = OpenOptions::new().read(true).open(path) else { return };
    for position in (0..metadata.len()).step_by(STEP_BYTES) {
        start_writeback(&file, position, STEP_BYTES as u64);
        on_progress();
    }
}

/// [`thread::try_for_each`], with the number of threads that suits syncs.
pub fn sync_concurrently<T, E: Send>(
    items: impl ExactSizeIterator<Item = T> + Send,
    sync: impl Fn(T) -> Result<(), E> + Sync,
    on_progress: impl Fn(),
) -> Result<(), E> {
    thread::try_for_each(SYNC_THREADS.min(max_open_files() / OPEN_FILES_PER_THREAD), items, sync, on_progress)
}

/// Files and directories that are all durable once [`SyncBatch::finish`] returns. A crash before that may keep any of
/// their changes, in any order.
#[derive(Debug)]
#[must_use = "nothing is durable before `finish`"]
pub struct SyncBatch<'a> {
    directory: &'a Directory,
    device: Option<u64>,
}

impl<'a> SyncBatch<'a> {
    /// Whether a batch needs fewer flushes of the drive than separate syncs do.
    pub const SAVES_FLUSHES: bool = cfg!(all(not(vltava_sim), any(not(target_os = "linux"), feature = "portable")));

    /// Starts a batch for the device that holds `directory`. A file on another device costs a flush of its own.
    pub fn new(directory: &'a Directory) -> io::Result<Self> {
        #[cfg(not(vltava_sim))]
        let device = device_of(&directory.file)?;
        #[cfg(vltava_sim)]
        let device = None;
        Ok(Self { directory, device })
    }

    /// Writes a file's data and metadata to the drive. An error counts as a failed sync. The file need not stay open.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn add(&self, file: &File) -> io::Result<()> {
        if device_of(file)? == self.device { drive::write(file) } else { drive::write_and_flush(file) }
    }

    /// Opens a file or a directory, and adds it. A directory stands for its entries, not for their contents.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn add_path(&self, path: &Path) -> io::Result<()> {
        #[cfg(vltava_sim)]
        if super::metadata(path)?.is_dir() {
            return super::sync_dir(path);
        }
        self.add(&OpenOptions::new().read(true).open(path)?)
    }

    /// Adds a file, or a directory with everything below it.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn add_tree(&self, path: &Path) -> io::Result<()> {
        if super::metadata(path)?.is_dir() {
            for entry in super::read_dir(path)? {
                self.add_tree(&entry?.path())?;
            }
        }
        self.add_path(path)
    }

    /// Syncs the batch's own directory, and flushes the drive. Needs no new file descriptor.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn finish(self) -> io::Result<()> {
        #[cfg(not(vltava_sim))]
        return drive::write_and_flush(&self.directory.file);
        #[cfg(vltava_sim)]
        return self.directory.sync();
    }
}

fn device_of(file: &File) -> io::Result<Option<u64>> {
    Ok(file_id(&file.metadata()?).map(|(device, _)| device))
}

/// The two kinds of sync. Only a power cut tells them apart, so the tests record them.
mod drive {
    use super::{File, io};

    #[cfg_attr(vltava_sim, track_caller)]
    pub fn write(file: &File) -> io::Result<()> {
        #[cfg(all(test, not(vltava_sim)))]
        super::tests::record("write", file);
        #[cfg(not(vltava_sim))]
        return crate::os::write_to_drive(file);
        #[cfg(vltava_sim)]
        return file.sync_all();
    }

    #[cfg_attr(vltava_sim, track_caller)]
    pub fn write_and_flush(file: &File) -> io::Result<()> {
        #[cfg(all(test, not(vltava_sim)))]
        super::tests::record("flush", file);
        file.sync_all()
    }
}

#[cfg(test)]
#[cfg(not(vltava_sim))]
mod tests {
    use std::cell::RefCell;
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::fs;

    thread_local! {
        /// The kind and the inode of each sync.
        static SYNCS: RefCell<Vec<(&'static str, u64)>> = RefCell::default();
    }

    pub(super) fn record(kind: &'static str, file: &File) {
        SYNCS.with_borrow_mut(|syncs| syncs.push((kind, file.metadata().unwrap().ino())));
    }

    fn check(prepare: impl FnOnce(&mut SyncBatch<'_>), expected: [(&str, &str); 3]) {
        let root = tempfile::tempdir().unwrap();
        let path = |name| root.path().join(name);
        fs::create_dir(path("log")).unwrap();
        fs::write(path("log/segment"), b"record").unwrap();
        let directory = Directory::open(root.path()).unwrap();
        let mut batch = SyncBatch::new(&directory).unwrap();
        prepare(&mut batch);
        batch.add_tree(&path("log")).unwrap();
        batch.finish().unwrap();
        assert_eq!(SYNCS.take(), expected.map(|(kind, name)| (kind, fs::metadata(path(name)).unwrap().ino())));
    }

    #[test]
    fn one_flush_follows_all_writes() {
        check(|_| {}, [("write", "log/segment"), ("write", "log"), ("flush", ".")]);
    }

    #[test]
    fn files_on_another_device_get_their_own_flushes() {
        check(
            |batch| batch.device = batch.device.map(|device| device + 1),
            [("flush", "log/segment"), ("flush", "log"), ("flush", ".")],
        );
    }
}
