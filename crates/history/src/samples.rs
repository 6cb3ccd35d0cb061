//! One round of values, on their way from the sources to the store.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use crate::{INTERVAL_MS, Metric, Subject};

/// The values of one interval. It holds at most twice [`Metric::max_series`] of each metric.
#[derive(Debug)]
pub struct Samples {
    now_ms: i64,
    elapsed_ms: u64,
    pub(crate) by_metric: BTreeMap<&'static str, Round>,
}

#[derive(Debug)]
pub(crate) struct Round {
    pub metric: Metric,
    pub values: Vec<(Subject, f64)>,
    /// Whether a value other than zero did not fit.
    pub is_incomplete: bool,
    /// Once the round is full, only a higher value can stay.
    lowest_kept: f64,
}

/// Turns counters into their growth since the previous round. It forgets a counter that a round leaves out.
#[derive(Debug, Default)]
pub struct Totals {
    previous: BTreeMap<u64, u64>,
    current: BTreeMap<u64, u64>,
}

impl Samples {
    /// The samples of a usual interval that ends at `now_ms`.
    #[must_use]
    pub const fn at(now_ms: i64) -> Self {
        Self::after(now_ms, INTERVAL_MS as u64)
    }

    /// `elapsed_ms` is the time since the previous round, by a monotonic clock.
    #[must_use]
    pub const fn after(now_ms: i64, elapsed_ms: u64) -> Self {
        Self { now_ms, elapsed_ms, by_metric: BTreeMap::new() }
    }

    #[must_use]
    pub const fn now_ms(&self) -> i64 {
        self.now_ms
    }

    #[must_use]
    pub const fn elapsed_ms(&self) -> u64 {
        self.elapsed_ms
    }

    /// Adds a value in the metric's unit. Call it at most once for a metric and a subject.
    pub fn push(&mut self, metric: Metric, subject: Subject, value: f64) {
        self.push_with(metric, value, || subject);
    }

    /// As [`Self::push`], for thousands of values. It builds the subject only if the value may be kept.
    pub fn push_with(&mut self, metric: Metric, value: f64, subject: impl FnOnce() -> Subject) {
        if !value.is_finite() {
            return;
        }
        let round = self.round(metric);
        if value <= round.lowest_kept {
            round.is_incomplete |= value != 0.0;
            return;
        }
        round.values.push((subject(), value));
        if round.values.len() >= 2 * metric.max_series {
            round.keep_highest();
        }
    }

    /// Adds the rate of something that happened `count` times since the previous round.
    pub fn push_rate(&mut self, metric: Metric, subject: Subject, count: u64) {
        self.push(metric, subject, self.rate(count));
    }

    /// A count since the previous round, per second.
    #[must_use]
    pub fn rate(&self, count: u64) -> f64 {
        count as f64 * 1000.0 / self.elapsed_ms.max(1) as f64
    }

    /// Notes that the source has left out values because of a limit of its own.
    pub fn leave_out(&mut self, metric: Metric) {
        self.round(metric).is_incomplete = true;
    }

    fn round(&mut self, metric: Metric) -> &mut Round {
        let empty = Round { metric, values: vec![], is_incomplete: false, lowest_kept: f64::NEG_INFINITY };
        self.by_metric.entry(metric.name).or_insert(empty)
    }
}

impl Round {
    /// Equal values keep their order, so the same subjects stay from round to round.
    pub fn keep_highest(&mut self) {
        if self.values.len() > self.metric.max_series {
            self.values.sort_by(|left, right| right.1.total_cmp(&left.1));
            self.is_incomplete |= self.values.drain(self.metric.max_series..).any(|(_, value)| value != 0.0);
            self.lowest_kept = self.values.last().map_or(f64::INFINITY, |(_, value)| *value);
        }
    }
}

impl Totals {
    /// How much a counter has grown. One that is new, or that has fallen, has started at zero.
    pub fn growth(&mut self, key: impl Hash, total: u64) -> u64 {
        self.growth_if_known(key, total).unwrap_or(total)
    }

    /// `None` for a counter that is new or has fallen.
    pub fn growth_if_known(&mut self, key: impl Hash, total: u64) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let hash = hasher.finish();
        self.current.insert(hash, total);
        total.checked_sub(*self.previous.get(&hash)?)
    }

    /// Call it after each round.
    pub fn end_round(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}
