//! Reads, writes and truncates a file together with its tail.

use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::MutexGuard;
use vltava_host::fs::{self, File};
use vltava_host::task::block_in_place;

use super::{Existence, LazyFile};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::tail::Tail;

/// Reads a file as if its tail were written.
pub(crate) struct FileReader<'a> {
    file: &'a LazyFile,
    /// Held from the first read of the file on, so that the reader survives a rename or removal.
    descriptor: Option<Arc<File>>,
}

impl LazyFile {
    pub fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    pub fn unwritten_bytes(&self) -> u64 {
        self.tail().unwritten().map_or(0, |unwritten| unwritten.end - unwritten.start)
    }

    pub const fn reader(&self) -> FileReader<'_> {
        FileReader { file: self, descriptor: None }
    }

    /// Writes the bytes that the file lacks. Appends and reads go on meanwhile. After an error, all of them are still
    /// in the tail.
    pub fn write_tail(&self) -> Result<(), StorageError> {
        if self.unwritten_bytes() == 0 { Ok(()) } else { block_in_place(|| self.write_unwritten()) }
    }

    /// Shortens the file and its tail to `length` bytes. Needs no free space, unless the file is shared.
    pub fn truncate(&self, length: u64) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        let file = self.unshared(length)?;
        let mut tail = self.tail();
        tail.truncate(length);
        let written_length = tail.unwritten().map_or(length, |unwritten| unwritten.start);
        drop(tail);
        file.set_len(written_length).at(&self.path)
    }

    fn write_unwritten(&self) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        let tail = self.tail();
        let unwritten = tail.unwritten();
        let pieces = tail.unwritten_pieces();
        let budget = tail.budget().cloned();
        drop(tail);
        let Some(unwritten) = unwritten.filter(|_| self.existence() != Existence::Cancelled) else { return Ok(()) };
        let file = self.descriptor()?;
        let write = || {
            let mut slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
            fs::write_all_vectored_at(&file, &mut slices, unwritten.start).at_or_full(&self.path)
        };
        match (write(), budget) {
            (Err(error), Some(budget)) if error.is_full() => budget.release_reserve().and_then(|()| write())?,
            (written, _) => written?,
        }
        self.tail().on_written(unwritten.end);
        Ok(())
    }
}

impl FileReader<'_> {
    /// Like [`fs::read_exact_at`].
    pub fn read_exact_at(&mut self, buffer: &mut [u8], position: u64) -> Result<(), StorageError> {
        let written = self.file.tail().copy_unwritten(buffer, position);
        let written = written.ok_or(io::ErrorKind::UnexpectedEof.into()).at(self.file.path())?;
        if written == 0 {
            return Ok(());
        }
        let descriptor = match &self.descriptor {
            Some(descriptor) => descriptor,
            None => self.descriptor.insert(self.file.descriptor()?),
        };
        fs::read_exact_at(descriptor, &mut buffer[..written], position).at(self.file.path())
    }
}
