//! Decides whether a disk is slow, and whether another broker's is so much faster that writes should avoid this one.

use std::time::Duration;

/// Shorter flushes are not worth an election, however fast the other disks are.
const SLOW_FLUSH: Duration = Duration::from_millis(50);

/// Disks of one kind differ by less under uneven load.
const MIN_RATIO: u32 = 20;

/// A disk is slow once slow flushes have outnumbered fast ones for this long, and by [`MIN_SURPLUS`].
const SUSTAINED_MS: i64 = 3_000;
const MIN_SURPLUS: u8 = 3;

/// This many fast flushes end any slow period.
const MAX_SURPLUS: u8 = 8;

/// A disk is also slow after this time in slow flushes, however few. A large segment's sync can take seconds.
const MAX_BUSY: Duration = Duration::from_secs(6);

/// This many timers outweigh all earlier ones.
const MAX_TIMERS: i8 = 8;

/// An idle disk may have recovered.
const MAX_AGE_MS: i64 = 10_000;

/// A slow disk is probed after this time without a flush, so that its flush times never reach [`MAX_AGE_MS`].
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// The recent flushes of one log directory. Times are monotonic milliseconds, and `running` is the age of the oldest
/// flush in progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushTimes {
    /// Each flush has a weight of one quarter.
    average: Duration,
    last_ms: i64,
    /// The slow flushes minus the fast ones. A slow period lasts while it is positive.
    surplus: u8,
    slow_since_ms: i64,
    /// The time in consecutive slow flushes. Concurrent ones count once.
    busy: Duration,
    /// The timers of this slow period that were late enough to explain it, minus the others.
    late_timers: i8,
}

impl FlushTimes {
    pub fn on_flushed(&mut self, duration: Duration, now_ms: i64) {
        if self.surplus == 0 {
            (self.slow_since_ms, self.late_timers) = (now_ms, 0);
        }
        if duration < SLOW_FLUSH {
            (self.surplus, self.busy) = (self.surplus.saturating_sub(1), Duration::ZERO);
        } else {
            self.surplus = (self.surplus + 1).min(MAX_SURPLUS);
            self.busy += duration.min(self.since_last(now_ms));
        }
        self.average = (self.average * 3 + duration) / 4;
        self.last_ms = now_ms;
    }

    /// Takes how late a timer has fired during a slow period. A timer needs only the CPU.
    pub fn on_timer(&mut self, late_by: Duration) {
        let change = if self.average.max(SLOW_FLUSH) <= late_by { 1 } else { -1 };
        self.late_timers = (self.late_timers + change).clamp(-MAX_TIMERS, MAX_TIMERS);
    }

    /// Whether the slow flushes have waited for the CPU rather than for the disk. An `earlier` verdict changes only when the
    /// timers are unanimous and the flushes are still slow, so that the end of a shortage does not blame the disk.
    #[must_use]
    pub fn lacks_cpu(&self, earlier: Option<bool>) -> bool {
        let is_certain = self.late_timers.abs() == MAX_TIMERS && self.surplus == MAX_SURPLUS;
        earlier.filter(|_| !is_certain).unwrap_or(self.late_timers > 0)
    }

    /// The flush time that other brokers compare theirs with.
    #[must_use]
    pub fn recent(&self, running: Duration) -> Duration {
        self.average.max(running)
    }

    /// If the disk is slow: the longest flush time of a disk that is worth moving to.
    #[must_use]
    pub fn faster_below(&self, running: Duration, now_ms: i64) -> Option<Duration> {
        // One long sync is harmless while other flushes complete.
        let stalled = running.min(self.since_last(now_ms));
        let is_sustained = self.surplus >= MIN_SURPLUS && self.last_ms - self.slow_since_ms >= SUSTAINED_MS;
        let is_current = now_ms - self.last_ms < MAX_AGE_MS || stalled >= SLOW_FLUSH;
        let is_slow = is_current && (is_sustained || self.busy + stalled >= MAX_BUSY);
        Some(self.recent(stalled)).filter(|time| is_slow && *time >= SLOW_FLUSH).map(|time| time / MIN_RATIO)
    }

    /// Whether fast flushes have ended the last slow period. Idleness does not.
    #[must_use]
    pub const fn has_recovered(&self) -> bool {
        self.surplus == 0
    }

    /// Whether recent flushes were slow, for however short a time.
    #[must_use]
    pub const fn is_in_slow_period(&self, now_ms: i64) -> bool {
        !self.has_recovered() && now_ms - self.last_ms < MAX_AGE_MS
    }

    /// Whether a disk that writes avoid needs a flush, to show whether it is still slow.
    #[must_use]
    pub fn is_probe_due(&self, now_ms: i64) -> bool {
        self.since_last(now_ms) >= PROBE_AFTER
    }

    fn since_last(&self, now_ms: i64) -> Duration {
        Duration::from_millis(now_ms.abs_diff(self.last_ms))
    }
}
