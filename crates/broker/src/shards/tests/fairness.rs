//! Every kind of work that a shard does yields its thread to other tasks. The tests use a single thread.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use vltava_coordinator::records::RecordError;
use vltava_coordinator::{Coordinator, Decision, LogRecord, Now, Reply};

use super::*;
use crate::shards::slice::{SLICE_STEPS, SLOW_WORK};

/// The steps of each job, far more than a slice.
const JOB_STEPS: usize = 5_000;

/// One slice each for completions, timeouts, requests, completions again and timers.
const MAX_STEPS_WITHOUT_YIELD: usize = 5 * SLICE_STEPS;

#[derive(Default)]
struct Steps {
    total: AtomicUsize,
    since_yield: AtomicUsize,
    longest_run: AtomicUsize,
}

/// Has `timers` due timers, each of which writes a record. Each of its calls is a step.
struct Counting {
    steps: Arc<Steps>,
    timers: usize,
}

impl Counting {
    fn step(&self) {
        self.steps.total.fetch_add(1, Ordering::Relaxed);
        let run = self.steps.since_yield.fetch_add(1, Ordering::Relaxed) + 1;
        self.steps.longest_run.fetch_max(run, Ordering::Relaxed);
    }
}

impl Coordinator for Counting {
    type Event = Token;
    /// The timers that were still due.
    type Response = usize;
    type Completion = ();

    fn replay(&mut self, _: &LogRecord) -> Result<(), RecordError> {
        self.step();
        Ok(())
    }

    fn loaded(&mut self, _: Now) -> Decision<Self> {
        Decision::nothing()
    }

    fn handle(&mut self, token: Token, _: Now) -> Decision<Self> {
        self.step();
        Decision { replies: vec![Reply { token, outcome: Ok(self.timers) }], ..Decision::nothing() }
    }

    fn complete(&mut self, (): (), _: Result<(), ErrorCode>, _: Now) -> Decision<Self> {
        self.step();
        Decision::nothing()
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        (self.timers > 0).then_some(0)
    }

    fn expire(&mut self, _: Now) -> Option<Decision<Self>> {
        self.timers = self.timers.checked_sub(1)?;
        let records = vec![LogRecord { key: Bytes::from_static(b"key"), value: None }];
        Some(Decision { records, completion: Some(()), ..Decision::nothing() })
    }

    fn unload(&mut self) -> Vec<Reply<usize>> {
        Vec::new()
    }
}

fn start_counting(log: &Arc<MemoryLog>, timers: usize) -> (Shard<Counting>, Arc<Steps>) {
    let steps = Arc::<Steps>::default();
    let options = ShardOptions { commit_timeout: Duration::from_secs(5), load_buffer_bytes: 1024 };
    (Shard::start(Counting { steps: Arc::clone(&steps), timers }, Arc::clone(log), EPOCH, options), steps)
}

/// Acts as another task on the shard's thread until the shard has made `total` steps.
async fn check_yields_until(steps: &Steps, total: usize) {
    while steps.total.load(Ordering::Relaxed) < total {
        steps.since_yield.store(0, Ordering::Relaxed);
        tokio::task::yield_now().await;
    }
    let longest_run = steps.longest_run.load(Ordering::Relaxed);
    assert!(longest_run <= MAX_STEPS_WITHOUT_YIELD, "the shard made {longest_run} steps without yielding");
}

/// A shard with [`JOB_STEPS`] decisions that wait for the high watermark.
async fn with_uncommitted_decisions() -> (Arc<MemoryLog>, Shard<Counting>, Arc<Steps>) {
    let log = MemoryLog::led();
    log.change(|state| state.is_replicated_at_once = false);
    let (shard, steps) = start_counting(&log, JOB_STEPS);
    check_yields_until(&steps, JOB_STEPS).await;
    (log, shard, steps)
}

#[tokio::test(start_paused = true)]
async fn loading_yields() {
    let log = MemoryLog::led();
    let mut batch = BatchBuilder::new();
    for _ in 0..JOB_STEPS {
        batch.append(TimestampMs(0), Some(b"key"), None, &[]);
    }
    log.append(&batch.build(), EPOCH).expect("the log is led");
    let (_shard, steps) = start_counting(&log, 0);
    check_yields_until(&steps, JOB_STEPS).await;
}

#[tokio::test(start_paused = true)]
async fn timers_whose_records_are_refused_yield() {
    let log = MemoryLog::led();
    log.change(|state| state.append_error = Some(ErrorCode::NotLeaderOrFollower));
    let (_shard, steps) = start_counting(&log, JOB_STEPS);
    check_yields_until(&steps, JOB_STEPS).await;
}

#[tokio::test(start_paused = true)]
async fn completing_a_backlog_yields() {
    let (log, _shard, steps) = with_uncommitted_decisions().await;
    log.change(|state| state.is_replicated_at_once = true);
    check_yields_until(&steps, 2 * JOB_STEPS).await;
}

#[tokio::test(start_paused = true)]
async fn failing_a_backlog_yields() {
    let (log, _shard, steps) = with_uncommitted_decisions().await;
    log.change(|state| state.is_isolated = true);
    check_yields_until(&steps, 2 * JOB_STEPS).await;
}

#[tokio::test(start_paused = true)]
async fn requests_and_timers_do_not_starve_each_other() {
    let (shard, steps) = start_counting(&MemoryLog::led(), JOB_STEPS);
    check_yields_until(&steps, 1).await;
    let asked = join_all((0..JOB_STEPS).map(|_| tokio::spawn(shard.handle().ask(|token| token))));
    // Each timer is replayed and completed.
    let (answers, ()) = tokio::join!(asked, check_yields_until(&steps, 3 * JOB_STEPS));
    let due: Vec<usize> = answers.into_iter().map(|answer| answer.expect("no panic").expect("an answer")).collect();
    assert!(due[0] > 0, "the first request waited for all timers");
    assert!(due[JOB_STEPS - 1] < due[0], "the timers waited for all requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_slow_step_other_tasks_run_during_the_next() {
    let (shard, steps) = start_counting(&MemoryLog::led(), 1);
    check_yields_until(&steps, 1).await;
    let slow = |token| {
        let (_sender, never) = std::sync::mpsc::channel::<()>();
        never.recv_timeout(SLOW_WORK).expect_err("nothing is sent");
        token
    };
    shard.handle().ask(slow).await.expect("an answer");
    let needs_another_task = |token| {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60)).expect("another task runs during this step");
        token
    };
    shard.handle().ask(needs_another_task).await.expect("an answer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_during_the_first_large_request() {
    let (shard, steps) = start_counting(&MemoryLog::led(), 1);
    check_yields_until(&steps, 1).await;
    let needs_another_task = |token| {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60)).expect("another task runs during this step");
        token
    };
    let mut large = std::pin::pin!(shard.handle().ask(needs_another_task));
    let large = std::future::poll_fn(|waker| crate::shards::for_large_request(|| large.as_mut().poll(waker)));
    let (small, large) = tokio::join!(shard.handle().ask(|token| token), large);
    assert!(small.is_ok() && large.is_ok());
}
