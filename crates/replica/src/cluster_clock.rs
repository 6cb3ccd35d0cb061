//! The local wall clock, checked against those of other nodes (see docs/reference/failures.md#clocks).
//!
//! A clock that is ahead would delete live data. One that is behind would write timestamps for which the other brokers
//! delete it. Both use the median of the nodes' clocks instead. The other clocks are extrapolated with the monotonic
//! clock, so a jump of the local one deletes nothing.
//!
//! The monotonic clock stops while a machine sleeps. A sleep therefore looks like a jump, although the other clocks have
//! moved too. Until they have been read again, timestamps follow the later time and deletions the earlier.

use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_host::clock;
use vltava_types::{TimestampMs, mutation};

/// A clock this close to the median counts as right. It far exceeds the error of a reading.
pub const TOLERANCE_MS: i64 = 5_000;

/// Older readings permit no deletion. That also covers a jump of the monotonic clock.
pub(crate) const MAX_READING_AGE_MS: i64 = 60_000;

/// The deletion time while the local clock is unconfirmed. Nothing has expired by then.
pub const NOTHING_EXPIRED: TimestampMs = TimestampMs(0);

/// A broker's source of wall-clock time for timestamps and deletions.
#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    others: RwLock<OtherClocks>,
    /// Asks for new readings.
    pub(crate) has_jumped: Notify,
}

/// The time at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterTime {
    /// The local clock, or the median if the local clock is outvoted.
    pub now: TimestampMs,
    /// For timestamps: `now`, or a later clock that no majority contradicts. A late timestamp only delays a deletion.
    pub latest: TimestampMs,
    /// The cluster has other nodes, whose clocks have not been read since the start, or since the local clock jumped.
    pub awaits_reading: bool,
    /// For deletions by age. Never later than the local clock, which sets the modification times of files.
    pub deletion_time: TimestampMs,
    /// How far the local clock is ahead of the median. Of two middle clocks, the more distant one counts.
    pub skew_ms: i64,
    /// Whether a majority of the clocks has reached `now`.
    pub is_confirmed: bool,
}

/// What is known about the other nodes' clocks.
#[derive(Debug, Default)]
pub(crate) struct OtherClocks {
    /// Each wall clock minus [`ClusterClock::monotonic_ms`], ascending.
    pub offsets_ms: Vec<i64>,
    /// After this, the offsets only keep timestamps from falling behind.
    pub valid_until_ms: i64,
    /// Without a reading, nothing may be deleted by age.
    pub are_required: bool,
    /// The local clock's offset when the others were read.
    pub local_offset_ms: Option<i64>,
    /// Its offset when it was last compared with all nodes, whether or not they answered.
    pub compared_offset_ms: Option<i64>,
}

impl ClusterClock {
    /// The clock of a node without peers.
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), others: RwLock::default(), has_jumped: Notify::new() }
    }

    #[must_use]
    pub fn read(&self) -> ClusterTime {
        let others = self.others.read();
        let local = clock::now();
        let monotonic_ms = self.monotonic_ms();
        if has_jumped(others.compared_offset_ms, local.value() - monotonic_ms) {
            self.has_jumped.notify_one();
        }
        others.check(local, monotonic_ms)
    }

    /// See [`ClusterTime::latest`].
    #[must_use]
    pub fn latest(&self) -> TimestampMs {
        self.read().latest
    }

    /// See [`ClusterTime::deletion_time`].
    #[must_use]
    pub fn deletion_time(&self) -> TimestampMs {
        self.read().deletion_time
    }

    /// Whether nothing expires, for lack of a recent reading of another node's clock.
    #[must_use]
    pub fn is_unchecked(&self) -> bool {
        self.deletion_time() == NOTHING_EXPIRED
    }

    pub(crate) fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// The local wall clock minus [`ClusterClock::monotonic_ms`].
    pub(crate) fn local_offset_ms(&self) -> i64 {
        clock::now().value() - self.monotonic_ms()
    }

    pub(crate) fn set(&self, others: OtherClocks) {
        if !mutation::is_off("cluster-clock") {
            *self.others.write() = others;
        }
    }
}

/// Whether the local clock has jumped since it had the offset `earlier_ms`.
pub(crate) fn has_jumped(earlier_ms: Option<i64>, offset_ms: i64) -> bool {
    earlier_ms.is_some_and(|earlier_ms| earlier_ms.abs_diff(offset_ms) > TOLERANCE_MS.unsigned_abs())
}

impl OtherClocks {
    fn check(&self, local: TimestampMs, monotonic_ms: i64) -> ClusterTime {
        let mut time = self.compare(local, monotonic_ms);
        let offset_ms = local.value() - monotonic_ms;
        if has_jumped(self.local_offset_ms, offset_ms) {
            (time.now, time.latest) = (time.now.min(local), time.latest.max(local));
        }
        time.awaits_reading |= self.are_required && has_jumped(self.compared_offset_ms, offset_ms);
        time
    }

    fn compare(&self, local: TimestampMs, monotonic_ms: i64) -> ClusterTime {
        let local = local.value();
        let other = |index: usize| self.offsets_ms.get(index).map(|offset| offset.saturating_add(monotonic_ms));
        // The clock at this index, if the local one is sorted in among the others.
        let nth = |index: usize| {
            local.clamp(index.checked_sub(1).and_then(other).unwrap_or(i64::MIN), other(index).unwrap_or(i64::MAX))
        };
        // The two differ only for an even number of clocks.
        let lower = nth(self.offsets_ms.len() / 2);
        let upper = nth(self.offsets_ms.len().div_ceil(2));
        let local_or = |time: i64| if time.abs_diff(local) <= TOLERANCE_MS.unsigned_abs() { local } else { time };
        let now = local_or(local.clamp(lower, upper));
        let latest = TimestampMs(local_or(upper));
        if self.offsets_ms.is_empty() || self.valid_until_ms < monotonic_ms {
            let now = TimestampMs(local);
            return ClusterTime {
                now,
                latest: latest.max(now),
                awaits_reading: self.offsets_ms.is_empty() && self.are_required,
                deletion_time: if self.are_required { NOTHING_EXPIRED } else { now },
                skew_ms: 0,
                is_confirmed: !self.are_required,
            };
        }
        ClusterTime {
            now: TimestampMs(now),
            latest,
            awaits_reading: false,
            deletion_time: TimestampMs(local_or(lower).min(local)),
            skew_ms: local.saturating_sub(if lower < local { lower } else { upper }),
            is_confirmed: now <= lower.saturating_add(TOLERANCE_MS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes clocks in seconds, and returns the time for timestamps, the time for deletions and the skew.
    fn check(local: i64, others: &[i64], elapsed: i64) -> [i64; 3] {
        let offsets_ms = others.iter().map(|seconds| seconds * 1000).collect();
        let others = OtherClocks {
            offsets_ms,
            valid_until_ms: MAX_READING_AGE_MS,
            are_required: true,
            ..OtherClocks::default()
        };
        let time = others.check(TimestampMs(local * 1000), elapsed * 1000);
        [time.latest.value(), time.deletion_time.value(), time.skew_ms].map(|ms| ms / 1000)
    }

    #[test]
    fn one_wrong_clock_is_outvoted() {
        assert_eq!(check(900, &[500, 501], 10), [511, 511, 389]);
        assert_eq!(check(100, &[500, 501], 0), [500, 100, -400]);
        assert_eq!(check(900, &[500, 501, 502], 0), [502, 501, 399]);
        assert_eq!(check(500, &[501, 900], 0), [500, 500, -1]);
        assert_eq!(check(500, &[100, 499], 0), [500, 500, 1]);
    }

    #[test]
    fn the_earlier_of_two_clocks_decides_deletions_and_the_later_timestamps() {
        assert_eq!(check(900, &[500], 0), [900, 500, 400]);
        assert_eq!(check(500, &[900], 0), [900, 500, -400]);
    }

    #[test]
    fn a_clock_that_falls_behind_without_a_recent_reading_sets_no_timestamp() {
        assert_eq!(check(100, &[500, 500], 61), [561, 0, 0]);
        for are_required in [false, true] {
            let unread = OtherClocks { are_required, ..OtherClocks::default() };
            assert_eq!(unread.check(TimestampMs(7), 1).awaits_reading, are_required);
        }
    }

    #[test]
    fn after_a_jump_either_time_may_be_right_until_the_others_are_read_again() {
        let mut others = OtherClocks {
            offsets_ms: vec![500_000; 2],
            valid_until_ms: MAX_READING_AGE_MS,
            are_required: true,
            local_offset_ms: Some(500_000),
            compared_offset_ms: Some(500_000),
        };
        let check = |others: &OtherClocks, local: i64| {
            let time = others.check(TimestampMs(local * 1000), 0);
            ([time.now, time.latest, time.deletion_time].map(|it| it.value() / 1000), time.awaits_reading)
        };
        assert_eq!(check(&others, 503), ([503; 3], false));
        assert_eq!(check(&others, 900), ([500, 900, 500], true));
        assert_eq!(check(&others, 100), ([100, 500, 100], true));
        // Nobody has answered.
        others.compared_offset_ms = Some(900_000);
        assert_eq!(check(&others, 900), ([500, 900, 500], false));
        others.local_offset_ms = Some(900_000);
        assert_eq!(check(&others, 900), ([500; 3], false));
    }

    #[test]
    fn only_a_node_without_peers_deletes_without_a_recent_reading() {
        assert_eq!(check(500, &[], 0), [500, 0, 0]);
        assert_eq!(check(561, &[500, 500], 61), [561, 0, 0]);
        assert_eq!(OtherClocks::default().check(TimestampMs(7), 1).deletion_time, TimestampMs(7));
    }
}
