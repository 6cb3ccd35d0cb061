//! Runs reads that block on a disk outside the request threads. Each disk has its own limit, so a hung disk does not
//! delay reads of the others.

use tokio::sync::Semaphore;
use vltava_host::task;

/// Enough to keep a disk busy, and few enough to leave capacity for other I/O. Each read holds one partition's share of
/// a response in memory.
const MAX_CONCURRENT_READS: usize = 16;

/// Limits the number of concurrent blocking reads of one disk. Further reads queue.
pub struct ColdReads {
    permits: Semaphore,
}

impl Default for ColdReads {
    fn default() -> Self {
        Self { permits: Semaphore::new(MAX_CONCURRENT_READS) }
    }
}

impl ColdReads {
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> T {
        let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
        task::blocking(read).await
    }
}
