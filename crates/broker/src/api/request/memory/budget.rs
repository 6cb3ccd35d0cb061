//! Accounts for the memory of requests: a limit for each, and a pool for each size class.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use vltava_host::data_threads;
use vltava_protocol::messages::RetainedSize;

use super::pool::{Lease, Pool, Share};
use crate::api::{Answer, Piece};

/// Every request may use this much without a reservation, so that large requests never delay ordinary ones.
pub(in crate::api) const PRIVATE_BYTES: usize = 1 << 20;

/// A request above this size computes for milliseconds, so another thread takes over its worker's other tasks.
const BLOCKING_BYTES: usize = 2 << 20;

/// A long poll waits this long even if its pool is contended. Otherwise consumers would end each other's polls in a loop.
const MIN_POLL_WAIT: Duration = Duration::from_millis(250);

/// What the allocator adds to a small allocation.
const ALLOCATION_BYTES: usize = 24;

/// A request that outgrew its reservation reserves this multiple of what it had used, so it restarts only a few times.
const GROWTH: usize = 4;

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Why a request is not served.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum Cause {
    Entries,
    Memory,
    /// Other requests held the shared memory for as long as a request may wait.
    Busy,
}

/// The memory for all requests of a broker.
pub(crate) struct RequestMemory {
    /// `vltava.request.max.memory.bytes`
    limit: usize,
    /// Smallest first. A request waits only behind requests of its own class.
    classes: [SizeClass; 3],
    /// For error responses, so that a refusal does not need the pool that is busy.
    refusal_pool: Arc<Pool>,
    /// Bounds the threads of [`Budget::take_thread`].
    threads: Arc<Semaphore>,
    refusals: [AtomicU64; 3],
    /// When the last refusal was logged, and how many have been suppressed since.
    logged: Mutex<(Option<Instant>, u64)>,
}

struct SizeClass {
    max_request_bytes: usize,
    pool: Arc<Pool>,
}

impl RequestMemory {
    /// The pools add up to twice `limit`.
    pub(crate) fn new(limit: usize) -> Self {
        let class = |name, max_request_bytes, bytes| SizeClass { max_request_bytes, pool: Pool::new(name, bytes) };
        Self {
            limit,
            classes: [
                class("small", PRIVATE_BYTES + limit / 32, limit / 4),
                class("medium", PRIVATE_BYTES + limit / 4, limit / 2),
                class("large", limit, limit),
            ],
            refusal_pool: Pool::new("refusals", limit / 4),
            threads: Arc::new(Semaphore::new(data_threads::count())),
            refusals: Default::default(),
            logged: Mutex::default(),
        }
    }

    pub(super) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.classes.iter().map(|class| &*class.pool).chain([&*self.refusal_pool])
    }

    pub(in crate::api) const fn refusals(&self, cause: Cause) -> &AtomicU64 {
        &self.refusals[cause as usize]
    }

    fn class_of(&self, bytes: usize) -> &SizeClass {
        let [smaller @ .., largest] = &self.classes;
        smaller.iter().find(|class| bytes <= class.max_request_bytes).unwrap_or(largest)
    }

    /// If a refusal may be logged now, how many were suppressed before it.
    pub(in crate::api) fn try_log_refusal(&self, now: Instant) -> Option<u64> {
        let (last, suppressed) = &mut *self.logged.lock();
        if last.is_some_and(|last| now < last + LOG_INTERVAL) {
            *suppressed += 1;
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(suppressed))
    }
}

/// The memory of one request.
///
/// A handler charges what grows with stored state, such as the configs of each resource that it describes. Once a charge
/// fails, the handler returns as soon as it can. Its response is discarded, and the request is served again or refused. So
/// a handler must charge before it changes anything.
pub struct Budget<'a> {
    memory: &'a RequestMemory,
    account: Mutex<Account>,
}

#[derive(Default)]
struct Account {
    used: usize,
    /// Covers at least what `used` has above [`PRIVATE_BYTES`].
    share: Option<Share>,
    /// Whether the handler is polled off the async workers.
    is_blocking: bool,
    thread: Option<OwnedSemaphorePermit>,
    shortage: Option<usize>,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(memory: &'a RequestMemory) -> Self {
        Self { memory, account: Mutex::default() }
    }

    /// Charges `bytes` and returns whether the handler may continue. The charge also fails if the request grows too
    /// large for an async worker; it is then restarted off the workers.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> bool {
        let mut account = self.account.lock();
        if !account.is_blocking && account.used.saturating_add(bytes) > BLOCKING_BYTES {
            self.fail(&mut account, bytes);
        }
        self.take_or_fail(&mut account, bytes)
    }

    /// As [`Self::charge`], for a handler that should not restart. It continues off the async workers if necessary.
    pub(in crate::api) async fn charge_and_continue(&self, bytes: usize) -> bool {
        if !self.take_or_fail(&mut self.account.lock(), bytes) {
            return false;
        }
        if self.used() > BLOCKING_BYTES {
            self.leave_worker().await;
        }
        true
    }

    /// Continues off the async workers, for a handler that is about to compute for milliseconds without waiting. It
    /// takes turns with others, because no pool bounds the number of requests that have charged nothing.
    pub(in crate::api) async fn take_thread(&self) {
        if !self.is_blocking() {
            let permit = Arc::clone(&self.memory.threads).acquire_owned().await.expect("it is never closed");
            self.account.lock().thread = Some(permit);
            self.leave_worker().await;
        }
    }

    async fn leave_worker(&self) {
        let was_blocking = std::mem::replace(&mut self.account.lock().is_blocking, true);
        if !was_blocking {
            tokio::task::yield_now().await;
        }
    }

    /// Charges `copies` times for the heap data of a response part. The entry's estimate already covers the part
    /// itself.
    #[must_use]
    pub fn charge_for(&self, part: &impl RetainedSize, copies: usize) -> bool {
        let size = part.retained_size();
        self.charge((size.heap_bytes() + size.allocations() * ALLOCATION_BYTES).saturating_mul(copies))
    }

    /// As [`Self::charge`], for something that the handler can omit. A failure does not end the request.
    #[must_use]
    pub fn try_charge(&self, bytes: usize) -> bool {
        self.take(&mut self.account.lock(), bytes)
    }

    /// Whether a charge has failed.
    pub fn is_exhausted(&self) -> bool {
        self.shortage().is_some()
    }

    /// Releases all but `bytes`.
    pub(in crate::api) fn shrink_to(&self, bytes: usize) {
        let mut account = self.account.lock();
        account.used = account.used.min(bytes);
        account.share = account.share.take().and_then(|share| share.shrink_to(shared(account.used)));
    }

    /// Completes when a long poll should end because another request waits for its memory.
    pub(in crate::api) async fn contended(&self) {
        let pool = self.account.lock().share.as_ref().map(|share| Arc::clone(&share.pool));
        let Some(pool) = pool else { return std::future::pending().await };
        tokio::time::sleep(MIN_POLL_WAIT).await;
        pool.contended().await;
    }

    /// Charges for the encoded response, up to the limit only: a listing cannot be split, and the state bounds its size.
    /// Most of the work is done by now, so the request stays on its thread.
    #[must_use]
    pub(in crate::api) fn charge_frame(&self, bytes: usize) -> bool {
        let mut account = self.account.lock();
        let left = self.limit().saturating_sub(account.used);
        self.take_or_fail(&mut account, bytes.min(left))
    }

    /// Ends the request. The pool memory that its response needs stays reserved until the response is written.
    pub(crate) fn attach(self, answer: Answer) -> (Answer, Option<Lease>) {
        let Some(share) = self.account.into_inner().share else { return (answer, None) };
        let lease = share.lease();
        let answer = match answer {
            Answer::Frame(frame) => Answer::Frame(hold(frame.len(), frame, share)),
            Answer::Pieces(mut pieces) => {
                let in_memory = pieces.iter().filter(|piece| matches!(piece, Piece::Bytes(_))).map(Piece::len).sum();
                let last = pieces.iter_mut().rev().find_map(|piece| match piece {
                    Piece::Bytes(bytes) if !bytes.is_empty() => Some(bytes),
                    _ => None,
                });
                if let Some(last) = last {
                    *last = hold(in_memory, std::mem::take(last), share);
                }
                Answer::Pieces(pieces)
            }
            Answer::Later(later) => {
                Answer::Later(Box::pin(async move { later.await.map(|frame| hold(frame.len(), frame, share)) }))
            }
            Answer::Nothing => return (Answer::Nothing, None),
        };
        (answer, Some(lease).filter(Lease::is_held))
    }

    pub(in crate::api) fn used(&self) -> usize {
        self.account.lock().used
    }

    pub(in crate::api) fn is_blocking(&self) -> bool {
        self.account.lock().is_blocking
    }

    pub(in crate::api) const fn limit(&self) -> usize {
        self.memory.limit
    }

    /// After a failed charge, what the next attempt should reserve. It is above the limit if the request cannot be served.
    pub(in crate::api) fn shortage(&self) -> Option<usize> {
        self.account.lock().shortage
    }

    /// Starts an attempt with `bytes` already used. They must be private or reserved.
    pub(in crate::api) fn restart(&self, bytes: usize) {
        let mut account = self.account.lock();
        (account.used, account.shortage) = (bytes, None);
    }

    pub(in crate::api) fn release(&self) {
        *self.account.lock() = Account::default();
    }

    /// Releases the current reservation, and waits in arrival order until `bytes` are free. Returns `false` at the
    /// deadline.
    pub(in crate::api) async fn reserve(&self, bytes: usize, deadline: Instant) -> bool {
        self.reserve_from(&self.memory.class_of(bytes).pool, bytes, deadline).await
    }

    /// As [`Self::reserve`], for an error response.
    pub(in crate::api) async fn reserve_for_refusal(&self, bytes: usize, deadline: Instant) -> bool {
        let own = &self.memory.refusal_pool;
        let pool = if shared(bytes) <= own.capacity { own } else { &self.memory.class_of(bytes).pool };
        self.reserve_from(pool, bytes, deadline).await
    }

    async fn reserve_from(&self, pool: &Arc<Pool>, bytes: usize, deadline: Instant) -> bool {
        self.release();
        if shared(bytes) == 0 {
            return true;
        }
        let Some(share) = pool.take(shared(bytes), deadline).await else { return false };
        let mut account = self.account.lock();
        (account.share, account.is_blocking) = (Some(share), bytes > BLOCKING_BYTES);
        true
    }

    fn take_or_fail(&self, account: &mut Account, bytes: usize) -> bool {
        if account.shortage.is_none() && !self.take(account, bytes) {
            self.fail(account, bytes);
        }
        account.shortage.is_none()
    }

    /// The next attempt reserves headroom, but not so much that it moves to a larger size class.
    fn fail(&self, account: &mut Account, bytes: usize) {
        let needed = account.used.saturating_add(bytes);
        let most = self.memory.class_of(needed).max_request_bytes;
        account.shortage.get_or_insert(needed.saturating_mul(GROWTH).min(most).max(needed));
    }

    fn take(&self, account: &mut Account, bytes: usize) -> bool {
        let used = account.used.saturating_add(bytes);
        if used > self.limit() {
            return false;
        }
        if shared(used) > account.share.as_ref().map_or(0, Share::bytes) {
            let pool = &self.memory.class_of(used).pool;
            let has_grown = match &mut account.share {
                Some(share) if Arc::ptr_eq(&share.pool, pool) => share.try_grow_to(shared(used)),
                other => pool.try_take(shared(used)).map(|share| *other = Some(share)).is_some(),
            };
            if !has_grown {
                return false;
            }
        }
        account.used = used;
        true
    }
}

/// Bytes that hold their share of a pool until the last reference to any part of them is dropped.
struct Held {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// What a request of `bytes` needs from a pool.
const fn shared(bytes: usize) -> usize {
    bytes.saturating_sub(PRIVATE_BYTES)
}

/// Attaches the part of `share` that a response of `answer_bytes` needs to the response's last buffer.
fn hold(answer_bytes: usize, last: Bytes, share: Share) -> Bytes {
    match share.shrink_to(shared(answer_bytes)) {
        Some(share) => Bytes::from_owner(Held { bytes: last, _share: share }),
        None => last,
    }
}

#[cfg(test)]
mod tests;
