//! Deprecated aliases of renamed public items, so that released programs keep compiling.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_host::rate::TokenBucket;
use vltava_types::{LeaderEpoch, Offset};

use crate::{
    CleanedUpTo, CleaningPass, DuplicateLog, Inspection, LoadedLog, Log, LogCheckpoint, LogDir, LogReader, Pacer,
    PartitionName, RecoveryCheckpoint, StoppedDirectory, StorageError,
};

#[deprecated(since = "0.1.2", note = "renamed to `DuplicateLog`")]
pub type Rival = DuplicateLog;

impl CleanedUpTo {
    #[deprecated(since = "0.1.2", note = "renamed to `offset_unless_stale`")]
    #[must_use]
    pub fn offset_unless_void(&self) -> Option<Offset> {
        self.offset_unless_stale()
    }
}

impl CleaningPass {
    #[deprecated(since = "0.1.2", note = "renamed to `free_space_needed`")]
    #[must_use]
    pub fn room_needed(&self) -> u64 {
        self.free_space_needed()
    }
}

impl Inspection {
    #[deprecated(since = "0.1.2", note = "renamed to `is_intact`")]
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.is_intact()
    }
}

impl LoadedLog {
    #[deprecated(since = "0.1.2", note = "renamed to `corruption`")]
    #[must_use]
    pub fn damage(&self) -> Option<StorageError> {
        self.corruption()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `as_duplicate`")]
    #[must_use]
    pub fn rival(&self) -> DuplicateLog {
        self.as_duplicate()
    }
}

impl Log {
    #[deprecated(since = "0.1.2", note = "renamed to `reset`")]
    pub fn begin_anew(&mut self) -> Result<(), StorageError> {
        self.reset()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `repair_last_epoch`")]
    pub fn settle_last_epoch(&mut self, current: LeaderEpoch) -> Result<(), StorageError> {
        self.repair_last_epoch(current)
    }
}

impl LogCheckpoint {
    #[deprecated(since = "0.1.2", note = "renamed to `is_stale`")]
    #[must_use]
    pub fn is_void(&self) -> bool {
        self.is_stale()
    }
}

impl StoppedDirectory {
    #[deprecated(since = "0.1.5", note = "renamed to `mark_other_history`")]
    pub fn distrust_logs(&self) -> Result<(), StorageError> {
        self.mark_other_history()
    }
}

impl LogDir {
    #[deprecated(since = "0.1.5", note = "renamed to `mark_other_history`")]
    pub fn distrust_logs(&self) -> Result<(), StorageError> {
        self.mark_other_history()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `is_possibly_incomplete`")]
    #[must_use]
    pub fn is_doubtful(&self, partition: &PartitionName) -> bool {
        self.is_possibly_incomplete(partition)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `mark_reset`")]
    pub fn doubt(&self, partition: &PartitionName) -> Result<(), StorageError> {
        self.mark_reset(partition)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `inherit_incomplete_mark`")]
    pub fn doubt_as(&self, source: &Self, partition: &PartitionName) -> Result<(), StorageError> {
        self.inherit_incomplete_mark(source, partition)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `is_marked_reset`")]
    #[must_use]
    pub fn is_begun_anew(&self, partition: &PartitionName) -> bool {
        self.is_marked_reset(partition)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `mark_complete`")]
    pub fn trust_again(&self, partitions: &BTreeSet<PartitionName>) -> Result<(), StorageError> {
        self.mark_complete(partitions)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `remove_flushed_marker`")]
    pub fn withdraw_voucher(&self) -> Result<(), StorageError> {
        self.remove_flushed_marker()
    }
}

impl LogReader {
    #[deprecated(since = "0.1.2", note = "renamed to `end_of_corruption`")]
    pub fn end_of_damage(&self, offset: Offset) -> Result<Offset, StorageError> {
        self.end_of_corruption(offset)
    }
}

/// Spreads bytes over time so that their rate stays below a limit.
#[deprecated(since = "0.1.4", note = "use `vltava_host::rate::TokenBucket`")]
#[derive(Clone, Debug, Default)]
pub struct Throttle(TokenBucket, i64);

#[expect(deprecated, reason = "the methods of the deprecated type")]
impl Throttle {
    /// How long to pause after `bytes` were read or written.
    pub fn pause_after(&mut self, bytes: u64, max_bytes_per_second: f64, now_ms: i64) -> Duration {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.1, now_ms)).max(0);
        self.0.charge(-(elapsed_ms as f64) / 1000.0 * max_bytes_per_second.max(1.0));
        self.0.charge(bytes as f64);
        self.0.pause(max_bytes_per_second)
    }
}

impl crate::Flusher {
    #[deprecated(since = "0.1.5", note = "has no effect, because a thread always commits the journal")]
    pub const fn use_io_uring(&self) {}
}

impl RecoveryCheckpoint {
    #[deprecated(since = "0.1.6", note = "use `sync_indexes_together`")]
    pub fn sync_indexes(&mut self, pacer: &Pacer) {
        Self::sync_indexes_together(std::slice::from_mut(self), pacer);
    }
}
