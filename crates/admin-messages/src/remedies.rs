//! Why replicas are offline, and what an operator can do about it. Logs, `/readyz`, the doctor and the console all print
//! these values.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum number of partitions that one line names.
const MAX_NAMED: usize = 5;

/// Replaces the advice of an unclean election while the wait may end by itself.
const SEE_WAIT: &str = "`vltava doctor` shows whether the wait has a time limit.";

/// If nodes report several for one partition, the first is the most telling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "name", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Cause {
    /// The logs on these brokers have later leader epochs than the metadata.
    StaleMetadata {
        brokers: BTreeSet<i32>,
    },
    TooManyFiles {
        broker: i32,
    },
    FullDisk {
        broker: i32,
    },
    FailedDisk {
        broker: i32,
    },
    UnreadableLog {
        broker: i32,
    },
    /// The replica is offline for a reason that only its broker's log has.
    OfflineReplica {
        broker: i32,
    },
    /// The brokers accept connections, but are fenced.
    BrokersCutOff {
        brokers: BTreeSet<i32>,
    },
    /// Both of the next two.
    MissingAndDown {
        missing: BTreeSet<i32>,
        down: BTreeSet<i32>,
    },
    /// The logs that had all committed records are on no disk of their brokers.
    MissingLogs {
        brokers: BTreeSet<i32>,
    },
    BrokersDown {
        brokers: BTreeSet<i32>,
    },
    #[serde(other)]
    Unknown,
}

/// What ends a [`Cause`] without the loss of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remedy {
    RecoverQuorum,
    RaiseFileLimit(i32),
    FreeSpace(i32),
    RepairDisk(i32),
    RepairLog(i32),
    Reconnect(BTreeSet<i32>),
    RestoreLogs(BTreeSet<i32>),
    StartBrokers(BTreeSet<i32>),
    StartAndRestore { down: BTreeSet<i32>, missing: BTreeSet<i32> },
    ReadLogs,
}

/// The partitions whose replicas on one broker cannot serve for one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub cause: Cause,
    /// Whether another replica leads them.
    pub has_leader: bool,
    /// Whether the controller may elect a running replica unasked, once it has waited for the absent ones. Only the
    /// controller knows whether it will.
    #[serde(default)]
    pub may_elect_unasked: bool,
    pub partitions: Vec<(String, i32)>,
}

impl Cause {
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        match self.clone() {
            Self::StaleMetadata { .. } => Remedy::RecoverQuorum,
            Self::TooManyFiles { broker } => Remedy::RaiseFileLimit(broker),
            Self::FullDisk { broker } => Remedy::FreeSpace(broker),
            Self::FailedDisk { broker } => Remedy::RepairDisk(broker),
            Self::UnreadableLog { broker } => Remedy::RepairLog(broker),
            Self::BrokersCutOff { brokers } => Remedy::Reconnect(brokers),
            Self::MissingAndDown { missing, down } => Remedy::StartAndRestore { down, missing },
            Self::MissingLogs { brokers } => Remedy::RestoreLogs(brokers),
            Self::BrokersDown { brokers } => Remedy::StartBrokers(brokers),
            Self::OfflineReplica { .. } | Self::Unknown => Remedy::ReadLogs,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StaleMetadata { brokers } => {
                write!(out, "the log on {} has a later leader epoch than the metadata", named(brokers))
            }
            Self::TooManyFiles { broker } => write!(out, "broker {broker} has too many open files"),
            Self::FullDisk { broker } => write!(out, "the disk of broker {broker} has no free space or inodes"),
            Self::FailedDisk { broker } => write!(out, "a log directory of broker {broker} has failed"),
            Self::UnreadableLog { broker } => {
                write!(out, "broker {broker} cannot open the log, or something else has its name")
            }
            Self::OfflineReplica { broker } => write!(out, "the replica on broker {broker} is offline"),
            Self::BrokersCutOff { brokers } => write!(out, "the controller does not hear from {}", named(brokers)),
            Self::MissingAndDown { missing, down } => {
                write!(out, "the log is missing on {}, and the controller waits for {}", named(missing), named(down))
            }
            Self::MissingLogs { brokers } => write!(out, "the log is missing on {}", named(brokers)),
            Self::BrokersDown { brokers } => write!(out, "the controller waits for the replica on {}", named(brokers)),
            Self::Unknown => write!(out, "the cause is not known"),
        }
    }
}

impl Remedy {
    /// For scripts.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RecoverQuorum => "recover-quorum",
            Self::RaiseFileLimit(_) => "raise-file-limit",
            Self::FreeSpace(_) => "free-space",
            Self::RepairDisk(_) => "repair-disk",
            Self::RepairLog(_) => "repair-log",
            Self::Reconnect(_) => "reconnect",
            Self::RestoreLogs(_) => "restore-logs",
            Self::StartBrokers(_) | Self::StartAndRestore { .. } => "start-brokers",
            Self::ReadLogs => "read-logs",
        }
    }

    /// The remedy for partitions without a leader. If their logs may be gone for good, it ends with the command that
    /// accepts the loss. `operands` name the partitions in it.
    #[must_use]
    pub fn with_last_resort(&self, operands: &str) -> String {
        let elect =
            format!("`vltava elect unclean {operands}`, which LOSES the records that the remaining replicas lack");
        match self {
            Self::RestoreLogs(_) => format!("{self} Only if the data is gone for good, run {elect}."),
            Self::StartBrokers(brokers) => format!(
                "{self} Only if the data{} is gone for good, run {elect}. If none remains, start a new broker with the \
                 same node.id and an empty directory first.",
                if brokers.len() > 1 { " of all these brokers" } else { "" }
            ),
            Self::StartAndRestore { .. } => {
                format!("{self} Only if the data of all these brokers is gone for good, run {elect}.")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecoverQuorum => write!(
                out,
                "Nothing was truncated. If that log comes from another cluster, move it away and restart its broker. Only \
                 if the metadata was restored or rolled back, stop all nodes and run `vltava quorum recover`; see \
                 docs/operate/data-directories.md#stale-metadata."
            ),
            Self::RaiseFileLimit(broker) => write!(out, "Raise the limit on open files of broker {broker}."),
            Self::FreeSpace(broker) => write!(out, "Free space and inodes on the disk of broker {broker}."),
            Self::RepairDisk(broker) => write!(
                out,
                "Repair the disk and restart broker {broker}. Replace the disk only if it is gone for good."
            ),
            Self::RepairLog(broker) => write!(
                out,
                "The log of broker {broker} names the file. Repair it or move it away, and restart the broker; see \
                 docs/operate/disks.md#a-missing-partition-directory."
            ),
            Self::Reconnect(brokers) => write!(
                out,
                "A process still listens for {}, so remove and replace nothing. Unless it is starting, check its log, its \
                 certificates and credentials, and its network to the controllers.",
                named(brokers)
            ),
            Self::RestoreLogs(brokers) => {
                write!(out, "Mount the volume or put the log back, and restart {}.", named(brokers))
            }
            Self::StartBrokers(brokers) => write!(out, "Start {} with `vltava serve FILE`.", named(brokers)),
            Self::StartAndRestore { down, missing } => {
                write!(out, "{} {}", Self::StartBrokers(down.clone()), Self::RestoreLogs(missing.clone()))
            }
            Self::ReadLogs => write!(out, "If this lasts, read the logs of the partition's brokers."),
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, has_leader, may_elect_unasked, partitions } = self;
        let joined = |between: &str, separator: &str| {
            let names = partitions.iter().take(MAX_NAMED).map(|(topic, index)| format!("{topic}{between}{index}"));
            Vec::from_iter(names).join(separator)
        };
        let mut names = joined("-", ", ");
        if partitions.len() > MAX_NAMED {
            names = format!("{names} and {} more", partitions.len() - MAX_NAMED);
        }
        if *has_leader {
            return write!(out, "this broker's replica of {names} is offline: {cause}. {}", cause.remedy());
        }
        if *may_elect_unasked {
            let remedy = cause.remedy();
            return write!(out, "no leader for {names}: {cause}. {remedy} {SEE_WAIT}");
        }
        let options_end = if partitions.iter().any(|(topic, _)| topic.starts_with('-')) { "-- " } else { "" };
        let remedy = cause.remedy().with_last_resort(&format!("{options_end}{}", joined(":", " ")));
        write!(out, "no leader for {names}: {cause}. {remedy}")
    }
}

fn named(brokers: &BTreeSet<i32>) -> String {
    let ids = Vec::from_iter(brokers.iter().map(i32::to_string));
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_of_a_newer_release_is_unknown_and_gets_no_destructive_remedy() {
        let json = r#"{"cause": {"name": "new", "broker": 1}, "has_leader": false, "partitions": [["t", 0]]}"#;
        let outage: Outage = serde_json::from_str(json).unwrap();
        assert_eq!(outage.cause, Cause::Unknown);
        assert!(!outage.to_string().contains("vltava"), "{outage}");
    }
}
