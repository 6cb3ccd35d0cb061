//! Moves a log to another log directory while it is in use (KIP-113).

use std::sync::Arc;

use vltava_host::clock;
use vltava_storage::{Copied, FutureLog, Log, StorageError};

use super::{Partition, Role};
use crate::disk::Disk;

/// The bytes copied per step. The last step blocks appends, and also copies at most this much.
pub(crate) const COPY_BYTES: usize = 1 << 20;

/// Why a move failed, and on which side.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RelocationError {
    #[error("the replica is offline or gone")]
    Offline,
    #[error("the log cannot be read: {0}")]
    Source(StorageError),
    #[error("the copy cannot be written: {0}")]
    Target(StorageError),
}

impl Partition {
    /// Creates the future log on the target disk.
    pub(crate) fn begin_relocation(&self, target: &Disk) -> Result<FutureLog, RelocationError> {
        let created = self.with_log(|log, _| target.log_dir.create_future(&self.name, log));
        created.ok_or(RelocationError::Offline)?.map_err(RelocationError::Target)
    }

    /// Copies the next records to the future log, without holding the lock.
    pub(crate) fn copy_to(&self, future: &mut FutureLog) -> Result<Copied, RelocationError> {
        let (reader, truncations) =
            self.with_log(|log, _| (log.reader(), log.truncation_count())).ok_or(RelocationError::Offline)?;
        match future.copy(&reader, truncations, COPY_BYTES) {
            Err(StorageError::Truncated) => Ok(Copied { bytes: 0, is_everything: false }),
            Err(error @ (StorageError::Corrupt { .. } | StorageError::OffsetOutOfRange { .. })) => {
                Err(RelocationError::Source(error))
            }
            outcome => outcome.map_err(RelocationError::Target),
        }
    }

    /// Copies the remaining records and replaces the log with the future log, while appends are blocked. Then deletes
    /// the old log. If too much remains to copy under the lock, returns the future log so that the caller copies more
    /// first.
    pub(crate) fn relocate(
        self: &Arc<Self>,
        mut future: FutureLog,
        target: &Arc<Disk>,
    ) -> Result<Option<FutureLog>, RelocationError> {
        let (source, old) = {
            let mut guard = self.state.lock();
            // Another move may have ended while this one waited for the lock.
            let source = self.disk();
            if Arc::ptr_eq(&source, target) {
                drop(guard);
                let _ = target.log_dir.remove_future(future);
                return Ok(None);
            }
            let state = &mut *guard;
            let high_watermark = state.role.offsets().high_watermark;
            let log = state.log.as_mut().filter(|_| !self.is_unusable());
            let copied = log.ok_or(RelocationError::Offline).and_then(|log| Ok((copy_rest(log, &mut future)?, log)));
            let log = match copied {
                Ok((true, log)) => log,
                Ok((false, _)) => return Ok(Some(future)),
                Err(error) => {
                    drop(guard);
                    // If this fails, the next start removes the remains.
                    let _ = target.log_dir.remove_future(future);
                    return Err(error);
                }
            };
            target.log_dir.inherit_incomplete_mark(&source.log_dir, &self.name).map_err(RelocationError::Target)?;
            let directory_id = source.log_dir.directory_id();
            let taken = target.log_dir.take_over(future, &self.name, log, directory_id, high_watermark);
            let mut new = taken.map_err(|error| match &error {
                StorageError::Io { path, .. } if path.starts_with(source.log_dir.path()) => {
                    // Fail the disk at once, because nothing may be appended to the old log any more.
                    source.on_error(&error);
                    RelocationError::Source(error)
                }
                _ => RelocationError::Target(error),
            })?;
            new.producers_mut().on_high_watermark(high_watermark);
            state.config.configure(&mut new);
            let old = std::mem::replace(log, new);
            Self::remove_flushed_marker_in_page_cache_mode(&state.config, target);
            *self.disk.write() = Arc::clone(target);
            let durable_offset = old.log_end_offset();
            state.unflushed_since_ms = None;
            match &mut state.role {
                Role::Leader(leader) => {
                    let actions = leader.on_flushed(durable_offset, self.context.now_ms());
                    self.execute_leader_actions(&mut guard, actions);
                }
                Role::Follower(follower) => follower.on_flushed(durable_offset),
            }
            self.wake_all(&guard);
            (source, old)
        };
        // The move is complete. If the cleanup fails, the next start finishes it.
        let deleted = source.log_dir.delete(old, clock::now());
        if let Err(error) = &deleted {
            source.on_error(error);
            tracing::warn!(partition = %self.name, %error, "moved the log, but cannot delete its old directory");
        } else if let Err(error) = target.log_dir.forget_replaced(&self.name) {
            target.on_error(&error);
        }
        Ok(None)
    }
}

/// Copies up to [`COPY_BYTES`]. Returns whether the future log is now complete.
fn copy_rest(log: &Log, future: &mut FutureLog) -> Result<bool, RelocationError> {
    if !future.is_continued_by(log) {
        return Ok(false);
    }
    match future.copy(&log.reader(), log.truncation_count(), COPY_BYTES) {
        Ok(copied) => Ok(copied.is_everything),
        Err(error @ StorageError::Corrupt { .. }) => Err(RelocationError::Source(error)),
        Err(error) => Err(RelocationError::Target(error)),
    }
}
