//! Spreads a large state over several records of the coordinator's log, so that a change rewrites only a small part of it.
//!
//! The *head* is a [`Snapshot`] with the runs from its *paged end* on. Each *page* has the runs of [`PAGE_OFFSETS`] offsets
//! below that. A small state is only a head. A page's key is a *slot*, a number that is reused, so the compacted log has
//! no more keys than the state has had pages at once.
//!
//! The log may keep only the first records of a write. Pages are therefore written before the head that makes them
//! valid, and a page at or beyond the paged end is ignored. Each offset then has its old state or its new one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use vltava_types::Offset;

use super::runs::{Kind, Run, join, length};
use super::snapshot::{put_runs, read_runs};
use super::update::{ALL_OFFSETS, Update};
use super::{Snapshot, Summary};
use crate::records::RecordError;
use crate::records::codec::Reader;

/// Part of the stored format.
const PAGE_OFFSETS: i64 = 128;

/// A head with more runs keeps only those after its last whole page.
const MAX_HEAD_RUNS: usize = 32;

/// Invariant: it has a run, and all its runs lie in the same page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page(Vec<Run>);

/// The stored pages of one share partition, with the ignored ones.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    by_slot: BTreeMap<i64, Page>,
    /// Each page's first offset, and its slot.
    by_start: BTreeSet<(Offset, i64)>,
    with_dead_letters: BTreeSet<(Offset, i64)>,
    free_slots: BTreeSet<i64>,
}

/// A head with its pages.
#[derive(Clone, Copy)]
pub(crate) struct PagedState<'a> {
    pub head: &'a Snapshot,
    pub paged_end: Offset,
    pub pages: &'a Pages,
}

/// The records that store an update, in the order of the fields.
pub(crate) struct Rewrite {
    /// By slot. `None` deletes a page.
    pub pages: Vec<(i64, Option<Page>)>,
    pub head: Snapshot,
    pub paged_end: Offset,
    /// The slots of the pages that the new head ignores.
    pub obsolete: Vec<i64>,
}

impl Page {
    /// The offset of its first unfinished record.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.0[0].offsets.start
    }

    pub(crate) fn put_runs(&self, bytes: &mut Vec<u8>) {
        put_runs(bytes, &self.0);
    }

    pub(crate) fn read_runs(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let runs = read_runs(reader, ALL_OFFSETS.end)?;
        match (runs.first(), runs.last()) {
            (Some(first), Some(last)) if last.offsets.end <= page_of(first.offsets.start).end => Ok(Self(runs)),
            _ => Err(RecordError::InvalidLength),
        }
    }

    fn key(&self, slot: i64) -> (Offset, i64) {
        (page_of(self.start_offset()).start, slot)
    }
}

impl Pages {
    pub const NONE: &'static Self = &Self {
        by_slot: BTreeMap::new(),
        by_start: BTreeSet::new(),
        with_dead_letters: BTreeSet::new(),
        free_slots: BTreeSet::new(),
    };

    pub fn is_empty(&self) -> bool {
        self.by_slot.is_empty()
    }

    pub fn slots(&self) -> impl Iterator<Item = i64> {
        self.by_slot.keys().copied()
    }

    pub fn replay(&mut self, slot: i64, page: Option<Page>) {
        if let Some(old) = self.by_slot.remove(&slot) {
            self.by_start.remove(&old.key(slot));
            self.with_dead_letters.remove(&old.key(slot));
        }
        let Some(page) = page else {
            self.free_slots.insert(slot);
            return;
        };
        self.free_slots.remove(&slot);
        self.by_start.insert(page.key(slot));
        self.with_dead_letters.extend(has_dead_letters(&page.0).then(|| page.key(slot)));
        self.by_slot.insert(slot, page);
    }

    /// The first offsets and slots of the pages that begin in `range`.
    fn starting_in(&self, range: Range<Offset>) -> impl Iterator<Item = (Offset, i64)> {
        self.by_start.range((range.start, i64::MIN)..(range.end.max(range.start), i64::MIN)).copied()
    }

    /// The runs of those pages. Only a damaged log has a page in two slots; the first one counts.
    fn runs(&self, range: Range<Offset>) -> impl Iterator<Item = &Run> {
        let mut previous = None;
        let pages = self.starting_in(range).filter(move |(start, _)| previous.replace(*start) != Some(*start));
        pages.flat_map(|(_, slot)| &self.by_slot[&slot].0)
    }

    fn unused_slots(&self) -> impl Iterator<Item = i64> {
        let last = self.by_slot.keys().next_back().max(self.free_slots.last());
        self.free_slots.iter().copied().chain(last.map_or(0, |slot| slot + 1)..)
    }
}

impl PagedState<'_> {
    pub fn snapshot(&self) -> Snapshot {
        Snapshot { runs: join(self.runs().cloned()), ..*self.head }
    }

    pub fn summary(&self) -> Summary {
        Summary::new(self.head, self.runs())
    }

    /// The number of records whose back-off lasts beyond this time on the wall clock.
    pub fn delayed_at(&self, time_ms: i64) -> i64 {
        let delayed = self.runs().filter(|run| run.deadline_ms().is_some_and(|until| until.cast_signed() > time_ms));
        delayed.map(|run| length(&run.offsets)).sum()
    }

    pub fn has_dead_letters(&self) -> bool {
        has_dead_letters(&self.head.runs)
            || self.pages.with_dead_letters.first().is_some_and(|(start, _)| *start < self.paged_end)
    }

    pub fn rewrite(&self, update: &Update) -> Rewrite {
        let last_page = page_of(update.snapshot.end_offset).start;
        // After an unclean election, the end offset can fall below the paged end.
        let kept_end = self.paged_end.min(last_page);
        let changed = update.ranges.iter().map(|range| page_of(range.start).start..range.end.min(kept_end));
        let mut pages: BTreeMap<Offset, Vec<Run>> =
            changed.flat_map(|range| self.pages.starting_in(range)).map(|(start, _)| (start, Vec::new())).collect();
        let old = pages.keys().map(|start| page_of(*start)).chain(std::iter::once(kept_end..self.paged_end));
        let runs = update.apply(old.flat_map(|range| self.pages.runs(range)).chain(&self.head.runs));

        let is_large = runs.iter().filter(|run| kept_end < run.offsets.end).count() > MAX_HEAD_RUNS;
        let paged_end = if is_large && update.allows_pages { last_page } else { kept_end };
        // These are left from a write without its head, and would become valid.
        pages.extend(self.pages.starting_in(kept_end..paged_end).map(|(start, _)| (start, Vec::new())));
        for run in &runs {
            let mut start = run.offsets.start;
            while start < run.offsets.end.min(paged_end) {
                let page = page_of(start);
                pages.entry(page.start).or_default().push(run.within(&page));
                start = page.end;
            }
        }
        let runs = join(runs.iter().map(|run| run.within(&(paged_end..ALL_OFFSETS.end))));
        let obsolete = self.pages.starting_in(paged_end..ALL_OFFSETS.end).map(|(_, slot)| slot).collect();
        Rewrite { pages: self.place(pages), head: Snapshot { runs, ..update.snapshot }, paged_end, obsolete }
    }

    /// Chooses the slots of the pages that differ from the stored ones. A page keeps its slot while it has runs.
    fn place(&self, pages: BTreeMap<Offset, Vec<Run>>) -> Vec<(i64, Option<Page>)> {
        let mut records = Vec::new();
        let mut unused = self.pages.unused_slots();
        for (start, runs) in pages {
            let mut slots = self.pages.starting_in(page_of(start)).map(|(_, slot)| slot);
            if !runs.is_empty() {
                let slot = slots.next().or_else(|| unused.next()).expect("slots do not end");
                let page = Page(runs);
                if self.pages.by_slot.get(&slot) != Some(&page) {
                    records.push((slot, Some(page)));
                }
            }
            records.extend(slots.map(|slot| (slot, None)));
        }
        records
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        self.pages.runs(Offset(0)..self.paged_end).chain(&self.head.runs)
    }
}

impl Snapshot {
    /// Whether this can be a head with that paged end.
    pub(crate) fn fits(&self, paged_end: Offset) -> bool {
        (Offset(0)..=self.summary().start_offset).contains(&paged_end) && page_of(paged_end).start == paged_end
    }
}

fn page_of(offset: Offset) -> Range<Offset> {
    let start = offset.value() - offset.value() % PAGE_OFFSETS;
    Offset(start)..Offset(start.saturating_add(PAGE_OFFSETS))
}

fn has_dead_letters(runs: &[Run]) -> bool {
    runs.iter().any(|run| run.kind() == Kind::Archiving)
}
