//! The lock of a partition, whose holder may be waiting for a disk.
//!
//! A hanging disk stalls only the connections and replica streams that use its partitions. The exception is an
//! unbuffered append, as in `page-cache` mode, which blocks its data thread.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vltava_host::task::block_in_place;
use vltava_types::Backoff;

/// Longer than an append holds the lock.
const MAX_WORKER_WAIT: Duration = Duration::from_millis(1);

/// Also allows for a holder that has lost its core for a time slice.
const MAX_COMMIT_WAIT: Duration = Duration::from_millis(4);

/// Behind this many waiting threads, requests wait as tasks. Each would otherwise add a thread and its stack.
const LONG_QUEUE: usize = 8;

const MAX_BACKOFF: Duration = Duration::from_millis(50);

/// A mutex that blocks a worker of the runtime only briefly. After that, another thread takes over the worker's other
/// tasks.
pub(super) struct PartitionLock<T> {
    value: Mutex<T>,
    /// The waiting threads that are no longer workers.
    queued: AtomicUsize,
}

impl<T> PartitionLock<T> {
    pub const fn new(value: T) -> Self {
        Self { value: Mutex::new(value), queued: AtomicUsize::new(0) }
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.value.try_lock_for(MAX_WORKER_WAIT).unwrap_or_else(|| self.lock_contended())
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.value.try_lock()
    }

    pub fn is_locked(&self) -> bool {
        self.value.is_locked()
    }

    /// Whether the lock stays held for longer than an append takes.
    pub fn is_blocked(&self) -> bool {
        self.is_locked() && self.value.try_lock_for(MAX_COMMIT_WAIT).is_none()
    }

    /// Polls instead of queuing, because a connection whose client does not read would keep its place in a queue.
    pub async fn wait_for_short_queue(&self) {
        let mut backoff = Backoff::new(MAX_WORKER_WAIT, MAX_BACKOFF);
        while self.queued.load(Relaxed) >= LONG_QUEUE {
            // Boxed, so that the rare wait does not enlarge every request.
            Box::pin(tokio::time::sleep(backoff.on_failure())).await;
        }
    }

    #[cold]
    fn lock_contended(&self) -> MutexGuard<'_, T> {
        self.queued.fetch_add(1, Relaxed);
        let guard = block_in_place(|| self.value.lock());
        self.queued.fetch_sub(1, Relaxed);
        guard
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn requests_behind_a_slow_holder_take_few_threads_and_block_no_worker() {
        const REQUESTS: usize = 200;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().expect("a runtime");
        let lock = Arc::new(PartitionLock::new(0));
        let (started, starts) = mpsc::channel();
        let request = |_| {
            let lock = Arc::clone(&lock);
            let started = started.clone();
            runtime.spawn(async move {
                started.send(()).expect("the test waits");
                lock.wait_for_short_queue().await;
                *lock.lock() += 1;
            })
        };
        let holder = lock.lock();
        let requests: Vec<_> = (0..REQUESTS).map(request).collect();
        assert_eq!(starts.iter().take(REQUESTS).count(), REQUESTS);
        assert_eq!(lock.queued.load(Relaxed), LONG_QUEUE);
        drop(holder);
        runtime.block_on(futures::future::try_join_all(requests)).expect("no request panics");
        assert_eq!(*lock.lock(), REQUESTS);
    }
}
