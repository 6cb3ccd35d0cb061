//! Handles a log with later leader epochs than its partition has in the metadata.
//!
//! The metadata may have been rolled back, or the log may be foreign or corrupt. Only the controller sees enough to tell
//! (ADR 29). Until it overrules the log, the replica neither leads nor follows, and keeps all its records.

use vltava_host::task::block_in_place;
use vltava_metadata::is_later_epoch;
use vltava_replication::integrity::Loss;
use vltava_replication::{FollowerAction, FollowerState};
use vltava_storage::Log;
use vltava_types::{LeaderEpoch, Offset};

use super::reports::Report;
use super::role::current_epoch;
use super::{CorruptionResponse, LeaderUpdateError, Partition, Role, State};

const UNASSIGNED_EPOCH: &str = "it has a leader epoch that was never assigned";

impl Partition {
    /// Returns true if the replica must take no role in the epoch `current`. If that has a leader, the controller is
    /// asked to end it.
    pub(crate) fn keep_later_epochs(&self, current: LeaderEpoch, has_leader: bool) -> bool {
        let mut state = self.state.lock();
        let may_keep = state.discard_policy.may_keep_later_epochs && !state.discard_policy.is_overruled;
        // A corrupt log is not reported, so the controller would never decide about it.
        if !may_keep
            || self.status().is_corrupt()
            || !state.log.as_ref().is_some_and(|log| was_written_later(log, current))
        {
            return false;
        }
        if current_epoch(&state) != current {
            let follower = FollowerState::new(self.context.node_id, None, current, state.role.offsets());
            self.change_role(&mut state, Role::Follower(follower));
        }
        if has_leader {
            self.report(Report::Refusal(current));
        }
        true
    }

    /// Leaves no record with an epoch newer than `current`. The controller has assigned no such epoch, because roles come
    /// only from images that are newer than this broker's registration.
    pub(super) fn repair_last_epoch(&self, state: &mut State, current: LeaderEpoch) {
        if self.set_aside_unassigned_epochs(state, current).is_err() {
            return self.record_corruption(CorruptionResponse::GiveUp, &UNASSIGNED_EPOCH);
        }
        if let Some(log) = &mut state.log
            && let Err(error) = log.repair_last_epoch(current)
        {
            self.on_write_failed(&error);
        }
    }

    /// Several batches with such epochs come from another history, and are removed. If the controller has overruled that
    /// history, all of the log is removed, because its earlier epochs may have other records too.
    ///
    /// A single batch may only have a flipped bit, and stays. It could pass for another record once its epoch is
    /// repaired, so the log counts as corrupt.
    fn set_aside_unassigned_epochs(&self, state: &mut State, current: LeaderEpoch) -> Result<(), LeaderUpdateError> {
        let Some(log) = &state.log else { return Ok(()) };
        let Some(first_later) = first_offset_after(log, current) else { return Ok(()) };
        let is_foreign = state.discard_policy.is_overruled && was_written_later(log, current);
        let from = if is_foreign { log.log_start_offset() } else { first_later };
        self.set_aside_diverged(log, from..log.log_end_offset(), Loss::OtherHistory)?;
        if is_foreign || has_several_batches(log, from) == Some(true) {
            self.mark_possibly_incomplete()?;
            self.execute(state, FollowerAction::TruncateTo(from))?;
            if !state.discard_policy.is_overruled {
                return Ok(());
            }
        }
        let Some(log) = &state.log else { return Ok(()) };
        block_in_place(|| log.mark_corrupt()).inspect_err(|error| self.on_write_failed(error))?;
        self.record_corruption(CorruptionResponse::GiveUp, &UNASSIGNED_EPOCH);
        Ok(())
    }
}

/// Whether a leader of a later epoch has written to the log. One flipped bit cannot look like that.
fn was_written_later(log: &Log, current: LeaderEpoch) -> bool {
    let Some(from) = first_offset_after(log, current) else { return false };
    log.epochs().epoch_of(log.log_end_offset().plus(-1)).is_some_and(|last| is_later_epoch(last, current))
        && has_several_batches(log, from).is_some_and(|several| several || log.is_last_epoch_checkpointed())
}

/// The offset of the first record with an epoch after `current`.
fn first_offset_after(log: &Log, current: LeaderEpoch) -> Option<Offset> {
    let first = log.epochs().entries().iter().rev().take_while(|entry| current < entry.epoch).last()?;
    Some(first.start_offset).filter(|from| *from < log.log_end_offset())
}

/// `None` if a read fails, as it does if the batch has another epoch than the cache.
fn has_several_batches(log: &Log, from: Offset) -> Option<bool> {
    let read = |offset| block_in_place(|| log.reader().read_batch(offset)).ok();
    Some(read(from)? != read(log.log_end_offset().plus(-1))?)
}
