//! Divides a broker's memory for replication equally among its open streams, as leader and as follower. A stalled
//! stream therefore holds only its own share, and no stream waits for another.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Each stream gets at least this credit, however many there are.
const MIN_CREDIT_BYTES: u64 = 32 * 1024;

pub(crate) struct StreamMemory {
    bytes: u64,
    streams: AtomicU64,
}

/// One open stream's part of the memory.
pub(crate) struct MemoryShare(Arc<StreamMemory>);

impl StreamMemory {
    pub fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { bytes: bytes as u64, streams: AtomicU64::new(0) })
    }

    pub fn share(self: &Arc<Self>) -> MemoryShare {
        self.streams.fetch_add(1, Ordering::Relaxed);
        MemoryShare(Arc::clone(self))
    }
}

impl MemoryShare {
    /// The most bytes of records that may be in flight. The other half of the share is for a leader's disk reads, or
    /// for a follower's decoder.
    pub fn credit_bytes(&self) -> u64 {
        (self.0.bytes / 2 / self.0.streams.load(Ordering::Relaxed)).max(MIN_CREDIT_BYTES)
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_follows_the_number_of_open_streams() {
        let memory = StreamMemory::new(64 << 20);
        let mut shares: Vec<_> = (0..5000).map(|_| memory.share()).collect();
        assert_eq!(shares[0].credit_bytes(), MIN_CREDIT_BYTES);
        shares.truncate(32);
        assert_eq!(shares[0].credit_bytes(), 1 << 20);
    }
}
