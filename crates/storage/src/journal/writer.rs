//! Writes the bytes of a journal file.
//!
//! The file is filled with zeros ahead of its entries, so that a commit overwrites allocated blocks and writes no
//! metadata. A commit is one direct write of whole blocks. It repeats the earlier entries of its first block unchanged,
//! as the page cache would, so a torn commit cannot damage them. The rare headers and cancel entries use the page cache.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use vltava_host::direct_io::{self, BLOCK_BYTES, Blocks};
use vltava_host::fs::{self, File, FileExt};
use vltava_host::random;

use super::JournalAppend;
use super::format::{self, FIRST_ENTRY_POSITION};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;

/// The file's first size, and the most zeros in one write.
pub(super) const MIN_BYTES: u64 = if cfg!(vltava_sim) { 2 << 10 } else { 1 << 20 };

/// The file grows to a multiple of this size. The commit that needs the space waits for it.
const STEP_BYTES: u64 = if cfg!(vltava_sim) { 1 << 10 } else { 128 << 10 };

/// The size of one write of zeros to the page cache. Larger ones create large pages, which each commit would dirty.
const FILL_WRITE_BYTES: usize = 16 << 10;

/// The memory of a larger commit is not kept for the next one.
const MAX_KEPT_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Writer {
    file: LazyFile,
    /// The same file, if its file system supports direct writes.
    pub direct: Option<Arc<File>>,
    pub salt: u64,
    /// The end of the entries.
    pub position: u64,
    /// The end of the entries that are known to be on disk.
    pub written: u64,
    /// The bytes from the last block boundary to `position`.
    last_block: Vec<u8>,
    spare: Blocks,
    pub size: u64,
}

/// Blocks that are about to be written.
pub(super) struct Write {
    pub blocks: Blocks,
    pub position: u64,
    /// The salt and the end of its entries.
    end: Option<(u64, u64)>,
}

impl Writer {
    pub fn create(path: &Path, directory: &Path) -> Result<Self, StorageError> {
        let (file, _) = LazyFile::create_or_open(path.to_owned())?;
        file.keep_open()?;
        let direct = direct_io::open(path).ok().map(Arc::new);
        let mut writer = Self {
            file,
            direct,
            salt: 0,
            position: 0,
            written: 0,
            last_block: Vec::new(),
            spare: Blocks::default(),
            size: 0,
        };
        writer.grow_to(MIN_BYTES)?;
        writer.write_new_header()?;
        fs::sync_dir(directory).at(directory)?;
        Ok(writer)
    }

    /// Durably invalidates all entries.
    pub fn write_new_header(&mut self) -> Result<(), StorageError> {
        // Never zero, so that unused space does not match the salt.
        let salt = if self.salt == 0 { random::u64() | 1 } else { format::next_salt(self.salt) };
        let mut header = format::header(salt);
        self.write_cached(&header, 0)?;
        self.file.sync_data()?;
        (self.salt, self.position, self.last_block, self.spare) = (salt, 0, Vec::new(), Blocks::default());
        header.resize(FIRST_ENTRY_POSITION, 0);
        self.advance(&header);
        self.written = self.position;
        Ok(())
    }

    /// Extends the file with zeros to at least `size`.
    pub fn grow_to(&mut self, size: u64) -> Result<(), StorageError> {
        while self.size < size {
            let length = MIN_BYTES.min(size.next_multiple_of(STEP_BYTES) - self.size);
            let mut blocks = std::mem::take(&mut self.spare);
            blocks.fill(length as usize, |zeros| zeros.resize(zeros.len() + length as usize, 0));
            self.write_durably(Write { blocks, position: self.size, end: None })?;
            self.size += length;
        }
        Ok(())
    }

    /// Encodes entries of `length` bytes in total. The position advances whether or not their write succeeds: some may
    /// reach the disk, and a cancel entry must come after them.
    pub fn encode<'a>(&mut self, appends: impl Iterator<Item = &'a JournalAppend>, length: usize) -> Write {
        let repeated = self.last_block.len();
        let (position, end) = (self.position - repeated as u64, Some((self.salt, self.position + length as u64)));
        let mut write = Write { blocks: std::mem::take(&mut self.spare), position, end };
        write.blocks.fill(repeated + length, |buffer| {
            buffer.extend_from_slice(&self.last_block);
            appends.for_each(|append| format::put_append(buffer, self.salt, append));
        });
        self.advance(&write.blocks.bytes()[repeated..repeated + length]);
        write
    }

    /// Blocks until the write is on disk.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn write_durably(&mut self, write: Write) -> Result<(), StorageError> {
        self.check_no_write_failed()?;
        match self.direct.as_ref().map(|file| file.write_all_at(write.blocks.bytes(), write.position)) {
            Some(Err(error)) if error.kind() == ErrorKind::InvalidInput => self.direct = None,
            Some(written) => return self.on_written(write, written),
            None => {}
        }
        self.write_cached(write.blocks.bytes(), write.position)?;
        self.file.sync_data()?;
        self.on_written(write, Ok(()))
    }

    /// Ends a write. A failed direct write counts as a failed sync, unless it only lacked space.
    pub fn on_written(&mut self, write: Write, written: io::Result<()>) -> Result<(), StorageError> {
        if write.blocks.bytes().len() <= MAX_KEPT_BYTES {
            self.spare = write.blocks;
        }
        let written = written.at_or_full(self.file.path());
        if written.as_ref().is_err_and(StorageError::is_io) {
            self.fail();
        }
        if let Some((_, end)) = write.end.filter(|(salt, _)| written.is_ok() && *salt == self.salt) {
            self.written = self.written.max(end);
        }
        written
    }

    /// Makes all later writes fail, because the contents of the file are unknown.
    pub fn fail(&self) {
        self.file.fail_syncs();
    }

    pub fn check_no_write_failed(&self) -> Result<(), StorageError> {
        self.file.check_no_sync_failed()
    }

    /// Durably cancels the entries of a log.
    pub fn cancel(&mut self, log: &str) -> Result<(), StorageError> {
        let mut cancel = Vec::new();
        format::put_cancel(&mut cancel, self.salt, log);
        self.write_cached(&cancel, self.position)?;
        self.file.sync_data()?;
        if self.written == self.position {
            self.written += cancel.len() as u64;
        }
        self.advance(&cancel);
        Ok(())
    }

    /// Moves the position past `bytes`.
    fn advance(&mut self, bytes: &[u8]) {
        self.position += bytes.len() as u64;
        let in_last_block = (self.position % BLOCK_BYTES as u64) as usize;
        if in_last_block <= bytes.len() {
            self.last_block.clear();
        }
        self.last_block.extend_from_slice(&bytes[bytes.len().saturating_sub(in_last_block)..]);
    }

    fn write_cached(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let file = self.file.handle()?;
        let piece_bytes = if position < self.size { bytes.len() } else { FILL_WRITE_BYTES };
        let mut pieces = bytes.chunks(piece_bytes).zip((position..).step_by(piece_bytes));
        pieces.try_for_each(|(piece, position)| file.write_all_at(piece, position)).at_or_full(self.file.path())
    }
}
