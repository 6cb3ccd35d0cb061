//! How fast the balancer's moves may copy without delaying this broker's producers.
//!
//! The broker learns the 99th percentile of its produce times while no move runs: the baseline. Moves start slowly. Their
//! rate grows while at most one request in a hundred is clearly slower than the baseline, and is halved when more are.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// The time between two adjustments.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// In bytes per second, on top of what producers write to the moving partitions.
const MIN_RATE: f64 = (512 << 10) as f64;
const MAX_RATE: f64 = (1u64 << 30) as f64;

/// The factor by which the rate grows in a period with produce requests.
const GROWTH: f64 = 1.1;
/// The factor by which the rate grows in a period without any.
const IDLE_GROWTH: f64 = 4.0;

/// The baseline is taken from this many periods.
const BASELINE_PERIODS: usize = 16;

/// The allowance of slow requests, or the debt, is at most what this many periods earn.
const MAX_ALLOWANCE_PERIODS: f64 = 20.0;

/// Four buckets cover each doubling of the produce time. The last bucket begins at about a minute.
const BUCKETS: usize = 104;

/// A request is slow if its bucket is more than this many above the baseline.
const TOLERANCE_BUCKETS: usize = 2;

/// A histogram of one period's produce times.
type Counts = [u32; BUCKETS];

/// Shared by the request handlers, the senders and the task that adjusts the rate.
pub(crate) struct SharedPace {
    counts: [AtomicU32; BUCKETS],
    bytes_per_second: AtomicU64,
}

/// Decides the rate from each period's produce times.
pub(crate) struct Pace {
    /// The bucket of the 99th percentile in the last periods that moves did not affect, newest first.
    percentiles: VecDeque<usize>,
    /// In bytes per second.
    rate: f64,
    /// How many more slow requests are acceptable; negative after too many. A hundred requests earn one. It carries over,
    /// because one period may have too few requests for a 99th percentile.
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
        let rate = pace.end_period(&counts, is_moving);
        self.bytes_per_second.store(rate.saturating_add(written), Ordering::Relaxed);
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self { percentiles: VecDeque::new(), rate: MAX_RATE, allowance: 0.0 }
    }
}

impl Pace {
    /// Returns the rate for the next period.
    fn end_period(&mut self, counts: &Counts, is_moving: bool) -> u64 {
        let requests = requests_from(counts, 0);
        let slow_requests = requests_from(counts, self.baseline() + TOLERANCE_BUCKETS + 1);

        // Requests that are slow even at the lowest rate have another cause. They join the baseline, so that they do not
        // hold up the moves forever.
        if requests > 0 && (!is_moving || self.rate <= MIN_RATE) {
            self.percentiles.truncate(BASELINE_PERIODS - 1);
            self.percentiles.push_front(percentile_99(counts));
        }

        if is_moving {
            let earned = requests as f64 / 100.0;
            let limit = earned * MAX_ALLOWANCE_PERIODS;
            self.allowance = (self.allowance + earned - slow_requests as f64).clamp(-limit, limit);
        } else {
            self.allowance = 0.0;
        }

        if requests == 0 {
            self.rate *= IDLE_GROWTH;
        } else if !is_moving {
            // The next move starts slowly.
            self.rate = MIN_RATE;
        } else if self.allowance >= 0.0 {
            self.rate *= GROWTH;
        } else if slow_requests * 100 > requests {
            self.rate /= 2.0;
        }
        self.rate = self.rate.clamp(MIN_RATE, MAX_RATE);
        self.rate as u64
    }

    /// The highest of the recorded percentiles, ignoring the slowest quarter. Those periods may have had a bulk load.
    fn baseline(&self) -> usize {
        if self.percentiles.is_empty() {
            return 0;
        }
        let mut sorted = Vec::from_iter(self.percentiles.iter().copied());
        sorted.sort_unstable();
        sorted[(sorted.len() - 1) * 3 / 4]
    }
}

/// The number of requests in the bucket `first` and above.
fn requests_from(counts: &Counts, first: usize) -> u64 {
    counts.iter().skip(first).copied().map(u64::from).sum()
}

/// The bucket that holds the 99th percentile.
fn percentile_99(counts: &Counts) -> usize {
    let requests = requests_from(counts, 0);
    (0..BUCKETS).rfind(|bucket| requests_from(counts, *bucket) * 100 > requests).unwrap_or(0)
}

/// The highest set bit of the microseconds selects the doubling, and the next two bits select its quarter.
fn bucket(took: Duration) -> usize {
    let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(4);
    let doublings = micros.ilog2();
    let quarter = (micros >> (doublings - 2)) & 0b11;
    let bucket = (doublings * 4 + quarter) as usize;
    bucket.min(BUCKETS - 1)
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
            pace.end_period(&counts, is_moving)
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
        assert_eq!(Pace::default().end_period(&[0; BUCKETS], true), MAX_RATE as u64);
    }

    #[test]
    fn rare_slow_requests_among_few_do_not_hold_up_the_moves() {
        let mut pace = Pace::default();
        let mut after = |period: usize, is_moving| {
            let mut counts = [0; BUCKETS];
            (counts[40], counts[60]) = (50, u32::from(period.is_multiple_of(3)));
            pace.end_period(&counts, is_moving)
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
