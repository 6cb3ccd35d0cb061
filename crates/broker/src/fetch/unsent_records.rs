//! Records in memory until their clients have taken them.
//!
//! Most records go to clients from their files. Old ones are read through memory, and many clients that read slowly may ask for
//! much of them: so an answer gets a share of what all answers may hold together, and the rest is for the next request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Of all answers together. Beyond that each one has its least share, or its first batch.
const MAX_BYTES: usize = 256 << 20;

/// Of one answer.
pub const MAX_SHARE: usize = 4 << 20;
const MIN_SHARE: usize = 64 << 10;

/// Counts them.
#[derive(Clone, Default)]
pub struct UnsentRecords {
    bytes: Arc<AtomicUsize>,
}

/// Records that count as long as anybody holds a part of them.
struct Counted {
    records: Bytes,
    all: UnsentRecords,
}

impl UnsentRecords {
    /// How many bytes one more answer may have. Answers that are read for at the same time do not know of each other.
    pub fn share(&self) -> usize {
        MAX_BYTES.saturating_sub(self.bytes.load(Ordering::Relaxed)).clamp(MIN_SHARE, MAX_SHARE)
    }

    /// The same records, which count until they are sent or given up.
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
        let unsent = UnsentRecords::default();
        let unread = unsent.count(Bytes::from(vec![0; MAX_BYTES - MAX_SHARE]));
        assert_eq!(unsent.share(), MAX_SHARE);
        let mut being_sent = unsent.count(Bytes::from(vec![0; MAX_SHARE - MIN_SHARE - 1]));
        assert_eq!(unsent.share(), MIN_SHARE + 1);
        let last = unsent.count(Bytes::from(vec![0; MAX_SHARE]));
        assert_eq!(unsent.share(), MIN_SHARE);
        drop(last);
        being_sent.advance(being_sent.len() - 1);
        assert_eq!(unsent.share(), MIN_SHARE + 1, "memory is given back as a whole");
        drop(being_sent);
        assert_eq!(unsent.share(), MAX_SHARE);
        drop(unread);
        assert_eq!(unsent.share(), MAX_SHARE);
    }
}
