//! The unfinished records of a share partition, as runs of offsets in the same state. Runs are independent of the log's
//! batches, and a finished record has none.

use std::ops::{Deref, Range};
use std::sync::Arc;

use vltava_types::Offset;

use super::Cause;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub offsets: Range<Offset>,
    /// Includes a delivery in progress.
    pub delivery_count: i16,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    /// Available after its redelivery back-off.
    Delayed {
        until_ms: u64,
    },
    Acquired {
        member: Arc<str>,
        until_ms: u64,
    },
    /// Finished once its dead letter is durable.
    Archiving(Cause),
}

/// Invariant: the runs ascend, none is empty, and two that touch differ in state or delivery count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Runs(Vec<Run>);

impl Run {
    pub fn is_held_by(&self, member_id: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if &**member == member_id)
    }

    fn part(&self, offsets: Range<Offset>) -> Self {
        Self { offsets, ..self.clone() }
    }
}

impl Runs {
    /// Adds a run after all others.
    pub fn push(&mut self, run: Run) {
        if run.offsets.is_empty() {
            return;
        }
        if let Some(last) = self.0.last_mut() {
            assert!(last.offsets.end <= run.offsets.start, "runs do not overlap");
            if last.offsets.end == run.offsets.start
                && last.delivery_count == run.delivery_count
                && last.state == run.state
            {
                last.offsets.end = run.offsets.end;
                return;
            }
        }
        self.0.push(run);
    }

    /// Replaces each run. `None` finishes its records.
    pub fn edit_all(&mut self, edit: impl FnMut(Run) -> Option<Run>) {
        *self = std::mem::take(&mut self.0).into_iter().filter_map(edit).collect();
    }

    /// Replaces the parts of runs that lie within `ranges`, which ascend and do not overlap.
    pub fn edit<T>(&mut self, ranges: &[(Range<Offset>, T)], mut edit: impl FnMut(Run, &T) -> Option<Run>) {
        if ranges.is_empty() {
            return;
        }
        for mut rest in std::mem::take(&mut self.0) {
            let whole = rest.offsets.clone();
            let first = ranges.partition_point(|(range, _)| range.end <= whole.start);
            for (range, value) in ranges[first..].iter().take_while(|(range, _)| range.start < whole.end) {
                let within = overlap(range, &whole);
                self.push(rest.part(rest.offsets.start..within.start));
                rest.offsets.start = within.end;
                if let Some(edited) = edit(rest.part(within), value) {
                    self.push(edited);
                }
            }
            self.push(rest);
        }
    }

    /// The runs that have an offset in `range`.
    pub fn overlapping(&self, range: &Range<Offset>) -> &[Run] {
        let rest = &self.0[self.0.partition_point(|run| run.offsets.end <= range.start)..];
        &rest[..rest.partition_point(|run| run.offsets.start < range.end)]
    }

    pub fn count(&self, is_counted: impl Fn(&State) -> bool) -> i64 {
        self.iter().filter(|run| is_counted(&run.state)).map(|run| length(&run.offsets)).sum()
    }
}

impl Deref for Runs {
    type Target = [Run];

    fn deref(&self) -> &[Run] {
        &self.0
    }
}

impl FromIterator<Run> for Runs {
    fn from_iter<I: IntoIterator<Item = Run>>(runs: I) -> Self {
        let mut all = Self::default();
        runs.into_iter().for_each(|run| all.push(run));
        all
    }
}

pub(super) fn length(range: &Range<Offset>) -> i64 {
    (range.end.value() - range.start.value()).max(0)
}

pub(super) fn overlap(left: &Range<Offset>, right: &Range<Offset>) -> Range<Offset> {
    left.start.max(right.start)..left.end.min(right.end)
}
