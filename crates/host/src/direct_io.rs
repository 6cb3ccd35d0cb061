//! Writes that bypass the page cache and are on disk when they complete (`O_DIRECT` with `O_DSYNC`).
//!
//! Other systems, some file systems and the simulator lack them. Callers then write and sync as usual.

#[cfg(all(target_os = "linux", not(feature = "portable"), not(vltava_sim)))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable", vltava_sim))]
mod unsupported;

#[cfg(all(target_os = "linux", not(feature = "portable"), not(vltava_sim)))]
pub use linux::{Ring, RingObserver, open};
#[cfg(any(not(target_os = "linux"), feature = "portable", vltava_sim))]
pub use unsupported::{Ring, RingObserver, open};

/// The position, the length and the memory address of a direct write are multiples of this.
pub const BLOCK_BYTES: usize = if cfg!(vltava_sim) { 512 } else { 4096 };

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
