//! How fast the balancer's moves may copy without delaying this broker's producers.
//!
//! The broker learns the 99th percentile of its produce times while no move runs. Moves start slowly. Their rate grows while
//! at most one request in a hundred is slower than that, and is halved when more are.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// The time between two adjustments.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// In bytes per second, on top of what producers write to the moving partitions.
const MIN_RATE: f64 = (512 << 10) as f64;
const MAX_RATE: f64 = (1u64 << 30) as f64;

/// For each period with producers, and for each without.
const GROWTH: f64 = 1.1;
const IDLE_GROWTH: f64 = 4.0;

/// The quiet percentile is that of so many periods, without the slowest quarter of them. Those may have had a bulk load.
const QUIET_PERIODS: usize = 16;

/// An allowance or a debt of slow requests is worth at most so many periods.
const MAX_ALLOWANCE_PERIODS: f64 = 20.0;

/// Each bucket is a quarter of a doubling wide, and the last begins at a minute.
const BUCKETS: usize = 104;

/// A request is slow if it takes more than this many buckets longer than the quiet percentile.
const TOLERANCE_BUCKETS: usize = 2;

type Counts = [u32; BUCKETS];

/// Shared by the request handlers, the senders and the task that adjusts the rate.
pub(crate) struct SharedPace {
    counts: [AtomicU32; BUCKETS],
    bytes_per_second: AtomicU64,
}

/// The decisions.
pub(crate) struct Pace {
    /// The bucket of the 99th percentile in each of the last quiet periods.
    quiet: VecDeque<usize>,
    rate: f64,
    /// How many more slow requests the percentile allows. One period may have too few requests to tell.
    allowance: f64,
}

impl Default for SharedPace {
    fn default() -> Self {
        Self { counts: [const { AtomicU32::new(0) }; BUCKETS], bytes_per_second: AtomicU64::new(u64::MAX) }
    }
}

impl SharedPace {
    pub fn on_produced(&self, took: Duration) {
        self.counts[bucket(took)].fetch_add(1, Ordering::Relaxed);
    }

    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    /// Ends a period. `written` is the bytes per second that the moving partitions have received in it.
    pub fn adjust(&self, pace: &mut Pace, is_moving: bool, written: u64) {
        let counts = std::array::from_fn(|index| self.counts[index].swap(0, Ordering::Relaxed));
        self.bytes_per_second.store(pace.after(&counts, is_moving).saturating_add(written), Ordering::Relaxed);
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self { quiet: VecDeque::new(), rate: MAX_RATE, allowance: 0.0 }
    }
}

impl Pace {
    /// The rate for the next period.
    fn after(&mut self, counts: &Counts, is_moving: bool) -> u64 {
        let total = |counts: &[u32]| counts.iter().copied().map(u64::from).sum::<u64>();
        let slow = total(counts.get(self.quiet_percentile() + TOLERANCE_BUCKETS + 1..).unwrap_or_default());
        // What is slow even at the lowest rate has another cause, and must not hold up the moves for good.
        if total(counts) > 0 && (!is_moving || self.rate <= MIN_RATE) {
            let is_above = |bucket: &usize| total(&counts[*bucket..]) * 100 > total(counts);
            self.quiet.truncate(QUIET_PERIODS - 1);
            self.quiet.push_front((0..BUCKETS).rfind(is_above).unwrap_or(0));
        }
        let earned = total(counts) as f64 / 100.0;
        let limit = if is_moving { earned * MAX_ALLOWANCE_PERIODS } else { 0.0 };
        self.allowance = (self.allowance + earned - slow as f64).clamp(-limit, limit);
        let factor = match total(counts) {
            0 => IDLE_GROWTH,
            _ if !is_moving => 0.0,
            _ if self.allowance >= 0.0 => GROWTH,
            total if slow * 100 > total => 0.5,
            _ => 1.0,
        };
        self.rate = (self.rate * factor).clamp(MIN_RATE, MAX_RATE);
        self.rate as u64
    }

    fn quiet_percentile(&self) -> usize {
        let mut sorted = Vec::from_iter(self.quiet.iter().copied());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) * 3 / 4).copied().unwrap_or(0)
    }
}

fn bucket(took: Duration) -> usize {
    let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(4);
    let doublings = micros.ilog2();
    ((doublings * 4 + (micros >> (doublings - 2) & 3)) as usize).min(BUCKETS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The rates of so many periods, with 200 requests in each. `millis` gives their time at a rate.
    fn run(pace: &mut Pace, periods: usize, is_moving: bool, millis: impl Fn(u64) -> u64) -> Vec<u64> {
        let period = |_| {
            let mut counts = [0; BUCKETS];
            counts[bucket(Duration::from_millis(millis(pace.rate as u64)))] = 200;
            pace.after(&counts, is_moving)
        };
        (0..periods).map(period).collect()
    }

    fn quiet() -> Pace {
        let mut pace = Pace::default();
        run(&mut pace, 60, false, |_| 5);
        pace
    }

    #[test]
    fn moves_stay_near_the_rate_at_which_producers_begin_to_suffer() {
        let mut pace = quiet();
        // A bulk load is not the usual state.
        run(&mut pace, 3, false, |_| 500);
        let rates = run(&mut pace, 600, true, |rate| if rate > 20 * MIB { 10 } else { 5 });
        assert!(rates[0] < MIB && rates[60..].iter().all(|rate| (10 * MIB..=22 * MIB).contains(rate)), "{rates:?}");
    }

    #[test]
    fn harmless_moves_reach_the_default_throttle_in_a_minute() {
        assert!(run(&mut quiet(), 60, true, |_| 5)[59] > 100 * MIB);
        assert_eq!(Pace::default().after(&[0; BUCKETS], true), MAX_RATE as u64);
    }

    #[test]
    fn rare_slow_requests_among_few_do_not_hold_up_the_moves() {
        let mut pace = Pace::default();
        let mut after = |period: usize, is_moving| {
            let mut counts = [0; BUCKETS];
            (counts[40], counts[60]) = (50, u32::from(period.is_multiple_of(3)));
            pace.after(&counts, is_moving)
        };
        (0..100).for_each(|period| _ = after(period, false));
        assert!((0..90).fold(0, |_, period| after(period, true)) > 100 * MIB);
    }

    #[test]
    fn a_slowdown_with_another_cause_does_not_hold_up_the_moves() {
        for mut pace in [quiet(), Pace::default()] {
            assert!(run(&mut pace, 90, true, |_| 50)[89] > 100 * MIB);
        }
    }
}
