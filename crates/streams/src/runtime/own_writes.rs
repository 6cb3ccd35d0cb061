//! This instance's writes to one of its own inputs, until they are processed.
//!
//! The consumer's lag includes a write only after it is acknowledged, committed and seen by a fetch. Until then the
//! partition looks caught up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tokio::time::Instant;
use vltava_client::{Offset, RecordMetadata};

/// Beyond this, the newest run absorbs further writes, which only makes other records wait longer.
const MAX_RUNS: usize = 64;

pub(super) struct OwnWrites {
    sent: u64,
    acknowledged: Arc<Acknowledged>,
    runs: VecDeque<Run>,
    /// Whether the last run began after the last poll.
    is_run_open: bool,
    /// The lower bounds of the runs that have not been fetched yet.
    pub(super) pending: Option<Earliest>,
    /// The lower bounds of all runs.
    pub(super) unprocessed: Option<Earliest>,
}

/// Lower bounds for some records that are on their way.
#[derive(Clone, Copy)]
pub(super) struct Earliest {
    pub(super) event_time: i64,
    /// The input records that caused them did not exist yet at this time. `None` if no such time is known.
    pub(super) absent_at: Option<Instant>,
}

/// The producer's side of [`OwnWrites`].
pub(super) struct Acknowledged {
    partition: i32,
    count: AtomicU64,
    end: AtomicI64,
}

/// The writes between two polls.
struct Run {
    earliest: Earliest,
    /// The number of writes up to its last.
    sent: u64,
    /// An offset after its records, once they are acknowledged.
    end: Option<Offset>,
}

impl OwnWrites {
    pub(super) fn new(partition: i32) -> Self {
        let acknowledged = Arc::new(Acknowledged { partition, count: AtomicU64::new(0), end: AtomicI64::new(0) });
        Self { sent: 0, acknowledged, runs: VecDeque::new(), is_run_open: false, pending: None, unprocessed: None }
    }

    /// Notes a write, and returns where to report its acknowledgement.
    pub(super) fn add(&mut self, write: Earliest) -> Arc<Acknowledged> {
        self.sent += 1;
        let joins_last = std::mem::replace(&mut self.is_run_open, true) || self.runs.len() == MAX_RUNS;
        let earliest = self.runs.pop_back_if(|_| joins_last).map_or(write, |last| last.earliest.and(write));
        self.runs.push_back(Run { earliest, sent: self.sent, end: None });
        for all in [&mut self.pending, &mut self.unprocessed] {
            *all = Some(all.map_or(write, |all| all.and(write)));
        }
        Arc::clone(&self.acknowledged)
    }

    /// The records below `position` are fetched, and those below `processed` are processed.
    pub(super) fn on_poll(&mut self, position: Offset, processed: Offset) {
        self.is_run_open = false;
        let count = self.acknowledged.count.load(Ordering::Acquire);
        let end = Offset(self.acknowledged.end.load(Ordering::Relaxed));
        self.runs.iter_mut().filter(|run| run.sent <= count).for_each(|run| _ = run.end.get_or_insert(end));
        self.runs.retain(|run| !run.is_below(processed));
        let pending = self.runs.iter().filter(|run| !run.is_below(position));
        self.pending = pending.map(|run| run.earliest).reduce(Earliest::and);
        self.unprocessed = self.runs.iter().map(|run| run.earliest).reduce(Earliest::and);
    }

    /// The log has lost records, so it may never reach the offsets that it acknowledged.
    pub(super) fn on_position_reset(&mut self) {
        self.acknowledged.end.store(0, Ordering::Relaxed);
        self.runs.iter_mut().for_each(|run| run.end = None);
    }
}

impl Earliest {
    pub(super) fn and(self, other: Self) -> Self {
        Self { event_time: self.event_time.min(other.event_time), absent_at: self.absent_at.min(other.absent_at) }
    }
}

impl Acknowledged {
    /// The record is in another partition if the topic has grown since the tasks were assigned.
    pub(super) fn add(&self, written: &RecordMetadata) {
        if let Some(offset) = written.offset.filter(|_| written.partition == self.partition) {
            self.end.fetch_max(offset.0 + 1, Ordering::Relaxed);
        }
        self.count.fetch_add(1, Ordering::Release);
    }
}

impl Run {
    fn is_below(&self, offset: Offset) -> bool {
        self.end.is_some_and(|end| end <= offset)
    }
}
