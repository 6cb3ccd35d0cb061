//! Writes the bytes of a journal file.
//!
//! The file is filled with zeros ahead of its entries, so that a commit overwrites allocated blocks and writes no
//! metadata. A commit is one direct write of whole blocks. It repeats the earlier entries of its first block unchanged,
//! as the page cache would, so a torn commit cannot damage them. The rare headers and cancel entries use the page cache.

use std::path::Path;

use vltava_host::direct_io::{BLOCK_BYTES, Blocks, DurableFile};
use vltava_host::fs;
use vltava_host::random;

use super::JournalAppend;
use super::format::{self, FIRST_ENTRY_POSITION};
use super::size::{MIN_BYTES, grown};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;

/// The memory of a larger commit is not kept for the next one.
const MAX_KEPT_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Writer {
    file: LazyFile,
    durable: DurableFile,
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

impl Writer {
    pub fn create(path: &Path, directory: &Path) -> Result<Self, StorageError> {
        let (file, _) = LazyFile::create_or_open(path.to_owned())?;
        file.keep_open()?;
        let durable = DurableFile::new(path, file.descriptor()?);
        let mut writer = Self {
            file,
            durable,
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
        self.file.write_all_at(&header, 0)?;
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
            let length = MIN_BYTES.min(grown(size) - self.size);
            let mut blocks = std::mem::take(&mut self.spare);
            blocks.fill(length as usize, |zeros| zeros.resize(zeros.len() + length as usize, 0));
            self.write_durably(blocks, self.size)?;
            self.size += length;
        }
        Ok(())
    }

    /// Frees the space beyond `size`. It needs no sync, because no live entry is there.
    pub fn shrink_to(&mut self, size: u64) -> Result<(), StorageError> {
        assert!(self.position <= size, "the entries stay");
        self.file.descriptor()?.set_len(size).at_or_full(self.file.path())?;
        self.size = size;
        Ok(())
    }

    /// Writes entries, durably. The position advances whether or not that succeeds: some may reach the disk, and a
    /// cancel entry must come after them.
    pub fn append(&mut self, appends: &[impl AsRef<JournalAppend>]) -> Result<(), StorageError> {
        let appends = appends.iter().map(AsRef::as_ref);
        let length = appends.clone().map(format::append_bytes).sum::<u64>() as usize;
        let mut blocks = std::mem::take(&mut self.spare);
        let repeated = self.last_block.len();
        let position = self.position - repeated as u64;
        blocks.fill(repeated + length, |buffer| {
            buffer.extend_from_slice(&self.last_block);
            appends.for_each(|append| format::put_append(buffer, self.salt, append));
        });
        self.advance(&blocks.bytes()[repeated..repeated + length]);
        self.write_durably(blocks, position)?;
        self.written = self.position;
        Ok(())
    }

    /// Blocks until the write is on disk. After a failure other than a lack of space, all later writes fail too.
    #[cfg_attr(vltava_sim, track_caller)]
    fn write_durably(&mut self, blocks: Blocks, position: u64) -> Result<(), StorageError> {
        self.file.check_no_sync_failed()?;
        let written = self.durable.write_at(&blocks, position).at_or_full(self.file.path());
        if blocks.bytes().len() <= MAX_KEPT_BYTES {
            self.spare = blocks;
        }
        if written.as_ref().is_err_and(StorageError::is_io) {
            self.file.fail_syncs();
        }
        written
    }

    /// Durably cancels the entries of a log.
    pub fn cancel(&mut self, log: &str) -> Result<(), StorageError> {
        let mut cancel = Vec::new();
        format::put_cancel(&mut cancel, self.salt, log);
        self.file.write_all_at(&cancel, self.position)?;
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
}
