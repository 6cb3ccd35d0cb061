//! The `.cleaned` segment to which a pass writes the retained batches.

use std::ops::Range;

use vltava_host::fs;
use vltava_protocol::batch::BatchHeader;
use vltava_types::Offset;

use super::{CleaningError, PassLog};
use crate::StorageError;
use crate::error::AtPath;
use crate::segment::Segment;
use crate::segment::index::WriteMode;

/// Positions within a segment are 32-bit signed in Kafka's index files.
const MAX_SEGMENT_BYTES: u64 = i32::MAX as u64;

const WRITEBACK_BYTES: u64 = 512 << 10;

/// A cleaned segment that is being written.
#[derive(Debug)]
pub(super) struct Output {
    pub segment: Segment,
    pub bytes_since_index_entry: u64,
    pub changes: Changes,
}

/// How a cleaned segment differs from its sources so far.
#[derive(Debug)]
pub(super) struct Changes {
    /// The offset after the last batch that was read for it.
    pub source_end: Offset,
    /// Whether any batch was removed, rewritten or added.
    pub is_changed: bool,
    /// Whether a transaction marker was removed.
    pub drops_marker: bool,
}

/// What remains of a chunk.
pub(super) struct CleanedChunk {
    pub bytes: Vec<u8>,
    /// With their positions in `bytes`.
    pub headers: Vec<(u64, BatchHeader)>,
}

impl Changes {
    pub(super) const fn new(base_offset: Offset) -> Self {
        Self { source_end: base_offset, is_changed: false, drops_marker: false }
    }
}

impl Output {
    pub(super) fn create(log: &PassLog, group: &Range<usize>) -> Result<Self, StorageError> {
        let segment = Segment::create_cleaned(&log.directory, log.segments[group.start].base_offset)?;
        Ok(Self { changes: Changes::new(segment.base_offset), segment, bytes_since_index_entry: 0 })
    }

    pub(super) fn write(&mut self, cleaned: &CleanedChunk, index_interval_bytes: u32) -> Result<(), CleaningError> {
        let CleanedChunk { bytes, headers } = cleaned;
        let start = self.segment.size();
        let end = start + bytes.len() as u64;
        if end > MAX_SEGMENT_BYTES {
            return Err(CleaningError::SegmentTooLarge { base_offset: self.segment.base_offset });
        }
        self.segment.write(bytes)?;
        for (position, header) in headers {
            self.segment.index_batch(
                WriteMode::Now,
                start + position,
                header,
                &mut self.bytes_since_index_entry,
                index_interval_bytes,
            )?;
        }
        self.segment.set_size(end);
        // Otherwise the final sync would send the whole segment to the disk at once, and commits would wait behind it.
        let [from, to] = [start, end].map(|position| position / WRITEBACK_BYTES * WRITEBACK_BYTES);
        if from < to {
            fs::start_writeback(&*self.segment.file().descriptor()?, from, to - from);
        }
        Ok(())
    }

    /// Syncs the contents of the files. Their names need not be durable until they are renamed to `.swap`.
    pub(super) fn flush(&self) -> Result<(), StorageError> {
        self.segment.complete_time_index()?;
        for file in self.segment.files() {
            file.handle()?.sync_data().at_or_full(file.path())?;
        }
        Ok(())
    }
}
