//! Rereads closed segments from the disk, to find corruption while another replica still has a good copy.

use std::sync::Arc;

use vltava_host::fs;
use vltava_replication::EpochCache;
use vltava_types::Offset;

use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::{Log, StorageError};

/// The progress of one closed segment's scrub.
///
/// A scrub runs without the log's lock. Meanwhile the segment may be deleted or replaced, or the log truncated and
/// appended to. A finding therefore counts only if [`Log::holds`] is still true.
#[derive(Clone, Debug)]
pub struct SegmentScrub {
    segment: Arc<Segment>,
    /// [`Log::truncation_count`] when the scrub began.
    truncations: u64,
    position: u64,
    /// The next batch begins here or later.
    next_offset: Offset,
    /// Where the next segment begins.
    end_offset: Offset,
    /// The log's epochs, to compare with the batches. The CRC does not cover a batch's epoch, which the leader sets
    /// after the producer has computed the CRC.
    epochs: Arc<EpochCache>,
}

impl Log {
    /// Scrubs for the closed, flushed segments that end at or below `committed`, oldest first. Take one at a time: each
    /// keeps its files open, so a deleted segment's space is not freed.
    pub fn scrub_closed_segments(&self, committed: Offset) -> impl Iterator<Item = SegmentScrub> {
        let durable = committed.min(self.recovery_point());
        let pairs = self.segments.windows(2).filter(move |pair| pair[1].base_offset <= durable);
        let scrub = move |pair: &[Arc<Segment>]| SegmentScrub {
            segment: Arc::clone(&pair[0]),
            truncations: self.truncation_count(),
            position: 0,
            next_offset: pair[0].base_offset,
            end_offset: pair[1].base_offset,
            epochs: Arc::clone(&self.epochs),
        };
        pairs.map(scrub)
    }

    /// Whether the segment is still part of the log, as it was when its scrub began.
    #[must_use]
    pub fn holds(&self, scrub: &SegmentScrub) -> bool {
        self.truncation_count() == scrub.truncations
            && self.segments.iter().any(|segment| Arc::ptr_eq(segment, &scrub.segment))
    }
}

impl SegmentScrub {
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        self.segment.base_offset
    }

    /// Where the next segment begins.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.end_offset
    }

    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segment.size()
    }

    /// Whether everything was read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.position >= self.segment.size()
    }

    /// Verifies whole batches until at least `bytes` were read or the segment ends, and returns the number of bytes
    /// read. Reads from the disk, not from the page cache. Returns [`StorageError::Corrupt`] at an invalid batch.
    pub fn advance(&mut self, bytes: u64) -> Result<u64, StorageError> {
        let start = self.position;
        let size = self.segment.size();
        let file = self.segment.file().handle()?;
        // Only a hint. A cached page proves nothing about the disk, and a page that the scrub reads is not worth
        // caching.
        let _ = fs::drop_from_cache(&file, start, bytes);
        let mut scan = self.segment.scan(start, size, Scan::LONG).in_order_from(self.next_offset);
        while self.position - start < bytes {
            let Some(batch) = scan.next()? else { break };
            if batch.header.next_offset() > self.end_offset {
                return Err(self.segment.order_error(&batch));
            }
            if !scan.crc_is_valid(&batch)? {
                return Err(self.segment.crc_error(&batch));
            }
            // Batches below the log start offset pass, because their epochs are no longer known.
            if self.epochs.contradicts(batch.header.base_offset, batch.header.partition_leader_epoch) {
                return Err(self.segment.epoch_error(&batch));
            }
            self.next_offset = batch.header.next_offset();
            self.position = batch.end();
        }
        let _ = fs::drop_from_cache(&file, start, self.position - start);
        Ok(self.position - start)
    }
}
