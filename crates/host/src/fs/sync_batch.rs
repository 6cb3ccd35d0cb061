//! Syncs many files with one flush of the drive's cache.
//!
//! On macOS, `fsync` only moves a file's data to the drive. [`File::sync_all`] and [`File::sync_data`] therefore use
//! `F_FULLFSYNC`, which takes milliseconds because it flushes the drive's whole cache. That flush also makes every
//! earlier `fsync` on the device durable. On Linux, each `fsync` includes a flush.

use std::io;
use std::path::Path;

use super::{Directory, File, OpenOptions, file_id};

/// Files and directories that are all durable once [`SyncBatch::finish`] returns. A crash before that may keep any of
/// their changes, in any order. Unlike [`super::sync_file_system`], it does not write other files.
#[derive(Debug)]
#[must_use = "nothing is durable before `finish`"]
pub struct SyncBatch<'a> {
    directory: &'a Directory,
    device: Option<u64>,
}

impl<'a> SyncBatch<'a> {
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
