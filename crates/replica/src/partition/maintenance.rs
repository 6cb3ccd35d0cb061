//! Maintenance of a partition's log: retention, checkpoints, flushes, and closing.

use std::path::Path;
use std::sync::Arc;

use parking_lot::MutexGuard;
use vltava_storage::{Flush, Flushable, Log, LogCheckpoint, RecoveryCheckpoint, StorageError};
use vltava_types::{ErrorCode, Offset, TimestampMs};

use super::status::Event;
use super::{Partition, Role, State};
use crate::cluster_clock::{ClusterClock, NOTHING_EXPIRED};
use crate::disk::Disk;

/// The log's end at some time. The producers that have written nothing beyond it have been idle since then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleMark {
    pub time: TimestampMs,
    pub end_offset: Offset,
    /// [`Log::truncation_count`], which is zero after a start.
    pub truncations: u64,
}

impl Partition {
    /// Restores the producers' idle times, which a restart forgets, from a stored mark. Returns the mark to store: the same
    /// one until its producers are due to expire, and then a new one.
    pub(crate) fn age_producers(
        &self,
        mark: Option<IdleMark>,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Option<IdleMark> {
        let mut state = self.state.lock();
        let Some(log) = state.log.as_mut().filter(|_| now != NOTHING_EXPIRED) else { return mark };
        let new = IdleMark { time: now, end_offset: log.log_end_offset(), truncations: log.truncation_count() };
        let mark = mark.filter(|it| it.truncations == new.truncations && it.end_offset <= new.end_offset);
        if let Some(mark) = mark {
            log.producers_mut().on_idle_below(mark.end_offset, mark.time);
        }
        let is_pending = |mark: &IdleMark| (0..expiration_ms).contains(&now.value().saturating_sub(mark.time.value()));
        (!log.producers().is_empty()).then(|| mark.filter(is_pending).unwrap_or(new))
    }

    /// The clock by which this partition's data expires.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.context.clock
    }

    /// Applies retention, and expires producers that have been idle for `producer_expiration_ms`.
    pub fn clean_up(&self, now: TimestampMs, producer_expiration_ms: i64) -> Result<(), StorageError> {
        if let State { log: Some(log), transactions, .. } = &mut *self.state.lock() {
            // The first call that finds a producer idle records the time.
            if now != NOTHING_EXPIRED {
                log.producers_mut().expire(now, producer_expiration_ms);
            }
            transactions.expire(log.producers(), self.context.now_ms());
        }
        self.delete_old_segments(now)
    }

    /// Applies retention.
    pub(crate) fn delete_old_segments(&self, now: TimestampMs) -> Result<(), StorageError> {
        // Records appended from now on wait for the next run, however old they are. Otherwise a fast producer could
        // keep this loop running forever.
        let end = self.log_end_offset();
        let mut segments = 0;
        let mut bytes = 0;
        while let Some(deleted_bytes) = self.delete_oldest_segment(now, end)? {
            segments += 1;
            bytes += deleted_bytes;
            // The next deletion would otherwise sync the directory under the lock.
            self.flush_without_lock()?;
        }
        if segments > 0 {
            let log_start_offset = self.local_log_start_offset();
            tracing::info!(partition = %self.name, segments, bytes, %log_start_offset, "deleted old segments");
            // The log's files stay open until it is fully flushed, and no append may follow to trigger a flush.
            self.mark_dirty();
        }
        self.remove_deleted_files(now)
    }

    /// Deletes one segment below `end`. The lock is held over disk I/O, so it is released between segments.
    fn delete_oldest_segment(&self, now: TimestampMs, end: Offset) -> Result<Option<u64>, StorageError> {
        let mut state = self.state.lock();
        self.follow_remote_start(&mut state);
        let end = state.deletable_end(self.confirmed_end(&state)).min(end);
        let Some(log) = &mut state.log else { return Ok(None) };
        let deleted = log.delete_oldest_segment(now, end);
        let log_start_offset = log.log_start_offset();
        let deleted = deleted.inspect_err(|error| self.disk.read().on_error(error))?;
        self.on_log_start_moved(&mut state, log_start_offset);
        // Until the new log start offset is checkpointed, a restart could not tell this deletion from lost records.
        self.checkpoint_log_start_if_moved(&state);
        Ok(deleted)
    }

    /// Flushes the log on this thread. If the disk is full, the flusher retries later.
    fn flush_without_lock(&self) -> Result<(), StorageError> {
        let disk = self.disk();
        let Some(flush) = self.begin_flush(disk.log_dir.path()) else { return Ok(()) };
        match flush.run() {
            Ok(()) => self.end_flush(&flush),
            Err(error) if error.is_full() => {}
            Err(error) => {
                disk.on_error(&error);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Removes the files of segments that were deleted or replaced long enough ago, without the lock. A disk that is short
    /// of space does not wait for the delay.
    pub(crate) fn remove_deleted_files(&self, now: TimestampMs) -> Result<(), StorageError> {
        if self.disk().room.is_short() { self.remove_all_deleted_files() } else { self.remove_files_due_at(now) }
    }

    /// Like [`Partition::remove_deleted_files`], whatever `file.delete.delay.ms` is.
    pub(crate) fn remove_all_deleted_files(&self) -> Result<(), StorageError> {
        self.remove_files_due_at(TimestampMs(i64::MAX))
    }

    fn remove_files_due_at(&self, now: TimestampMs) -> Result<(), StorageError> {
        loop {
            let mut state = self.state.lock();
            let Some(file) = state.log.as_mut().and_then(|log| log.take_deleted_file(now)) else { return Ok(()) };
            let disk = self.disk();
            drop(state);
            file.remove_paced(disk.log_dir.pacer()).inspect_err(|error| disk.on_error(error))?;
        }
    }

    /// The log start offset, if it differs from the checkpointed one and the log is on `disk`. A move takes the log to
    /// another disk, which has its own checkpoint files.
    pub(crate) fn log_start_to_checkpoint(&self, disk: &Arc<Disk>) -> Option<LogCheckpoint> {
        let state = self.state.lock();
        let checkpoint = log_start_checkpoint(self.checkpointed_log(disk, &state)?, &state);
        let has_epoch = disk.log_dir.has_start_epoch_of(&self.name, &checkpoint);
        (checkpoint.offset != state.checkpointed_log_start || !has_epoch).then_some(checkpoint)
    }

    /// Records that this log start offset is durably checkpointed. Ignored if the log has been truncated since it was
    /// read.
    pub(crate) fn on_log_start_checkpointed(&self, checkpoint: &LogCheckpoint) {
        let mut state = self.state.lock();
        if checkpoint.is_stale() {
            return;
        }
        state.checkpointed_log_start = checkpoint.offset;
        if let Some(upstream) = &state.upstream {
            upstream.mark();
        }
        self.wake_waiters(&state);
    }

    /// The high watermark and the log start offset to checkpoint, whether or not they have changed.
    pub(crate) fn offsets_to_checkpoint(&self, disk: &Arc<Disk>) -> Option<(LogCheckpoint, LogCheckpoint)> {
        let state = self.state.lock();
        let log = self.checkpointed_log(disk, &state)?;
        Some((log.checkpoint_at(state.role.offsets().high_watermark), log_start_checkpoint(log, &state)))
    }

    /// The recovery point, ready to be checkpointed, if it was not checkpointed yet.
    pub(crate) fn recovery_checkpoint(&self, disk: &Arc<Disk>) -> Option<RecoveryCheckpoint> {
        self.checkpointed_log(disk, &self.state.lock())?.recovery_checkpoint()
    }

    /// See [`Log::snapshot_backlog`]. Zero unless the log is on `disk`.
    pub(crate) fn snapshot_backlog(&self, disk: &Arc<Disk>) -> u64 {
        self.checkpointed_log(disk, &self.state.lock()).map_or(0, Log::snapshot_backlog)
    }

    /// See [`Log::capture_producers`].
    pub(crate) fn capture_producers(&self) {
        self.state.lock().log.iter_mut().for_each(Log::capture_producers);
    }

    /// Writes the captured producer state if it is committed. The lock is not held over writes or syncs.
    pub(crate) fn write_captured_producers(&self, disk: &Arc<Disk>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let is_here = self.checkpointed_log(disk, &state).is_some();
        let high_watermark = state.role.offsets().high_watermark;
        let mut next = state.log.as_mut().filter(|_| is_here).and_then(|log| log.begin_snapshot(high_watermark));
        drop(state);
        while let Some(pending) = next {
            let Some(pending) = pending.run(disk.log_dir.pacer())? else { break };
            next = self.state.lock().log.as_mut().map_or(Ok(None), |log| log.advance_snapshot(pending))?;
        }
        Ok(())
    }

    /// The log, if it is on `disk` and not corrupt. A corrupt log keeps its old checkpoints, because offsets beyond its
    /// records may be the only sign of the loss at the next start. They change again once the log is reset or served as
    /// the last copy.
    fn checkpointed_log<'a>(&self, disk: &Arc<Disk>, state: &'a State) -> Option<&'a Log> {
        let is_checkpointed = Arc::ptr_eq(&self.disk.read(), disk) && !self.status().is_corrupt();
        state.log.as_ref().filter(|_| is_checkpointed)
    }

    /// Closes the files that have not been used since the last call.
    pub(crate) fn close_unused_files(&self) {
        if let Some(log) = &self.state.lock().log {
            log.close_unused_files();
        }
    }

    /// Takes the log out of service, because it is to be deleted or closed, or its disk has failed. Wakes everything
    /// that waits for this partition.
    pub fn take_log(&self) -> Option<Log> {
        self.take_log_in(self.state.lock())
    }

    /// Like [`Partition::take_log`], for a replica that this broker no longer hosts. Requests in progress get `error`.
    pub(crate) fn take_log_to_remove(&self, error: ErrorCode) -> Option<Log> {
        self.removal.get_or_init(|| error);
        self.take_log()
    }

    /// Fails once the topic is deleted or the replica has moved to another broker. Neither is a disk error.
    pub fn check_not_removed(&self) -> Result<(), ErrorCode> {
        self.removal.get().copied().map_or(Ok(()), Err)
    }

    /// Like [`Partition::take_log`], but only if the log is on `disk`. A move may have just taken it elsewhere.
    pub(crate) fn take_log_from(&self, disk: &Arc<Disk>) -> Option<Log> {
        let state = self.state.lock();
        if Arc::ptr_eq(&self.disk.read(), disk) { self.take_log_in(state) } else { None }
    }

    fn take_log_in(&self, mut state: MutexGuard<'_, State>) -> Option<Log> {
        // Stop serving, or a coordinator would keep answering from memory.
        self.transition(Event::LogClosed);
        let log = state.log.take();
        self.wake_all(&state);
        log
    }

    /// Takes the log for a clean shutdown. Also returns whether its recovery point may be checkpointed.
    pub(crate) fn take_log_to_close(&self) -> Option<(Log, bool)> {
        self.take_log().map(|log| (log, !self.status().is_corrupt()))
    }
}

/// If the log's first records may be missing, this keeps the old log start offset, so that the next start detects the
/// loss too.
fn log_start_checkpoint(log: &Log, state: &State) -> LogCheckpoint {
    log.checkpoint_at(log.missing_from().unwrap_or(state.role.offsets().log_start_offset))
}

impl Flushable for Partition {
    fn begin_flush(&self, log_dir: &Path) -> Option<Flush> {
        let state = self.state.lock();
        let disk = self.disk();
        // A move flushes everything, and the new disk's flusher handles later appends.
        //
        // The flusher has a copy of this path, and comparing bytes is much cheaper than comparing components.
        let is_here = disk.log_dir.path().as_os_str() == log_dir.as_os_str() && !self.is_unusable();
        state.log.as_ref().filter(|_| is_here)?.begin_flush()
    }

    fn is_blocked(&self) -> bool {
        self.state.is_blocked()
    }

    fn end_flush(&self, flush: &Flush) {
        let mut state = self.state.lock();
        let Some(log) = &mut state.log else { return };
        let durable_offset = log.end_flush(flush);
        let is_all = log.log_end_offset() <= durable_offset;
        state.unflushed_since_ms = (!is_all).then(|| self.context.now_ms());
        match &mut state.role {
            Role::Leader(leader) => {
                let actions = leader.on_flushed(durable_offset, self.context.now_ms());
                self.execute_leader_actions(&mut state, actions);
                // Wake acks=1 requests, which wait only for this flush.
                self.acknowledged.notify_waiters();
            }
            Role::Follower(follower) => {
                follower.on_flushed(durable_offset);
                if let Some(upstream) = &state.upstream {
                    upstream.mark();
                }
            }
        }
        drop(state);
        // A truncation invalidated this flush. The remaining records still need one, and no append may follow to
        // trigger it.
        if !is_all && durable_offset < flush.up_to() {
            self.mark_dirty();
        }
    }
}
