//! All series of one node, in bounded memory.
//!
//! Time is counted in sampling intervals of the wall clock, so that the series of different nodes line up. A clock that
//! is wrong for a minute deletes nothing.

pub mod file;
mod pages;
mod series;
#[cfg(test)]
mod tests;
mod track;
mod varint;

use std::collections::BTreeMap;

use crate::{INTERVAL_MS, Metric, Samples, Subject, metrics};
pub use pages::grid;
use series::{HOUR, TIERS};
pub use series::{Point, Series};

/// The memory for the series that are served, and that for evidence.
const MAX_BYTES: usize = 18 << 20;
const MAX_EVIDENCE_BYTES: usize = 6 << 20;

/// What a series takes in its map, which may be half empty, and in the allocator.
const SERIES_BYTES: usize = 600;

/// The most bytes of a subject's names together.
const MAX_NAME_BYTES: usize = 2048;

/// In sampling intervals.
const EVIDENCE_KEPT: i64 = HOUR / 2;

/// Old values are forgotten once in this many rounds.
const ROUNDS_PER_EXPIRY: u32 = 60;

/// After the clock has gone back, this many rounds are dropped before the values from its future are.
const MAX_DROPPED_ROUNDS: u32 = 12;

/// A timer may fire this early by the wall clock.
const EARLY_MS: i64 = 1000;

/// Far beyond any real clock. It keeps all arithmetic on times from overflowing.
const MAX_INTERVAL: i64 = 1 << 40;

#[derive(Debug, Default)]
pub struct Store {
    by_metric: BTreeMap<&'static str, BTreeMap<Subject, Series>>,
    /// The end of the last interval that was recorded.
    end: i64,
    /// By metric, the end of the last interval of which something was left out.
    left_out: BTreeMap<&'static str, i64>,
    rounds_since_expiry: u32,
    dropped_rounds: u32,
    file: file::Progress,
}

impl Store {
    /// The time until the next round is due.
    #[must_use]
    pub const fn wait_ms(now_ms: i64) -> u64 {
        (INTERVAL_MS + EARLY_MS - now_ms.saturating_add(EARLY_MS).rem_euclid(INTERVAL_MS)) as u64
    }

    /// Returns whether it has kept the samples. It does not while the clock repeats a time.
    pub fn record(&mut self, samples: Samples) -> bool {
        let end = (samples.now_ms().saturating_add(EARLY_MS) / INTERVAL_MS).clamp(1, MAX_INTERVAL);
        if end <= self.end {
            self.dropped_rounds += 1;
            if self.dropped_rounds <= MAX_DROPPED_ROUNDS {
                return false;
            }
            self.truncate(end - 1);
        }
        let previous_end = std::mem::replace(&mut self.end, end);
        self.dropped_rounds = 0;
        self.file.lacks_samples = true;
        for (name, mut round) in samples.by_metric {
            let Some(metric) = metrics::ALL.iter().find(|metric| metric.name == name) else { continue };
            round.keep_highest();
            let all = self.by_metric.entry(name).or_default();
            for (subject, value) in round.values {
                if name_bytes(&subject) > MAX_NAME_BYTES {
                    round.is_incomplete = true;
                    continue;
                }
                all.entry(subject).or_insert_with(|| Series::new(metric)).push(end - 1, value);
            }
            if round.is_incomplete {
                self.left_out.insert(name, end);
            }
        }
        if previous_end / TIERS[1].width < end / TIERS[1].width {
            self.roll_up();
        }
        self.rounds_since_expiry = if end - previous_end > HOUR { 0 } else { self.rounds_since_expiry + 1 };
        if self.rounds_since_expiry >= ROUNDS_PER_EXPIRY {
            self.expire();
        }
        self.apply_limits();
        true
    }

    /// Whether it has recorded since the last [`file::Pass`] began.
    #[must_use]
    pub const fn has_new_samples(&self) -> bool {
        self.file.lacks_samples
    }

    /// The series of a metric, also those that have ended.
    pub fn series(&self, metric: Metric) -> impl Iterator<Item = (&Subject, &Series)> {
        self.by_metric.get(metric.name).into_iter().flatten()
    }

    #[must_use]
    pub fn get(&self, metric: Metric, subject: &Subject) -> Option<&Series> {
        self.by_metric.get(metric.name)?.get(subject)
    }

    fn all(&self) -> impl Iterator<Item = (&Subject, &Series)> {
        self.by_metric.values().flatten()
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Series> {
        self.by_metric.values_mut().flat_map(BTreeMap::values_mut)
    }

    fn roll_up(&mut self) {
        let end = self.end;
        self.all_mut().filter(|series| !series.metric.is_evidence).for_each(|series| series.roll_up(end));
    }

    fn truncate(&mut self, end: i64) {
        for series in self.all_mut() {
            series.tracks.iter_mut().zip(&TIERS).for_each(|(track, tier)| track.truncate(end / tier.width));
        }
        self.left_out.values_mut().for_each(|last| *last = end.min(*last));
        self.end = end;
        self.file.is_outdated = true;
    }

    fn expire(&mut self) {
        let end = self.end;
        for series in self.all_mut() {
            for (track, tier) in series.tracks.iter_mut().zip(&TIERS) {
                let kept = if series.metric.is_evidence { EVIDENCE_KEPT } else { tier.kept };
                track.forget_before((end - kept) / tier.width);
            }
        }
        self.by_metric.values_mut().for_each(|all| all.retain(|_, series| series.end() > 0));
        self.rounds_since_expiry = 0;
    }

    fn bytes(&self, is_evidence: bool) -> usize {
        self.all().filter(|(_, series)| series.metric.is_evidence == is_evidence).map(bytes).sum()
    }

    /// Frees a tenth of a budget that is exceeded. Large series that ended long ago go first, and a node's own go last.
    fn apply_limits(&mut self) {
        for (is_evidence, max_bytes) in [(false, MAX_BYTES), (true, MAX_EVIDENCE_BYTES)] {
            if self.bytes(is_evidence) <= max_bytes {
                continue;
            }
            self.expire();
            // Loading the evicted series would exceed the limit.
            self.file.is_outdated |= !is_evidence;
            let mut excess = self.bytes(is_evidence).saturating_sub(max_bytes / 10 * 9);
            let candidates = self.all().filter(|(_, series)| series.metric.is_evidence == is_evidence);
            let mut candidates = Vec::from_iter(candidates);
            candidates.sort_by_cached_key(|&(subject, series)| {
                let age = (self.end - series.end()).max(0) + TIERS[1].width;
                (subject.node.is_some(), -age.saturating_mul(bytes((subject, series)) as i64))
            });
            let mut evicted = vec![];
            for (subject, series) in candidates {
                if excess == 0 {
                    break;
                }
                excess = excess.saturating_sub(bytes((subject, series)));
                evicted.push((series.metric.name, subject.clone(), series.end()));
            }
            for (name, subject, end) in evicted {
                self.by_metric.entry(name).or_default().remove(&subject);
                let last = self.left_out.entry(name).or_default();
                *last = end.max(*last);
            }
        }
    }
}

fn bytes((subject, series): (&Subject, &Series)) -> usize {
    SERIES_BYTES + name_bytes(subject) + series.tracks.iter().map(track::Track::allocated_bytes).sum::<usize>()
}

fn name_bytes(subject: &Subject) -> usize {
    let of_client = subject.client.iter().flat_map(|client| [&client.user, &client.address, &client.client_id]);
    [&subject.group, &subject.topic, &subject.label].into_iter().flatten().chain(of_client).map(String::len).sum()
}
