//! Decides how fast each background job may use a log directory. Owns no clock.
//!
//! The rate grows while flushes take their usual time, and halves when they take longer. It never falls below a multiple
//! of the rate of appends, so every job keeps up with the producers.

use std::time::Duration;

use tokio::time::Instant;

/// The rate changes at most once in this time.
const WINDOW: Duration = Duration::from_millis(100);

/// A directory that has not flushed a client's append in this time has nothing to yield to.
const IDLE_AFTER: Duration = Duration::from_secs(1);

const MIN_BYTES_PER_SECOND: f64 = if cfg!(vltava_sim) { 1 << 20 } else { 16 << 20 } as f64;

/// Compaction reads an appended byte twice, and writes it once.
const MIN_MULTIPLE_OF_APPENDS: f64 = 3.0;

/// A window is disturbed if its slowest commit or sync took this many times the usual.
const TOLERANCE: f64 = 1.5;

/// How much the usual time follows a window without background work, and one with it. Some work never ends.
const QUIET_WEIGHT: f64 = 1.0 / 8.0;
const BUSY_WEIGHT: f64 = 1.0 / 128.0;

/// The rate doubles in two undisturbed windows.
const GROWTH: f64 = std::f64::consts::SQRT_2;

/// What remains after a window of a rate that is no longer used.
const DECAY: f64 = 0.9;

/// A flush may take this much of catch-up for a client's appends, because it is charged later. Later appends make up for it.
const MAX_UNSETTLED_BYTES: u64 = 8 << 20;

/// See [`Job::has_yield_timeout`]. A series of steps ends at a longer gap.
const YIELD_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_GAP: Duration = Duration::from_secs(2);

/// A kind of background work. All its threads and streams share one rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Job {
    Checkpoint,
    Deletion,
    Compaction,
    Scrub,
    Upload,
    /// A leader reads for a replica that is catching up.
    CatchUpRead,
    /// That replica appends.
    CatchUpWrite,
}

const JOBS: usize = Job::CatchUpWrite as usize + 1;

/// Commits and syncs have usual times of their own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flushed {
    ByCommit,
    BySync,
}

#[derive(Debug, Default)]
pub(super) struct Rate {
    /// For each job, in bytes per second like `appends`.
    allowed: f64,
    appends: f64,
    /// By [`Flushed`]: the geometric mean of the windows' slowest flushes, in seconds.
    usual: [Option<f64>; 2],
    /// The last flush that followed a client's append.
    last_flush: Option<Instant>,
    /// Counts of all appended bytes and of those that catch-up appended, which must not raise its own rate.
    appended_bytes: u64,
    caught_up_bytes: u64,
    /// The highest difference of the two at a flush. Catch-up is counted a little after its appends.
    client_bytes: u64,
    series: [Option<Series>; JOBS],
    window: Window,
}

#[derive(Clone, Copy, Debug)]
struct Series {
    began: Instant,
    /// When the job's bytes so far fit the rate.
    due: Instant,
}

#[derive(Debug, Default)]
struct Window {
    began: Option<Instant>,
    slowest: [Duration; 2],
    client_bytes: u64,
    job_bytes: [u64; JOBS],
}

impl Job {
    /// Whether the job stops yielding after a while, because this directory's appends say nothing about its urgency.
    /// Deletions and uploads hold up those of other directories. A follower does not see its leader's appends, and a leader
    /// may have many followers.
    const fn has_yield_timeout(self) -> bool {
        matches!(self, Self::Deletion | Self::Upload | Self::CatchUpRead | Self::CatchUpWrite)
    }
}

impl Rate {
    /// Takes the count of all bytes that were appended in the directory.
    pub const fn set_appended(&mut self, bytes: u64) {
        self.appended_bytes = bytes;
    }

    pub fn on_flushed(&mut self, how: Flushed, took: Duration, now: Instant) {
        let slowest = &mut self.window.slowest[how as usize];
        *slowest = took.max(*slowest);
        let new_bytes = self.appended_bytes.saturating_sub(self.caught_up_bytes + self.client_bytes);
        if new_bytes > 0 {
            self.client_bytes += new_bytes;
            self.window.client_bytes += new_bytes;
            self.last_flush = Some(now);
        }
        self.advance(now);
    }

    pub fn has_clients(&self, now: Instant) -> bool {
        self.last_flush.is_some_and(|last| now < last + IDLE_AFTER)
    }

    /// Accounts for a step of a job, and returns when the job may continue. A step without bytes never waits.
    pub fn charge(&mut self, job: Job, bytes: u64, step_began: Instant, now: Instant) -> Instant {
        if bytes == 0 {
            return now;
        }
        self.advance(now);
        self.window.job_bytes[job as usize] += bytes;
        if job == Job::CatchUpWrite {
            // The bytes may have gone to another directory.
            let limit = self.appended_bytes - self.client_bytes + MAX_UNSETTLED_BYTES;
            self.caught_up_bytes = (self.caught_up_bytes + bytes).min(limit);
        }
        let series = self.series[job as usize].filter(|series| step_began < series.due + MAX_GAP);
        let Series { began, due } = series.unwrap_or(Series { began: step_began, due: step_began });
        let yields = self.has_clients(now) && !(job.has_yield_timeout() && began + YIELD_TIMEOUT <= now);
        let rate = self.allowed.max(self.appends * MIN_MULTIPLE_OF_APPENDS).max(MIN_BYTES_PER_SECOND);
        let due = if yields { due.max(step_began) + Duration::from_secs_f64(bytes as f64 / rate) } else { now };
        self.series[job as usize] = Some(Series { began, due });
        due
    }

    /// Ends the window if it is due.
    fn advance(&mut self, now: Instant) {
        let length = now.saturating_duration_since(*self.window.began.get_or_insert(now));
        if length < WINDOW {
            return;
        }
        let window = std::mem::replace(&mut self.window, Window { began: Some(now), ..Window::default() });
        let seconds = length.as_secs_f64();
        let decay = DECAY.powf(length.div_duration_f64(WINDOW));
        let used = window.job_bytes.into_iter().max().unwrap_or(0) as f64 / seconds;
        self.appends = (self.appends * decay).max(window.client_bytes as f64 / seconds);
        let weight = if used > 0.0 { BUSY_WEIGHT } else { QUIET_WEIGHT };
        let mut is_disturbed = false;
        for (usual, slowest) in self.usual.iter_mut().zip(window.slowest).filter(|(_, slowest)| !slowest.is_zero()) {
            let usual = usual.get_or_insert(slowest.as_secs_f64());
            let ratio = slowest.as_secs_f64() / *usual;
            is_disturbed |= ratio > TOLERANCE;
            *usual *= ratio.powf(weight);
        }
        self.allowed = if is_disturbed && used > 0.0 {
            self.allowed.min(used) / 2.0
        } else {
            // A rate that was not used proves nothing, so a new job starts slowly.
            (self.allowed.max(used) * GROWTH).min(used * 2.0).max(self.allowed * decay)
        };
    }
}

#[cfg(test)]
mod tests;
