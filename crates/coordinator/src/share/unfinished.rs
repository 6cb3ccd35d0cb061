//! A leader's index of the unfinished records of a share partition. The cost of a change does not grow with the number of
//! other runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use vltava_types::Offset;

use super::runs::{Kind, Run, length, overlap};

/// Invariant: the runs do not overlap, none is empty, and none continues another.
#[derive(Clone, Debug, Default)]
pub(super) struct Unfinished {
    by_start: BTreeMap<Offset, Run>,
    /// For each [`Kind`]: the starts of its runs, and the number of its records.
    by_kind: [(BTreeSet<Offset>, i64); 4],
    by_deadline: BTreeSet<(u64, Offset)>,
    /// The starts and ends of the changes that [`Self::take_changes`] has not returned yet. They may overlap.
    changed: BTreeMap<Offset, Offset>,
}

impl Unfinished {
    /// The runs do not count as changes.
    pub fn new(runs: Vec<Run>) -> Self {
        let mut all = Self::default();
        runs.into_iter().for_each(|run| all.insert(run));
        all
    }

    pub fn iter(&self) -> impl Iterator<Item = &Run> {
        self.by_start.values()
    }

    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Run> {
        self.by_kind[kind as usize].0.iter().map(|start| &self.by_start[start])
    }

    /// The runs that have a deadline, the earliest first.
    pub fn by_deadline(&self) -> impl Iterator<Item = &Run> {
        self.by_deadline.iter().map(|(_, start)| &self.by_start[start])
    }

    /// The runs that have an offset in `range`.
    pub fn overlapping(&self, range: Range<Offset>) -> impl Iterator<Item = &Run> {
        let before = self.by_start.range(..range.start).next_back();
        let runs = before.into_iter().chain(self.by_start.range(range.start..range.end.max(range.start)));
        runs.map(|(_, run)| run).filter(move |run| !overlap(&run.offsets, &range).is_empty())
    }

    /// The parts of runs that lie in `range`.
    pub fn within(&self, range: Range<Offset>) -> impl Iterator<Item = Run> {
        self.overlapping(range.clone()).map(move |run| run.within(&range))
    }

    pub const fn count(&self, kind: Kind) -> i64 {
        self.by_kind[kind as usize].1
    }

    pub fn total(&self) -> i64 {
        self.by_kind.iter().map(|(_, count)| count).sum()
    }

    /// Adds a run after all others.
    pub fn push(&mut self, run: Run) {
        let last = self.by_start.values().next_back();
        assert!(last.is_none_or(|last| last.offsets.end <= run.offsets.start), "runs do not overlap");
        self.mark_changed(&run.offsets);
        self.insert(run);
    }

    /// Replaces the parts of runs that lie in `range`. `None` finishes their records.
    pub fn edit(&mut self, range: Range<Offset>, edit: impl FnMut(Run) -> Option<Run>) {
        let parts = self.within(range).collect();
        self.edit_parts(parts, edit);
    }

    /// As [`Self::edit`], for the runs of one kind.
    pub fn edit_kind(&mut self, kind: Kind, edit: impl FnMut(Run) -> Option<Run>) {
        let runs = self.of_kind(kind).cloned().collect();
        self.edit_parts(runs, edit);
    }

    /// As [`Self::edit`], for parts of the current runs. A replacement has the offsets of its part.
    pub fn edit_parts(&mut self, parts: Vec<Run>, mut edit: impl FnMut(Run) -> Option<Run>) {
        for part in parts {
            let edited = edit(part.clone());
            if edited.as_ref() == Some(&part) {
                continue;
            }
            let (&start, _) = self.by_start.range(..=part.offsets.start).next_back().expect("a part lies in a run");
            let whole = self.remove(start);
            assert!(part.offsets.end <= whole.offsets.end, "a part lies in one run");
            let rest = [start..part.offsets.start, part.offsets.end..whole.offsets.end];
            rest.iter().map(|range| whole.within(range)).chain(edited).for_each(|run| self.insert(run));
            self.mark_changed(&part.offsets);
        }
    }

    pub fn mark_changed(&mut self, range: &Range<Offset>) {
        let end = self.changed.entry(range.start).or_insert(range.end);
        *end = range.end.max(*end);
    }

    /// The offsets that have changed since the last call, as ascending ranges that do not touch.
    pub fn take_changes(&mut self) -> Vec<Range<Offset>> {
        let mut ranges: Vec<Range<Offset>> = Vec::new();
        for (start, end) in std::mem::take(&mut self.changed) {
            match ranges.last_mut() {
                Some(last) if start <= last.end => last.end = last.end.max(end),
                _ => ranges.push(start..end),
            }
        }
        ranges
    }

    fn insert(&mut self, mut run: Run) {
        if run.offsets.is_empty() {
            return;
        }
        if let Some((&start, before)) = self.by_start.range(..run.offsets.start).next_back()
            && before.is_continued_by(&run)
        {
            run.offsets.start = self.remove(start).offsets.start;
        }
        if self.by_start.get(&run.offsets.end).is_some_and(|next| run.is_continued_by(next)) {
            run.offsets.end = self.remove(run.offsets.end).offsets.end;
        }
        let (starts, count) = &mut self.by_kind[run.kind() as usize];
        starts.insert(run.offsets.start);
        *count += length(&run.offsets);
        self.by_deadline.extend(run.deadline_ms().map(|deadline_ms| (deadline_ms, run.offsets.start)));
        self.by_start.insert(run.offsets.start, run);
    }

    fn remove(&mut self, start: Offset) -> Run {
        let run = self.by_start.remove(&start).expect("a run starts here");
        let (starts, count) = &mut self.by_kind[run.kind() as usize];
        starts.remove(&start);
        *count -= length(&run.offsets);
        if let Some(deadline_ms) = run.deadline_ms() {
            self.by_deadline.remove(&(deadline_ms, start));
        }
        run
    }
}
