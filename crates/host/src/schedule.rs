//! The scheduler of a broker's periodic jobs. Each job has its own task and interval, and reports its successes here.
//!
//! Jobs run on a clock of their own, which keeps pace with the monotonic clock. Nothing else reads it, so a test can
//! preload a library that advances it by hours while heartbeats and leases stay on real time (ADR 30).
//!
//! Invariant: every periodic job of a broker waits here, and decides what is due from stored state.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a job may take, beyond two of its periods.
const OVERDUE_MARGIN: Duration = Duration::from_hours(1);

/// A job has this long to do what became due while the broker was down or asleep.
const START_MARGIN: Duration = Duration::from_mins(10);

/// The jobs of one broker. Clones share them.
#[derive(Clone, Default)]
pub struct Scheduler(Arc<Mutex<BTreeMap<&'static str, Record>>>);

/// One periodic job. It waits for its turn, works, and then reports whether it has succeeded.
pub struct Job {
    name: &'static str,
    scheduler: Scheduler,
    period: Option<Duration>,
    turn: Stopwatch,
    lead: Duration,
}

/// What metrics and findings see of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStatus {
    pub name: &'static str,
    /// Since the last successful turn began. Before the first, since the job was created.
    pub since_success: Duration,
    pub is_overdue: bool,
}

/// Measures time on the scheduler's clock.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch(Instant);

struct Record {
    /// When the job was created, or last learned of much more work than it knew of.
    surprised: Stopwatch,
    period: Duration,
    success: Stopwatch,
    /// The part of the time since the last success that precedes `success`.
    earlier: Duration,
}

impl Scheduler {
    /// Creates the job of this name. It is listed until it is dropped.
    #[must_use]
    pub fn job(&self, name: &'static str) -> Job {
        let now = Stopwatch::start();
        let record = Record { surprised: now, period: Duration::ZERO, success: now, earlier: Duration::ZERO };
        self.records().insert(name, record);
        Job { name, scheduler: self.clone(), period: None, turn: now, lead: lead() }
    }

    /// Ordered by name.
    #[must_use]
    pub fn statuses(&self) -> Vec<JobStatus> {
        let status = |(&name, record): (&&'static str, &Record)| {
            let since_success = record.success.elapsed().saturating_add(record.earlier);
            let is_late = record.period.saturating_mul(2) < since_success.saturating_sub(OVERDUE_MARGIN);
            JobStatus { name, since_success, is_overdue: is_late && START_MARGIN < record.surprised.elapsed() }
        };
        self.records().iter().map(status).collect()
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<&'static str, Record>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Job {
    /// For a job that need not succeed in every interval, but once in this period.
    #[must_use]
    pub const fn with_period(mut self, period: Duration) -> Self {
        self.period = Some(period);
        self
    }

    /// Waits for `interval`, and begins a turn. Returns the time that has passed for the job since its previous turn. That
    /// is the interval, however long the process was stopped meanwhile, unless the clock has skipped ahead.
    pub async fn wait(&mut self, interval: Duration) -> Duration {
        self.update(|record| record.period = self.period.unwrap_or(interval));
        let counted = loop {
            let mut skipped = pin!(SKIPPED.notified());
            skipped.as_mut().enable();
            let skip = lead().saturating_sub(self.lead);
            if interval <= skip || timeout(interval.saturating_sub(skip), skipped).await.is_err() {
                break interval.max(skip);
            }
        };
        (self.turn, self.lead) = (Stopwatch::start(), lead());
        counted
    }

    /// Records that this turn has done all that was due when it began.
    pub fn succeed(&self) {
        self.update(|record| (record.success, record.earlier) = (self.turn, Duration::ZERO));
    }

    /// Records a success that belongs to no turn.
    pub fn succeed_now(&mut self) {
        self.turn = Stopwatch::start();
        self.succeed();
    }

    /// [`Job::succeed`], if `has_succeeded`.
    pub fn succeed_if(&self, has_succeeded: bool) {
        if has_succeeded {
            self.succeed();
        }
    }

    /// For a job that stores its progress: records that it has had work to do for this long.
    pub fn set_due_since(&self, earlier: Duration) {
        self.update(|record| {
            if record.success.elapsed().saturating_add(record.earlier) < earlier.saturating_sub(OVERDUE_MARGIN) {
                record.surprised = Stopwatch::start();
            }
            (record.success, record.earlier) = (self.turn, earlier);
        });
    }

    fn update(&self, change: impl FnOnce(&mut Record)) {
        self.scheduler.records().get_mut(self.name).map(change);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.scheduler.records().remove(self.name);
    }
}

impl Stopwatch {
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now() + lead())
    }

    #[must_use]
    pub fn elapsed(self) -> Duration {
        Self::start().0.saturating_duration_since(self.0)
    }
}

/// Wakes the waiting jobs when [`lead`] has grown.
static SKIPPED: Notify = Notify::const_new();

/// How far the scheduler's clock is ahead of the monotonic clock.
fn lead() -> Duration {
    static SECONDS: AtomicU64 = AtomicU64::new(0);
    #[cfg(not(vltava_sim))]
    if let seconds @ 1.. = crate::os::scheduler_lead_seconds()
        && SECONDS.fetch_max(seconds, Ordering::Relaxed) < seconds
    {
        SKIPPED.notify_waiters();
    }
    Duration::from_secs(SECONDS.load(Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn check(scheduler: &Scheduler) -> Vec<(u64, bool)> {
        scheduler.statuses().iter().map(|it| (it.since_success.as_secs() / 3600, it.is_overdue)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_fails_or_hangs_becomes_overdue() {
        let scheduler = Scheduler::default();
        let mut job = scheduler.job("hourly");
        for hours in 1..=4 {
            assert_eq!(job.wait(HOUR).await, HOUR);
            assert_eq!(check(&scheduler), [(hours, hours == 4)]);
        }
        job.succeed();
        assert_eq!(check(&scheduler), [(0, false)]);
        tokio::time::sleep(4 * HOUR).await;
        assert_eq!(check(&scheduler), [(4, true)]);
        drop(job);
        assert_eq!(check(&scheduler), []);
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_became_due_before_a_start_is_overdue_only_after_a_margin() {
        let scheduler = Scheduler::default();
        let mut job = scheduler.job("daily").with_period(24 * HOUR);
        job.wait(Duration::ZERO).await;
        job.set_due_since(50 * HOUR);
        assert_eq!(check(&scheduler), [(50, false)]);
        job.wait(HOUR).await;
        assert_eq!(check(&scheduler), [(51, true)]);
        job.set_due_since(51 * HOUR);
        assert_eq!(check(&scheduler), [(51, true)]);
        // The machine has slept.
        job.set_due_since(500 * HOUR);
        assert_eq!(check(&scheduler), [(500, false)]);
    }
}
