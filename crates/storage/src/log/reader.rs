//! Reading a log without its owner's lock.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use vltava_protocol::batch::{BatchHeader, RecordError, Records, batches, records};
use vltava_replication::EpochCache;
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use crate::segment::index::TimeEntry;
use crate::segment::scan::{Scan, ScannedBatch};
use crate::segment::{Segment, transaction_index};
use crate::{AbortedTransaction, StorageError};

/// How many consecutive transaction markers a lookup for consumer lag skips.
const MAX_SKIPPED_MARKERS: usize = 64;

/// How much to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    pub max_bytes: usize,
    /// Only batches that end below this offset are returned (a high watermark, last stable offset or log end offset).
    pub end_offset: Offset,
    /// Return the first batch even if it is larger than `max_bytes` (KIP-74).
    pub at_least_one_batch: bool,
}

/// The result of a lookup by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    /// The epoch of the batch that holds the record.
    pub leader_epoch: LeaderEpoch,
}

/// A snapshot of the log from the time of [`crate::Log::reader`]. Cheap to create and to clone. It never returns
/// different bytes. Its reads fail with [`StorageError::Truncated`] after a truncation, and in segments that were deleted
/// while too many files were open.
#[derive(Clone, Debug)]
pub struct LogReader {
    segments: Arc<Vec<Arc<Segment>>>,
    log_start_offset: Offset,
    log_end_offset: Offset,
    epochs: Arc<EpochCache>,
    /// The size of the active segment when the reader was created.
    active_size: u64,
    active_largest_timestamp: Option<TimeEntry>,
    /// The log's truncation count, and its value when the reader was created.
    truncations: Arc<AtomicU64>,
    truncations_seen: u64,
}

/// The location of the batches for a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Readable {
    /// The index of the segment.
    pub index: usize,
    pub first: ScannedBatch,
    /// Counted from the first batch. The range may end inside a batch.
    pub max_length: usize,
    pub end_offset: Offset,
}

impl LogReader {
    /// Called under the log's lock, so that the sizes and offsets are consistent.
    pub(crate) fn new(
        segments: Arc<Vec<Arc<Segment>>>,
        log_start_offset: Offset,
        log_end_offset: Offset,
        epochs: Arc<EpochCache>,
        truncations: Arc<AtomicU64>,
    ) -> Self {
        let active = segments.last().expect("a log has a segment at all times");
        Self {
            active_size: active.size(),
            active_largest_timestamp: active.largest_timestamp(),
            log_start_offset,
            log_end_offset,
            epochs,
            truncations_seen: truncations.load(Ordering::Acquire),
            truncations,
            segments,
        }
    }

    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    #[must_use]
    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    /// Reads whole batches from one segment, starting with the batch that contains `offset`. That batch may begin below
    /// `offset`. The result is empty at the end of the log, or if the first batch exceeds the limits.
    ///
    /// Verifies every batch's CRC, and compares its leader epoch with the log's epochs, so that corruption is neither
    /// served nor replicated.
    pub fn read(&self, offset: Offset, limits: ReadLimits) -> Result<Bytes, StorageError> {
        self.check_range(offset)?;
        let bytes = self.read_in_range(offset, limits);
        self.unless_truncated(bytes)
    }

    /// The first record, below `end_offset`, whose timestamp is at least `timestamp`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        end_offset: Offset,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let found = self.first_record_since(timestamp, end_offset);
        self.unless_truncated(found)
    }

    /// The first record that carries the largest timestamp of the log (KIP-734). `None` for an empty log.
    pub fn max_timestamp(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        let found = self.newest_record();
        self.unless_truncated(found)
    }

    /// The timestamp of the batch that holds `offset`, or of the next batch below `end_offset`. That is the time of its
    /// first record, or its log append time if the topic uses that. Skips transaction markers, and reads only headers.
    /// `None` if there is no such batch, or it has no timestamp.
    pub fn timestamp_at(&self, offset: Offset, end_offset: Offset) -> Result<Option<TimestampMs>, StorageError> {
        Ok(self.data_batch_at(offset, end_offset)?.and_then(|header| header.first_timestamp()))
    }

    /// The first offset from `offset` on that is in a batch of data below `end_offset`. Reads only headers.
    pub fn data_offset_at(&self, offset: Offset, end_offset: Offset) -> Result<Option<Offset>, StorageError> {
        Ok(self.data_batch_at(offset, end_offset)?.map(|header| header.base_offset.max(offset)))
    }

    fn data_batch_at(&self, offset: Offset, end_offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        let mut offset = offset.max(self.log_start_offset);
        for _ in 0..=MAX_SKIPPED_MARKERS {
            match self.unless_truncated(self.find(offset))?.filter(|(_, batch)| batch.header.base_offset < end_offset) {
                Some((_, batch)) if batch.header.is_control() => offset = batch.header.next_offset(),
                batch => return Ok(batch.map(|(_, batch)| batch.header)),
            }
        }
        Ok(None)
    }

    /// `end_offset` less the transaction markers directly below it. Reads headers only.
    pub fn end_of_data(&self, mut end_offset: Offset) -> Result<Offset, StorageError> {
        for last in (self.log_start_offset.value()..end_offset.value()).rev().take(MAX_SKIPPED_MARKERS).map(Offset) {
            match self.unless_truncated(self.find(last))? {
                Some((_, batch)) if batch.header.is_control() && batch.header.base_offset == last => end_offset = last,
                _ => break,
            }
        }
        Ok(end_offset)
    }

    /// The aborted transactions that overlap `offsets`, which lie below the last stable offset. Reads no file.
    pub fn aborted_transactions(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.unless_truncated(Ok(transaction_index::overlapping(&self.segments, offsets)))
    }

    /// The offset at which to resume reading after corruption at `offset`: that of the next batch or the next segment.
    pub fn end_of_corruption(&self, offset: Offset) -> Result<Offset, StorageError> {
        let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let index = after.saturating_sub(1);
        let next = self.unless_truncated(self.segments[index].next_batch_after(offset, self.size_of(index)))?;
        let end = self.end_of(index);
        Ok(next.map_or(end, |next| next.min(end)))
    }

    /// The header of the batch that holds `offset`. Its CRC is not verified.
    pub(crate) fn header_at(&self, offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        if !(self.log_start_offset..self.log_end_offset).contains(&offset) {
            return Ok(None);
        }
        let found = self.unless_truncated(self.find(offset))?;
        Ok(found.map(|(_, batch)| batch.header).filter(|header| header.base_offset <= offset))
    }

    pub(crate) fn check_range(&self, offset: Offset) -> Result<(), StorageError> {
        if offset < self.log_start_offset || offset > self.log_end_offset {
            return Err(StorageError::OffsetOutOfRange {
                offset,
                log_start_offset: self.log_start_offset,
                log_end_offset: self.log_end_offset,
            });
        }
        Ok(())
    }

    pub(crate) fn read_in_range(&self, offset: Offset, limits: ReadLimits) -> Result<Bytes, StorageError> {
        match self.find_readable(offset, limits)? {
            Some(readable) => self.read_found(&readable),
            None => Ok(Bytes::new()),
        }
    }

    /// The first batch of a read and its length limit; `None` if there is nothing that fits the limits.
    pub(crate) fn find_readable(&self, offset: Offset, limits: ReadLimits) -> Result<Option<Readable>, StorageError> {
        let end_offset = limits.end_offset.min(self.log_end_offset);
        if offset >= end_offset {
            return Ok(None);
        }
        let found = self.find(offset)?;
        if found.is_none_or(|(_, first)| first.header.base_offset > offset) {
            self.verify_skipped(offset, found)?;
        }
        let Some((index, first)) = found else { return Ok(None) };
        self.check_order(index, &first)?;
        if first.header.next_offset() > end_offset {
            let mut scan = self.segments[index].scan(first.position, self.size_of(index), Scan::SHORT);
            // A corrupt header can make the batch seem to end past the limit. Without this check, reads here would be
            // empty forever.
            return match scan.next()? {
                Some(first) if !scan.crc_is_valid(&first)? => Err(self.segments[index].crc_error(&first)),
                _ => Ok(None),
            };
        }
        let available = self.size_of(index) - first.position;
        let limit = match (first.header.size() <= limits.max_bytes, limits.at_least_one_batch) {
            (true, _) => limits.max_bytes,
            (false, true) => first.header.size(),
            (false, false) => return Ok(None),
        };
        let max_length = usize::try_from(available).map_or(limit, |available| available.min(limit));
        // Offsets past the segment's end belong to the next segment, even if corruption has left such batches in this
        // one.
        let end_offset = end_offset.min(self.end_of(index));
        Ok(Some(Readable { index, first, max_length, end_offset }))
    }

    pub(crate) fn read_found(&self, readable: &Readable) -> Result<Bytes, StorageError> {
        let Readable { index, first, max_length, end_offset } = *readable;
        let segment = &self.segments[index];
        let mut buffer = vec![0; max_length];
        segment.file().reader().read_exact_at(&mut buffer, first.position)?;
        let mut length = 0;
        let mut expected_offset = first.header.base_offset;
        let mut walk = batches(&buffer).peekable();
        while let Some(batch) = walk.next() {
            // The buffer may end inside a batch. A malformed batch is reported by the next read, which starts with it.
            let Ok(batch) = batch else { break };
            if batch.header.next_offset() > end_offset {
                break;
            }
            // Stop at a batch that is out of order, or that follows a gap and has no successor in the buffer to confirm
            // its offsets. The next read starts with that batch and checks it.
            let is_followed = walk
                .peek()
                .is_some_and(|next| matches!(next, Ok(next) if batch.header.next_offset() <= next.header.base_offset));
            let base_offset = batch.header.base_offset;
            if base_offset < expected_offset || base_offset > expected_offset && !is_followed {
                break;
            }
            expected_offset = batch.header.next_offset();
            let found = ScannedBatch { position: first.position + batch.position as u64, header: batch.header };
            let corruption = if batch.verify_crc().is_err() {
                Some(segment.crc_error(&found))
            } else if self.epochs.contradicts(base_offset, batch.header.partition_leader_epoch) {
                // A follower would attribute the batch to another leader, and truncate valid records.
                Some(segment.epoch_error(&found))
            } else {
                None
            };
            match corruption {
                // Return the valid batches before it. The next read starts with the corrupt one, and fails.
                Some(_) if length > 0 => break,
                Some(corruption) => return Err(corruption),
                None => {}
            }
            if batch.header.record_count == 0 {
                segment.checked().on_empty_batch(found.position);
            }
            length += batch.bytes.len();
        }
        segment.checked().on_read(first.position..first.position + length as u64);
        buffer.truncate(length);
        Ok(Bytes::from(buffer))
    }

    fn newest_record(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        let after = self.segments.partition_point(|segment| segment.base_offset <= self.log_start_offset);
        let mut newest: Option<(usize, TimeEntry)> = None;
        // Visit the segment with the log start offset last. It may need a scan, which a newer timestamp elsewhere
        // usually avoids.
        for index in (after.saturating_sub(1)..self.segments.len()).rev() {
            let is_older = |entry: &TimeEntry| newest.is_some_and(|(_, newest)| entry.timestamp < newest.timestamp);
            let Some(largest) = self.largest_timestamp(index).filter(|largest| !is_older(largest)) else { continue };
            if let Some(readable) = self.largest_readable(index, largest)?.filter(|readable| !is_older(readable)) {
                newest = Some((index, readable));
            }
        }
        let Some((index, newest)) = newest else { return Ok(None) };
        let Some(batch) = self.find_in(index, Offset(newest.offset))? else { return Ok(None) };
        self.record_since(index, &batch, newest.timestamp)
    }

    /// The largest timestamp among a segment's records at or above the log start offset, with the last offset of the
    /// first batch that has it. `largest` is the same for all of the segment's records.
    fn largest_readable(&self, index: usize, largest: TimeEntry) -> Result<Option<TimeEntry>, StorageError> {
        if self.log_start_offset <= self.segments[index].base_offset {
            return Ok(Some(largest));
        }
        let Some(first) = self.find_in(index, self.log_start_offset)? else { return Ok(None) };
        if first.header.last_offset().value() < largest.offset {
            return Ok(Some(largest));
        }
        let mut newest = self.largest_readable_of(index, &first)?;
        let mut scan = self.segments[index].scan(first.end(), self.size_of(index), Scan::LONG);
        while let Some(ScannedBatch { header, .. }) = scan.next()? {
            let timestamp = header.max_timestamp.value();
            if header.record_count > 0 && newest.map_or(-1, |newest| newest.timestamp) < timestamp {
                newest = Some(TimeEntry { timestamp, offset: header.last_offset().value() });
            }
        }
        Ok(newest)
    }

    /// Like [`LogReader::largest_readable`], for one batch that may begin below the log start offset. Falls back to the
    /// header's timestamp if the batch cannot be decompressed within the limit.
    fn largest_readable_of(&self, index: usize, batch: &ScannedBatch) -> Result<Option<TimeEntry>, StorageError> {
        let entry = |timestamp: TimestampMs| {
            let offset = batch.header.last_offset().value();
            (timestamp >= TimestampMs(0)).then_some(TimeEntry { timestamp: timestamp.value(), offset })
        };
        let Ok(records) = self.records_of(index, batch)? else { return Ok(entry(batch.header.max_timestamp)) };
        let mut largest = TimestampMs::NONE;
        for record in records {
            match record {
                Ok(record) if record.offset < self.log_start_offset => {}
                Ok(record) => largest = largest.max(record.timestamp),
                Err(_) => return Ok(entry(batch.header.max_timestamp)),
            }
        }
        Ok(entry(largest))
    }

    fn first_record_since(
        &self,
        timestamp: TimestampMs,
        end_offset: Offset,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let target = timestamp.value();
        for index in 0..self.segments.len() {
            if self.largest_timestamp(index).is_none_or(|largest| largest.timestamp < target) {
                continue;
            }
            let segment = &self.segments[index];
            let size = self.size_of(index);
            let mut scan = segment.scan(segment.position_since(target, size)?, size, Scan::LONG);
            while let Some(batch) = scan.next()? {
                if batch.header.base_offset >= end_offset {
                    return Ok(None);
                }
                if batch.header.max_timestamp < timestamp || batch.header.last_offset() < self.log_start_offset {
                    continue;
                }
                if let Some(found) = self.record_since(index, &batch, target)? {
                    return Ok(Some(found).filter(|found| found.offset < end_offset));
                }
            }
        }
        Ok(None)
    }

    /// The first readable record of the batch that is not older than `timestamp`. If the batch cannot be decompressed
    /// within bounds, its first offset: a consumer that starts there misses nothing.
    fn record_since(
        &self,
        index: usize,
        batch: &ScannedBatch,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let leader_epoch = batch.header.partition_leader_epoch;
        let whole_batch = TimestampedOffset {
            offset: batch.header.base_offset.max(self.log_start_offset),
            timestamp: batch.header.max_timestamp,
            leader_epoch,
        };
        let Ok(records) = self.records_of(index, batch)? else { return Ok(Some(whole_batch)) };
        for record in records {
            let Ok(record) = record else { return Ok(Some(whole_batch)) };
            if record.timestamp.value() >= timestamp && record.offset >= self.log_start_offset {
                return Ok(Some(TimestampedOffset {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    leader_epoch,
                }));
            }
        }
        Ok(None)
    }

    /// The records of a batch, unless it cannot be decompressed within bounds.
    fn records_of(&self, index: usize, batch: &ScannedBatch) -> Result<Result<Records, RecordError>, StorageError> {
        const MAX_UNCOMPRESSED: usize = 64 << 20;
        self.check_order(index, batch)?;
        let segment = &self.segments[index];
        let mut bytes = vec![0; batch.header.size()];
        segment.file().reader().read_exact_at(&mut bytes, batch.position)?;
        Ok(records(&Bytes::from(bytes), MAX_UNCOMPRESSED))
    }

    /// The batch that contains `offset`, or the next one, with the index of its segment.
    fn find(&self, offset: Offset) -> Result<Option<(usize, ScannedBatch)>, StorageError> {
        let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
        for index in after.saturating_sub(1)..self.segments.len() {
            if let Some(batch) = self.find_in(index, offset)? {
                return Ok(Some((index, batch)));
            }
        }
        Ok(None)
    }

    /// Verifies the batches around an `offset` that no batch contains. Compaction leaves such gaps, but a corrupt
    /// header can look like one.
    fn verify_skipped(&self, offset: Offset, found: Option<(usize, ScannedBatch)>) -> Result<(), StorageError> {
        let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let (last, end) = found.map_or((self.segments.len() - 1, None), |(last, first)| (last, Some(first.position)));
        (after.saturating_sub(1)..=last).try_for_each(|index| {
            let end = end.filter(|_| index == last).unwrap_or_else(|| self.size_of(index));
            self.segments[index].verify_skipped(offset, end)
        })
    }

    /// Checks that the batch does not overlap the next batch or segment. The CRC does not cover the base offset. This
    /// check detects one that is too high, and the scan that leads to the batch detects one that is too low.
    fn check_order(&self, index: usize, batch: &ScannedBatch) -> Result<(), StorageError> {
        let segment = &self.segments[index];
        if batch.header.next_offset() > self.end_of(index) || !segment.is_in_order(batch, self.size_of(index))? {
            return Err(segment.order_error(batch));
        }
        Ok(())
    }

    fn find_in(&self, index: usize, offset: Offset) -> Result<Option<ScannedBatch>, StorageError> {
        self.segments[index].find(offset, self.size_of(index))
    }

    pub(crate) fn segment(&self, index: usize) -> &Segment {
        &self.segments[index]
    }

    /// The offset after the segment's last one.
    pub(crate) fn end_of(&self, index: usize) -> Offset {
        self.segments.get(index + 1).map_or(self.log_end_offset, |next| next.base_offset)
    }

    pub(crate) const fn truncations(&self) -> &Arc<AtomicU64> {
        &self.truncations
    }

    pub(crate) const fn truncations_seen(&self) -> u64 {
        self.truncations_seen
    }

    pub(crate) fn size_of(&self, index: usize) -> u64 {
        if index + 1 == self.segments.len() { self.active_size } else { self.segments[index].size() }
    }

    fn largest_timestamp(&self, index: usize) -> Option<TimeEntry> {
        if index + 1 == self.segments.len() {
            self.active_largest_timestamp
        } else {
            self.segments[index].largest_timestamp()
        }
    }

    /// Discards a result, even an error, if the log was truncated during the read.
    pub(crate) fn unless_truncated<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if self.truncations.load(Ordering::Acquire) == self.truncations_seen {
            result
        } else {
            Err(StorageError::Truncated)
        }
    }
}
