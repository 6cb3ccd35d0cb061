//! A timeout for work of any length: it expires when operations are pending and none has finished for too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A longer pause between two checks means that this process was suspended, which is not the cluster's fault.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Counts operations. It reads no clock for them, so that it can count every record.
#[derive(Default)]
pub struct Watchdog {
    started: AtomicU64,
    finished: Arc<AtomicU64>,
}

/// An operation that finishes when this is dropped.
pub struct Pending(Arc<AtomicU64>);

#[derive(Debug, PartialEq, Eq)]
pub struct Stalled;

impl Watchdog {
    pub fn begin(&self) -> Pending {
        self.started.fetch_add(1, Relaxed);
        Pending(Arc::clone(&self.finished))
    }

    /// Runs `operation` as a pending one.
    pub async fn pending<T>(&self, operation: impl Future<Output = T>) -> T {
        let _pending = self.begin();
        operation.await
    }

    /// Runs `work`, and drops it once it has stalled for `limit`. The first wait is shorter by `already_waited`.
    pub async fn watch<T>(
        &self,
        limit: Duration,
        already_waited: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, Stalled> {
        tokio::select! {
            biased;
            outcome = work => Ok(outcome),
            () = self.expire(limit, already_waited) => Err(Stalled),
        }
    }

    async fn expire(&self, limit: Duration, mut waited: Duration) {
        let mut finished = self.finished.load(Relaxed);
        loop {
            let before = Instant::now();
            sleep(CHECK_INTERVAL).await;
            let finished_before = std::mem::replace(&mut finished, self.finished.load(Relaxed));
            if finished != finished_before || finished == self.started.load(Relaxed) {
                waited = Duration::ZERO;
                continue;
            }
            waited += before.elapsed().min(MAX_PAUSE);
            if waited >= limit {
                return;
            }
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Stalled, Watchdog, sleep};

    const LIMIT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn only_a_wait_without_progress_counts() {
        let watchdog = Watchdog::default();
        let slow_but_steady = async {
            sleep(LIMIT * 3).await;
            let _backlog = watchdog.begin();
            for _ in 0..10 {
                watchdog.pending(sleep(LIMIT / 2)).await;
            }
        };
        assert_eq!(watchdog.watch(LIMIT, Duration::ZERO, slow_but_steady).await, Ok(()));
        assert_eq!(watchdog.watch(LIMIT, Duration::ZERO, watchdog.pending(sleep(LIMIT * 2))).await, Err(Stalled));
        assert_eq!(watchdog.watch(LIMIT, LIMIT / 2, watchdog.pending(sleep(LIMIT * 3 / 4))).await, Err(Stalled));
    }
}
