//! Limits how long a shard runs without yielding. Its thread also serves heartbeats, appends and other shards.
//!
//! Invariant: every loop of a shard is bounded by a slice, and periodic jobs over all groups or transactional ids run
//! in rounds.

use tokio::time::{Duration, Instant};
use vltava_host::task;

/// The work after which a shard yields. A step is never interrupted, so coordinators keep their steps short.
const SLICE_TIME: Duration = Duration::from_millis(1);

/// A second limit, for when the clock does not advance during work, as in the simulator.
pub(super) const SLICE_STEPS: usize = 256;

/// Work that takes this long contains a step that is too large for a slice, such as a huge group's assignment.
pub(super) const SLOW_WORK: Duration = Duration::from_millis(100);

/// For how long after slow work more of it is expected.
const SLOW_PERIOD: Duration = Duration::from_secs(60);

/// For how long after a large request slow work is expected, so that its completion is covered too.
const LARGE_REQUEST_PERIOD: Duration = Duration::from_secs(1);

tokio::task_local! {
    static LARGE_REQUEST: ();
}

/// Runs part of a large request's handler. Shards treat the requests that `work` sends them as slow.
pub(crate) fn for_large_request<T>(work: impl FnOnce() -> T) -> T {
    LARGE_REQUEST.sync_scope((), work)
}

/// Whether the caller runs inside [`for_large_request`].
pub(super) fn is_large_request() -> bool {
    LARGE_REQUEST.try_with(|()| ()).is_ok()
}

/// Accounts for all of a shard's work.
#[derive(Default)]
pub(super) struct Pace {
    since_yield: Duration,
    slow_until: Option<Instant>,
}

impl Pace {
    /// Runs `work`. If it is expected to be slow, another thread takes over this thread's other tasks first.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let outcome = if self.slow_until.is_some_and(|end| began < end) { task::block_in_place(work) } else { work() };
        let took = began.elapsed();
        self.since_yield += took;
        if took >= SLOW_WORK {
            self.slow_until = Some(began + took + SLOW_PERIOD);
        }
        outcome
    }

    pub fn expect_large_request(&mut self) {
        self.slow_until = self.slow_until.max(Some(Instant::now() + LARGE_REQUEST_PERIOD));
    }

    pub fn is_yield_due(&self) -> bool {
        self.since_yield >= SLICE_TIME
    }

    pub async fn yield_now(&mut self) {
        self.since_yield = Duration::ZERO;
        tokio::task::yield_now().await;
    }
}

/// The allowance of one kind of work between two yields.
pub(super) struct Slice {
    began: Instant,
    steps: usize,
}

impl Slice {
    pub fn begin() -> Self {
        Self { began: Instant::now(), steps: 0 }
    }

    /// Whether another step may run, which is then counted. The first always may.
    pub fn admit(&mut self) -> bool {
        self.steps += 1;
        self.steps == 1 || (self.steps <= SLICE_STEPS && self.began.elapsed() < SLICE_TIME)
    }

    /// Counts a step, and first lets other tasks run if the slice is used up.
    pub async fn step(&mut self) {
        if !self.admit() {
            tokio::task::yield_now().await;
            *self = Self { steps: 1, ..Self::begin() };
        }
    }
}
