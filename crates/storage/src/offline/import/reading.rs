//! Reads a log of Kafka for the comparison with its other replicas. After a crash, a log ends where recovery will end it.

use std::ops::ControlFlow;

use bytes::Bytes;
use vltava_protocol::batch::BatchHeader;
use vltava_types::Offset;

use super::KafkaLog;
use crate::StorageError;
use crate::error::none_if_corrupt;
use crate::segment::Segment;
use crate::segment::scan::Scan;

impl KafkaLog {
    #[must_use]
    pub const fn start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// After a crash, the checkpoint of the log start offset may lag behind the first epoch's start. The cleaner may have
    /// removed the markers and tombstones of the records between the two.
    #[must_use]
    pub fn retained_from(&self) -> Offset {
        let first_epoch = self.epochs.entries().first().filter(|_| !self.is_clean);
        first_epoch.map_or(self.log_start_offset, |first| first.start_offset.max(self.log_start_offset))
    }

    /// Reads only the ends of the segments that Kafka may not have flushed.
    pub fn end_offset(&self) -> Result<Offset, StorageError> {
        let mut end_offset = self.log_start_offset;
        for base_offset in self.segments_from(self.flushed_below()) {
            let segment = Segment::for_reading(&self.directory, base_offset)?;
            let mut scan = segment.scan_near(Offset(i64::MAX), Scan::SHORT)?;
            end_offset = base_offset;
            while let Some(batch) = none_if_corrupt(scan.next())? {
                end_offset = batch.header.next_offset();
            }
            if scan.position() < segment.size() {
                break;
            }
        }
        Ok(end_offset)
    }

    /// Whether recovery will keep every byte, and find no sign of lost records at the end. Only such a log can be continued.
    pub fn has_intact_end(&self) -> Result<bool, StorageError> {
        let end_offset = self.end_offset()?;
        let bytes: u64 = self.segments.values().map(|(_, bytes)| bytes).sum();
        if end_offset < self.recovery_point.max(self.high_watermark) || self.position_of(end_offset)? < bytes {
            return Ok(false);
        }
        let unflushed = self.flushed_below().max(self.log_start_offset);
        Ok(end_offset <= unflushed || self.read(unflushed, |_, _| ControlFlow::Continue(()))? == end_offset)
    }

    /// The end of the segments that Kafka's cleaner has rewritten, by its checkpoint.
    #[must_use]
    pub fn cleaned_end(&self) -> Offset {
        let end = |offset| self.segments.range(offset..).next().map_or(offset, |(base_offset, _)| *base_offset);
        self.cleaned_below.filter(|offset| self.log_start_offset < *offset).map_or(Offset(0), end)
    }

    /// The bytes before the first batch that ends at or after the offset.
    pub fn position_of(&self, offset: Offset) -> Result<u64, StorageError> {
        let Some(base_offset) = self.segments_from(offset).next() else { return Ok(0) };
        let before: u64 = self.segments.range(..base_offset).map(|(_, (_, bytes))| bytes).sum();
        let segment = Segment::for_reading(&self.directory, base_offset)?;
        let mut scan = segment.scan_near(offset, Scan::SHORT)?;
        while let Some(batch) = none_if_corrupt(scan.next())? {
            if offset <= batch.header.last_offset() {
                return Ok(before + batch.position);
            }
        }
        Ok(before + scan.position())
    }

    /// Visits the intact batches from `offset` on, and perhaps a few before. Returns the offset that it has reached.
    pub fn read(
        &self,
        offset: Offset,
        mut visit: impl FnMut(&BatchHeader, &Bytes) -> ControlFlow<()>,
    ) -> Result<Offset, StorageError> {
        let mut end_offset = offset;
        for base_offset in self.segments_from(offset) {
            let segment = Segment::for_reading(&self.directory, base_offset)?;
            let mut scan = segment.scan_near(offset, Scan::LONG)?;
            end_offset = base_offset;
            while let Some(batch) = none_if_corrupt(scan.next())? {
                let is_intact = scan.crc_is_valid(&batch)?;
                if !is_intact && self.flushed_below() <= end_offset
                    || is_intact && visit(&batch.header, &scan.copy(&batch)?).is_break()
                {
                    return Ok(end_offset);
                }
                end_offset = batch.header.next_offset();
            }
            if scan.position() < segment.size() && self.flushed_below() <= end_offset {
                break;
            }
        }
        Ok(end_offset)
    }

    const fn flushed_below(&self) -> Offset {
        if self.is_clean { Offset(i64::MAX) } else { self.recovery_point }
    }

    /// The base offsets, from that of the segment with this offset on.
    fn segments_from(&self, offset: Offset) -> impl Iterator<Item = Offset> {
        let first = self.segments.range(..=offset).next_back().map_or(offset, |(base_offset, _)| *base_offset);
        self.segments.range(first..).map(|(base_offset, _)| *base_offset)
    }
}
