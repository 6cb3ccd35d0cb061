//! Estimates how many bytes to read for a number of records.

use vltava_protocol::batch::BatchView;

/// The size of a read while the size of the records is not known.
const FIRST_READ_BYTES: usize = 1 << 20;

const MIN_READ_BYTES: usize = 16 << 10;

/// The last read, from which the size of the next is estimated. A member asks for a number of records, and the log is read
/// by bytes.
#[derive(Default)]
pub(super) struct ReadSize {
    bytes_per_offset: usize,
    largest_batch_bytes: usize,
}

impl ReadSize {
    pub fn of(views: &[BatchView<'_>]) -> Self {
        let sizes = views.iter().map(|view| view.header.size());
        let offsets: usize = views.iter().map(|view| view.header.last_offset_delta.unsigned_abs() as usize + 1).sum();
        Self {
            bytes_per_offset: sizes.clone().sum::<usize>().div_ceil(offsets),
            largest_batch_bytes: sizes.max().unwrap_or(0),
        }
    }

    /// The records may begin or end within a batch.
    pub fn estimate(&self, records: i64) -> usize {
        match self.bytes_per_offset.saturating_mul(records.try_into().unwrap_or(0)) {
            0 => FIRST_READ_BYTES,
            bytes => bytes.saturating_add(self.largest_batch_bytes).max(MIN_READ_BYTES),
        }
    }
}
