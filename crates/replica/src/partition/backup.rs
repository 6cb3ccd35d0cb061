//! The leader's side of backups: a snapshot for a backup point, and filling an empty log from one (ADR 25).

use std::sync::Arc;

use bytes::Bytes;
use vltava_protocol::batch::Origin;
use vltava_replication::{ActiveProducer, LeaderState, LogOffsets};
use vltava_storage::{Log, LogReader};
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use super::read::last_stable_offset;
use super::role::current_epoch;
use super::{Acks, AppendError, AppendOptions, Appended, Partition, Role, State, Tier};

/// A partition on its leader, at one instant. The reader keeps deleted segments on the disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cut {
    pub leader_epoch: LeaderEpoch,
    pub reader: LogReader,
    /// The first offset in either tier.
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    /// At the log end offset. Oldest first.
    pub open_transactions: Vec<ActiveProducer>,
    pub tier: Option<Tier>,
    pub local_bytes: u64,
    pub cleaned_up_to: Offset,
    /// `delete.retention.ms` if the topic is compacted.
    pub delete_retention_ms: Option<i64>,
}

/// A partition that is being restored, on its leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RefillPosition {
    pub offsets: LogOffsets,
    /// Oldest first.
    pub open_transactions: Vec<ActiveProducer>,
    /// All of the log is committed, and every replica that may lead has the same log start offset.
    pub is_settled: bool,
}

impl State {
    /// All of the log is committed, and every replica that may lead has the same log start offset.
    pub(super) fn is_settled(&self, leader: &LeaderState) -> bool {
        let offsets = leader.offsets();
        offsets.high_watermark == offsets.log_end_offset
            && leader.low_watermark(self.durable_log_start()) >= Some(offsets.log_start_offset)
    }

    /// Compares epochs, because `restored_in` changes before the role does, and only the new role moves the local log.
    pub(super) fn is_restoring(&self) -> bool {
        self.restored_in.is_some_and(|epoch| current_epoch(self) < epoch)
    }
}

impl Partition {
    /// Fails unless this replica serves clients as the leader.
    pub fn cut(&self) -> Result<Cut, ErrorCode> {
        let state = self.state.lock();
        let log = self.readable(&state, None, false)?;
        let topic = &state.config.topic;
        let high_watermark = state.role.offsets().high_watermark;
        Ok(Cut {
            leader_epoch: current_epoch(&state),
            reader: log.reader(),
            log_start_offset: state.log_start_offset(),
            high_watermark,
            last_stable_offset: last_stable_offset(log, high_watermark),
            open_transactions: open_transactions(log),
            tier: state.tier.clone(),
            local_bytes: log.size_bytes(),
            cleaned_up_to: self.disk.read().log_dir.cleaned_up_to(&self.name).unwrap_or_default(),
            delete_retention_ms: topic.is_compacted.then_some(topic.delete_retention_ms),
        })
    }

    /// `None` unless the partition is being restored, and this replica serves as its leader in this epoch.
    #[must_use]
    pub fn refill_position(&self, leader_epoch: LeaderEpoch) -> Option<RefillPosition> {
        self.refill_position_in(&self.state.lock(), leader_epoch)
    }

    /// Appends whole batches that are stamped with `leader_epoch`, with any gaps between them. May wait for the disk.
    pub fn refill(self: &Arc<Self>, leader_epoch: LeaderEpoch, batches: &Bytes) -> Result<Appended, AppendError> {
        let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: Some(leader_epoch) };
        let state = self.state.lock();
        self.admit_even_if_restoring(&state, &options, batches.len())?;
        if !state.is_restoring() {
            return Err(AppendError::NotLeader);
        }
        self.append_copied(state, leader_epoch, batches)
    }

    /// Hides the records that the source had deleted.
    pub fn start_refill_at(&self, leader_epoch: LeaderEpoch, offset: Offset) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        self.refill_position_in(&state, leader_epoch).ok_or(ErrorCode::NotLeaderOrFollower)?;
        self.raise_log_start(&mut state, Some(offset)).map(drop)
    }

    /// Call this before the same image's role is set.
    pub(crate) fn set_restored_in(&self, leader_epoch: Option<LeaderEpoch>) {
        self.state.lock().restored_in = leader_epoch;
    }

    fn refill_position_in(&self, state: &State, leader_epoch: LeaderEpoch) -> Option<RefillPosition> {
        let (Role::Leader(leader), Some(log)) = (&state.role, &state.log) else { return None };
        let offsets = leader.offsets();
        let is_refilling = leader.leader_epoch() == leader_epoch && state.is_restoring();
        (is_refilling && self.is_serving() && !self.is_unusable()).then(|| RefillPosition {
            offsets,
            open_transactions: open_transactions(log),
            is_settled: state.is_settled(leader),
        })
    }
}

pub(super) fn open_transactions(log: &Log) -> Vec<ActiveProducer> {
    log.producers().open_transactions().filter_map(|(_, id)| log.producers().get(id)).collect()
}
