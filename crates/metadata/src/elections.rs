//! What the controller remembers about a partition's logs, so that one replica's damage cannot spread (ADR 20).

use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition};

use crate::features::CONTROLLER_VERSION;
use crate::image::{ClusterImage, PartitionImage};

/// The facts that later elections and truncations depend on. Only partitions that have any are in the image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElectionState {
    /// The last epoch whose leader was elected without proof that it had every committed record. A record of an earlier
    /// epoch may be committed although the leader lacks it.
    pub unverified_epoch: LeaderEpoch,
    /// The leader of that epoch had lost the records below this offset. Nobody had deleted them.
    pub missing_below: Offset,
    /// Out-of-sync replicas that lost an election. They discard what the leader lacks, until their logs match.
    pub overruled: Vec<BrokerId>,
    /// Out-of-sync replicas whose broker returned with an outdated disk, without flushed records, or without the log.
    pub damaged: Vec<BrokerId>,
    /// The replica that has committed records which no other replica has.
    pub sole_copy: Option<BrokerId>,
    /// The last epoch that began with a handover. Its leader may lack earlier records that were acknowledged with acks=1.
    pub handover_epoch: LeaderEpoch,
    /// The last DeleteRecords, after the epoch of the leader that made it.
    pub deleted: Option<(LeaderEpoch, LogPosition)>,
    /// The first unverified election for which no leader has reported a fork point yet.
    pub unreported_fork: Option<LeaderEpoch>,
    /// The replicas that have missed unverified elections, until their logs match a leader's. Each has the lowest
    /// position at which a winner's log ended. The partition has abandoned the replica's records beyond it.
    pub fork_points: Vec<(BrokerId, LogPosition)>,
}

/// The epoch of a record, and the offset after it.
pub type LogPosition = (LeaderEpoch, Offset);

impl ElectionState {
    /// Whether the cluster has finalized the level at which the controller records this state.
    #[must_use]
    pub fn is_recorded(image: &ClusterImage) -> bool {
        CONTROLLER_VERSION.level(image) >= 3
    }

    #[must_use]
    pub fn of(image: &ClusterImage, partition: TopicPartition) -> Self {
        image.elections.get(&partition).cloned().unwrap_or_default()
    }

    /// Whether `deletion` should replace [`ElectionState::deleted`]. An epoch above the partition's is one that the
    /// quorum has forgotten.
    #[must_use]
    pub fn lacks_deletion(&self, partition: &PartitionImage, deletion: (LeaderEpoch, LogPosition)) -> bool {
        partition.replicas.len() > 1 && deletion.0 <= partition.leader_epoch && self.deleted < Some(deletion)
    }

    /// The position beyond which `replica` may have records that the partition has abandoned. Until a leader has
    /// reported it, no record of an out-of-sync replica is known to have survived.
    #[must_use]
    pub fn fork_point(&self, partition: &PartitionImage, replica: BrokerId) -> Option<LogPosition> {
        if self.unreported_fork.is_some() && !partition.isr.contains(&replica) {
            return Some((LeaderEpoch::NONE, Offset(0)));
        }
        self.fork_points.iter().find(|(id, _)| *id == replica).map(|(_, position)| *position)
    }

    pub(crate) fn on_unverified_election(&mut self, epoch: LeaderEpoch) {
        self.unverified_epoch = epoch;
        self.unreported_fork.get_or_insert(epoch);
    }

    /// Records where the leader's log ended before [`ElectionState::unreported_fork`].
    pub(crate) fn on_fork_reported(&mut self, partition: &PartitionImage, (epoch, end): LogPosition) {
        if self.unreported_fork.take().is_none() {
            return;
        }
        for (_, earlier) in &mut self.fork_points {
            *earlier = (earlier.0.min(epoch), earlier.1.min(end));
        }
        for replica in &partition.replicas {
            if !partition.isr.contains(replica) && self.fork_point(partition, *replica).is_none() {
                self.fork_points.push((*replica, (epoch, end)));
            }
        }
    }

    /// Whether the other replicas can stand in for a lost log. If not, the partition waits for that log to return.
    #[must_use]
    pub fn is_replaceable(&self, partition: &PartitionImage) -> bool {
        self.sole_copy.is_none() && partition.filled_replicas() > 1
    }
}
