//! Scans the part of a segment that may not have been flushed, and rebuilds its indexes.
//!
//! The next start trusts index entries below the recovery point, and a crash during this recovery can preserve any
//! subset of the unflushed writes. Suppose that it preserves an offset index entry but not the matching time index
//! entry. The next start would resume its scan there without knowing the largest timestamp so far, and lookups by time
//! would skip records. Three rules prevent that:
//!
//! - If the scan has an anchor (a valid batch at the last index entry below the recovery point), the entries up to the
//!   anchor are not touched.
//! - Without an anchor, the offset index is emptied and synced first. An empty offset index makes the next start scan
//!   the whole segment.
//! - An offset index entry below the recovery point is written only after the time index up to it has been synced.

use tracing::warn;
use vltava_protocol::batch::BatchHeader;
use vltava_types::Offset;

use super::Recovery;
use crate::StorageError;
use crate::segment::Segment;
use crate::segment::index::{OffsetEntry, WriteMode};
use crate::segment::scan::{Scan, ScannedBatch};

impl Recovery<'_> {
    /// Verifies every batch that may not have been flushed, and rebuilds the indexes. `next` is the base offset of the
    /// following segment.
    ///
    /// Returns the position of the first invalid batch, if any. A flushed batch with a bad CRC does not end the scan if
    /// the next batch follows it in order: it is reported as corrupt and kept.
    pub(super) fn scan(
        &mut self,
        segment: &Segment,
        next: Option<Offset>,
        is_flushed: bool,
    ) -> Result<Option<u64>, StorageError> {
        // A flushed segment is scanned only because it failed its spot check, so none of its index entries can be
        // trusted.
        let anchor = if self.epochs_are_missing || is_flushed { None } else { self.anchor(segment)? };
        let (start, mut end_offset) = match &anchor {
            Some(batch) => (batch.position, batch.header.base_offset),
            None => (0, segment.base_offset.max(self.end_offset)),
        };
        let mut indexes = IndexRebuild::begin(segment, anchor.as_ref(), self.interval, self.recovery_point)?;
        self.adopt_checkpointed_epochs_below(end_offset);
        self.report.indexes_rebuilt += 1;
        let size = segment.size();
        let mut scan = segment.scan(start, size, Scan::LONG).without_first_read_ahead().in_order_from(end_offset);
        // Only the next segment's base offset can confirm the offsets of the last batch.
        let latest_end = next.filter(|next| self.was_flushed(next.plus(-1)));
        let mut valid_end = start;
        loop {
            let batch = match scan.next() {
                Ok(Some(batch)) => batch,
                Ok(None) => break,
                Err(StorageError::Corrupt { .. }) => break,
                Err(error) => return Err(error),
            };
            let header = &batch.header;
            let is_in_order = (header.base_offset == end_offset || segment.is_in_order(&batch, size)?)
                && latest_end.is_none_or(|latest_end| header.next_offset() <= latest_end)
                && header.last_offset().value() - segment.base_offset.value() <= i64::from(i32::MAX)
                && batch.end() <= u64::from(u32::MAX);
            if !is_in_order {
                break;
            }
            let is_anchor = anchor.is_some() && batch.position == start;
            if is_anchor || scan.crc_is_valid(&batch)? {
                indexes.index_batch(batch.position, header)?;
                self.recover_epoch(segment, end_offset, &batch)?;
                self.verified.push(segment, batch);
            } else if self.was_flushed(end_offset)
                && segment.header_after(&batch, size)?.is_some_and(|after| header.next_offset() <= after.base_offset)
            {
                self.report_hole(end_offset, header.next_offset())?;
                // An epoch may begin with the corrupt batch. Without this, it would seem to begin with the next batch.
                self.adopt_checkpointed_epochs_below(header.next_offset());
            } else {
                break;
            }
            end_offset = header.next_offset();
            valid_end = batch.end();
            self.progress.on_scanned(batch.size());
        }
        self.bytes_since_index_entry = indexes.finish()?;
        self.report.bytes_scanned += valid_end - start;
        self.end_offset = end_offset;
        Ok((valid_end < size).then_some(valid_end))
    }

    /// The batch at the last index entry below the recovery point, if that batch and both indexes are valid.
    fn anchor(&self, segment: &Segment) -> Result<Option<ScannedBatch>, StorageError> {
        if self.clean_shutdown || self.recovery_point <= segment.base_offset || segment.base_offset < self.end_offset {
            return Ok(None);
        }
        let Some(OffsetEntry { offset, position }) = segment.offset_index.floor(self.recovery_point.value() - 1)?
        else {
            return Ok(None);
        };
        // Earlier entries were synced, and their number grows with the segment.
        let from = offset.min(self.flushed_below.value() - 1);
        let is_sane =
            segment.offset_index.is_sane_from(from, segment.size())? && segment.time_index.is_sane_from(from)?;
        // The two indexes are appended to together, so an empty time index has lost its entries.
        if !is_sane || segment.time_index.last()?.is_none() {
            return Ok(None);
        }
        let mut scan = segment.scan(u64::from(position), segment.size(), Scan::SHORT);
        match scan.next() {
            Ok(Some(batch)) if batch.header.last_offset() == Offset(offset) && scan.crc_is_valid(&batch)? => {
                Ok(Some(batch))
            }
            Ok(_) | Err(StorageError::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The indexes of a segment that is being scanned.
struct IndexRebuild<'a> {
    segment: &'a Segment,
    interval: u32,
    bytes_since_index_entry: u64,
    /// The next start trusts the index entries below this offset.
    recovery_point: Offset,
    /// Offset index entries that wait until those of the time index are written.
    deferred: Vec<OffsetEntry>,
    /// The numbers of entries in the files of the offset index and the time index.
    written: (u64, u64),
    /// False after the disk was too full for an entry. Indexing then stops: reads are slower, and the next start tries
    /// again.
    has_free_space: bool,
}

/// Takes about 1 MiB of memory, and covers more than 100 MB of log at the default index interval.
const MAX_DEFERRED: usize = 1 << 15;

impl<'a> IndexRebuild<'a> {
    /// Removes the index entries after the anchor, or all of them if there is no anchor.
    fn begin(
        segment: &'a Segment,
        anchor: Option<&ScannedBatch>,
        interval: u32,
        recovery_point: Offset,
    ) -> Result<Self, StorageError> {
        // A segment smaller than the index interval normally has no entries, and needs no sync.
        let may_have_entries = segment.size() > u64::from(interval) || segment.offset_index.len() > 0;
        if anchor.is_none() && segment.base_offset < recovery_point && may_have_entries {
            segment.offset_index.truncate(0)?;
            segment.offset_index.file().sync_data()?;
        }
        segment.truncate_indexes(anchor.map_or(segment.base_offset, |batch| batch.header.next_offset()))?;
        Ok(Self {
            segment,
            interval,
            bytes_since_index_entry: 0,
            recovery_point,
            deferred: Vec::new(),
            written: (segment.offset_index.len(), segment.time_index.len()),
            has_free_space: true,
        })
    }

    fn index_batch(&mut self, position: u64, header: &BatchHeader) -> Result<(), StorageError> {
        let due = self.segment.account_for_batch(position, header, &mut self.bytes_since_index_entry, self.interval);
        let Some(entry) = due.filter(|_| self.has_free_space) else { return Ok(()) };
        if let Some(largest) = self.segment.largest_timestamp() {
            self.segment.time_index.append_in(WriteMode::Buffered, largest)?;
        }
        self.deferred.push(entry);
        if self.deferred.len() < MAX_DEFERRED { Ok(()) } else { self.write_unless_full() }
    }

    /// Returns the bytes since the last entry.
    fn finish(mut self) -> Result<u64, StorageError> {
        self.write_unless_full()?;
        Ok(self.bytes_since_index_entry)
    }

    /// A full disk stops the indexing and is not an error.
    fn write_unless_full(&mut self) -> Result<(), StorageError> {
        let Segment { offset_index, time_index, .. } = self.segment;
        match self.write() {
            Ok(()) => self.written = (offset_index.len(), time_index.len()),
            Err(error) if error.is_full() => {
                warn!(
                    segment = %self.segment.path().display(),
                    "no free space to rebuild the indexes of a segment"
                );
                self.deferred.clear();
                self.has_free_space = false;
                offset_index.truncate(self.written.0)?;
                time_index.truncate(self.written.1)?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), StorageError> {
        let Segment { offset_index, time_index, .. } = self.segment;
        time_index.file().write_tail()?;
        if self.deferred.first().is_some_and(|entry| entry.offset < self.recovery_point.value()) {
            time_index.file().sync_data()?;
        }
        for entry in self.deferred.drain(..) {
            offset_index.append_in(WriteMode::Buffered, entry)?;
        }
        offset_index.file().write_tail()
    }
}
