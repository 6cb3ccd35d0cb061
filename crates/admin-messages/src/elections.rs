//! Why a partition has no leader, as the active controller reports it. `topics describe`, the doctor and the console all
//! print these values.

use std::fmt;

use serde::{Deserialize, Serialize};
use vltava_metadata::controller::{ElectionWait, LogVerdict, ReplicaVerdict, WaitReason};
use vltava_types::LeaderEpoch;

/// The pending election of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Election {
    #[serde(flatten)]
    pub wait: Wait,
    pub replicas: Vec<Replica>,
}

/// See [`WaitReason`]. It displays as a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Wait {
    Reports,
    AbsentReplicas {
        remaining_ms: u64,
    },
    NoCandidate,
    NoCompleteLog,
    DamagedLog,
    LostLogs,
    StaleMetadata,
    /// From a newer release.
    #[serde(other)]
    Unknown,
}

/// See [`ReplicaVerdict`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replica {
    pub broker: i32,
    pub candidate: bool,
    /// A word, so that an older tool shows a new verdict too.
    pub verdict: String,
    pub log_end_offset: Option<i64>,
    /// The leader epoch of the last record.
    pub last_epoch: Option<i32>,
}

impl Wait {
    /// Whether only a returning replica or an operator ends it. No other wait is a reason for an unclean election.
    #[must_use]
    pub const fn is_unlimited(self) -> bool {
        !matches!(self, Self::Reports | Self::AbsentReplicas { .. } | Self::Unknown)
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            Self::Reports => return write!(out, "the election waits for running replicas to report their logs"),
            Self::AbsentReplicas { remaining_ms } => {
                let seconds = remaining_ms.div_ceil(1000);
                return write!(out, "a running replica is elected in {seconds} s, or once the absent ones return");
            }
            Self::Unknown => return write!(out, "the election waits for a reason that this release does not know"),
            Self::NoCandidate => "no running replica is known to have every committed record",
            Self::NoCompleteLog => "no running replica is known to have a complete log",
            Self::DamagedLog => "the only replica that had every committed record has a damaged log",
            Self::LostLogs => "all logs that had every committed record are lost",
            Self::StaleMetadata => "the metadata may be older than the logs",
        };
        write!(out, "the election waits without a time limit, because {cause}")
    }
}

impl From<&ElectionWait> for Election {
    fn from(election: &ElectionWait) -> Self {
        let wait = match election.reason {
            WaitReason::Reports => Wait::Reports,
            WaitReason::AbsentReplicas { remaining_ms } => Wait::AbsentReplicas { remaining_ms },
            WaitReason::NoCandidate => Wait::NoCandidate,
            WaitReason::NoCompleteLog => Wait::NoCompleteLog,
            WaitReason::DamagedLog => Wait::DamagedLog,
            WaitReason::LostLogs => Wait::LostLogs,
            WaitReason::StaleMetadata => Wait::StaleMetadata,
            _ => Wait::Unknown,
        };
        Self { wait, replicas: election.replicas.iter().map(Replica::from).collect() }
    }
}

impl From<&ReplicaVerdict> for Replica {
    fn from(replica: &ReplicaVerdict) -> Self {
        let verdict = match replica.verdict {
            LogVerdict::Complete => "complete",
            LogVerdict::PossiblyIncomplete => "possibly-incomplete",
            LogVerdict::Damaged => "damaged",
            LogVerdict::OutOfSync => "out-of-sync",
            LogVerdict::Offline => "offline",
            LogVerdict::NotReported => "not-reported",
            _ => "unknown",
        };
        let last_epoch = replica.log_end.map(|(epoch, _)| epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
        Self {
            broker: replica.broker_id.value(),
            candidate: replica.is_candidate,
            verdict: verdict.to_owned(),
            log_end_offset: replica.log_end.map(|(_, end)| end.value()),
            last_epoch: last_epoch.map(LeaderEpoch::value),
        }
    }
}
