//! The lock of a partition, whose holder may be waiting for a disk.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use vltava_host::task::block_in_place;

/// Longer than an append holds the lock.
const MAX_WORKER_WAIT: Duration = Duration::from_millis(1);

/// A mutex that blocks a worker of the runtime only briefly. After that, another thread takes over the worker's other
/// tasks.
pub(super) struct PartitionLock<T>(Mutex<T>);

impl<T> PartitionLock<T> {
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(MAX_WORKER_WAIT).unwrap_or_else(|| block_in_place(|| self.0.lock()))
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock()
    }
}
