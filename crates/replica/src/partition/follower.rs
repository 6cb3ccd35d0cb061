//! What only a follower does: take what the leader sends, in order and checked.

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
use super::{Listener, Partition, ReplicaOffline, Role, State};
use crate::dirty_set::DirtySet;
use crate::disk::Writer;

/// Why news from the leader was not taken. The stream's subscription is over; a new one starts from what stands here.
#[derive(Debug, thiserror::Error)]
pub enum LeaderNewsError {
    #[error("this replica does not follow that leader in that epoch")]
    NotFollowing,
    #[error(transparent)]
    Message(#[from] LeaderMessageError),
    /// Damaged on its way, or on the leader's disk: it must not be written here (trap 26).
    #[error("damaged records: {0}")]
    Damaged(#[from] BatchError),
    #[error("the last records here seemed to be newer than what follows them, and are fetched again")]
    Older,
    /// To be tried again when there is room ([`Partition::has_room`]).
    #[error("the log directory is full")]
    Full,
    #[error(transparent)]
    Storage(StorageError),
    #[error(transparent)]
    Offline(#[from] ReplicaOffline),
}

impl From<StorageError> for LeaderNewsError {
    fn from(error: StorageError) -> Self {
        if error.is_full() { Self::Full } else { Self::Storage(error) }
    }
}

impl Partition {
    /// Whether there is room for more of the leader's records. Without it there is no use in asking for them.
    pub(crate) fn has_room(&self) -> bool {
        self.disk.read().room.admits(Writer::Follower, 0)
    }

    /// Whether the disk hangs, so that nothing would be acknowledged. The leader would wait for a replica that asks for records and
    /// has had them all until now. Does not wait for the lock, which somebody may hold who waits for the disk.
    pub(crate) fn is_held_up(&self) -> bool {
        self.disk().hangs()
            && self.state.try_lock().is_none_or(|state| state.config.replication.durability == Durability::Flush)
    }

    /// What to ask of `leader`, if this replica follows it. From now on `dirty` is marked with `id` whenever there is
    /// something to acknowledge, or the leadership has changed.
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
        if self.status().is_outdated {
            // Nothing that is here counts, and nothing is acknowledged, until the leader has answered.
            state.upstream = None;
            return Some(FollowerSubscription {
                fetch_offset: Offset(0),
                last_fetched_epoch: LeaderEpoch::NONE,
                durable_offset: Offset(0),
                log_start_offset: Offset(0),
                ..subscription
            });
        }
        if log.missing_from().is_some() {
            subscription.missing_below = log.log_start_offset();
        }
        let upstream = Listener { dirty: Arc::clone(dirty), subscription: id };
        if subscription.durable_offset < subscription.fetch_offset {
            // The leader counts what is on disk. In the page-cache mode the rest is to be acknowledged too.
            upstream.mark();
        }
        state.upstream = Some(upstream);
        Some(subscription)
    }

    /// Whether the log of a compacted topic may hold what was deleted and never hear of that: it is from before this replica was
    /// taken away and given back, or half of it from an earlier leader. It is dropped as soon as there is a leader to fetch from,
    /// and not before: it may be the last copy.
    pub(crate) fn set_outdated(&self, is_outdated: bool) {
        self.transition(Event::Outdated(is_outdated));
    }

    /// The leader has answered in this epoch. Returns whether the log was outdated and is gone: the replica subscribes again.
    pub(crate) fn drop_if_outdated(&self, leader_epoch: LeaderEpoch) -> bool {
        let is_outdated = || self.status().is_outdated;
        if !is_outdated() {
            return false;
        }
        let mut state = self.state.lock();
        let is_followed = matches!(&state.role, Role::Follower(follower) if follower.leader_epoch() == leader_epoch);
        // With an upstream, the answer is to an earlier subscription, which told of the log. Or it has just been elected.
        if !is_followed || state.upstream.is_some() || self.is_unusable() || !is_outdated() {
            return false;
        }
        let is_gone = self.execute(&mut state, FollowerAction::RestartAt(Offset(0))).is_ok();
        if is_gone {
            tracing::info!(partition = %self.name, "begins anew: its log may lack what was deleted meanwhile");
            self.set_outdated(false);
        }
        is_gone
    }

    /// What to acknowledge in the subscription under `leader_epoch` that goes by `dirty` and `id`. `None` if it is over:
    /// another leadership began, or the log was begun anew.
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
        // The leader may be in the page-cache mode, and would count what is lost here with the power.
        let log_end_offset = state.config.replication.durability.acknowledged(log_end_offset, durable_offset);
        let log_start_offset = state.durable_log_start();
        Some(Acknowledge { id, log_end_offset, durable_offset, log_start_offset })
    }

    /// The leader sent batches, which may be none, and its offsets. `awaits_flush`: it counts only what is on disk here, whatever
    /// the mode of this replica.
    pub(crate) fn on_leader_records(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        high_watermark: Offset,
        log_start_offset: Offset,
        awaits_flush: bool,
    ) -> Result<(), LeaderNewsError> {
        // Outside of the lock: this reads every byte.
        let first = check_batches(records)?;
        let mut state = self.state.lock();
        if let Some(first) = first {
            self.append_as_follower(&mut state, leader_epoch, records, &first)?;
        }
        let actions = following(&mut state)?.on_leader_offsets(leader_epoch, high_watermark, log_start_offset)?;
        for action in actions {
            self.execute(&mut state, action)?;
        }
        // The leader answers a subscription, and so knows what this log holds.
        self.accept_log_start(&mut state);
        if self.transition(Event::LeaderResponded) {
            self.surroundings.offline_changed.notify_one();
        }
        let LogOffsets { log_end_offset, durable_offset, .. } = state.role.offsets();
        let is_cached = state.config.replication.durability == Durability::PageCache;
        if awaits_flush && is_cached && durable_offset < log_end_offset {
            self.mark_dirty();
        }
        Ok(())
    }

    /// The leader's log parts from ours. Afterwards, subscribe again.
    pub(crate) fn on_leader_diverging(
        &self,
        leader_epoch: LeaderEpoch,
        diverging: EpochEndOffset,
    ) -> Result<(), LeaderNewsError> {
        let mut state = self.state.lock();
        let (follower, log) = following_with_log(&state)?;
        let action = follower.on_diverging(leader_epoch, diverging, log.epochs())?;
        tracing::info!(
            partition = %self.name, epoch = %diverging.epoch, end_offset = %diverging.end_offset, ?action,
            "log diverges from the leader's"
        );
        self.execute(&mut state, action)
    }

    /// The leader's log does not contain our end. Afterwards, subscribe again.
    pub(crate) fn on_leader_out_of_range(
        &self,
        leader_epoch: LeaderEpoch,
        log_start_offset: Offset,
        log_end_offset: Offset,
    ) -> Result<(), LeaderNewsError> {
        let mut state = self.state.lock();
        let (follower, log) = following_with_log(&state)?;
        let action = follower.on_out_of_range(leader_epoch, log_start_offset, log_end_offset, log.epochs())?;
        tracing::warn!(
            partition = %self.name, %log_start_offset, %log_end_offset, ?action, "log is outside of the leader's"
        );
        self.execute(&mut state, action)
    }

    fn append_as_follower(
        &self,
        state: &mut State,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        first: &BatchHeader,
    ) -> Result<(), LeaderNewsError> {
        if self.is_unusable() {
            return Err(ReplicaOffline.into());
        }
        match following(state)?.on_batches(leader_epoch, first.base_offset)? {
            FollowerAction::Append => {}
            action => self.execute(state, action)?,
        }
        let (follower, log) = following_with_log(state)?;
        if let Some(cut) = follower.cut_before(first.partition_leader_epoch, log.epochs()) {
            self.execute(state, cut)?;
            return Err(LeaderNewsError::Older);
        }
        if !self.disk.read().room.admits(Writer::Follower, records.len()) {
            return Err(LeaderNewsError::Full);
        }
        let config = Arc::clone(&state.config);
        let log = state.log.as_mut().ok_or(ReplicaOffline)?;
        let appended = log.append_as_follower(records).inspect_err(|error| self.on_change_failed(error));
        let log_end_offset = log.log_end_offset();
        let follower = following(state)?;
        if log_end_offset > follower.offsets().log_end_offset {
            // If the room ran out in between, a part of them.
            follower.on_appended(log_end_offset);
        }
        let has_rolled = appended.as_ref().is_ok_and(|appended| appended.rolled);
        if must_flush(&config, log_end_offset, follower.offsets().durable_offset, has_rolled) {
            self.mark_dirty();
        }
        appended?;
        self.disk.read().room.on_appended(records.len());
        state.unflushed_since_ms.get_or_insert(self.surroundings.now_ms());
        self.stir_unless_at_rest(state);
        let is_enough = config.replication.durability == Durability::PageCache;
        if (is_enough || mutation::is_off("flush"))
            && let Some(upstream) = &state.upstream
        {
            upstream.mark();
        }
        Ok(())
    }

    pub(super) fn execute(&self, state: &mut State, action: FollowerAction) -> Result<(), LeaderNewsError> {
        let log = state.log.as_mut().ok_or(ReplicaOffline)?;
        let Role::Follower(follower) = &mut state.role else { return Err(LeaderNewsError::NotFollowing) };
        let outcome = match action {
            FollowerAction::TruncateTo(offset) => {
                let truncated = block_in_place(|| log.truncate_to(offset));
                // If something is damaged, that is told when the log is the shorter one already.
                let log_end_offset = log.log_end_offset();
                if follower.on_truncated(log_end_offset) {
                    tracing::error!(
                        partition = %self.name, %log_end_offset,
                        "truncated below the high watermark: an unclean election has lost committed records"
                    );
                }
                // The producer state was replayed, and counts every marker as unreplicated.
                log.producers_mut().on_high_watermark(follower.high_watermark());
                truncated.map(drop)
            }
            FollowerAction::RestartAt(offset) => {
                self.doubt()?;
                block_in_place(|| log.truncate_fully_and_start_at(offset)).map(|()| follower.on_restarted(offset))
            }
            FollowerAction::Append => Ok(()),
            FollowerAction::AdvanceHighWatermark(high_watermark) => {
                log.producers_mut().on_high_watermark(high_watermark);
                self.wake_waiters(state);
                Ok(())
            }
            FollowerAction::AdvanceLogStart(log_start_offset) => {
                log.advance_log_start_offset(log_start_offset).map(|_| ())
            }
        };
        outcome.inspect_err(|error| self.on_change_failed(error))?;
        // A cut takes the checkpoint down with it.
        let log_start_offset = state.log.as_ref().ok_or(ReplicaOffline)?.log_start_offset();
        state.checkpointed_log_start = state.checkpointed_log_start.min(log_start_offset);
        self.checkpoint_log_start_if_moved(state);
        Ok(())
    }
}

/// Without a subscription, what arrives is about a log that was here before.
fn following(state: &mut State) -> Result<&mut FollowerState, LeaderNewsError> {
    if state.upstream.is_none() {
        return Err(LeaderNewsError::NotFollowing);
    }
    match &mut state.role {
        Role::Follower(follower) => Ok(follower),
        Role::Leader(_) => Err(LeaderNewsError::NotFollowing),
    }
}

/// The same to look at only, with the log that follows.
fn following_with_log(state: &State) -> Result<(&FollowerState, &Log), LeaderNewsError> {
    let log = state.log.as_ref().ok_or(ReplicaOffline)?;
    match &state.role {
        Role::Follower(follower) if state.upstream.is_some() => Ok((follower, log)),
        Role::Follower(_) | Role::Leader(_) => Err(LeaderNewsError::NotFollowing),
    }
}

/// Checks what came over the network: whole batches, undamaged. Returns the header of the first.
fn check_batches(records: &Bytes) -> Result<Option<BatchHeader>, BatchError> {
    let mut first = None;
    for batch in batches(records) {
        let batch = batch?;
        batch.verify_crc()?;
        first.get_or_insert(batch.header);
    }
    Ok(first)
}
