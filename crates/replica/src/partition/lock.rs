//! The lock of a partition, whose holder may be waiting for a disk.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vltava_host::task::block_in_place;

/// Longer than an append holds the lock.
const MAX_WORKER_WAIT: Duration = Duration::from_millis(1);

/// A queue of this many threads can take longer than [`MAX_WORKER_WAIT`] by itself. Each further request would then add a
/// thread and its stack, and make the queue slower still.
const LONG_QUEUE: usize = 32;

/// A worker's wait behind a long queue. Longer than a holder usually waits for a CPU.
const LONG_QUEUE_WAIT: Duration = Duration::from_millis(250);

/// A mutex that blocks a worker of the runtime only briefly. After that, another thread takes over the worker's other
/// tasks.
pub(super) struct PartitionLock<T> {
    value: Mutex<T>,
    /// The waiting threads that are no longer workers.
    queued: AtomicUsize,
    /// Counts acquisitions, and so identifies the holder.
    turn: AtomicU64,
    /// The turn at which the last failed long wait began. If it still lasts, another long wait is pointless.
    slow_turn: AtomicU64,
}

impl<T> PartitionLock<T> {
    pub const fn new(value: T) -> Self {
        Self {
            value: Mutex::new(value),
            queued: AtomicUsize::new(0),
            turn: AtomicU64::new(0),
            slow_turn: AtomicU64::new(0),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.begin_turn(self.value.try_lock_for(MAX_WORKER_WAIT).unwrap_or_else(|| self.lock_contended()))
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.value.try_lock().map(|guard| self.begin_turn(guard))
    }

    fn begin_turn<'a>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        // Only the holder writes it.
        self.turn.store(self.turn.load(Relaxed) + 1, Relaxed);
        guard
    }

    #[cold]
    fn lock_contended(&self) -> MutexGuard<'_, T> {
        let turn = self.turn.load(Relaxed);
        if self.queued.load(Relaxed) >= LONG_QUEUE && self.slow_turn.load(Relaxed) != turn {
            if let Some(guard) = self.value.try_lock_for(LONG_QUEUE_WAIT) {
                return guard;
            }
            self.slow_turn.fetch_max(turn, Relaxed);
        }
        self.queued.fetch_add(1, Relaxed);
        let guard = block_in_place(|| self.value.lock());
        self.queued.fetch_sub(1, Relaxed);
        guard
    }
}
