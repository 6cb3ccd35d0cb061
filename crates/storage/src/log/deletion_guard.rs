//! Stops background work on a deleted log from touching its successor.
//!
//! Flushes, cleaning passes and checkpoints run without the log's lock, and refer to the log by path or partition name.
//! Deleting a log frees that name, perhaps for a new topic of the same name. Work that began before the deletion must
//! not write under the name afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use vltava_types::Offset;

use crate::state::start_epochs::StartEpoch;

/// Tracks whether a log still owns its directory's name. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeletionGuard {
    is_deleted: Arc<RwLock<bool>>,
}

impl DeletionGuard {
    /// Runs `work`, and blocks the log's deletion until it returns. Returns `None` if the log is already deleted.
    pub fn unless_deleted<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let is_deleted = self.is_deleted.read();
        (!*is_deleted).then(work)
    }

    /// Waits for running work, and rejects all later work.
    pub fn mark_deleted(&self) {
        *self.is_deleted.write() = true;
    }

    /// Like [`DeletionGuard::mark_deleted`], only if `rename` succeeds. No work runs beside it.
    pub fn mark_deleted_by<T, E>(&self, rename: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let mut is_deleted = self.is_deleted.write();
        rename().inspect(|_| *is_deleted = true)
    }

    pub fn is_deleted(&self) -> bool {
        *self.is_deleted.read()
    }
}

/// An offset of a log that is to be written to a checkpoint file without the log's lock. Created by
/// [`crate::Log::checkpoint_at`].
#[derive(Clone, Debug)]
pub struct LogCheckpoint {
    pub offset: Offset,
    pub(crate) start_epoch: Option<StartEpoch>,
    deletion_guard: DeletionGuard,
    /// The log's truncation count, and its value when the offset was taken.
    truncations: Arc<AtomicU64>,
    truncations_seen: u64,
}

impl LogCheckpoint {
    pub(crate) fn new(
        offset: Offset,
        start_epoch: Option<StartEpoch>,
        deletion_guard: &DeletionGuard,
        truncations: &Arc<AtomicU64>,
    ) -> Self {
        Self {
            offset,
            start_epoch,
            deletion_guard: deletion_guard.clone(),
            truncations: Arc::clone(truncations),
            truncations_seen: truncations.load(Ordering::Acquire),
        }
    }

    pub(crate) fn is_of_same_log(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.deletion_guard.is_deleted, &other.deletion_guard.is_deleted)
    }

    /// Whether the log has been truncated or deleted since. The offset may then be too high, or be applied to another
    /// log.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.truncations.load(Ordering::Acquire) != self.truncations_seen || self.deletion_guard.is_deleted()
    }
}
