//! Keeps one replica's damage from spreading: reports this log to elections, and guards its records against a leader
//! that lacks them (ADR 20). [`vltava_replication::integrity`] makes the decisions.

use std::ops::Range;

use vltava_host::task::block_in_place;
use vltava_metadata::controller::{LogEnd, LogHistory};
use vltava_replication::integrity::{LogView, Loss, RemovedLog};
use vltava_replication::{Discard, DiscardPolicy, FirstRecords, FollowerAction, LogOffsets};
use vltava_storage::{Log, SetAsideReason, StorageError};
use vltava_types::{LeaderEpoch, Offset};

use super::reports::Report;
use super::role::current_epoch;
use super::{CorruptionResponse, LeaderUpdateError, Partition, ReplicaOffline, Role, State, Tier};

impl Partition {
    /// What heartbeats report for an election. `None` if the replica is offline or locked, because heartbeats cannot
    /// wait.
    pub(crate) fn report_log(&self, leader_epoch: LeaderEpoch) -> Option<(LogEnd, LogHistory)> {
        if !self.is_online() {
            return None;
        }
        let state = self.state.try_lock()?;
        let log = state.log.as_ref()?;
        let log_end_offset = log.log_end_offset();
        let high_watermark = state.role.offsets().high_watermark;
        // Read under the partition lock. A reset sets the mark under that lock before it empties the log.
        let log_dir = &self.disk.read().log_dir;
        let is_complete = !log_dir.is_possibly_incomplete(&self.name);
        // Not the latest epoch in the cache, whose leader may have written nothing.
        let last_epoch = log.epochs().epoch_of(log_end_offset.plus(-1)).unwrap_or(LeaderEpoch::NONE);
        let written = log.epochs().entries().iter().rev().skip_while(|entry| log_end_offset <= entry.start_offset);

        let mut history = LogHistory::default();
        history.epochs = written.take(LogHistory::MAX_EPOCHS).map(|entry| (entry.epoch, entry.start_offset)).collect();
        history.epochs.reverse();
        history.start_epoch = log.start_epoch();
        history.deleted_below = log.missing_from().unwrap_or(log.log_start_offset());
        let committed_epoch = log.epochs().epoch_of(high_watermark.plus(-1));
        history.committed =
            Some(committed_epoch.map_or((LeaderEpoch::NONE, history.deleted_below), |epoch| (epoch, high_watermark)));
        history.missing_below = state.missing_below();
        history.is_original = !log_dir.is_marked_reset(&self.name);
        history.has_refused = state.integrity.has_refused_before(leader_epoch);
        Some((LogEnd { partition: self.id, leader_epoch, last_epoch, log_end_offset, is_whole: is_complete }, history))
    }

    /// Whether the log passes through this epoch at this offset, or starts after it. A deletion proves nothing about a
    /// record that an unverified election may have abandoned.
    pub(crate) fn has_passed(&self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if !self.is_online() || self.is_last_copy() {
            return false;
        }
        let state = self.state.lock();
        let Some(log) = &state.log else { return false };
        if offset < log.log_start_offset() {
            return state.discard_policy.unverified_epoch <= epoch
                && log.start_epoch().is_none_or(|start_epoch| epoch <= start_epoch);
        }
        offset < log.log_end_offset() && log.epochs().epoch_of(offset) == Some(epoch)
    }

    /// The log's first offset if it may have lost the records below. Otherwise 0.
    pub(crate) fn missing_below(&self) -> Offset {
        self.state.lock().missing_below()
    }

    /// Makes the replica set aside whatever it removes, until it leads or matches a leader.
    pub(crate) fn on_other_history(&self) {
        self.state.lock().integrity.on_other_history();
    }

    /// Call this before the same image's tier and role are set.
    pub(crate) fn set_discard_policy(&self, policy: DiscardPolicy) {
        self.state.lock().discard_policy = policy;
    }

    /// From now on a leader acknowledges only committed records.
    pub(crate) fn stop_acknowledging_alone(&self) {
        if let Role::Leader(leader) = &mut self.state.lock().role {
            leader.on_stopping();
        }
    }

    /// The end of the `acks=1` records of this run or the last, if a follower may lack some.
    pub(crate) fn unreplicated_end(&self) -> Option<Offset> {
        let state = self.state.lock();
        state.integrity.unreplicated_end(state.role.offsets().high_watermark)
    }

    /// [`reason_to_keep`] for the log that was taken from this replica.
    pub(crate) fn reason_to_keep(&self, log: &Log) -> Option<SetAsideReason> {
        let state = self.state.lock();
        reason_to_keep(state.integrity.check_removal(&state.view(log)))
    }

    /// Executes an action that a leader's update has caused, unless that could destroy committed records.
    pub(super) fn execute_if_allowed(
        &self,
        state: &mut State,
        action: FollowerAction,
        leader_high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        self.protect_records(state, action, leader_high_watermark)?;
        self.execute(state, action)
    }

    /// Fails unless `action` may run now.
    pub(super) fn protect_records(
        &self,
        state: &mut State,
        action: FollowerAction,
        leader_high_watermark: Offset,
    ) -> Result<(), LeaderUpdateError> {
        let log = state.log.as_ref().ok_or(ReplicaOffline)?;
        let discard = state.integrity.check(action, current_epoch(state), leader_high_watermark, &state.view(log));
        self.prepare_discard(state, discard)
    }

    /// Does what must precede the removal of records. Fails if they must stay.
    pub(super) fn prepare_discard(&self, state: &mut State, discard: Discard) -> Result<(), LeaderUpdateError> {
        match discard {
            Discard::Allowed => Ok(()),
            Discard::Postponed => Err(LeaderUpdateError::ForkPointUnknown),
            Discard::AfterSettingAside(offsets) => {
                self.context.reports.withdraw_refusal(self.id);
                let log = state.log.as_ref().ok_or(ReplicaOffline)?;
                Ok(match state.integrity.loss(offsets.start, &state.view(log)) {
                    Some(loss) => self.set_aside_diverged(log, offsets, loss),
                    None => self.set_aside_uncommitted(log, offsets),
                }?)
            }
            Discard::Refused => {
                let leader_epoch = current_epoch(state);
                if state.integrity.on_refused(leader_epoch) {
                    self.report(Report::Refusal(leader_epoch));
                }
                Err(LeaderUpdateError::LeaderLacksRecords)
            }
        }
    }

    pub(super) fn set_aside_diverged(
        &self,
        log: &Log,
        offsets: Range<Offset>,
        cause: Loss,
    ) -> Result<(), StorageError> {
        self.set_aside(log, offsets.clone(), SetAsideReason::Diverged)?;
        tracing::error!(
            name: "has-own-check",
            partition = %self.name, from = %offsets.start, end = %offsets.end, %cause,
            "set aside records that the leader lacks and that may have been acknowledged; see `vltava set-aside list`"
        );
        Ok(())
    }

    fn set_aside_uncommitted(&self, log: &Log, offsets: Range<Offset>) -> Result<(), StorageError> {
        self.set_aside(log, offsets.clone(), SetAsideReason::Uncommitted)?;
        tracing::info!(
            partition = %self.name, from = %offsets.start, end = %offsets.end,
            "set aside records above the high watermark that the leader lacks"
        );
        Ok(())
    }

    pub(super) fn set_aside(
        &self,
        log: &Log,
        offsets: Range<Offset>,
        reason: SetAsideReason,
    ) -> Result<(), StorageError> {
        let disk = self.disk.read();
        let kept = block_in_place(|| disk.log_dir.set_aside_records(log, offsets, reason));
        kept.map(drop).inspect_err(|error| disk.on_error(error))
    }

    /// Tells the controller with the next heartbeat, which is sent at once.
    pub(super) fn report(&self, report: Report) {
        self.context.reports.add(self.id, report);
        self.context.offline_changed.notify_one();
    }

    /// Tells the controller that the log matches the leader's again. It then counts in elections, and has no fork point.
    pub(super) fn report_match(&self, state: &mut State) {
        let epoch = current_epoch(state);
        if state.integrity.on_matched(epoch, &state.discard_policy) {
            self.report(Report::Match(epoch));
        }
    }

    /// Tells the controller once this leader has committed a record that no other replica has.
    pub(super) fn report_if_sole_copy(&self, state: &mut State) {
        if let Role::Leader(leader) = &state.role
            && leader.has_committed_alone()
            && state.integrity.on_committed_alone(leader.partition_epoch())
        {
            self.report(Report::SoleCopy);
        }
    }

    /// Tells the controller of a DeleteRecords. It already knows where a tiered partition starts.
    pub(super) fn report_deletion(&self, state: &State, last_epoch: LeaderEpoch, end: Offset) {
        if state.tier.is_none() {
            self.report(Report::Deletion(current_epoch(state), (last_epoch, end)));
        }
    }

    /// Tells the controller which records have survived an unverified election. Deletions will hide that from a replica
    /// that returns later.
    pub(super) fn report_fork_point(&self, state: &State, leader_epoch: LeaderEpoch) {
        let Some(log) = &state.log else { return };
        let offsets = state.role.offsets();
        let uploaded_epoch = state.remote_log().and_then(|remote| remote.epoch_of(offsets.log_start_offset.plus(-1)));
        let start_epoch = uploaded_epoch.or(log.start_epoch());
        if let Some(position) = state.discard_policy.fork_point_to_report(offsets, log.epochs(), start_epoch) {
            self.report(Report::ForkPoint(leader_epoch, position));
        }
    }

    /// Returns a new leader's offsets, after it has repeated a DeleteRecords that its checkpoint has lost.
    pub(super) fn repeat_deletion(&self, state: &mut State) -> LogOffsets {
        let mut offsets = state.role.offsets();
        if let (None, Some(log)) = (&state.tier, &mut state.log)
            && let Some(start) = state.discard_policy.deletion_to_repeat(offsets, log.epochs())
            && log.advance_log_start_offset(start).is_ok()
        {
            tracing::info!(partition = %self.name, %start, "restored the log start offset from the metadata");
            offsets.log_start_offset = start;
            // Only committed records can be deleted.
            offsets.high_watermark = offsets.high_watermark.max(start);
            log.producers_mut().on_high_watermark(offsets.high_watermark);
            self.context.log_starts_moved.notify_one();
        }
        offsets
    }

    /// On a leader that may have lost its first records: hands over to a follower that has them, or accepts the log's
    /// start if none does.
    pub(super) fn settle_log_start(&self, state: &mut State) {
        let Role::Leader(leader) = &state.role else { return };
        match leader.first_records(self.context.now_ms()) {
            Some(FirstRecords::OnInSyncFollower) => {
                self.record_corruption(
                    CorruptionResponse::GiveUp,
                    &"a follower has the records before this log's start",
                );
            }
            Some(FirstRecords::OnNoReplica) | None => self.accept_log_start(state),
            Some(FirstRecords::Awaited | FirstRecords::Overdue) => {}
        }
    }

    /// Whether reads must wait, because another replica may have records before this log's start. On
    /// OFFSET_OUT_OF_RANGE a consumer would skip them.
    pub(super) fn awaits_first_records(&self, state: &State, log: &Log) -> bool {
        log.missing_from().is_some()
            && match &state.role {
                Role::Leader(leader) => leader.first_records(self.context.now_ms()) != Some(FirstRecords::Overdue),
                Role::Follower(_) => true,
            }
    }
}

/// Why the log of a replica that a reassignment has removed must be set aside. `None` if it may be deleted.
pub(crate) const fn reason_to_keep(log: RemovedLog) -> Option<SetAsideReason> {
    match log {
        RemovedLog::Redundant => None,
        RemovedLog::Uncommitted => Some(SetAsideReason::Uncommitted),
        RemovedLog::Diverged => Some(SetAsideReason::Diverged),
    }
}

impl State {
    pub(super) fn view<'a>(&self, log: &'a Log) -> LogView<'a> {
        LogView::new(self.role.offsets(), log.epochs(), self.discard_policy, self.config.replication.durability)
    }

    fn missing_below(&self) -> Offset {
        self.missing_from().and(self.log.as_ref()).map_or(Offset(0), Log::log_start_offset)
    }

    /// The first offset of the records that the log may have lost at its start, unless they are all uploaded.
    pub(super) fn missing_from(&self) -> Option<Offset> {
        let log = self.log.as_ref()?;
        log.missing_from().filter(|_| self.tier.as_ref().map_or(Offset(0), Tier::end_offset) < log.log_start_offset())
    }
}
