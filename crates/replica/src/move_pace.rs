//! How fast the balancer's moves may copy without delaying this broker's producers.
//!
//! The broker learns the 99th percentile of its produce times while no move runs: the baseline. Moves start slowly. Their
//! rate grows while at most one request in a hundred is clearly slower than the baseline, and is halved when more are.
//!
//! Slowing down helps only against the slow requests that moves cause. Those that keep occurring without moves, or at the
//! lowest rate, are the background. They raise the share of slow requests that is acceptable.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// The time between two adjustments.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// In bytes per second, on top of what producers write to the moving partitions.
const MIN_RATE: f64 = (512 << 10) as f64;
const MAX_RATE: f64 = (1u64 << 30) as f64;
/// Hiccups that recur about as fast as the rate doubles would keep it where it is. Up to this rate, a trial looks for them.
const CRAWL_RATE: f64 = 4.0 * MIN_RATE;

/// The factor by which the rate grows in a period with produce requests.
const GROWTH: f64 = 1.1;
/// The factor by which the rate grows in a period without any.
const IDLE_GROWTH: f64 = 4.0;

/// The baseline is taken from this many periods.
const BASELINE_PERIODS: usize = 16;

/// The background is the highest over these numbers of periods. The shortest soon shows a new cause, and the longest a rare one.
const BACKGROUND_PERIODS: [usize; 3] = [30, 100, 300];

/// The background varies, so this multiple of it is acceptable, up to [`MAX_BACKGROUND_SHARE`] of all requests.
const BACKGROUND_MARGIN: f64 = 2.0;
const MAX_BACKGROUND_SHARE: f64 = 0.4;

/// Moves that were slowed to the lowest rate stay there for this many periods. If requests are slow even then, the trial
/// ends, and the moves regain half their former rate.
const TRIAL_PERIODS: usize = 60;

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
    is_yielding: AtomicBool,
}

/// Decides the rate from each period's produce times.
pub(crate) struct Pace {
    /// The last periods that moves did not affect, newest first.
    unaffected: VecDeque<Period>,
    /// What is left of [`TRIAL_PERIODS`].
    trial_periods: usize,
    /// The highest rate that was halved since the last trial.
    troubled_rate: f64,
    /// The rate of the previous period, if that had too many slow requests.
    slow_at_rate: Option<f64>,
    /// In bytes per second.
    rate: f64,
    /// How many more slow requests are acceptable; negative after too many. A hundred requests earn one, and more with a
    /// background. It carries over, because one period may have too few requests for a 99th percentile.
    allowance: f64,
}

/// The produce times of a period that has ended.
struct Period {
    /// For each bucket, the number of requests in it and above.
    cumulative: Counts,
    /// The bucket that holds the 99th percentile.
    percentile_99: usize,
}

impl Default for SharedPace {
    fn default() -> Self {
        Self {
            counts: [const { AtomicU32::new(0) }; BUCKETS],
            bytes_per_second: AtomicU64::new(u64::MAX),
            is_yielding: AtomicBool::new(false),
        }
    }
}

impl SharedPace {
    pub fn on_produced(&self, took: Duration) {
        self.counts[bucket(took)].fetch_add(1, Ordering::Relaxed);
    }

    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    /// Whether slow requests keep the rate from growing.
    pub fn is_yielding(&self) -> bool {
        self.is_yielding.load(Ordering::Relaxed)
    }

    /// Ends a period. `written` is the bytes per second that the moving partitions have received in it.
    pub fn adjust(&self, pace: &mut Pace, is_moving: bool, written: u64) {
        let counts = std::array::from_fn(|index| self.counts[index].swap(0, Ordering::Relaxed));
        let rate = pace.end_period(&counts, is_moving);
        self.bytes_per_second.store(rate.saturating_add(written), Ordering::Relaxed);
        self.is_yielding.store(pace.is_yielding(), Ordering::Relaxed);
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            unaffected: VecDeque::new(),
            trial_periods: 0,
            troubled_rate: 0.0,
            slow_at_rate: None,
            rate: MAX_RATE,
            allowance: 0.0,
        }
    }
}

impl Pace {
    /// Returns the rate for the next period.
    fn end_period(&mut self, counts: &Counts, is_moving: bool) -> u64 {
        let period = Period::new(counts);
        let requests = period.requests_from(0);
        let first_slow = self.baseline() + TOLERANCE_BUCKETS + 1;
        let slow_requests = period.requests_from(first_slow);
        let is_slow = slow_requests * 100 > requests;

        // Requests that are slow even at the lowest rate have another cause. They join the baseline or the
        // background, so that they do not hold up the moves forever.
        if requests > 0 && (!is_moving || self.rate <= MIN_RATE) {
            self.unaffected.truncate(BACKGROUND_PERIODS[2] - 1);
            self.unaffected.push_front(period);
        }

        if is_moving {
            let background = BACKGROUND_PERIODS.map(|periods| self.background(periods, first_slow));
            let background = background.into_iter().fold(0.0, f64::max);
            let earned = requests as f64 * (0.01 + (background * BACKGROUND_MARGIN).min(MAX_BACKGROUND_SHARE));
            let limit = earned * MAX_ALLOWANCE_PERIODS;
            self.allowance = (self.allowance + earned - slow_requests as f64).clamp(-limit, limit);
        } else {
            self.allowance = 0.0;
        }

        let rate = self.rate;
        if requests == 0 {
            (self.rate, self.trial_periods) = (rate * IDLE_GROWTH, 0);
        } else if !is_moving {
            // The next move starts slowly.
            (self.rate, self.troubled_rate, self.trial_periods) = (MIN_RATE, 0.0, 0);
        } else if !is_slow && self.slow_at_rate == Some(MIN_RATE) {
            // Slowing down has not helped.
            (self.rate, self.allowance) = (rate.max(self.troubled_rate / 2.0), self.allowance.max(0.0));
            (self.troubled_rate, self.trial_periods) = (0.0, 0);
        } else if self.trial_periods > 0 {
            self.trial_periods -= 1;
            if self.trial_periods == 0 {
                self.troubled_rate = 0.0;
            }
        } else if self.allowance >= 0.0 {
            self.rate *= GROWTH;
        } else if is_slow && self.rate > MIN_RATE {
            self.slow_down();
        }
        self.slow_at_rate = is_slow.then_some(rate);
        self.rate = self.rate.clamp(MIN_RATE, MAX_RATE);
        self.rate as u64
    }

    fn slow_down(&mut self) {
        // If slow requests return at less than half the rate, only the lowest rate can show whether moves cause them.
        let is_in_doubt = self.slow_at_rate.is_none() && self.rate < self.troubled_rate / 2.0;
        // Moves start near the lowest rate, so a first slowdown may be due to a single hiccup.
        let is_repeated = self.troubled_rate > 0.0;
        self.troubled_rate = self.troubled_rate.max(self.rate);
        self.rate /= 2.0;
        if is_in_doubt || (is_repeated && self.rate <= CRAWL_RATE) {
            (self.rate, self.trial_periods) = (MIN_RATE, TRIAL_PERIODS);
        }
    }

    fn is_yielding(&self) -> bool {
        self.allowance < 0.0 || self.trial_periods > 0
    }

    /// The share of slow requests in the last unaffected periods. It leaves out the worst run of periods with slow requests,
    /// because a single one may have been a bulk load.
    fn background(&self, periods: usize, first_slow: usize) -> f64 {
        let mut requests = 0;
        let mut slow_requests = 0;
        let mut run = 0;
        let mut worst_run = 0;
        for period in self.unaffected.iter().take(periods) {
            let slow = period.requests_from(first_slow);
            requests += period.requests_from(0);
            slow_requests += slow;
            run = if slow == 0 { 0 } else { run + slow };
            worst_run = worst_run.max(run);
        }
        (slow_requests - worst_run) as f64 / requests.max(1) as f64
    }

    /// The highest of the recent percentiles, ignoring the slowest quarter. Those periods may have had a bulk load.
    fn baseline(&self) -> usize {
        if self.unaffected.is_empty() {
            return 0;
        }
        let mut sorted =
            Vec::from_iter(self.unaffected.iter().take(BASELINE_PERIODS).map(|period| period.percentile_99));
        sorted.sort_unstable();
        sorted[(sorted.len() - 1) * 3 / 4]
    }
}

impl Period {
    fn new(counts: &Counts) -> Self {
        let mut cumulative = *counts;
        for bucket in (1..BUCKETS).rev() {
            cumulative[bucket - 1] += cumulative[bucket];
        }
        let percentile_99 = cumulative.iter().rposition(|requests| *requests > cumulative[0] / 100).unwrap_or(0);
        Self { cumulative, percentile_99 }
    }

    /// The number of requests in the bucket `first` and above.
    const fn requests_from(&self, first: usize) -> u64 {
        if first < BUCKETS { self.cumulative[first] as u64 } else { 0 }
    }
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

    /// Like [`run`], but half the requests stall in the first `length` of every `interval` periods. Moves delay all
    /// requests above the rate `knee`.
    fn with_hiccups(
        pace: &mut Pace,
        periods: usize,
        is_moving: bool,
        (interval, length): (usize, usize),
        knee: u64,
    ) -> Vec<u64> {
        let period = |index: usize| {
            let mut counts = [0; BUCKETS];
            let usual = if is_moving && pace.rate as u64 > knee { 10 } else { 5 };
            let stalled = if index % interval < length { 100 } else { 0 };
            counts[bucket(Duration::from_millis(usual))] = 200 - stalled;
            counts[bucket(Duration::from_millis(400))] = stalled;
            pace.end_period(&counts, is_moving)
        };
        (0..periods).map(period).collect()
    }

    #[test]
    fn hiccups_from_before_the_moves_do_not_hold_them_up() {
        let mut pace = quiet();
        with_hiccups(&mut pace, 20, false, (6, 1), u64::MAX);
        let rates = with_hiccups(&mut pace, 600, true, (6, 1), u64::MAX);
        assert!(rates[70..].iter().all(|rate| *rate > 100 * MIB), "{rates:?}");
    }

    #[test]
    fn hiccups_that_begin_during_the_moves_hold_them_up_only_for_a_while() {
        for hiccups in (4..=64).step_by(3).flat_map(|interval| [1, 2, 3].map(|length| (interval, length))) {
            let mut pace = quiet();
            run(&mut pace, 60, true, |_| 5);
            let rates = with_hiccups(&mut pace, 600, true, hiccups, u64::MAX);
            assert!(rates[500..].iter().all(|rate| *rate > 100 * MIB), "{hiccups:?}: {rates:?}");
        }
    }

    #[test]
    fn one_hiccup_at_the_start_of_the_moves_starts_no_trial() {
        for start in 0..10 {
            let mut pace = quiet();
            run(&mut pace, start, true, |_| 5);
            let rates = with_hiccups(&mut pace, 30, true, (usize::MAX, 1), u64::MAX);
            assert!(rates[29] > MIB, "{start}: {rates:?}");
        }
    }

    #[test]
    fn hiccups_that_recur_before_the_rate_has_doubled_are_recognized_in_a_trial() {
        for interval in 4..=26 {
            let mut pace = quiet();
            run(&mut pace, 3, true, |_| 5);
            let rates = with_hiccups(&mut pace, 600, true, (interval, 1), u64::MAX);
            assert!(rates[500..].iter().all(|rate| *rate > 100 * MIB), "{interval}: {rates:?}");
        }
    }

    #[test]
    fn hiccups_that_recur_as_the_rate_doubles_do_not_keep_it_low() {
        for interval in 27..=64 {
            let mut pace = quiet();
            run(&mut pace, 3, true, |_| 5);
            let rates = with_hiccups(&mut pace, 900, true, (interval, 1), u64::MAX);
            assert!(rates[600..].iter().all(|rate| *rate > 10 * MIB), "{interval}: {rates:?}");
        }
    }

    #[test]
    fn moves_that_do_harm_slow_down_in_spite_of_hiccups() {
        for knee in [3 * MIB / 4, 20 * MIB] {
            let mut pace = quiet();
            with_hiccups(&mut pace, 60, false, (6, 1), knee);
            let rates = with_hiccups(&mut pace, 600, true, (6, 1), knee);
            let harmful = rates.iter().filter(|rate| **rate > knee).count();
            assert!(harmful < 90 && rates.iter().all(|rate| *rate < 2 * knee), "{harmful}: {rates:?}");
        }
    }

    #[test]
    fn a_slowdown_with_another_cause_does_not_hold_up_the_moves() {
        for mut pace in [quiet(), Pace::default()] {
            assert!(run(&mut pace, 90, true, |_| 50)[89] > 100 * MIB);
        }
    }
}
