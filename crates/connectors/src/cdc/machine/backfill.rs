//! Incremental snapshots: reads a table in chunks between the transactions of the stream.
//!
//! A chunk holds the rows as they are now, which may be ahead of the stream. That is safe if the read sees every
//! transaction that has been streamed: whatever else happens to a row is still to come, so the last record of each key
//! is right. A commit is in the log before queries see it, so a backfill first outlasts the table's open writers, and
//! each chunk waits for the transactions that were streamed since the previous one.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use vltava_connect_api::marker::Cut;

use super::cursor::Bound;
use super::position::Lsn;

const RETRY_BACKOFF_MS: i64 = 250;

/// A longer wait is reported.
const REPORT_AFTER_MS: i64 = 10_000;

/// The first is being read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backfills {
    pub(crate) queue: VecDeque<Backfill>,
    pub(crate) is_paused: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backfill {
    pub(crate) table: u32,
    /// A signal's condition for the rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) filter: Option<String>,
    /// The only partition to read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partition: Option<u32>,
    /// The last row that was read.
    #[serde(default, skip_serializing_if = "is_unstored")]
    pub(crate) last: Option<Bound>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erasure: Option<Erasure>,
}

/// Ends a backfill with a marker, at which a target removes the rows that have had no record since `start`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Erasure {
    /// Follows every record from before the backfill, and precedes its first chunk.
    pub(crate) start: Option<Cut>,
    pub(crate) cause: Cause,
    /// Whether a snapshot has read the rows since `start`, so that only the marker is left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) follows_snapshot: bool,
}

/// Why a table is read again, in ascending order of the harm if targets keep its other rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    /// Routine maintenance leaves the same traces as a loss.
    #[default]
    Maintenance,
    Request,
    /// It is a gap if no marker follows.
    Loss,
}

/// Runs the first backfill. None of this is stored: after a restart it begins again, and continues after the last row.
#[derive(Default)]
pub(crate) struct Reader {
    stage: Stage,
    /// The transactions that have changed the table in the stream, and that queries may not see yet.
    streamed: BTreeSet<u32>,
    retry_at_ms: i64,
    waiting_since_ms: Option<i64>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Requested,
    /// They may have been streamed before, or have made changes before the table was published.
    AwaitingWriters(BTreeSet<u32>),
    /// The stream first reaches the previous chunk's position, so that a backfill never makes it fall behind.
    Reading { after: Lsn },
    /// Until the stream is here, it can move an unread row to a key that was passed, without the row's large values.
    Settling { until: Lsn },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    ListWriters,
    ReadChunk,
    Finish,
}

impl Backfill {
    pub(crate) const fn is_whole(&self) -> bool {
        self.filter.is_none() && self.partition.is_none()
    }

    pub(crate) const fn follows_snapshot(&self) -> bool {
        matches!(self.erasure, Some(Erasure { follows_snapshot: true, .. }))
    }
}

impl Reader {
    /// What is due once the stream has come to `end`.
    pub(crate) fn task(&self, backfill: &Backfill, end: Lsn, now_ms: i64) -> Option<Task> {
        match self.stage {
            _ if now_ms < self.retry_at_ms => None,
            _ if backfill.follows_snapshot() => Some(Task::Finish),
            Stage::Requested | Stage::AwaitingWriters(_) => Some(Task::ListWriters),
            Stage::Reading { after } => (after <= end).then_some(Task::ReadChunk),
            Stage::Settling { until } => (until <= end).then_some(Task::Finish),
        }
    }

    /// The transactions that the next chunk must see.
    pub(crate) fn streamed(&self) -> Vec<u32> {
        self.streamed.iter().copied().collect()
    }

    pub(crate) fn on_change(&mut self, transaction: u32) {
        if matches!(self.stage, Stage::AwaitingWriters(_) | Stage::Reading { .. }) {
            self.streamed.insert(transaction);
        }
    }

    /// `writers` are the open transactions that have changed the table. Returns whether the wait has become long.
    pub(crate) fn on_writers(&mut self, mut writers: BTreeSet<u32>, now_ms: i64) -> bool {
        self.streamed.retain(|transaction| writers.contains(transaction));
        if let Stage::AwaitingWriters(awaited) = &self.stage {
            writers.retain(|writer| awaited.contains(writer));
        }
        if writers.is_empty() {
            self.stage = Stage::Reading { after: Lsn(0) };
            return false;
        }
        self.stage = Stage::AwaitingWriters(writers);
        self.wait(now_ms)
    }

    /// The table is locked, or a streamed transaction is not visible. Returns whether the wait has become long.
    pub(crate) fn on_busy(&mut self, now_ms: i64) -> bool {
        // Starting over keeps `streamed` from growing for as long as the wait lasts.
        (self.stage, self.streamed) = (Stage::Requested, BTreeSet::new());
        self.wait(now_ms)
    }

    /// The chunk has seen no transaction after `position`.
    pub(crate) fn on_chunk(&mut self, position: Lsn, is_last: bool) {
        let stage = if is_last { Stage::Settling { until: position } } else { Stage::Reading { after: position } };
        *self = Self { stage, ..Self::default() };
    }

    /// A row that was looked up by its key may have moved on before `position`.
    pub(crate) fn on_reread(&mut self, position: Lsn) {
        if let Stage::Settling { until } = &mut self.stage {
            *until = position.max(*until);
        }
    }

    fn wait(&mut self, now_ms: i64) -> bool {
        let waited_ms = now_ms - *self.waiting_since_ms.get_or_insert(now_ms);
        self.retry_at_ms = now_ms + waited_ms.clamp(RETRY_BACKOFF_MS, REPORT_AFTER_MS / 2);
        waited_ms >= REPORT_AFTER_MS
    }
}

fn is_unstored(last: &Option<Bound>) -> bool {
    last.as_ref().is_none_or(|last| last.is_withheld)
}
