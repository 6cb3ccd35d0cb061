//! Keeps the files that an imported log shares with Kafka's original from changing in place (see [`crate::import`]).
//!
//! A shared file is opened read-only, so a write that bypasses this module fails. [`LazyFile::write_all_at`] and
//! [`LazyFile::truncate`] first put a copy under its name. A log's active segment is never shared, so appends need none.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs::{self, File, FileExt as _};
use vltava_host::task::block_in_place;

use super::{LazyFile, hold};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::import_stage::keeps_originals;

const COPY_BYTES: u64 = 1 << 20;

/// Also returns whether the file is shared, and therefore read-only.
pub(super) fn open(path: &Path, create: bool) -> io::Result<(File, bool)> {
    let file = fs::OpenOptions::new().read(true).write(true).create(create).truncate(false).open(path)?;
    if !(fs::has_hard_link(&file.metadata()?) && path.ancestors().nth(2).is_some_and(keeps_originals)) {
        return Ok((file, false));
    }
    drop(file);
    Ok((fs::OpenOptions::new().read(true).open(path)?, true))
}

impl LazyFile {
    /// Writes the tail, and then these bytes.
    pub fn write_all_at(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        self.write_tail()?;
        self.unshared(u64::MAX)?.write_all_at(bytes, position).at_or_full(&self.path)
    }

    /// It is as of the last time that the file was opened.
    pub fn is_shared(&self) -> bool {
        self.descriptor.lock().is_shared
    }

    /// A writable descriptor. Of a shared file, it keeps at most `length` bytes. Only the log's owner may call it. If the
    /// disk is full, nothing has changed.
    pub fn unshared(&self, length: u64) -> Result<Arc<File>, StorageError> {
        let file = self.descriptor()?;
        if self.is_shared() { block_in_place(|| self.replace_with_copy(&file, length)) } else { Ok(file) }
    }

    fn replace_with_copy(&self, shared: &File, length: u64) -> Result<Arc<File>, StorageError> {
        let directory = self.path.parent().expect("the file is in a log's directory");
        let opened_directory = fs::Directory::open(directory).at(directory)?;
        let mut temporary = self.path.clone().into_os_string();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        let replaced = copy(shared, length, &temporary).and_then(|copy| {
            let mut descriptor = self.descriptor.lock();
            fs::rename(&temporary, &self.path)?;
            let copy = Arc::new(copy);
            let was_held = descriptor.held.is_some();
            descriptor.is_shared = false;
            hold(&mut descriptor, &copy, was_held);
            Ok(copy)
        });
        let copy = replaced.inspect_err(|_| drop(fs::remove_file(&temporary))).at_or_full(&self.path)?;
        opened_directory.sync().at(directory).map(|()| copy)
    }
}

fn copy(source: &File, length: u64, target: &Path) -> io::Result<File> {
    let copy = fs::OpenOptions::new().read(true).write(true).create(true).truncate(true).open(target)?;
    let length = length.min(source.metadata()?.len());
    let mut buffer = Vec::new();
    for position in (0..length).step_by(COPY_BYTES as usize) {
        buffer.resize(COPY_BYTES.min(length - position) as usize, 0);
        source.read_exact_at(&mut buffer, position)?;
        copy.write_all_at(&buffer, position)?;
    }
    copy.sync_data().map(|()| copy)
}
