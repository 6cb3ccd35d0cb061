//! Writes that bypass the page cache and are on disk when they complete (`O_DIRECT` with `O_DSYNC`).
//!
//! Other systems, some file systems and the simulator lack them. A [`DurableFile`] then writes and syncs as usual.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use crate::fs::{File, FileExt as _};

/// The position, the length and the memory address of a direct write are multiples of this.
pub const BLOCK_BYTES: usize = if cfg!(vltava_sim) { 512 } else { 4096 };

/// The size of one write to the page cache. Larger ones create large pages, which each later write would dirty.
const CACHED_WRITE_BYTES: usize = 16 << 10;

/// A file whose writes are on disk when they return.
#[derive(Debug)]
pub struct DurableFile {
    cached: Arc<File>,
    direct: Option<File>,
}

impl DurableFile {
    /// `cached` is an ordinary descriptor of the file at `path`.
    #[must_use]
    pub fn new(path: &Path, cached: Arc<File>) -> Self {
        Self { cached, direct: open(path).ok() }
    }

    /// A write that lacked space can be repeated. Any other error counts as a failed sync.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn write_at(&mut self, blocks: &Blocks, position: u64) -> io::Result<()> {
        match self.direct.as_ref().map(|file| file.write_all_at(blocks.bytes(), position)) {
            Some(Err(error)) if error.kind() == ErrorKind::InvalidInput => self.direct = None,
            Some(written) => return written,
            None => {}
        }
        let mut pieces = blocks.bytes().chunks(CACHED_WRITE_BYTES).zip((position..).step_by(CACHED_WRITE_BYTES));
        pieces.try_for_each(|(piece, position)| self.cached.write_all_at(piece, position))?;
        // A sync may have dropped the pages even if it only lacked space, so its error loses that kind.
        self.cached.sync_data().map_err(io::Error::other)
    }
}

/// Opens an existing file for direct writes of [`Blocks`]. A file system without them rejects this call or each write,
/// with [`ErrorKind::InvalidInput`].
#[cfg(all(target_os = "linux", not(feature = "portable"), not(vltava_sim)))]
pub fn open(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    File::options().write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC).open(path)
}

/// Always fails.
#[cfg(any(not(target_os = "linux"), feature = "portable", vltava_sim))]
pub fn open(_path: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

/// Whole blocks at an aligned address.
#[derive(Debug, Default)]
pub struct Blocks {
    memory: Vec<u8>,
    start: usize,
}

impl Blocks {
    /// Replaces the contents with what `append` adds to the vector, which must be `length` bytes, and pads the last
    /// block with zeros. Reuses the memory.
    pub fn fill(&mut self, length: usize, append: impl FnOnce(&mut Vec<u8>)) {
        let padded = length.next_multiple_of(BLOCK_BYTES);
        self.memory.clear();
        self.memory.reserve(padded + BLOCK_BYTES);
        let address = self.memory.as_ptr().addr();
        self.start = address.next_multiple_of(BLOCK_BYTES) - address;
        self.memory.resize(self.start, 0);
        append(&mut self.memory);
        assert_eq!(self.memory.len(), self.start + length, "the length was announced, so the memory has not moved");
        self.memory.resize(self.start + padded, 0);
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, Blocks};

    #[test]
    fn blocks_are_aligned_and_padded_with_zeros_when_reused() {
        let mut blocks = Blocks::default();
        for length in [1, 3 * BLOCK_BYTES, BLOCK_BYTES + 1, 7] {
            blocks.fill(length, |memory| memory.extend(vec![9; length]));
            let mut expected = vec![9; length];
            expected.resize(length.next_multiple_of(BLOCK_BYTES), 0);
            assert_eq!(blocks.bytes(), expected);
            assert_eq!(blocks.bytes().as_ptr().addr() % BLOCK_BYTES, 0);
        }
    }
}
