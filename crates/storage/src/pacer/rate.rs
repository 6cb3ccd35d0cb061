//! Decides how fast each background job may use a log directory. Owns no clock.
//!
//! The rate grows while commits take their usual time, and halves when they take longer. It never falls below a multiple
//! of the rate of appends, so every job keeps up with the producers.

use std::time::Duration;

use tokio::time::Instant;

/// The rate changes at most once in this time.
const WINDOW: Duration = Duration::from_millis(100);

/// A directory without a commit in this time has nothing to yield to.
const IDLE_AFTER: Duration = Duration::from_secs(1);

const MIN_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// Compaction reads an appended byte twice, and writes it once.
const MIN_MULTIPLE_OF_APPENDS: f64 = 3.0;

/// A window is disturbed if its slowest commit took this many times the usual.
const TOLERANCE: f64 = 1.5;

/// How much the usual time follows a window without background work, and one with it. Some work never ends.
const QUIET_WEIGHT: f64 = 1.0 / 8.0;
const BUSY_WEIGHT: f64 = 1.0 / 128.0;

/// The rate doubles in two undisturbed windows.
const GROWTH: f64 = std::f64::consts::SQRT_2;

/// What remains after a window of a rate that is no longer used.
const DECAY: f64 = 0.9;

#[derive(Debug, Default)]
pub(super) struct Rate {
    /// In bytes per second, like `appends`.
    allowed: f64,
    appends: f64,
    /// The geometric mean of the windows' slowest commits, in seconds.
    usual: Option<f64>,
    last_commit: Option<Instant>,
    appended_bytes: u64,
    window: Window,
}

#[derive(Debug, Default)]
struct Window {
    began: Option<Instant>,
    slowest_commit: Duration,
    appended_bytes: u64,
    background_appended_bytes: u64,
    background_bytes: u64,
}

impl Rate {
    /// Takes the count of all bytes that were appended in the directory.
    pub const fn set_appended(&mut self, bytes: u64) {
        self.window.appended_bytes += bytes - std::mem::replace(&mut self.appended_bytes, bytes);
    }

    /// Catch-up appends too, and must not raise its own rate by that.
    pub const fn on_background_appended(&mut self, bytes: u64) {
        self.window.background_appended_bytes += bytes;
    }

    pub fn on_commit(&mut self, took: Duration, now: Instant) {
        self.window.slowest_commit = self.window.slowest_commit.max(took);
        self.last_commit = Some(now);
        self.advance(now);
    }

    pub fn has_commits(&self, now: Instant) -> bool {
        self.last_commit.is_some_and(|last| now < last + IDLE_AFTER)
    }

    /// Accounts for background work, and returns the time that it may take at least.
    pub fn time_for(&mut self, bytes: u64, now: Instant) -> Duration {
        self.advance(now);
        self.window.background_bytes += bytes;
        let rate = self.allowed.max(self.appends * MIN_MULTIPLE_OF_APPENDS).max(MIN_BYTES_PER_SECOND);
        if self.has_commits(now) { Duration::from_secs_f64(bytes as f64 / rate) } else { Duration::ZERO }
    }

    /// Ends the window if it is due.
    fn advance(&mut self, now: Instant) {
        let length = now.saturating_duration_since(*self.window.began.get_or_insert(now));
        if length < WINDOW {
            return;
        }
        let window = std::mem::replace(&mut self.window, Window { began: Some(now), ..Window::default() });
        let (seconds, slowest) = (length.as_secs_f64(), window.slowest_commit.as_secs_f64());
        let (used, decay) = (window.background_bytes as f64 / seconds, DECAY.powf(length.div_duration_f64(WINDOW)));
        let appended_bytes = window.appended_bytes.saturating_sub(window.background_appended_bytes);
        self.appends = (self.appends * decay).max(appended_bytes as f64 / seconds);
        self.allowed = if used > 0.0 && self.usual.is_some_and(|usual| slowest > usual * TOLERANCE) {
            self.allowed.min(used) / 2.0
        } else {
            // A rate that was not used proves nothing, so a new job starts slowly.
            (self.allowed.max(used) * GROWTH).min(used * 2.0).max(self.allowed * decay)
        };
        if slowest > 0.0 {
            let (usual, weight) = (self.usual.unwrap_or(slowest), if used > 0.0 { BUSY_WEIGHT } else { QUIET_WEIGHT });
            self.usual = Some(usual * (slowest / usual).powf(weight));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Rate};

    const MIB: f64 = (1 << 20) as f64;
    const TICK: Duration = Duration::from_millis(1);

    /// A directory with a commit in each millisecond, and a job that could move 1,000 MiB/s.
    struct Disk {
        rate: Rate,
        now: Instant,
    }

    impl Disk {
        fn after_quiet_second() -> Self {
            let mut disk = Self { rate: Rate::default(), now: Instant::now() };
            for _ in 0..1000 {
                disk.now += TICK;
                disk.rate.on_commit(TICK, disk.now);
            }
            disk
        }

        /// Runs the job for three seconds. Commits take ten times as long while it exceeds `spare`. Returns the job's
        /// rate, and the share of slow commits. Rates are in MiB/s.
        fn run_job(&mut self, appends: f64, spare: f64) -> (f64, f64) {
            let (mut next_step, mut steps, mut slow, mut speed) = (self.now, 0, 0, 0.0);
            for _ in 0..3000 {
                self.now += TICK;
                while next_step <= self.now {
                    let time = self.rate.time_for(1 << 20, self.now).max(TICK);
                    (next_step, steps, speed) = (next_step + time, steps + 1, 1.0 / time.as_secs_f64());
                }
                self.rate.set_appended(self.rate.appended_bytes + (appends * MIB / 1000.0) as u64);
                self.rate.on_commit(if speed > spare { 10 * TICK } else { TICK }, self.now);
                slow += i32::from(speed > spare);
            }
            (f64::from(steps) / 3.0, f64::from(slow) / 3000.0)
        }
    }

    #[test]
    fn harmless_work_reaches_its_full_speed() {
        let mut disk = Disk::after_quiet_second();
        disk.run_job(1.0, f64::MAX);
        assert_eq!(disk.run_job(1.0, f64::MAX).0.round(), 1000.0);
    }

    #[test]
    fn work_stays_near_the_rate_that_commits_tolerate() {
        let (rate, slow_share) = Disk::after_quiet_second().run_job(1.0, 100.0);
        assert!((50.0..100.0).contains(&rate) && slow_share < 0.4, "{rate} MiB/s, {slow_share}");
    }

    #[test]
    fn harmful_work_still_outruns_the_producers() {
        for (appends, expected) in [(0.0, 16.0..20.0), (50.0, 140.0..160.0)] {
            let (rate, _) = Disk::after_quiet_second().run_job(appends, 0.0);
            assert!(expected.contains(&rate), "{rate} MiB/s beside {appends}");
        }
    }

    #[test]
    fn a_directory_without_commits_sets_no_limit() {
        let Disk { mut rate, now } = Disk::after_quiet_second();
        assert_eq!(rate.time_for(16 << 20, now), Duration::from_secs(1));
        assert_eq!(rate.time_for(16 << 20, now + Duration::from_secs(1)), Duration::ZERO);
    }
}
