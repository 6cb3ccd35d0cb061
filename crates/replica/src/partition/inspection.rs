//! Exposes a replica's state to the simulator's invariant checks.

use std::collections::BTreeSet;

use vltava_replication::LogOffsets;
use vltava_storage::LogReader;
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use super::{Partition, Role};

/// A snapshot of one replica.
#[derive(Clone, Debug)]
pub struct Inspection {
    pub offsets: LogOffsets,
    pub leader_epoch: LeaderEpoch,
    /// `None` for a follower.
    pub leads: Option<LeaderInspection>,
    /// `None` once the log is closed.
    pub log: Option<LogReader>,
    /// How often the follower has emptied its log to fetch it again.
    pub resets: u64,
}

/// A leader's view of the partition.
#[derive(Clone, Debug)]
pub struct LeaderInspection {
    pub isr: BTreeSet<BrokerId>,
    pub maximal_isr: BTreeSet<BrokerId>,
    pub has_proposal: bool,
    /// The partition epoch of the last applied image.
    pub partition_epoch: PartitionEpoch,
    /// The latest offset that ListOffsets returns. `None` if it returns an error.
    pub latest_offset: Option<Offset>,
}

/// A cheap summary of an [`Inspection`]. While the summary stays the same, so does the inspection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InspectionSummary {
    pub offsets: LogOffsets,
    pub leader_epoch: LeaderEpoch,
    /// On a leader: its partition epoch, whether an ISR change is pending, and whether it serves clients.
    pub leads: Option<(PartitionEpoch, bool, bool)>,
    pub has_log: bool,
}

impl Partition {
    /// Much cheaper than [`Partition::inspect`].
    #[must_use]
    pub fn inspection_summary(&self) -> InspectionSummary {
        let state = self.state.lock();
        let (leader_epoch, leads) = match &state.role {
            Role::Follower(follower) => (follower.leader_epoch(), None),
            Role::Leader(leader) => {
                let leads = (leader.partition_epoch(), leader.has_proposal(), self.is_serving());
                (leader.leader_epoch(), Some(leads))
            }
        };
        InspectionSummary { offsets: state.role.offsets(), leader_epoch, leads, has_log: state.log.is_some() }
    }

    #[must_use]
    pub fn inspect(&self) -> Inspection {
        let state = self.state.lock();
        let (leader_epoch, leads) = match &state.role {
            Role::Follower(follower) => (follower.leader_epoch(), None),
            Role::Leader(leader) => {
                let leads = LeaderInspection {
                    isr: leader.isr().clone(),
                    maximal_isr: leader.maximal_isr().collect(),
                    has_proposal: leader.has_proposal(),
                    partition_epoch: leader.partition_epoch(),
                    latest_offset: leader.latest_offset().ok().filter(|_| self.is_serving()),
                };
                (leader.leader_epoch(), Some(leads))
            }
        };
        let log = state.log.as_ref().map(vltava_storage::Log::reader);
        Inspection { offsets: state.role.offsets(), leader_epoch, leads, log, resets: state.resets }
    }
}
