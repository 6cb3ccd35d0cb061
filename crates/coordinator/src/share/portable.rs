//! A stored state in the terms that Kafka's share coordinator has too, for the import and the return (ADR 17).

use std::ops::Range;

use vltava_types::{LeaderEpoch, Offset};

use super::runs::{Run, State, join};
use super::{Cause, Page, PagedState, Pages, Snapshot};
use crate::records::share_group::StoredPartition;

/// Adjacent unfinished records in the same state. It has no back-off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfinishedRange {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    /// Set if the records wait for their dead letters.
    pub dead_letter: Option<Cause>,
}

impl Snapshot {
    /// # Panics
    /// Unless the ranges ascend, and lie between 0 and `end_offset`.
    #[must_use]
    pub fn with_unfinished(ranges: Vec<UnfinishedRange>, end_offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        let runs = ranges.into_iter().map(|UnfinishedRange { offsets, delivery_count, dead_letter }| {
            assert!(Offset(0) <= offsets.start && offsets.end <= end_offset, "a run lies below the end offset");
            Run { offsets, delivery_count, state: dead_letter.map_or(State::Available, State::Archiving) }
        });
        Self { runs: join(runs), ..Self::starting_at(end_offset, leader_epoch) }
    }

    /// No record from this offset on was delivered.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// In ascending order.
    pub fn unfinished(&self) -> impl Iterator<Item = UnfinishedRange> {
        self.runs.iter().map(|run| {
            let dead_letter = match run.state {
                State::Archiving(cause) => Some(cause),
                State::Available | State::Delayed { .. } | State::Acquired { .. } => None,
            };
            UnfinishedRange { offsets: run.offsets.clone(), delivery_count: run.delivery_count, dead_letter }
        })
    }
}

impl StoredPartition {
    /// The state that a leader would load. `stored_pages` are this partition's, with their slots.
    pub fn snapshot_with(&self, stored_pages: impl IntoIterator<Item = (i64, Page)>) -> Option<Snapshot> {
        let mut pages = Pages::default();
        for (slot, page) in stored_pages {
            pages.replay(slot, Some(page));
        }
        Some(PagedState { head: self.snapshot.as_ref()?, paged_end: self.paged_end, pages: &pages }.snapshot())
    }
}
