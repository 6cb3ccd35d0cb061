//! The share partition (KIP-932): which records of one partition a share group has delivered, to whom, and how often.
//!
//! The partition's leader runs a [`SharePartition`] and stores its [`Snapshot`] with the group's coordinator (ADR 17).
//! Locks are not stored, so a new leader delivers the acquired records again.

mod acknowledge;
mod acquire;
mod dead_letters;
mod pages;
mod partition;
mod portable;
mod runs;
mod snapshot;
#[cfg(test)]
mod tests;
mod unfinished;
mod update;

use std::time::Duration;

use vltava_types::Backoff;

pub use acknowledge::{AcknowledgeError, Acknowledgements};
pub use acquire::{Acquired, Acquisition, Demand, LogBatch};
pub use dead_letters::{Cause, DeadLetter, DeadLetterBatch, Source};
pub use pages::Page;
pub(crate) use pages::{PagedState, Pages};
pub use partition::SharePartition;
#[doc(hidden)]
pub use portable::UnfinishedRange;
pub use snapshot::{Snapshot, Summary};
pub(crate) use update::Update;

/// The most locks of a share partition, even after a fetch was rounded up to the end of a batch. A snapshot of this many
/// records is below 512 KiB, and so fits one record of the coordinator's log.
const MAX_LOCKS: i64 = 20_000;

/// The most unfinished records of a share partition whose changes are stored.
const MAX_UNFINISHED_RECORDS: i64 = 250_000;

/// No [`Snapshot`] has a longer encoding, if its offsets lie within 2^35 of each other.
pub const MAX_SNAPSHOT_BYTES: usize = 16 * MAX_UNFINISHED_RECORDS as usize;

/// The effective configs of one share group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareConfig {
    /// `group.share.max.size`
    pub max_size: usize,
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub lock_duration_ms: i32,
    pub delivery_limit: i16,
    pub max_record_locks: i64,
    pub is_read_committed: bool,
    pub allows_renewal: bool,
    pub backoff_ms: i32,
    pub max_backoff_ms: i32,
    pub dead_letter_topic: Option<String>,
    pub copies_dead_letters: bool,
    /// The cluster has `share.state.version` 1.
    pub stores_changes: bool,
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            max_size: 200,
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            lock_duration_ms: 30_000,
            delivery_limit: 5,
            max_record_locks: 2_000,
            is_read_committed: false,
            allows_renewal: true,
            backoff_ms: 0,
            max_backoff_ms: 900_000,
            dead_letter_topic: None,
            copies_dead_letters: false,
            stores_changes: false,
        }
    }
}

impl ShareConfig {
    /// With this many unfinished records, a partition delivers no new ones.
    const fn max_unfinished(&self) -> i64 {
        if self.stores_changes { MAX_UNFINISHED_RECORDS } else { self.max_record_locks }
    }

    /// How long a record waits after its failed delivery of this number.
    fn backoff_after(&self, delivery_count: i16) -> u64 {
        let [first, max] = [self.backoff_ms, self.max_backoff_ms.max(self.backoff_ms)]
            .map(|ms| Duration::from_millis(ms.unsigned_abs().into()));
        Backoff::new(first, max).after(delivery_count.max(1).unsigned_abs().into()).as_millis() as u64
    }

    fn lock_deadline_ms(&self, now_ms: u64) -> u64 {
        now_ms + u64::from(self.lock_duration_ms.unsigned_abs())
    }
}
