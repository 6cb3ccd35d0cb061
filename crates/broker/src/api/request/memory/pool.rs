//! A pool of memory that requests of a similar size share. Its holders can see whether other requests wait for it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// The unit of a pool's permits.
const PERMIT_BYTES: usize = 1024;

/// A request that has waited this long is starved. Shorter waits are normal, and no client is disconnected for them.
const STARVED_AFTER: Duration = Duration::from_secs(1);

/// How long a client may take to read a response whose memory a starved request needs.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Pool {
    pub name: &'static str,
    pub capacity: usize,
    pub disconnects: AtomicU64,
    permits: Arc<Semaphore>,
    waiting: watch::Sender<usize>,
    starved: AtomicUsize,
}

impl Pool {
    pub fn new(name: &'static str, bytes: usize) -> Arc<Self> {
        let permits = permits_for(bytes) as usize;
        Arc::new(Self {
            name,
            capacity: permits * PERMIT_BYTES,
            disconnects: AtomicU64::new(0),
            permits: Arc::new(Semaphore::new(permits)),
            waiting: watch::Sender::new(0),
            starved: AtomicUsize::new(0),
        })
    }

    /// Includes what is set aside for the first waiting request.
    pub fn used(&self) -> usize {
        self.capacity - self.permits.available_permits() * PERMIT_BYTES
    }

    pub fn waiting(&self) -> usize {
        *self.waiting.borrow()
    }

    pub fn try_take(self: &Arc<Self>, bytes: usize) -> Option<Share> {
        Arc::clone(&self.permits).try_acquire_many_owned(permits_for(bytes)).ok().map(|permit| self.share(permit))
    }

    /// Waits in order of arrival. `None` at the deadline.
    pub async fn take(self: &Arc<Self>, bytes: usize, deadline: Instant) -> Option<Share> {
        timeout_at(deadline, self.wait_for(bytes)).await.ok()
    }

    /// Waits in order of arrival. `bytes` must not exceed the capacity.
    pub async fn wait_for(self: &Arc<Self>, bytes: usize) -> Share {
        if let Some(share) = self.try_take(bytes) {
            return share;
        }
        let mut waiter = Waiter::new(self);
        let mut acquire = std::pin::pin!(Arc::clone(&self.permits).acquire_many_owned(permits_for(bytes)));
        let acquired = match timeout(STARVED_AFTER, &mut acquire).await {
            Ok(acquired) => acquired,
            Err(_) => {
                waiter.starve();
                acquire.await
            }
        };
        self.share(acquired.expect("the semaphore is never closed"))
    }

    /// Whether a holder that is overdue must close its connection. Counts the disconnect if so.
    pub fn revoke_if_starved(&self) -> bool {
        let is_starved = self.starved.load(Ordering::Relaxed) > 0;
        self.disconnects.fetch_add(u64::from(is_starved), Ordering::Relaxed);
        is_starved
    }

    /// Completes when a request waits for this pool.
    pub async fn contended(&self) {
        self.waiting.subscribe().wait_for(|waiting| *waiting > 0).await.expect("the pool has the sender");
    }

    fn share(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Share {
        Share { pool: Arc::clone(self), permit, alive: Arc::new(()) }
    }
}

/// Counts a request as waiting until it is dropped.
struct Waiter<'a> {
    pool: &'a Pool,
    is_starved: bool,
}

impl<'a> Waiter<'a> {
    fn new(pool: &'a Pool) -> Self {
        pool.waiting.send_modify(|waiting| *waiting += 1);
        Self { pool, is_starved: false }
    }

    fn starve(&mut self) {
        self.is_starved = true;
        self.pool.starved.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.pool.waiting.send_modify(|waiting| *waiting -= 1);
        self.pool.starved.fetch_sub(usize::from(self.is_starved), Ordering::Relaxed);
    }
}

/// Memory that returns to its pool when this is dropped.
pub(crate) struct Share {
    pub pool: Arc<Pool>,
    permit: OwnedSemaphorePermit,
    alive: Arc<()>,
}

impl Share {
    pub fn bytes(&self) -> usize {
        self.permit.num_permits() * PERMIT_BYTES
    }

    /// Whether the share now has at least `bytes`.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        self.pool.try_take(bytes.saturating_sub(self.bytes())).map(|more| self.permit.merge(more.permit)).is_some()
    }

    /// Keeps at most `bytes`. `None` if that is nothing.
    pub fn shrink_to(mut self, bytes: usize) -> Option<Self> {
        drop(self.permit.split(self.permit.num_permits().saturating_sub(permits_for(bytes) as usize)));
        (bytes > 0).then_some(self)
    }

    pub fn lease(&self) -> Lease {
        Lease { pool: Arc::clone(&self.pool), share: Arc::downgrade(&self.alive), since: Instant::now() }
    }
}

/// A connection's handle to the [`Share`] that one of its unwritten responses holds.
pub(crate) struct Lease {
    pool: Arc<Pool>,
    share: Weak<()>,
    since: Instant,
}

impl Lease {
    pub(crate) fn is_held(&self) -> bool {
        self.share.strong_count() > 0
    }

    /// Whether the connection must close to free the memory. Counts the disconnect if so.
    pub(crate) fn revoke_if_overdue(&self) -> bool {
        self.is_held() && self.since.elapsed() >= READ_TIMEOUT && self.pool.revoke_if_starved()
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}
