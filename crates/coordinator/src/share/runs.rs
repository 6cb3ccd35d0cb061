//! Runs of offsets in the same state. They are independent of the log's batches, and a finished record has none.

use std::ops::Range;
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

/// A [`State`] without its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Available,
    Delayed,
    Acquired,
    Archiving,
}

impl Run {
    pub fn is_held_by(&self, member_id: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if &**member == member_id)
    }

    pub const fn kind(&self) -> Kind {
        match self.state {
            State::Available => Kind::Available,
            State::Delayed { .. } => Kind::Delayed,
            State::Acquired { .. } => Kind::Acquired,
            State::Archiving(_) => Kind::Archiving,
        }
    }

    pub const fn deadline_ms(&self) -> Option<u64> {
        match self.state {
            State::Acquired { until_ms, .. } | State::Delayed { until_ms } => Some(until_ms),
            State::Available | State::Archiving(_) => None,
        }
    }

    /// The part that lies in `range`. It may be empty.
    pub fn within(&self, range: &Range<Offset>) -> Self {
        Self { offsets: overlap(&self.offsets, range), ..self.clone() }
    }

    /// Whether the two can be one run.
    pub fn is_continued_by(&self, next: &Self) -> bool {
        self.offsets.end == next.offsets.start && self.delivery_count == next.delivery_count && self.state == next.state
    }
}

/// Drops the empty ones of ascending runs, and joins those that continue each other.
pub(super) fn join(runs: impl IntoIterator<Item = Run>) -> Vec<Run> {
    let mut joined: Vec<Run> = Vec::new();
    for run in runs.into_iter().filter(|run| !run.offsets.is_empty()) {
        assert!(joined.last().is_none_or(|last| last.offsets.end <= run.offsets.start), "runs do not overlap");
        match joined.last_mut() {
            Some(last) if last.is_continued_by(&run) => last.offsets.end = run.offsets.end,
            _ => joined.push(run),
        }
    }
    joined
}

pub(super) fn length(range: &Range<Offset>) -> i64 {
    (range.end.value() - range.start.value()).max(0)
}

pub(super) fn overlap(left: &Range<Offset>, right: &Range<Offset>) -> Range<Offset> {
    left.start.max(right.start)..left.end.min(right.end)
}
