//! The values of one metric for one subject, at each resolution.

use std::collections::BTreeMap;

use super::track::{Run, Track};
use crate::metrics::Unit;
use crate::{INTERVAL_MS, Metric};

/// The resolutions, the finest first. Each is computed from those before it.
pub(super) const TIERS: [Tier; 3] =
    [Tier { width: 1, kept: 3 * HOUR }, Tier { width: 6, kept: 24 * HOUR }, Tier { width: 60, kept: 7 * 24 * HOUR }];

/// In sampling intervals.
pub(super) const HOUR: i64 = 3_600_000 / INTERVAL_MS;

/// The last value is current for this long after its interval.
const CURRENT_MS: i64 = 25_000;

/// Both lengths are in sampling intervals.
pub(super) struct Tier {
    pub width: i64,
    pub kept: i64,
}

#[derive(Debug)]
pub struct Series {
    pub(super) metric: &'static Metric,
    pub(super) tracks: [Track; TIERS.len()],
    /// Its number in the file, and the end of the finest slots that the file has.
    pub(super) saved: Option<(u64, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    /// The start of its interval.
    pub time_ms: i64,
    pub value: f64,
}

impl Series {
    /// The last value, unless sampling has ended.
    #[must_use]
    pub fn latest(&self, now_ms: i64) -> Option<f64> {
        let run = self.tracks[0].newest()?;
        (now_ms - run.end * INTERVAL_MS <= CURRENT_MS).then(|| self.in_unit(run.value))
    }

    /// The start of the last unbroken run of equal values.
    #[must_use]
    pub fn unchanged_since_ms(&self) -> Option<i64> {
        Some(self.tracks[0].newest()?.start * INTERVAL_MS)
    }

    /// The samples of the last hours from a time on, the oldest first.
    #[must_use]
    pub fn points(&self, since_ms: i64) -> Vec<Point> {
        self.points_of(0, since_ms)
    }

    /// The finished minutes of the last day from a time on, the oldest first.
    #[must_use]
    pub fn minutes(&self, since_ms: i64) -> Vec<Point> {
        self.points_of(1, since_ms)
    }

    pub(super) fn new(metric: &'static Metric) -> Self {
        Self { metric, tracks: Default::default(), saved: None }
    }

    pub(super) fn push(&mut self, slot: i64, value: f64) {
        let value = (value * self.metric.unit.parts()).round() as i64;
        self.tracks[0].push(Run { start: slot, end: slot + 1, value });
    }

    pub(super) fn in_unit(&self, value: i64) -> f64 {
        value as f64 / self.metric.unit.parts()
    }

    /// The end of its last interval, or zero if it is empty.
    pub(super) fn end(&self) -> i64 {
        self.tracks.iter().zip(&TIERS).map(|(track, tier)| track.end() * tier.width).max().unwrap_or(0)
    }

    /// Adds to each coarser track the slots that are finished at the interval `end`.
    pub(super) fn roll_up(&mut self, end: i64) {
        let [.., coarsest] = &TIERS;
        for (tier, &Tier { width, .. }) in TIERS.iter().enumerate().skip(1) {
            let start = (self.tracks[tier].end() * width).max((end - coarsest.kept) / width * width);
            for (slot, value) in self.summarize(tier - 1, start, end / width * width, width) {
                self.tracks[tier].push(Run { start: slot, end: slot + 1, value });
            }
        }
    }

    /// Divides the intervals `start..end` into slots of `width`, from the tracks up to `coarsest`. The last slot may be
    /// unfinished. `start` and `width` are multiples of that track's width.
    pub(super) fn summarize(&self, coarsest: usize, start: i64, end: i64, width: i64) -> BTreeMap<i64, i64> {
        let mut slots = BTreeMap::<i64, f64>::new();
        let mut covered = start;
        for (track, tier) in self.tracks.iter().zip(&TIERS).take(coarsest + 1).rev() {
            if end <= covered {
                break;
            }
            for run in track.since(covered / tier.width) {
                let run_start = run.start * tier.width;
                let run_end = end.min(run.end * tier.width);
                if run_end <= run_start {
                    break;
                }
                for slot in run_start / width..=(run_end - 1) / width {
                    let slot_start = slot * width;
                    let slot_end = end.min((slot + 1) * width);
                    let value = run.value as f64;
                    if self.metric.keeps_peaks {
                        slots.entry(slot).and_modify(|peak| *peak = peak.max(value)).or_insert(value);
                    } else if self.metric.unit != Unit::Bytes {
                        // A gap in a rate counts as zero, so the nodes' rates add up when a leader moves.
                        let overlap = run_end.min(slot_end) - run_start.max(slot_start);
                        *slots.entry(slot).or_default() += value * overlap as f64 / (slot_end - slot_start) as f64;
                    } else if slot_end <= run_end {
                        // A size is that at the end of the slot, for the same reason.
                        slots.insert(slot, value);
                    }
                }
            }
            covered = covered.max(track.end() * tier.width);
        }
        slots.into_iter().map(|(slot, value)| (slot, value.round() as i64)).collect()
    }

    fn points_of(&self, tier: usize, since_ms: i64) -> Vec<Point> {
        let step_ms = TIERS[tier].width * INTERVAL_MS;
        let track = &self.tracks[tier];
        let start = since_ms.saturating_add(step_ms - 1) / step_ms;
        // A run of equal values may be older than what the tier keeps.
        let start = start.max(track.end() - TIERS[tier].kept / TIERS[tier].width);
        let mut points = vec![];
        for run in track.since(start) {
            let value = self.in_unit(run.value);
            points.extend((run.start..run.end).map(|slot| Point { time_ms: slot * step_ms, value }));
        }
        points
    }
}
