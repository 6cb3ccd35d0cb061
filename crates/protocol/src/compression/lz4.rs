//! Reads an LZ4 frame of independent blocks into a buffer that fits its data.
//!
//! The library's frame decoder clears as much memory as the frame allows a block to have. Go clients allow 4 MiB, however
//! small the batch.

use std::cell::Cell;
use std::hash::Hasher as _;
use std::io::{self, BufRead, Read};

use lz4_flex::block::{DecompressError, decompress_into};
use twox_hash::XxHash32;

pub(super) const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
pub(super) const INDEPENDENT_BLOCKS: u8 = 0x20;
pub(super) const BLOCK_CHECKSUMS: u8 = 0x10;
pub(super) const CONTENT_SIZE: u8 = 0x08;
pub(super) const CONTENT_CHECKSUM: u8 = 0x04;
pub(super) const BLOCK_LENGTH_MASK: u32 = 0x7fff_ffff;
const VERSION_1: u8 = 0x40;

/// A block's buffer starts at this multiple of its compressed size, and grows by this factor until the block fits.
const GROWTH: usize = 4;

/// The largest buffer that a thread keeps between frames. It holds a batch of the default maximum size.
const MAX_SPARE_BYTES: usize = 1 << 20;

thread_local! {
    /// Saves allocating and clearing a buffer for each frame. A block can refer only to its own output, so it cannot
    /// read what an earlier frame left here.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Corrects the header checksum of a frame. Kafka computed it over the wrong bytes in message format 0 (KIP-57).
pub(crate) fn repair_header_checksum(frame: &mut [u8]) {
    let has_size = frame.get(MAGIC.len()).is_some_and(|flags| flags & CONTENT_SIZE != 0);
    let end = MAGIC.len() + if has_size { 10 } else { 2 };
    if end < frame.len() {
        frame[end] = XxHash32::oneshot(0, &frame[MAGIC.len()..end]).to_le_bytes()[1];
    }
}

pub(crate) struct Reader<'a> {
    input: &'a [u8],
    flags: u8,
    max_block_bytes: usize,
    /// The bytes still expected according to the header's content size.
    promised_bytes: Option<u64>,
    hasher: XxHash32,
    buffer: Vec<u8>,
    unread: std::ops::Range<usize>,
    has_ended: bool,
}

impl<'a> Reader<'a> {
    /// `None` unless the header is valid, the blocks are independent and no dictionary is needed.
    pub(crate) fn new(frame: &'a [u8]) -> Option<Self> {
        let descriptor = frame.strip_prefix(&MAGIC)?;
        let &[flags, block_size] = descriptor.first_chunk()?;
        let (descriptor, rest) = descriptor.split_at_checked(if flags & CONTENT_SIZE == 0 { 2 } else { 10 })?;
        let (&checksum, input) = rest.split_first()?;
        let is_supported = flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM)
            == VERSION_1 | INDEPENDENT_BLOCKS
            && matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70)
            && XxHash32::oneshot(0, descriptor).to_le_bytes()[1] == checksum;
        is_supported.then(|| Self {
            input,
            flags,
            max_block_bytes: 1 << (8 + 2 * (block_size >> 4)),
            promised_bytes: descriptor[2..].first_chunk().copied().map(u64::from_le_bytes),
            hasher: XxHash32::with_seed(0),
            buffer: Vec::new(),
            unread: 0..0,
            has_ended: false,
        })
    }

    /// Calls `read` with this reader, which uses the thread's spare buffer.
    pub(crate) fn with_spare_buffer<T>(mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        self.buffer = SPARE_BUFFER.take();
        let outcome = read(&mut self);
        if self.buffer.capacity() <= MAX_SPARE_BYTES {
            SPARE_BUFFER.set(self.buffer);
        }
        outcome
    }

    /// The start of the buffer, with arbitrary contents.
    fn output(&mut self, size: usize) -> &mut [u8] {
        if self.buffer.len() < size {
            self.buffer = vec![0; size.next_power_of_two()];
        }
        &mut self.buffer[..size]
    }

    fn next_block(&mut self) -> io::Result<()> {
        let header = self.take_u32()?;
        if header == 0 {
            return self.finish();
        }
        let length = (header & BLOCK_LENGTH_MASK) as usize;
        require(length <= self.max_block_bytes, "a block exceeds the frame's block size")?;
        let block = self.input.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        if self.flags & BLOCK_CHECKSUMS != 0 {
            require(self.take_u32()? == XxHash32::oneshot(0, block), "a block's checksum is wrong")?;
        }
        let length = if header <= BLOCK_LENGTH_MASK {
            self.decompress(block)?
        } else {
            self.output(length).copy_from_slice(block);
            length
        };
        if self.flags & CONTENT_CHECKSUM != 0 {
            self.hasher.write(&self.buffer[..length]);
        }
        self.promised_bytes = self.promised_bytes.map(|bytes| bytes.wrapping_sub(length as u64));
        self.unread = 0..length;
        Ok(())
    }

    fn decompress(&mut self, block: &[u8]) -> io::Result<usize> {
        let mut size = (block.len() * GROWTH).min(MAX_SPARE_BYTES).max(self.buffer.len());
        loop {
            match decompress_into(block, self.output(size.min(self.max_block_bytes))) {
                Err(DecompressError::OutputTooSmall { .. }) if size < self.max_block_bytes => size *= GROWTH,
                outcome => return outcome.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        require(self.promised_bytes.is_none_or(|bytes| bytes == 0), "the content size is wrong")?;
        if self.flags & CONTENT_CHECKSUM != 0 {
            require(self.take_u32()? == self.hasher.finish_32(), "the content checksum is wrong")?;
        }
        self.has_ended = true;
        Ok(())
    }

    fn take_u32(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.input.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }
}

impl BufRead for Reader<'_> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() && !self.has_ended {
            self.next_block()?;
        }
        Ok(&self.buffer[self.unread.clone()])
    }

    #[inline]
    fn consume(&mut self, count: usize) {
        self.unread.start += count;
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

fn require(holds: bool, otherwise: &'static str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::new(io::ErrorKind::InvalidData, otherwise)) }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

    use super::*;

    fn frame(data: &[u8], block_size: BlockSize, options: u8) -> Vec<u8> {
        let info = FrameInfo::new()
            .block_size(block_size)
            .block_checksums(options & 1 != 0)
            .content_checksum(options & 2 != 0)
            .content_size((options & 4 != 0).then_some(data.len() as u64));
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(data).expect("written to memory");
        encoder.finish().expect("written to memory")
    }

    fn read(mut reader: impl Read) -> Option<Vec<u8>> {
        let mut data = Vec::new();
        reader.read_to_end(&mut data).ok().map(|_| data)
    }

    #[test]
    fn frames_with_every_option_are_read_back() {
        let noise: Vec<u8> = (0..70_000_u32).map(|n| XxHash32::oneshot(0, &n.to_le_bytes()) as u8).collect();
        for data in [vec![], vec![7; 200_000], [noise, vec![1; 70_000]].concat()] {
            for (block_size, options) in (0..8).flat_map(|n| [(BlockSize::Max64KB, n), (BlockSize::Max4MB, n)]) {
                let frame = frame(&data, block_size, options);
                assert!(Reader::new(&frame).and_then(read).is_some_and(|read| read == data), "{options}");
            }
        }
    }

    #[test]
    fn no_corrupt_frame_is_accepted_that_the_library_refuses() {
        for options in 0..8 {
            let valid = frame(&b"abcdefgh".repeat(40), BlockSize::Max64KB, options);
            for bit in 0..valid.len() * 8 {
                let mut corrupt = valid.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                if let Some(data) = Reader::new(&corrupt).and_then(read) {
                    assert_eq!(read(FrameDecoder::new(&corrupt[..])), Some(data), "options {options}, bit {bit}");
                }
            }
        }
    }

    fn read_with_spare(frame: &[u8]) -> Option<Vec<u8>> {
        Reader::new(frame).expect("a valid header").with_spare_buffer(|reader| read(reader))
    }

    #[test]
    fn spare_buffer_is_kept_only_up_to_its_limit() {
        for (length, is_kept) in [(100_000, true), (MAX_SPARE_BYTES + 1, false)] {
            assert!(read_with_spare(&frame(&vec![7; length], BlockSize::Max4MB, 0)) == Some(vec![7; length]));
            assert_eq!(SPARE_BUFFER.take().is_empty(), !is_kept);
        }
    }

    #[test]
    fn earlier_contents_of_the_spare_buffer_change_no_outcome() {
        let valid = frame(&b"abcdefgh".repeat(40), BlockSize::Max64KB, 0);
        // The header has seven bytes.
        for bit in 7 * 8..valid.len() * 8 {
            let mut corrupt = valid.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            SPARE_BUFFER.set(vec![0xee; 100_000]);
            assert_eq!(read_with_spare(&corrupt), Reader::new(&corrupt).and_then(read), "bit {bit}");
        }
    }
}
