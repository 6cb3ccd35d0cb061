//! Chooses the records of a read that a member gets, and locks them.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use vltava_types::{Offset, mutation};

use super::runs::{Kind, Run, State, length, overlap};
use super::{MAX_LOCKS, MAX_UNFINISHED_RECORDS, ShareConfig, SharePartition};

/// A batch that was read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub offsets: Range<Offset>,
    /// False for markers, empty batches, and aborted ones under `read_committed`.
    pub is_deliverable: bool,
}

/// What is left of one ShareFetch.
#[derive(Clone, Debug)]
pub struct Demand {
    pub member: Arc<str>,
    pub max_records: i64,
    /// Otherwise the limits are rounded up to the end of a batch.
    pub is_exact: bool,
    /// The response already has records of another partition.
    pub has_records: bool,
}

/// Offsets that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    /// The index of the batch that has them.
    pub batch: usize,
}

/// The result of [`SharePartition::acquire`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acquisition {
    pub ranges: Vec<Acquired>,
    pub record_count: i64,
    /// The records have failed often, so the response must have no others.
    pub is_isolated: bool,
}

impl SharePartition {
    /// Where to read the log for the next delivery. `None` at the limit of locks or of unfinished records.
    #[must_use]
    pub fn next_offset(&self, config: &ShareConfig) -> Option<Offset> {
        if self.locks() >= config.max_record_locks {
            return None;
        }
        let kinds = [Kind::Available, Kind::Acquired].into_iter();
        let available = kinds.filter_map(|kind| self.runs.of_kind(kind).next()).filter(|run| is_available(run));
        let first = available.map(|run| run.offsets.start).min();
        first.or_else(|| (self.runs.total() < config.max_unfinished()).then_some(self.end_offset))
    }

    /// A pending dead letter keeps its lock, so a queue that cannot write them stops.
    const fn locks(&self) -> i64 {
        self.runs.count(Kind::Acquired) + self.runs.count(Kind::Archiving)
    }

    /// Acquires records of `batches`, which are the log's from `read_offset` on. That must be a result of
    /// [`Self::next_offset`], although the state may have changed since.
    pub fn acquire(
        &mut self,
        read_offset: Offset,
        batches: &[LogBatch],
        demand: &Demand,
        config: &ShareConfig,
        now_ms: u64,
    ) -> Acquisition {
        assert!(read_offset <= self.end_offset, "a read skips no undelivered record");
        self.finish_missing(read_offset, batches);
        let mut selection = Selection {
            demand: demand.clone(),
            config,
            locks: self.locks(),
            unfinished: self.runs.total(),
            end_offset: self.end_offset,
            chosen: Acquisition::default(),
        };
        for (index, batch) in batches.iter().enumerate() {
            let offsets = batch.offsets.start.max(read_offset)..batch.offsets.end;
            if !batch.is_deliverable {
                // Stored, so that the lag reaches 0 even if no acknowledgement follows.
                self.version += u64::from(selection.end_offset < offsets.end && selection.chosen.ranges.is_empty());
                selection.end_offset = selection.end_offset.max(offsets.end);
            } else if selection
                .add_batch((index, length(&batch.offsets)), &offsets, self.runs.overlapping(offsets.clone()))
                .is_break()
            {
                break;
            }
        }

        let state = State::Acquired { member: Arc::clone(&demand.member), until_ms: config.lock_deadline_ms(now_ms) };
        for Acquired { offsets, delivery_count, .. } in &selection.chosen.ranges {
            let acquired = |offsets| Run { offsets, delivery_count: *delivery_count, state: state.clone() };
            if offsets.start < self.end_offset {
                self.runs.edit(offsets.clone(), |run| Some(acquired(run.offsets)));
            } else {
                self.runs.push(acquired(offsets.clone()));
            }
        }
        self.end_offset = selection.end_offset;
        selection.chosen
    }

    /// Finishes the available offsets that the read has passed without finding a record, as after compaction.
    fn finish_missing(&mut self, read_offset: Offset, batches: &[LogBatch]) {
        let mut start = read_offset;
        for batch in batches {
            let end = if batch.is_deliverable { batch.offsets.start } else { batch.offsets.end };
            self.runs.edit(start..end, |run| {
                self.version += u64::from(run.state == State::Available);
                (run.state != State::Available).then_some(run)
            });
            start = start.max(batch.offsets.end);
        }
    }
}

fn is_available(run: &Run) -> bool {
    run.state == State::Available || (mutation::is_off("share-locks") && matches!(run.state, State::Acquired { .. }))
}

/// An acquisition in progress. It breaks off at the first record that it leaves behind.
struct Selection<'a> {
    demand: Demand,
    config: &'a ShareConfig,
    locks: i64,
    unfinished: i64,
    end_offset: Offset,
    chosen: Acquisition,
}

impl Selection<'_> {
    fn add_batch<'r>(
        &mut self,
        (batch, batch_length): (usize, i64),
        offsets: &Range<Offset>,
        runs: impl Iterator<Item = &'r Run>,
    ) -> ControlFlow<()> {
        if self.chosen.record_count >= self.demand.max_records || self.locks >= self.config.max_record_locks {
            return ControlFlow::Break(());
        }
        for run in runs.filter(|run| is_available(run)) {
            self.isolate_if_failing(run, batch_length)?;
            let available = overlap(&run.offsets, offsets);
            if self.take(batch, &available, run.delivery_count, i64::MAX) < length(&available) {
                return ControlFlow::Break(());
            }
        }
        let new = offsets.start.max(self.end_offset)..offsets.end;
        if new.is_empty() {
            return ControlFlow::Continue(());
        }
        if self.chosen.is_isolated || self.unfinished >= self.config.max_unfinished() {
            return ControlFlow::Break(());
        }
        let limit = if self.config.stores_changes { MAX_UNFINISHED_RECORDS } else { self.lock_limit() };
        let count = self.take(batch, &new, 0, limit - self.unfinished);
        self.unfinished += count;
        self.end_offset = new.start.plus(count);
        if count < length(&new) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// A record that crashes its consumer fails all records delivered with it. From half the delivery limit on, each
    /// delivery therefore has half as many records, and the last one has a single record (KAFKA-17541).
    fn isolate_if_failing(&mut self, run: &Run, batch_length: i64) -> ControlFlow<()> {
        let count = run.delivery_count;
        let limit = self.config.delivery_limit;
        let halvings = count - (limit - limit / 2).max(2) + 1;
        let is_last = count > 0 && count >= limit - 1;
        if !is_last && (self.chosen.is_isolated || halvings < 1) {
            return ControlFlow::Continue(());
        }
        if self.demand.has_records || self.chosen.record_count > 0 {
            return ControlFlow::Break(());
        }
        // Kafka halves the range that was first acquired. A run is what is left of that after the earlier halvings.
        let most = if self.demand.is_exact { self.demand.max_records } else { i64::MAX };
        let left = length(&run.offsets).min(most);
        let first = batch_length.min(most);
        let share = if is_last { 1 } else { (left / 2).max(first >> halvings.min(62)) };
        self.demand.max_records = self.demand.max_records.min(share.max(1));
        (self.demand.is_exact, self.chosen.is_isolated) = (true, true);
        ControlFlow::Continue(())
    }

    /// Takes up to `most` of the first offsets, and returns how many.
    fn take(&mut self, batch: usize, offsets: &Range<Offset>, earlier_deliveries: i16, most: i64) -> i64 {
        let wanted = if self.demand.is_exact { self.demand.max_records - self.chosen.record_count } else { i64::MAX };
        let count = length(offsets).min(wanted).min(most).min(self.lock_limit() - self.locks).max(0);
        if count > 0 {
            let offsets = offsets.start..offsets.start.plus(count);
            let delivery_count = earlier_deliveries.saturating_add(1);
            self.chosen.ranges.push(Acquired { offsets, delivery_count, batch });
            self.chosen.record_count += count;
            self.locks += count;
        }
        count
    }

    /// Within a batch that was begun below `max_record_locks`.
    const fn lock_limit(&self) -> i64 {
        if self.demand.is_exact { self.config.max_record_locks } else { MAX_LOCKS }
    }
}
