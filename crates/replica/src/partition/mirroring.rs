//! The leader's side of a mirrored partition: appends batches at the offsets that they have in another cluster.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use vltava_metadata::mirrors::Phase;
use vltava_protocol::batch::Origin;
use vltava_replication::{ActiveProducer, LogOffsets};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::{Acks, AppendError, AppendOptions, Appended, Partition, ReadSource, Role, State};

/// A mirrored partition on its leader, at one instant.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MirrorPosition {
    pub phase: Phase,
    /// Of the local log.
    pub offsets: LogOffsets,
    /// The first offset in either tier.
    pub log_start_offset: Offset,
    pub is_tiered: bool,
    /// Oldest first.
    pub open_transactions: Vec<ActiveProducer>,
    /// No clean election can change the log: all of it is committed, and every replica that may lead has truncated what
    /// a former leader left behind and has the same log start offset.
    pub is_settled: bool,
    /// `delete.retention.ms` if the topic is compacted.
    pub delete_retention_ms: Option<i64>,
}

impl Partition {
    /// `None` unless the topic is mirrored and this replica serves as its leader in this epoch.
    #[must_use]
    pub fn mirror_position(&self, leader_epoch: LeaderEpoch) -> Option<MirrorPosition> {
        let state = self.state.lock();
        let (Role::Leader(leader), Some(log)) = (&state.role, &state.log) else { return None };
        if leader.leader_epoch() != leader_epoch || !self.is_serving() || self.is_unusable() {
            return None;
        }
        let offsets = leader.offsets();
        let topic = &state.config.topic;
        Some(MirrorPosition {
            phase: state.config.mirror_phase?,
            offsets,
            log_start_offset: state.log_start_offset(),
            is_tiered: state.tier.is_some(),
            open_transactions: super::backup::open_transactions(log),
            is_settled: state.is_settled(leader),
            delete_retention_ms: topic.is_compacted.then_some(topic.delete_retention_ms),
        })
    }

    /// The batch that holds `offset`, committed or not. May wait for the disk.
    pub fn read_batch(&self, leader_epoch: LeaderEpoch, offset: Offset) -> Result<Bytes, ErrorCode> {
        let read = self.read_for_follower(leader_epoch, offset, 1, ReadSource::Disk)?;
        Ok(read.map(|read| read.records).unwrap_or_default())
    }

    /// Appends whole batches, with any gaps between them. The caller has verified their CRCs and stamped them with
    /// `leader_epoch`. Does nothing if the topic is being promoted or the log no longer ends at `log_end_offset`. May
    /// wait for the disk.
    pub fn append_mirrored(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        log_end_offset: Offset,
        batches: &Bytes,
    ) -> Result<Option<Appended>, AppendError> {
        self.append_in_phase(Phase::Mirroring, leader_epoch, log_end_offset, batches)
    }

    /// As [`Partition::append_mirrored`], but only in this phase.
    pub fn append_in_phase(
        self: &Arc<Self>,
        phase: Phase,
        leader_epoch: LeaderEpoch,
        log_end_offset: Offset,
        batches: &Bytes,
    ) -> Result<Option<Appended>, AppendError> {
        let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: Some(leader_epoch) };
        let state = self.state.lock();
        let offsets = self.admit(&state, &options, batches.len())?.offsets();
        if state.config.mirror_phase != Some(phase) || offsets.log_end_offset != log_end_offset {
            return Ok(None);
        }
        self.append_copied(state, leader_epoch, batches).map(Some)
    }

    /// Appends admitted batches at their own offsets.
    pub(super) fn append_copied(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        leader_epoch: LeaderEpoch,
        batches: &Bytes,
    ) -> Result<Appended, AppendError> {
        let offsets = state.role.offsets();
        let log = state.log.as_mut().expect("an append was admitted");
        let appended = log.append_shared_as_follower(batches).map_err(|error| self.on_append_failed(error));
        let has_rolled = appended.as_ref().is_ok_and(|appended| appended.rolled);
        // If the disk filled up, some of the batches may be in the log despite the error.
        if offsets.log_end_offset < log.log_end_offset()
            && self.on_leader_appended(&mut state, batches.len(), has_rolled)
        {
            drop(state);
            self.mark_dirty();
        }
        let appended = appended?;
        Ok(Appended {
            base_offset: appended.base_offset,
            last_offset: appended.last_offset,
            log_append_time: TimestampMs::NONE,
            log_start_offset: offsets.log_start_offset,
            leader_epoch,
            duplicate: false,
        })
    }
}
