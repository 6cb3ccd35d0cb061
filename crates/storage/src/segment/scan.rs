//! Iterates over the batches of a segment file by their headers.

use bytes::Bytes;
use vltava_protocol::batch::{BatchHeader, HEADER_SIZE};
use vltava_types::Offset;

use crate::StorageError;
use crate::file::lazy_file::{FileReader, LazyFile};

/// Where the CRC's coverage begins within a batch.
const CRC_COVERS_FROM: u64 = 21;

/// Reads one batch header after the other, up to `end`. Memory is bounded by `read_ahead`, whatever lengths the file
/// claims.
pub(crate) struct Scan<'a> {
    file: &'a LazyFile,
    reader: FileReader<'a>,
    position: u64,
    end: u64,
    /// The lowest valid base offset of the next batch. `None` if the order is not checked.
    next_offset: Option<Offset>,
    buffer: Vec<u8>,
    buffer_position: u64,
    read_ahead: usize,
    /// After a larger batch, only the next header is read.
    skip_above: usize,
    /// Whether the last batch was too large to be worth reading ahead.
    skipping: bool,
}

/// A batch's header and its position in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScannedBatch {
    pub position: u64,
    pub header: BatchHeader,
}

impl ScannedBatch {
    pub const fn size(&self) -> u64 {
        self.header.size() as u64
    }

    pub const fn end(&self) -> u64 {
        self.position + self.size()
    }
}

impl<'a> Scan<'a> {
    /// For finding one batch near an index entry.
    pub const SHORT: usize = 8 << 10;
    /// For reading everything.
    pub const LONG: usize = 256 << 10;

    pub const fn new(file: &'a LazyFile, position: u64, end: u64, read_ahead: usize) -> Self {
        Self {
            file,
            reader: file.reader(),
            position,
            end,
            next_offset: None,
            buffer: Vec::new(),
            buffer_position: 0,
            read_ahead,
            skip_above: read_ahead,
            skipping: false,
        }
    }

    /// For a caller that needs little more than the headers. It reads ahead only where that is cheaper than a read for each.
    pub const fn for_headers(mut self) -> Self {
        self.skip_above = 1 << 10;
        self.without_first_read_ahead()
    }

    /// For a caller that may not need the records of the first batch.
    pub const fn without_first_read_ahead(mut self) -> Self {
        self.skipping = true;
        self
    }

    /// Reports a batch as corrupt if it begins below `base_offset` or below the end of the previous batch. The CRC does
    /// not cover the base offset.
    pub const fn in_order_from(mut self, base_offset: Offset) -> Self {
        self.next_offset = Some(base_offset);
        self
    }

    /// The next batch, or `None` at the end. [`StorageError::Corrupt`] gives the position where the valid batches end.
    pub fn next(&mut self) -> Result<Option<ScannedBatch>, StorageError> {
        let position = self.position;
        let left = self.end - position;
        if left == 0 {
            return Ok(None);
        }
        let needed = left.min(HEADER_SIZE as u64) as usize;
        let read_ahead = if self.skipping { needed } else { self.read_ahead };
        let header = BatchHeader::parse(self.bytes(position, needed, read_ahead)?)
            .map_err(|error| StorageError::corrupt(self.file.path(), position, error.to_string()))?;
        let batch = ScannedBatch { position, header };
        if batch.size() > left {
            let reason = format!("the batch needs {} bytes, but only {left} remain", batch.size());
            return Err(StorageError::corrupt(self.file.path(), position, reason));
        }
        if let Some(next_offset) = &mut self.next_offset {
            if header.base_offset < *next_offset {
                let reason = format!("the batch begins at offset {}, below {next_offset}", header.base_offset);
                return Err(StorageError::corrupt(self.file.path(), position, reason));
            }
            *next_offset = header.next_offset();
        }
        self.skipping = batch.size() > self.skip_above as u64;
        self.position = batch.end();
        Ok(Some(batch))
    }

    /// The position of the next batch, or of the invalid data that stopped the scan.
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Whether the batch's bytes match its CRC.
    pub fn crc_is_valid(&mut self, batch: &ScannedBatch) -> Result<bool, StorageError> {
        let mut crc = 0;
        let mut position = batch.position + CRC_COVERS_FROM;
        while position < batch.end() {
            let count = usize::try_from(batch.end() - position).map_or(self.read_ahead, |n| n.min(self.read_ahead));
            crc = crc32c::crc32c_append(crc, self.bytes(position, count, self.read_ahead)?);
            position += count as u64;
        }
        Ok(crc == batch.header.crc || vltava_types::mutation::is_off("recovery-crc"))
    }

    /// Check the CRC first, because a corrupt length may exceed the memory.
    pub fn copy(&mut self, batch: &ScannedBatch) -> Result<Bytes, StorageError> {
        self.bytes(batch.position, batch.header.size(), self.read_ahead).map(Bytes::copy_from_slice)
    }

    /// Reads `count` bytes at `position`. They must lie before the end.
    fn bytes(&mut self, position: u64, count: usize, read_ahead: usize) -> Result<&[u8], StorageError> {
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || position + count as u64 > buffer_end {
            let left = usize::try_from(self.end - position).unwrap_or(usize::MAX);
            self.buffer.resize(read_ahead.max(count).min(left), 0);
            self.buffer_position = position;
            self.reader.read_exact_at(&mut self.buffer, position)?;
        }
        let start = (position - self.buffer_position) as usize;
        Ok(&self.buffer[start..start + count])
    }
}
