//! Why partitions have no leader, for operators. [`super::log_comparison`] judges the logs, as it does for the election.

use vltava_types::{BrokerId, TopicPartition};

use super::log_comparison::Comparison;
use crate::controller::Controller;
use crate::controller::draft::Draft;
use crate::elections::{ElectionState, LogPosition};
use crate::image::{ClusterImage, PartitionImage};

/// A partition without a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElectionWait {
    pub partition: TopicPartition,
    pub reason: WaitReason,
    /// In the order of the assignment.
    pub replicas: Vec<ReplicaVerdict>,
}

/// What an election waits for. Only the first two end by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// A running replica has not reported its log yet.
    Reports,
    /// A running replica is elected after this time, or when the absent ones have returned.
    AbsentReplicas { remaining_ms: u64 },
    /// No candidate has reported a log.
    NoCandidate,
    /// Some candidates are absent, and none of the others has a complete log.
    NoCompleteLog,
    /// The only candidate has a damaged log, and another replica is absent.
    DamagedLog,
    /// The logs of all candidates are lost.
    LostLogs,
    /// A log has later leader epochs than the metadata.
    StaleMetadata,
}

/// One replica of a partition without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaVerdict {
    pub broker_id: BrokerId,
    /// Whether it had every committed record when it left the ISR.
    pub is_candidate: bool,
    pub verdict: LogVerdict,
    /// As reported. The epoch of a log without records is [`vltava_types::LeaderEpoch::NONE`].
    pub log_end: Option<LogPosition>,
}

/// What the controller makes of a replica's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogVerdict {
    Complete,
    /// Its broker cannot rule out that it lacks acknowledged records.
    PossiblyIncomplete,
    /// It is known to lack records that it had.
    Damaged,
    /// It is no candidate, so it may never have had the last records.
    OutOfSync,
    /// Its broker has reported that the log is missing or has failed.
    Offline,
    NotReported,
}

impl ElectionWait {
    /// Bounds the controller's work, and the size of a node's report.
    pub const MAX_LISTED: usize = 5000;
}

impl Controller {
    /// The first [`ElectionWait::MAX_LISTED`] partitions without a leader, as of the last [`Controller::tick`].
    #[must_use]
    pub fn election_waits(&self, image: &ClusterImage) -> Vec<ElectionWait> {
        let draft = Draft::new(image, &self.config, &self.sessions);
        let leaderless = image.partitions().filter(|(_, partition)| partition.awaits_log_ends());
        leaderless.take(ElectionWait::MAX_LISTED).map(|(id, partition)| explain(&draft, id, partition)).collect()
    }
}

fn explain(draft: &Draft<'_>, id: TopicPartition, partition: &PartitionImage) -> ElectionWait {
    let state = ElectionState::of(&draft.image, id);
    let now = Comparison::new(draft, id, partition, &state);
    let remaining_ms = now.absent().map(|replica| draft.long_absent_in_ms(replica)).max().unwrap_or(0);
    let lasting = Comparison::after_long_absence(draft, id, partition, &state).wait_reason();
    let replicas = partition.replicas.iter().map(|&broker_id| {
        let (is_candidate, verdict) = now.verdict(broker_id);
        let reported =
            draft.reported_log(broker_id, id, partition.leader_epoch).filter(|_| draft.may_lead(broker_id, id));
        ReplicaVerdict {
            broker_id,
            is_candidate,
            verdict: if draft.is_offline(broker_id, id) { LogVerdict::Offline } else { verdict },
            log_end: reported.map(|log| log.later.as_deref().unwrap_or(log).position()),
        }
    });
    let reason = lasting.unwrap_or(WaitReason::AbsentReplicas { remaining_ms });
    ElectionWait { partition: id, reason, replicas: replicas.collect() }
}
