//! Limits the memory of records that were read for Fetch responses and are not yet sent.
//!
//! Most records are sent directly from their files. Old records are copied into memory first, and many slow clients
//! could request a lot of them. Each response therefore gets a share of a common limit, and the client fetches the rest
//! with its next request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Above this, or above half of the limit, a response gets only [`MIN_SHARE`] or its first batch.
const MAX_BYTES: usize = 256 << 20;

/// The limit for one response.
pub const MAX_SHARE: usize = 4 << 20;
const MIN_SHARE: usize = 64 << 10;

/// Counts the bytes of unsent records.
#[derive(Clone)]
pub struct UnsentRecords {
    bytes: Arc<AtomicUsize>,
    limit: usize,
}

/// Records that are counted until the last reference to any part of them is dropped.
struct Counted {
    records: Bytes,
    all: UnsentRecords,
}

impl UnsentRecords {
    pub fn new(limit: usize) -> Self {
        Self { bytes: Arc::default(), limit }
    }

    /// Whether a response must do without a first batch that exceeds its share.
    pub fn is_exhausted(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit
    }

    /// How many bytes a new response may copy. Concurrent reads do not account for each other.
    pub fn share(&self) -> usize {
        MAX_BYTES.min(self.limit / 2).saturating_sub(self.bytes.load(Ordering::Relaxed)).clamp(MIN_SHARE, MAX_SHARE)
    }

    /// Wraps `records` so that they are counted until they are sent or dropped.
    pub fn count(&self, records: Bytes) -> Bytes {
        if records.is_empty() {
            return records;
        }
        self.bytes.fetch_add(records.len(), Ordering::Relaxed);
        Bytes::from_owner(Counted { records, all: self.clone() })
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.all.bytes.fetch_sub(self.records.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf as _, Bytes};

    use super::{MAX_BYTES, MAX_SHARE, MIN_SHARE, UnsentRecords};

    #[test]
    fn shares_are_small_while_clients_leave_much_unread() {
        let unsent = UnsentRecords::new(2 * MAX_BYTES);
        let unread = unsent.count(Bytes::from(vec![0; MAX_BYTES - MAX_SHARE]));
        assert_eq!(unsent.share(), MAX_SHARE);
        let mut being_sent = unsent.count(Bytes::from(vec![0; MAX_SHARE - MIN_SHARE - 1]));
        assert_eq!(unsent.share(), MIN_SHARE + 1);
        let last = unsent.count(Bytes::from(vec![0; MAX_SHARE]));
        assert_eq!(unsent.share(), MIN_SHARE);
        drop(last);
        being_sent.advance(being_sent.len() - 1);
        assert_eq!(unsent.share(), MIN_SHARE + 1, "a buffer is released only as a whole");
        drop(being_sent);
        assert_eq!(unsent.share(), MAX_SHARE);
        drop(unread);
        assert_eq!(unsent.share(), MAX_SHARE);
    }
}
