//! Keeps a burst of handshakes or logins from occupying the data threads.
//!
//! A permit covers computation only, never a wait for the network, so silent clients hold none.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use vltava_host::data_threads;

/// Lets a quarter of the data threads compute at once, and each serve its other tasks between two computations.
pub struct Pacer {
    /// Only the first task of each thread's queue waits for a permit, so a blocked thread withholds at most one.
    queues: Vec<Mutex<()>>,
    permits: Semaphore,
    waiting: AtomicUsize,
}

struct Waiter<'a>(&'a AtomicUsize);

impl Default for Pacer {
    fn default() -> Self {
        let threads = data_threads::count();
        Self {
            queues: (0..threads).map(|_| Mutex::new(())).collect(),
            permits: Semaphore::new((threads / 4).max(2)),
            waiting: AtomicUsize::new(0),
        }
    }
}

impl Pacer {
    /// Waits in order of arrival.
    pub async fn permit(&self) -> SemaphorePermit<'_> {
        self.waiting.fetch_add(1, Relaxed);
        let _waiter = Waiter(&self.waiting);
        let _first = self.queues[data_threads::current() % self.queues.len()].lock().await;
        // Tokio polls the sockets before it resumes a task that yields.
        tokio::task::yield_now().await;
        self.permits.acquire().await.expect("the semaphore is never closed")
    }

    /// The number of tasks that wait for a permit.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
