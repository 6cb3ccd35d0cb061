use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::{BLOCKING_BYTES, Budget, MIN_POLL_WAIT, PRIVATE_BYTES, RequestMemory};
use crate::api::Answer;
use crate::api::request::memory::READ_TIMEOUT;

const MIB: usize = 1 << 20;
const LIMIT: usize = 256 * MIB;
const WAIT: Duration = Duration::from_secs(20);

async fn reserved(memory: &RequestMemory, bytes: usize) -> Option<Budget<'_>> {
    let budget = Budget::new(memory);
    let is_reserved = budget.reserve(bytes, Instant::now() + WAIT).await;
    budget.restart(bytes);
    is_reserved.then_some(budget)
}

fn used(memory: &RequestMemory) -> Vec<usize> {
    memory.pools().map(|pool| pool.used() / MIB).collect()
}

#[tokio::test(start_paused = true)]
async fn a_request_over_the_limit_stays_failed() {
    let memory = RequestMemory::new(LIMIT);
    let budget = reserved(&memory, LIMIT).await.expect("the pool is free");
    assert!(!budget.try_charge(1));
    assert!(budget.charge_frame(LIMIT), "a listing may be larger");
    assert_eq!(budget.shortage(), None);
    assert!(!budget.charge(1));
    assert!(!budget.charge(0));
    assert_eq!(budget.shortage(), Some(LIMIT + 1));
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_only_for_its_own_class() {
    let memory = RequestMemory::new(LIMIT);
    assert_eq!(memory.pools().map(|pool| pool.capacity).sum::<usize>(), 2 * LIMIT);
    let _large = reserved(&memory, LIMIT).await.expect("the pool is free");
    let (large, ()) = tokio::join!(reserved(&memory, 65 * MIB + 1), async {
        let began = Instant::now();
        let _smaller = (reserved(&memory, 9 * MIB).await, reserved(&memory, 65 * MIB).await);
        assert_eq!((began.elapsed(), &used(&memory)[..2]), (Duration::ZERO, &[8, 64][..]));
    });
    assert!(large.is_none());
    assert!(memory.pools().all(|pool| pool.waiting() == 0));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_does_not_need_the_busy_pool() {
    let memory = RequestMemory::new(LIMIT);
    let mut holders = Vec::new();
    while let Some(budget) = reserved(&memory, 2 * MIB).await {
        holders.push(budget);
    }
    assert!(Budget::new(&memory).reserve_for_refusal(2 * MIB, Instant::now()).await);
    let growing = Budget::new(&memory);
    assert!(growing.charge(PRIVATE_BYTES));
    assert!(!growing.charge(MIB));
    assert_eq!(growing.shortage(), Some(8 * MIB), "within the limit, so it is served again");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_outgrows_an_async_worker_restarts_off_it() {
    let memory = RequestMemory::new(LIMIT);
    for first in [0, BLOCKING_BYTES] {
        let budget = reserved(&memory, first).await.expect("the pool is free");
        assert!(budget.charge(BLOCKING_BYTES - first) && !budget.is_blocking());
        assert!(!budget.charge(MIB));
        assert_eq!(budget.shortage(), Some(9 * MIB), "the largest request of its class");
    }
    let budget = reserved(&memory, BLOCKING_BYTES + 1).await.expect("the pool is free");
    assert!(budget.is_blocking() && budget.charge(20 * MIB));
    assert_eq!(used(&memory), [0, 21, 0, 0], "it has moved to the next class");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_cannot_restart_yields_to_leave_the_worker() {
    let memory = RequestMemory::new(LIMIT);
    let budget = Budget::new(&memory);
    let mut charged = std::pin::pin!(budget.charge_and_continue(BLOCKING_BYTES + 1));
    assert!(futures::poll!(&mut charged).is_pending() && budget.is_blocking());
    assert!(charged.await);
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_shrinks_and_ends_only_for_a_waiting_request() {
    let memory = RequestMemory::new(LIMIT);
    let poll = reserved(&memory, LIMIT).await.expect("the pool is free");
    poll.shrink_to(101 * MIB);
    assert_eq!(used(&memory), [0, 0, 100, 0]);
    timeout(10 * WAIT, poll.contended()).await.expect_err("no request waits");
    let began = Instant::now();
    let (other, ()) = tokio::join!(reserved(&memory, LIMIT), async move { poll.contended().await });
    assert!(other.is_some());
    assert_eq!(began.elapsed(), MIN_POLL_WAIT);
}

#[tokio::test(start_paused = true)]
async fn an_unwritten_response_keeps_its_own_size_until_a_request_starves() {
    let memory = RequestMemory::new(LIMIT);
    let budget = reserved(&memory, LIMIT).await.expect("the pool is free");
    let (answer, lease) = budget.attach(Answer::Frame(Bytes::from(vec![0; 3 * MIB])));
    let lease = lease.expect("the response is larger than a request's own memory");
    assert_eq!(used(&memory), [0, 0, 2, 0]);
    tokio::join!(reserved(&memory, LIMIT), async {
        sleep(READ_TIMEOUT / 2).await;
        assert!(!lease.revoke_if_overdue(), "the client has had too little time");
        sleep(READ_TIMEOUT).await;
        assert!(lease.revoke_if_overdue());
    });
    assert!(!lease.revoke_if_overdue(), "no request is waiting any more");
    drop(answer);
    assert!(!lease.is_held());
    assert_eq!(used(&memory), [0; 4]);
}

#[test]
fn refusals_are_logged_once_a_second() {
    let memory = RequestMemory::new(LIMIT);
    let start = Instant::now();
    let turns = [0, 1, 999, 1000, 1001].map(|ms| memory.try_log_refusal(start + Duration::from_millis(ms)));
    assert_eq!(turns, [Some(0), None, None, Some(2), None]);
}
