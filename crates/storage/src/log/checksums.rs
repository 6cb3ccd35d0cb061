//! The CRCs by which two replicas check that their logs have the same batch at an offset.

use bytes::Bytes;
use vltava_protocol::batch::BatchHeader;
use vltava_types::Offset;

use crate::{Log, LogReader, ReadLimits, StorageError};

/// The batch's CRC, unless compaction has rewritten the batch. Each replica does that at a time of its own.
pub(super) fn checksum_of(header: &BatchHeader) -> Option<u32> {
    (header.has_all_records() && header.delete_horizon().is_none()).then_some(header.crc)
}

impl Log {
    /// The CRC of the last batch as it was produced, if that is known. Reads no file.
    #[must_use]
    pub fn last_checksum(&self) -> Option<u32> {
        self.last_checksum.filter(|_| self.log_start_offset < self.log_end_offset)
    }

    /// Reads only the header. If that fails, the checksum is unknown, and other reads report the cause.
    pub(crate) fn load_last_checksum(&mut self) {
        self.last_checksum = self.reader().checksum_at(self.log_end_offset.plus(-1)).ok().flatten();
    }
}

impl LogReader {
    /// Whether `offset` is in an intact batch that was produced with another CRC. Reads only a header if it is not.
    pub fn has_other_batch(&self, offset: Offset, checksum: u32) -> Result<bool, StorageError> {
        if self.checksum_at(offset)?.is_none_or(|own| own == checksum) {
            return Ok(false);
        }
        self.read_batch(offset).map(|batch| !batch.is_empty())
    }

    /// Fails if the last batch is corrupt, or the log is empty.
    pub fn verify_last_batch(&self) -> Result<(), StorageError> {
        self.read_batch(self.log_end_offset().plus(-1)).map(drop)
    }

    /// The batch with `offset`, or the next one.
    pub fn read_batch(&self, offset: Offset) -> Result<Bytes, StorageError> {
        self.read(offset, ReadLimits { max_bytes: 1, end_offset: self.log_end_offset(), at_least_one_batch: true })
    }

    fn checksum_at(&self, offset: Offset) -> Result<Option<u32>, StorageError> {
        Ok(self.header_at(offset)?.as_ref().and_then(checksum_of))
    }
}
