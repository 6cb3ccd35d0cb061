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
    /// The last epoch whose leader may lack earlier acks=1 records after a handover, a shutdown or an election from the ELR.
    pub handover_epoch: LeaderEpoch,
    /// The last DeleteRecords, after the epoch of the leader that made it.
    pub deleted: Option<(LeaderEpoch, LogPosition)>,
    /// The first unverified election for which no leader has reported a fork point yet.
    pub unreported_fork: Option<LeaderEpoch>,
    /// The replicas that have missed unverified elections, until their logs match a leader's. Each has the lowest
    /// position that a winner has reported. The partition may have abandoned the replica's records beyond it.
    pub fork_points: Vec<(BrokerId, Option<LogPosition>)>,
    pub outage: OutageState,
    /// The replicas with a fork point that hold no last copy, because each election that they have missed chose a log
    /// that was shown to be complete. The balancer may replace them. It is recorded from `controller.version` 5 on.
    pub redundant: Vec<BrokerId>,
}

/// What a partition needs to come back from an outage. It is recorded from `controller.version` 4 on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutageState {
    /// The candidates whose log is lost or has failed. Nothing has been committed since, so one whose log returns is a
    /// candidate again.
    pub lost: Vec<BrokerId>,
    /// The last epoch whose leader went on without any candidate. A log that ends before it does not count as returned.
    pub abandoned_epoch: LeaderEpoch,
    /// An operator has asked for an unclean election, which waits for an empty log to replace a lost one.
    pub is_loss_accepted: bool,
    /// The replicas whose logs have later leader epochs than the partition, while the metadata may be stale.
    pub later_logs: Vec<BrokerId>,
}

/// Whether a log's epoch can come from metadata that is newer than the partition's `current` one. The upper half of
/// the range is more likely a flipped bit.
#[must_use]
pub const fn is_later_epoch(epoch: LeaderEpoch, current: LeaderEpoch) -> bool {
    current.0 < epoch.0 && epoch.0 < i32::MAX / 2
}

/// The epoch of a record, and the offset after it.
pub type LogPosition = (LeaderEpoch, Offset);

/// The fork point of a log of which no record is known to have survived.
const LOG_START: LogPosition = (LeaderEpoch::NONE, Offset(0));

impl ElectionState {
    /// Whether the cluster has finalized the level at which the controller records this state.
    #[must_use]
    pub fn is_recorded(image: &ClusterImage) -> bool {
        CONTROLLER_VERSION.level(image) >= 3
    }

    /// Whether the cluster has finalized the level at which [`ElectionState::outage`] is recorded, and at which a leader
    /// confirms an ISR before it commits with it.
    #[must_use]
    pub fn has_outages(image: &ClusterImage) -> bool {
        CONTROLLER_VERSION.level(image) >= 4
    }

    /// Whether the cluster has finalized the level at which [`ElectionState::redundant`] is recorded.
    pub(crate) fn has_redundant_replicas(image: &ClusterImage) -> bool {
        CONTROLLER_VERSION.level(image) >= 5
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

    /// The position beyond which `replica` may have records that the partition has abandoned.
    #[must_use]
    pub fn fork_point(&self, replica: BrokerId) -> Option<LogPosition> {
        let (_, position) = self.fork_points.iter().find(|(id, _)| *id == replica)?;
        Some(position.filter(|_| self.unreported_fork.is_none()).unwrap_or(LOG_START))
    }

    /// Call this after [`ElectionState::unverified_epoch`] has risen, with the replicas whose logs may differ from that of
    /// the winner, if there is one. `is_complete` says that the leader's log was shown to have every committed record.
    pub(crate) fn begin_fork(
        &mut self,
        absent: impl Iterator<Item = BrokerId>,
        winner: Option<BrokerId>,
        is_complete: bool,
    ) {
        self.unreported_fork.get_or_insert(self.unverified_epoch);
        // A winner from a replaced history cannot tell where it left the current one.
        let may_have_diverged = self.fork_points.iter().any(|(id, known)| Some(*id) == winner && known.is_some());
        for replica in absent {
            if self.fork_point(replica).is_none() {
                self.fork_points.push((replica, None));
                self.redundant.push(replica);
            }
        }
        if may_have_diverged || !is_complete {
            self.redundant.clear();
        }
        if may_have_diverged {
            self.lower_fork_points(LOG_START);
        }
    }

    /// Records the last position that the leader's log shares with the history before
    /// [`ElectionState::unreported_fork`].
    pub(crate) fn on_fork_reported(&mut self, position: LogPosition) {
        if self.unreported_fork.take().is_some() {
            self.lower_fork_points(position);
        }
    }

    fn lower_fork_points(&mut self, (epoch, end): LogPosition) {
        for (_, known) in &mut self.fork_points {
            *known = Some(known.map_or((epoch, end), |known| (known.0.min(epoch), known.1.min(end))));
        }
    }

    /// Whether the other replicas can stand in for a lost log. If not, the partition waits for that log to return.
    #[must_use]
    pub fn is_replaceable(&self, partition: &PartitionImage) -> bool {
        self.sole_copy.is_none() && partition.filled_replicas() > 1
    }
}
