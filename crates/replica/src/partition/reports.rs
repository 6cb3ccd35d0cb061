//! What the replicas have to tell the controller about their logs. Heartbeats repeat each report until an image shows
//! that the controller has acted on it.

use std::collections::BTreeMap;
use std::mem::discriminant;

use parking_lot::Mutex;
use vltava_metadata::controller::LogEvidence;
use vltava_metadata::{ElectionState, LogPosition, PartitionImage};
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

/// Each is an entry for the list of that name in [`LogEvidence`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Report {
    Refusal(LeaderEpoch),
    Match(LeaderEpoch),
    SoleCopy,
    Deletion(LeaderEpoch, LogPosition),
    ForkPoint(LeaderEpoch, LogPosition),
}

impl Report {
    /// Whether the controller has yet to act on this report of `replica`.
    pub fn is_pending(self, replica: BrokerId, partition: &PartitionImage, state: &ElectionState) -> bool {
        let is_current = |epoch| partition.leader_epoch == epoch;
        match self {
            Self::Refusal(epoch) => is_current(epoch),
            Self::Match(epoch) => {
                is_current(epoch) && (state.overruled.contains(&replica) || state.fork_point(replica).is_some())
            }
            Self::SoleCopy => partition.is_sole_candidate(replica) && state.sole_copy.is_none(),
            Self::Deletion(epoch, position) => state.lacks_deletion(partition, (epoch, position)),
            Self::ForkPoint(epoch, _) => is_current(epoch) && state.unreported_fork.is_some(),
        }
    }

    /// Does nothing if its list has `max` entries.
    pub fn add_to(self, evidence: &mut LogEvidence, id: TopicPartition, max: usize) {
        fn push<T>(list: &mut Vec<T>, entry: T, max: usize) {
            list.extend((list.len() < max).then_some(entry));
        }
        match self {
            Self::Refusal(epoch) => push(&mut evidence.refusals, (id, epoch), max),
            Self::Match(epoch) => push(&mut evidence.matches, (id, epoch), max),
            Self::SoleCopy => push(&mut evidence.sole_copies, id, max),
            Self::Deletion(epoch, position) => push(&mut evidence.deletions, (id, (epoch, position)), max),
            Self::ForkPoint(epoch, position) => push(&mut evidence.fork_points, (id, (epoch, position)), max),
        }
    }
}

/// Each partition's last report of each kind.
#[derive(Default)]
pub(crate) struct Reports(pub Mutex<BTreeMap<TopicPartition, Vec<Report>>>);

impl Reports {
    pub fn add(&self, id: TopicPartition, report: Report) {
        let mut all = self.0.lock();
        let reports = all.entry(id).or_default();
        reports.retain(|earlier| discriminant(earlier) != discriminant(&report));
        reports.push(report);
    }

    pub fn withdraw_refusal(&self, id: TopicPartition) {
        if let Some(reports) = self.0.lock().get_mut(&id) {
            reports.retain(|report| !matches!(report, Report::Refusal(_)));
        }
    }

    pub fn deletion(&self, id: TopicPartition) -> Option<Report> {
        self.0.lock().get(&id)?.iter().copied().find(|report| matches!(report, Report::Deletion(..)))
    }
}
