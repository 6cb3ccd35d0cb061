//! Accounts for the memory of requests: a limit for each, and a pool that the large ones share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use vltava_protocol::messages::RetainedSize;

use crate::api::{Answer, Piece};

/// Every request may take this much without asking the pool, so that large requests never delay ordinary ones.
pub(super) const PRIVATE_BYTES: usize = 1 << 20;

/// The pool holds this many requests of the largest size.
const POOL_REQUESTS: usize = 2;

/// The unit of the pool's permits.
const PERMIT_BYTES: usize = 1024;

/// What the allocator adds to a small allocation.
const ALLOCATION_BYTES: usize = 24;

/// A request that outgrew its reservation reserves this many times what it had used, so it begins again only a few times.
const GROWTH: usize = 4;

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The memory for all requests of a broker.
pub(crate) struct RequestMemory {
    /// `vltava.request.max.memory.bytes`
    limit: usize,
    pool: Arc<Semaphore>,
    /// When the last refusal was logged, and how many have been suppressed since.
    logged: Mutex<(Option<Instant>, u64)>,
}

impl RequestMemory {
    pub(crate) fn new(limit: usize) -> Self {
        let permits = limit.div_ceil(PERMIT_BYTES).saturating_mul(POOL_REQUESTS).min(Semaphore::MAX_PERMITS);
        Self { limit, pool: Arc::new(Semaphore::new(permits)), logged: Mutex::default() }
    }

    /// If a refusal may be logged now, how many were suppressed before it.
    pub(super) fn take_turn_to_log(&self, now: Instant) -> Option<u64> {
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
    share: Option<OwnedSemaphorePermit>,
    shortage: Option<usize>,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(memory: &'a RequestMemory) -> Self {
        Self { memory, account: Mutex::default() }
    }

    /// Whether the handler may go on and take `bytes` more.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> bool {
        let mut account = self.account.lock();
        if account.shortage.is_none() && !self.take(&mut account, bytes) {
            let needed = account.used.saturating_add(bytes);
            account.shortage = Some(needed.saturating_mul(GROWTH).min(self.limit()).max(needed));
        }
        account.shortage.is_none()
    }

    /// Charges for what a part of the response points to, `copies` times. The request's entry has paid for the part itself.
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

    /// Whether the request holds memory that others may be waiting for.
    pub fn is_shared(&self) -> bool {
        self.account.lock().share.is_some()
    }

    /// Charges for the encoded response, up to the limit only: a listing cannot be split, and the state bounds its size.
    #[must_use]
    pub(in crate::api) fn charge_frame(&self, bytes: usize) -> bool {
        let left = self.limit().saturating_sub(self.account.lock().used);
        self.charge(bytes.min(left))
    }

    /// Ends the request. What its answer needs of the pool stays taken until the answer is written; the flag says if any does.
    pub(crate) fn attach(self, answer: Answer) -> (Answer, bool) {
        let Some(mut share) = self.account.into_inner().share else { return (answer, false) };
        let answer = match answer {
            Answer::Frame(frame) => {
                let Some(share) = share_for(&mut share, frame.len()) else { return (Answer::Frame(frame), false) };
                Answer::Frame(Bytes::from_owner(Held { bytes: frame, _share: share }))
            }
            Answer::Pieces(mut pieces) => {
                let in_memory = pieces.iter().filter(|piece| matches!(piece, Piece::Bytes(_))).map(Piece::len).sum();
                let last = pieces.iter_mut().rev().find_map(|piece| match piece {
                    Piece::Bytes(bytes) if !bytes.is_empty() => Some(bytes),
                    _ => None,
                });
                let Some((last, share)) = last.zip(share_for(&mut share, in_memory)) else {
                    return (Answer::Pieces(pieces), false);
                };
                *last = Bytes::from_owner(Held { bytes: std::mem::take(last), _share: share });
                Answer::Pieces(pieces)
            }
            Answer::Later(later) => Answer::Later(Box::pin(async move {
                let frame = later.await?;
                Ok(match share_for(&mut share, frame.len()) {
                    Some(share) => Bytes::from_owner(Held { bytes: frame, _share: share }),
                    None => frame,
                })
            })),
            Answer::Nothing => return (Answer::Nothing, false),
        };
        (answer, true)
    }

    pub(in crate::api) const fn limit(&self) -> usize {
        self.memory.limit
    }

    /// After a failed charge, what the next attempt should reserve. It is above the limit if the request cannot be served.
    pub(super) fn shortage(&self) -> Option<usize> {
        self.account.lock().shortage
    }

    /// Begins an attempt that uses `bytes` from its start. They must be private or reserved.
    pub(super) fn restart(&self, bytes: usize) {
        let mut account = self.account.lock();
        (account.used, account.shortage) = (bytes, None);
    }

    pub(super) fn release(&self) {
        *self.account.lock() = Account::default();
    }

    /// Gives back what is held, and waits in order of arrival until `bytes` are free. False at the deadline.
    pub(super) async fn reserve(&self, bytes: usize, deadline: Instant) -> bool {
        self.release();
        let permits = permits_for(bytes);
        if permits == 0 {
            return true;
        }
        let acquired = tokio::time::timeout_at(deadline, Arc::clone(&self.memory.pool).acquire_many_owned(permits));
        let Ok(Ok(share)) = acquired.await else { return false };
        self.account.lock().share = Some(share);
        true
    }

    fn take(&self, account: &mut Account, bytes: usize) -> bool {
        let used = account.used.saturating_add(bytes);
        if used > self.limit() {
            return false;
        }
        let held = account.share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = permits_for(used).saturating_sub(u32::try_from(held).unwrap_or(u32::MAX));
        if missing > 0 {
            let Ok(more) = Arc::clone(&self.memory.pool).try_acquire_many_owned(missing) else { return false };
            match &mut account.share {
                Some(share) => share.merge(more),
                None => account.share = Some(more),
            }
        }
        account.used = used;
        true
    }
}

/// Bytes that keep their share of the pool as long as anybody holds a part of them.
struct Held {
    bytes: Bytes,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.saturating_sub(PRIVATE_BYTES).div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

/// Splits off what an answer of `bytes` needs, if anything.
fn share_for(share: &mut OwnedSemaphorePermit, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let permits = share.num_permits().min(permits_for(bytes) as usize);
    share.split(permits).filter(|_| permits > 0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::time::Instant;

    use super::{Budget, PRIVATE_BYTES, RequestMemory};
    use crate::api::Answer;

    const MIB: usize = 1 << 20;
    const LIMIT: usize = 64 * MIB;

    async fn reserved(memory: &RequestMemory, bytes: usize) -> Option<Budget<'_>> {
        let budget = Budget::new(memory);
        budget.reserve(bytes, Instant::now() + Duration::from_secs(1)).await.then_some(budget)
    }

    #[test]
    fn a_request_over_the_limit_stays_failed() {
        let memory = RequestMemory::new(LIMIT);
        let budget = Budget::new(&memory);
        assert!(budget.charge(LIMIT));
        assert!(!budget.try_charge(1));
        assert!(budget.charge_frame(LIMIT), "a listing may be larger");
        assert_eq!(budget.shortage(), None);
        assert!(!budget.charge(1));
        assert!(!budget.charge(0));
        assert_eq!(budget.shortage(), Some(LIMIT + 1));
    }

    #[tokio::test(start_paused = true)]
    async fn large_requests_wait_for_each_other_and_small_ones_never_wait() {
        let memory = RequestMemory::new(LIMIT);
        let first = reserved(&memory, LIMIT).await.expect("the pool is free");
        let _others = (reserved(&memory, LIMIT).await, reserved(&memory, 3 * MIB).await);
        assert_eq!(memory.pool.available_permits(), 0);
        assert!(reserved(&memory, 2 * MIB).await.is_none());

        let growing = Budget::new(&memory);
        assert!(growing.charge(PRIVATE_BYTES));
        assert!(!growing.is_shared());
        assert!(!growing.charge(MIB));
        assert_eq!(growing.shortage(), Some(8 * MIB), "within the limit, so it is served again");
        drop(first);
        assert!(reserved(&memory, 8 * MIB).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unwritten_response_keeps_its_own_size() {
        let memory = RequestMemory::new(LIMIT);
        let free = memory.pool.available_permits();
        let budget = reserved(&memory, LIMIT).await.expect("the pool is free");
        let (answer, is_shared) = budget.attach(Answer::Frame(Bytes::from(vec![0; 3 * MIB])));
        assert!(is_shared);
        assert_eq!(memory.pool.available_permits(), free - 2048);
        drop(answer);
        assert_eq!(memory.pool.available_permits(), free);
    }

    #[test]
    fn refusals_are_logged_once_a_second() {
        let (memory, start) = (RequestMemory::new(LIMIT), Instant::now());
        let turns = [0, 1, 999, 1000, 1001].map(|ms| memory.take_turn_to_log(start + Duration::from_millis(ms)));
        assert_eq!(turns, [Some(0), None, None, Some(2), None]);
    }
}
