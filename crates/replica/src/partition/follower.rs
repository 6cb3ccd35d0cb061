//! The follower's write path: subscribes, checks and appends the leader's batches, acknowledges them, and truncates or
//! resets the log.
//!
//! [`FollowerState`] decides where to truncate. Before any reset, the log is durably marked as possibly incomplete, so
//! that an election after a crash does not take the empty log for a complete one.

use std::sync::Arc;

use bytes::Bytes;
use vltava_host::task::block_in_place;
use vltava_peer::replica::Acknowledge;
use vltava_protocol::batch::{BatchError, BatchHeader, batches};
use vltava_replication::{
    Durability, EpochEndOffset, FollowerAction, FollowerState, FollowerSubscription, LeaderMessageError, LogOffsets,
};
use vltava_storage::{Log, StorageError};
use vltava_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, mutation};

use super::leader::must_flush;
use super::status::Event;
use super::{Partition, ReplicaOffline, Role, State, StreamWaker};
use crate::dirty_set::DirtySet;
use crate::disk::Writer;

/// Why a follower rejected an update from its leader. This ends the subscription, and the follower subscribes again
/// from its log end offset.
#[derive(Debug, thiserror::Error)]
pub enum LeaderUpdateError {
    #[error("this replica is not following that leader in that epoch")]
    NotFollowing,
    #[error(transparent)]
    Message(#[from] LeaderMessageError),
    /// A batch was corrupted in transit or on the leader's disk, and must not be appended.
    #[error("corrupt batch: {0}")]
    Damaged(#[from] BatchError),
    #[error("the producer snapshot was corrupted in transit")]
    CorruptProducers,
    /// The last local records had a corrupt leader epoch, and were truncated.
    #[error("truncated the last local records, whose leader epoch was newer than that of the next batch")]
    Older,
    #[error(
        "the leader lacks records that may be committed; keeping them, and asking the controller to compare the logs"
    )]
    LeaderLacksRecords,
    #[error("keeping the log until the metadata shows which of its records have survived the last election")]
    ForkPointUnknown,
    /// Retry when the disk has free space.
    #[error("the log directory is full")]
    Full,
    #[error(transparent)]
    Storage(StorageError),
    #[error(transparent)]
    Offline(#[from] ReplicaOffline),
}

impl From<StorageError> for LeaderUpdateError {
    fn from(error: StorageError) -> Self {
        if error.is_full() { Self::Full } else { Self::Storage(error) }
    }
}

impl Partition {
    /// Whether the disk has space for more of the leader's records.
    pub(crate) fn has_free_space(&self) -> bool {
        self.disk.read().room.admits(Writer::Follower, 0)
    }

    /// Whether the disk hangs, so that this replica could acknowledge nothing. It must not subscribe then: it may seem
    /// caught up, and the leader would wait for it. Does not wait for the partition lock, whose holder may be blocked
    /// on the disk.
    pub(crate) fn is_disk_hung(&self) -> bool {
        self.disk().hangs()
            && self.state.try_lock().is_none_or(|state| state.config.replication.durability == Durability::Flush)
    }

    /// Builds the subscription to `leader`, if this replica follows it. From now on, `id` is marked in `dirty` whenever
    /// there is something to acknowledge or the leadership changes.
    pub(crate) fn subscription_to(
        &self,
        leader: BrokerId,
        broker_epoch: BrokerEpoch,
        stream: u64,
        dirty: &Arc<DirtySet>,
        id: u32,
    ) -> Option<FollowerSubscription> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let Role::Follower(follower) = &state.role else { return None };
        if follower.leader() != Some(leader) || self.is_unusable() {
            return None;
        }
        let log = state.log.as_ref()?;
        let mut subscription = follower.subscription(log.epochs(), broker_epoch, stream, state.durable_log_start());
        if self.status().is_stale {
            // Subscribe as if the log were empty, and acknowledge nothing. The log is reset when the leader responds.
            state.upstream = None;
            return Some(FollowerSubscription {
                fetch_offset: Offset(0),
                last_fetched_epoch: LeaderEpoch::NONE,
                durable_offset: Offset(0),
                log_start_offset: Offset(0),
                ..subscription
            });
        }
        if let (None, Some(start_epoch)) = (log.epochs().latest(), log.start_epoch()) {
            // Otherwise an emptied log would match any history, and lack its records below the log start offset.
            subscription.last_fetched_epoch = start_epoch;
        }
        subscription.last_checksum = log.last_checksum();
        if log.missing_from().is_some() {
            subscription.missing_below = log.log_start_offset();
        }
        let upstream = StreamWaker { dirty: Arc::clone(dirty), subscription: id };
        if subscription.durable_offset < subscription.fetch_offset {
            // The leader counts only the flushed records of a subscription. In `page-cache` mode, acknowledge the rest
            // next.
            upstream.mark();
        }
        state.upstream = Some(upstream);
        Some(subscription)
    }

    /// Sets whether the log is stale: it is compacted and may have missed tombstones, so that it would keep deleted
    /// records forever.
    ///
    /// That happens if the replica was removed and added again, or if the leader changed during its first copy. A stale
    /// log is reset only once a leader has responded, because until then it may be the last copy.
    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.transition(Event::Stale(is_stale));
    }

    /// Resets a stale log, now that the leader of this epoch has responded. If it returns true, the replica must
    /// subscribe again.
    pub(crate) fn reset_if_stale(&self, leader_epoch: LeaderEpoch, high_watermark: Offset) -> bool {
        let is_stale = || self.status().is_stale;
        if !is_stale() {
            return false;
        }
        let mut state = self.state.lock();
        let is_followed = matches!(&state.role, Role::Follower(follower) if follower.leader_epoch() == leader_epoch);
        // If `upstream` is set, the response belongs to an earlier subscription, which reported the real log. The
        // replica may also have just been elected.
        if !is_followed || state.upstream.is_some() || self.is_unusable() || !is_stale() {
            return false;
        }
        let Some(log) = &state.log else { return false };
        let discard = state.integrity.check_reset(high_watermark, &state.view(log));
        let kept = self.prepare_discard(&mut state, discard);
        let is_reset = kept.is_ok() && self.execute(&mut state, FollowerAction::RestartAt(Offset(0))).is_ok();
        if is_reset {
            tracing::info!(partition = %self.name, "reset the log to fetch it again: it may have missed tombstones");
            self.set_stale(false);
        }
        is_reset
    }

    /// The acknowledgement for the subscription that `dirty` and `id` identify. `None` if that subscription has ended,
    /// because the leader epoch changed or the log was reset.
    pub(crate) fn acknowledgement(
        &self,
        leader_epoch: LeaderEpoch,
        dirty: &Arc<DirtySet>,
        id: u32,
    ) -> Option<Acknowledge> {
        let state = self.state.lock();
        if !state.upstream.as_ref().is_some_and(|upstream| upstream.is(dirty, id)) {
            return None;
        }
        let Role::Follower(follower) = &state.role else { return None };
        if follower.leader_epoch() != leader_epoch || state.log.is_none() {
            return None;
        }
        let LogOffsets { log_end_offset, durable_offset, .. } = follower.offsets();
        // In `flush` mode, report only flushed records. A leader in `page-cache` mode would otherwise count records
        // that a power failure can lose.
        let log_end_offset = state.config.replication.durability.acknowledged(log_end_offset, durable_offset);
        let log_start_offset = state.durable_log_start();
        Some(Acknowledge { id, log_end_offset, durable_offset, log_start_offset })
    }

    /// Appends the leader's batches, if there are any, and applies its offsets. `awaits_flush` means that the leader
    /// counts only flushed records, whatever this replica's durability mode.
    pub(crate) fn on_leader_records(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        high_watermark: Offset,
        log_start_offset: Offset,
        awaits_flush: bool,
    ) -> Result<(), LeaderUpdateError> {
        // The CRC check reads every byte, so it runs outside the lock.
        let first = check_batches(records)?;
        let mut state = self.state.lock();
        if let Some(first) = first {
            if state.role.offsets().log_end_offset <= log_start_offset {
                // The leader has none of the local records, which may be of another history. They must go first.
                self.apply_leader_offsets(&mut state, leader_epoch, high_watermark, log_start_offset)?;
            }
            self.append_as_follower(&mut state, leader_epoch, records, &first, high_watermark)?;
        }
        self.apply_leader_offsets(&mut state, leader_epoch, high_watermark, log_start_offset)?;
        self.accept_log_start(&mut state);
        self.report_match(&mut state);
        if self.transition(Event::LeaderResponded) {
            self.context.offline_changed.notify_one();
        }
        let LogOffsets { log_end_offset, durable_offset, .. } = state.role.offsets();
        let is_cached = state.config.replication.durability == Durability::PageCache;
        if awaits_flush && is_cached && durable_offset < log_end_offset {
            self.mark_dirty();
        }
        Ok(())
    }

    /// Truncates to the leader's diverging epoch. The caller must then subscribe again.
    pub(crate) fn on_leader_diverging(
        &self,
        leader_epoch: LeaderEpoch,
        diverging: EpochEndOffset,
        high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        let mut state = self.state.lock();
        let (follower, log) = following_with_log(&state)?;
        let action = follower.on_diverging(leader_epoch, diverging, log.epochs())?;
        tracing::info!(
            partition = %self.name, epoch = %diverging.epoch, end_offset = %diverging.end_offset, ?action,
            "the log diverges from the leader's log"
        );
        self.execute_if_allowed(&mut state, action, high_watermark)
    }

    /// Sets the last epoch aside, because the leader has another batch at the end of this log. The caller must then
    /// subscribe again.
    pub(crate) fn on_other_batch(
        &self,
        leader_epoch: LeaderEpoch,
        high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        // The checksum came from a header that nothing had verified.
        let reader = self.state.lock().log.as_ref().ok_or(ReplicaOffline)?.reader();
        if let Err(error) = block_in_place(|| reader.verify_last_batch()) {
            self.on_read_error(&error);
            return Err(error.into());
        }
        let mut state = self.state.lock();
        let (follower, log) = following_with_log(&state)?;
        let action = follower.on_other_batch(leader_epoch, log.epochs())?;
        tracing::warn!(partition = %self.name, ?action, "the leader has other records in this log's last epoch");
        state.integrity.on_other_history();
        self.execute_if_allowed(&mut state, action, high_watermark)
    }

    /// Truncates or resets a log whose end is out of the leader's range. The caller must then subscribe again.
    pub(crate) fn on_leader_out_of_range(
        &self,
        leader_epoch: LeaderEpoch,
        log_start_offset: Offset,
        log_end_offset: Offset,
        high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        let mut state = self.state.lock();
        let (follower, log) = following_with_log(&state)?;
        let action = follower.on_out_of_range(leader_epoch, log_start_offset, log_end_offset, log.epochs())?;
        tracing::warn!(
            partition = %self.name, %log_start_offset, %log_end_offset, ?action,
            "the log end is out of the leader's range"
        );
        self.execute_if_allowed(&mut state, action, high_watermark)
    }

    fn apply_leader_offsets(
        &self,
        state: &mut State,
        leader_epoch: LeaderEpoch,
        high_watermark: Offset,
        log_start_offset: Offset,
    ) -> Result<(), LeaderUpdateError> {
        following(state)?.check_epoch(leader_epoch)?;
        if state.role.offsets().log_start_offset < log_start_offset {
            self.protect_records(state, FollowerAction::AdvanceLogStart(log_start_offset), high_watermark)?;
        }
        let actions = following(state)?.on_leader_offsets(leader_epoch, high_watermark, log_start_offset)?;
        actions.into_iter().try_for_each(|action| self.execute(state, action))
    }

    fn append_as_follower(
        &self,
        state: &mut State,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        first: &BatchHeader,
        high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        if self.is_unusable() {
            return Err(ReplicaOffline.into());
        }
        match following(state)?.on_batches(leader_epoch, first.base_offset)? {
            FollowerAction::Append => {}
            action => self.execute(state, action)?,
        }
        let (follower, log) = following_with_log(state)?;
        if let Some(truncation) = follower.truncation_for_older_epoch(first.partition_leader_epoch, log.epochs()) {
            self.execute_if_allowed(state, truncation, high_watermark)?;
            return Err(LeaderUpdateError::Older);
        }
        if !self.disk.read().room.admits(Writer::Follower, records.len()) {
            return Err(LeaderUpdateError::Full);
        }
        let config = Arc::clone(&state.config);
        let log = state.log.as_mut().ok_or(ReplicaOffline)?;
        let appended = log.append_shared_as_follower(records).inspect_err(|error| self.on_write_failed(error));
        let log_end_offset = log.log_end_offset();
        let follower = following(state)?;
        if log_end_offset > follower.offsets().log_end_offset {
            // If the disk filled up, this covers only some of the batches.
            follower.on_appended(log_end_offset);
        }
        let has_rolled = appended.as_ref().is_ok_and(|appended| appended.rolled);
        if must_flush(&config, log_end_offset, follower.offsets().durable_offset, has_rolled) {
            self.mark_dirty();
        }
        appended?;
        self.disk.read().room.on_appended(records.len());
        state.unflushed_since_ms.get_or_insert(self.context.now_ms());
        self.schedule_tick_unless_idle(state);
        let is_cached = config.replication.durability == Durability::PageCache;
        if (is_cached || mutation::is_off("flush"))
            && let Some(upstream) = &state.upstream
        {
            upstream.mark();
        }
        Ok(())
    }

    pub(super) fn execute(&self, state: &mut State, action: FollowerAction) -> Result<(), LeaderUpdateError> {
        let log = state.log.as_mut().ok_or(ReplicaOffline)?;
        let Role::Follower(follower) = &mut state.role else { return Err(LeaderUpdateError::NotFollowing) };
        let outcome = match action {
            FollowerAction::TruncateTo(offset) => {
                let truncated = block_in_place(|| log.truncate_to(offset));
                // The log may be shorter even if the truncation reported corruption, so update the state in either
                // case.
                follower.on_truncated(log.log_end_offset());
                state.completeness.on_truncated(log.log_end_offset());
                // The producer state was replayed, and counts every marker as unreplicated.
                log.producers_mut().on_high_watermark(follower.high_watermark());
                truncated.map(drop)
            }
            FollowerAction::RestartAt(offset) => {
                self.mark_possibly_incomplete()?;
                block_in_place(|| log.truncate_fully_and_start_at(offset)).map(|()| follower.on_reset(offset))
            }
            FollowerAction::Append => Ok(()),
            FollowerAction::AdvanceHighWatermark(high_watermark) => {
                log.producers_mut().on_high_watermark(high_watermark);
                Ok(())
            }
            FollowerAction::AdvanceLogStart(log_start_offset) => {
                log.advance_log_start_offset(log_start_offset).map(|_| ())
            }
        };
        #[cfg(vltava_sim)]
        if matches!(action, FollowerAction::RestartAt(_)) {
            state.resets += 1;
        }
        state.integrity.on_truncated(state.role.offsets().log_end_offset);
        if !matches!(action, FollowerAction::Append) {
            self.wake_waiters(state);
        }
        outcome.inspect_err(|error| self.on_write_failed(error))?;
        // A truncation or reset also lowers the checkpointed log start offset.
        let log_start_offset = state.log.as_ref().ok_or(ReplicaOffline)?.log_start_offset();
        state.checkpointed_log_start = state.checkpointed_log_start.min(log_start_offset);
        self.checkpoint_log_start_if_moved(state);
        Ok(())
    }
}

/// The follower state, if a subscription is open. Without one, an update refers to the log as it was before a reset or
/// role change.
pub(super) fn following(state: &mut State) -> Result<&mut FollowerState, LeaderUpdateError> {
    if state.upstream.is_none() {
        return Err(LeaderUpdateError::NotFollowing);
    }
    match &mut state.role {
        Role::Follower(follower) => Ok(follower),
        Role::Leader(_) => Err(LeaderUpdateError::NotFollowing),
    }
}

/// Like [`following`], but read-only and with the log.
fn following_with_log(state: &State) -> Result<(&FollowerState, &Log), LeaderUpdateError> {
    let log = state.log.as_ref().ok_or(ReplicaOffline)?;
    match &state.role {
        Role::Follower(follower) if state.upstream.is_some() => Ok((follower, log)),
        Role::Follower(_) | Role::Leader(_) => Err(LeaderUpdateError::NotFollowing),
    }
}

/// Checks that `records` holds whole batches with valid CRCs. Returns the header of the first.
fn check_batches(records: &Bytes) -> Result<Option<BatchHeader>, BatchError> {
    let mut first = None;
    for batch in batches(records) {
        let batch = batch?;
        batch.verify_crc()?;
        first.get_or_insert(batch.header);
    }
    Ok(first)
}
