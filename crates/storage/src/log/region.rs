//! Locates whole batches in a segment file, so that they can be sent with `sendfile` (ADR 9).
//!
//! A broker never serves a batch whose CRC this process has not verified. A read therefore returns a region only for
//! bytes that this process appended or has read before. The first read of other bytes goes through memory and verifies
//! them.
//!
//! A region never contains an empty batch, so that the caller can filter those out.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use vltava_host::fs::{self, File};
use vltava_protocol::batch::batches;
use vltava_types::Offset;

use super::reader::{LogReader, ReadLimits, Readable};
use crate::StorageError;
use crate::segment::Segment;
use crate::segment::index::OffsetEntry;
use crate::segment::scan::{Scan, ScannedBatch};

/// A read that continues in the segment's unwritten tail stops before it if it has this much to send from the file.
/// Otherwise all of it is copied.
const MIN_PARTIAL_REGION_BYTES: usize = 128 << 10;

/// A longer run of unverified batches takes too long to verify on a thread that serves other requests.
const MAX_WARM_UNVERIFIED_BYTES: usize = 256 << 10;

/// Whole batches in a segment's file. The region holds the file open, so deleting the segment does not affect it. A
/// truncation invalidates it.
#[derive(Clone, Debug)]
pub struct FileRegion {
    file: Arc<File>,
    position: u64,
    length: usize,
    next_offset: Offset,
    truncations: Arc<AtomicU64>,
    truncations_seen: u64,
}

impl FileRegion {
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// The length in bytes.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.length
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Where the next read continues.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Drops the first `count` bytes from the region.
    pub fn advance(&mut self, count: usize) {
        assert!(count <= self.length, "cannot advance past the end of the region");
        self.position += count as u64;
        self.length -= count;
    }

    /// Whether the region is still valid: the log has not been truncated since. Only an unclean election or the reset
    /// of a corrupt log truncates committed records.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.truncations.load(Ordering::Acquire) == self.truncations_seen
    }

    /// Whether the region is likely to be in the page cache.
    #[must_use]
    pub fn is_in_memory(&self) -> bool {
        fs::is_in_memory(&self.file, self.position, self.length)
    }
}

/// What [`LogReader::read_warm`] found.
#[derive(Clone, Debug)]
pub enum WarmRead {
    /// The batches, as [`LogReader::read`] returns them.
    Bytes(Bytes),
    /// The location of the batches in their file. Never empty.
    Region(FileRegion),
    /// The read would wait for the disk, or verify a long region. Call [`LogReader::read`] on a thread that may block.
    Cold,
}

impl LogReader {
    /// Like [`LogReader::read`], but never waits for the disk, not even for an index. Returns a region if the batches
    /// have been verified and span at least `min_region_bytes`. Otherwise copies at most `max_copied_bytes`.
    pub fn read_warm(
        &self,
        offset: Offset,
        limits: ReadLimits,
        min_region_bytes: usize,
        max_copied_bytes: usize,
    ) -> Result<WarmRead, StorageError> {
        self.check_range(offset)?;
        let read = || self.read_warm_in_range(offset, limits, min_region_bytes, max_copied_bytes);
        let found = match fs::without_waiting(read) {
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::WouldBlock => Ok(WarmRead::Cold),
            found => found,
        };
        self.unless_truncated(found)
    }

    /// Like [`LogReader::read`]. Also returns the batches' region if they may be sent from their file.
    pub fn read_with_region(
        &self,
        offset: Offset,
        limits: ReadLimits,
    ) -> Result<(Bytes, Option<FileRegion>), StorageError> {
        self.check_range(offset)?;
        let read = || {
            let Some(readable) = self.find_readable(offset, limits)? else { return Ok((Bytes::new(), None)) };
            let segment = self.segment(readable.index);
            let records = self.read_found(&readable)?;
            let range = readable.first.position..readable.first.position + records.len() as u64;
            let is_written = segment.file().tail().unwritten().is_none_or(|unwritten| range.end <= unwritten.start);
            let is_sendable = is_written && segment.checked().is_sendable(&range);
            let last = batches(&records).map_while(Result::ok).last().filter(|_| is_sendable);
            // Without a free descriptor, the copy is still good.
            let region = last.and_then(|last| self.region(&readable, records.len(), last.header.next_offset()).ok());
            Ok((records, region))
        };
        self.unless_truncated(read())
    }

    fn region(&self, readable: &Readable, length: usize, next_offset: Offset) -> Result<FileRegion, StorageError> {
        Ok(FileRegion {
            file: self.segment(readable.index).file().descriptor()?,
            position: readable.first.position,
            length,
            next_offset,
            truncations: Arc::clone(self.truncations()),
            truncations_seen: self.truncations_seen(),
        })
    }

    fn read_warm_in_range(
        &self,
        offset: Offset,
        limits: ReadLimits,
        min_region_bytes: usize,
        max_copied_bytes: usize,
    ) -> Result<WarmRead, StorageError> {
        let Some(readable) = self.find_readable(offset, limits)? else { return Ok(WarmRead::Bytes(Bytes::new())) };
        let Readable { index, first, max_length, end_offset } = readable;
        let segment = self.segment(index);
        let written_end = segment.file().tail().unwritten().map_or(u64::MAX, |unwritten| unwritten.start);
        let written_length = written_end.saturating_sub(first.position).min(max_length as u64) as usize;
        if written_length.min(max_copied_bytes) > MAX_WARM_UNVERIFIED_BYTES.max(min_region_bytes)
            && !segment.checked().covers(&(first.position..first.end()))
        {
            return Ok(WarmRead::Cold);
        }
        if written_length > 0 {
            let region = self.region(&readable, written_length, end_offset)?;
            if !region.is_in_memory() {
                return Ok(WarmRead::Cold);
            }
            if written_length >= min_region_bytes {
                let size = self.size_of(index);
                let segment_end = self.end_of(index);
                let end = end_of_batches(segment, &first, written_length, size, segment_end, end_offset)?;
                if let Some((end, next_offset)) = end
                    && segment.checked().is_sendable(&(first.position..end))
                    && let Ok(length) = usize::try_from(end - first.position)
                    && length >= min_region_bytes
                    && (written_length == max_length || end_offset <= next_offset || length >= MIN_PARTIAL_REGION_BYTES)
                {
                    return Ok(WarmRead::Region(FileRegion { length, next_offset, ..region }));
                }
            }
        }
        let copied = if max_copied_bytes < max_length {
            self.read_in_range(offset, ReadLimits { max_bytes: max_copied_bytes, ..limits })
        } else {
            self.read_found(&readable)
        };
        copied.map(WarmRead::Bytes)
    }
}

/// The end position of the last batch that fits both `max_length` and `end_offset`, and the offset to continue from.
/// `None` if finding it would take a long scan, because the index is missing or wrong.
fn end_of_batches(
    segment: &Segment,
    first: &ScannedBatch,
    max_length: usize,
    size: u64,
    segment_end_offset: Offset,
    end_offset: Offset,
) -> Result<Option<(u64, Offset)>, StorageError> {
    let max_end = first.position + max_length as u64;
    if max_end == size && segment_end_offset <= end_offset {
        return Ok(Some((size, segment_end_offset)));
    }
    let is_inside = |entry: &OffsetEntry| u64::from(entry.position) < max_end && entry.offset < end_offset.value();
    let entry = segment.offset_index.last_where(is_inside)?.filter(|entry| u64::from(entry.position) > first.position);
    let mut end = first.end();
    let mut scan = segment.scan(entry.map_or(end, |entry| u64::from(entry.position)), size, Scan::SHORT);
    // With a valid index, the scan ends within one index interval.
    const MAX_BATCHES: usize = 512;
    for step in 0..MAX_BATCHES {
        let batch = match scan.next() {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok(Some((end, segment_end_offset))),
            Err(StorageError::Corrupt { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let is_at_entry = |entry: OffsetEntry| batch.header.last_offset() == Offset(entry.offset);
        if step == 0 && !entry.is_none_or(is_at_entry) {
            return Ok(None);
        }
        if batch.end() > max_end || batch.header.next_offset() > end_offset {
            // The indexed batch begins within the limit, so the previous batch ends there.
            return Ok(Some((end.max(batch.position), batch.header.base_offset)));
        }
        end = batch.end();
    }
    Ok(None)
}
