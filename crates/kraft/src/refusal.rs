//! Why Kafka's metadata or coordinator records cannot be imported.

use std::fmt;
use std::str::FromStr;

use vltava_coordinator::records::RecordError;
use vltava_protocol::batch;

/// Kafka's state that Vltava cannot carry over. An operator may leave it behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Unsupported {
    /// The progress of share groups.
    Queues,
    TieredSegments,
    DelegationTokens,
    /// Offsets that a log lacks although its topic is not compacted.
    MissingRecords,
    /// Records that only some replicas of a log have.
    ReplicaDifferences,
}

/// A metadata log that cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Damage {
    #[error(transparent)]
    Batch(#[from] batch::RecordError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the records from offset {0} on are missing or out of order")]
    Discontinued(i64),
    #[error("the snapshot lacks its header or its footer")]
    IncompleteSnapshot,
    #[error("a record does not fit the earlier ones: {0}")]
    Inconsistent(&'static str),
}

/// Each message names its remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    #[error(
        "Kafka's metadata log is damaged: {0}. Restore __cluster_metadata-0 from a backup, or replace it with a copy \
         of another controller's"
    )]
    Damaged(#[from] Damage),
    #[error(
        "{what} has type {kind} in version {version}, which Kafka 3.3 to 4.4 do not write. Use a release of Vltava that \
         knows this Kafka, or `vltava mirror`"
    )]
    UnknownRecord { what: &'static str, kind: i64, version: i64 },
    #[error("Kafka has never formed this cluster, so there is nothing to import. Use empty directories")]
    NeverStarted,
    #[error("the metadata log is of Kafka 2.8, which no later release can read. Use `vltava mirror`")]
    OlderRelease,
    #[error(
        "the cluster has {name} at level {level}, which Kafka 4.4 does not know. Use a later Vltava, or `vltava mirror`"
    )]
    UnknownFeature { name: String, level: i16 },
    #[error(
        "the cluster is still migrating from ZooKeeper. Start Kafka, and finalize that migration: run all brokers in \
         KRaft mode, and then restart the controllers without zookeeper.metadata.migration.enable. Or use `vltava \
         mirror` (docs/start/migration.md)"
    )]
    ZooKeeperMigration,
    #[error("{0} is being reassigned. Start Kafka, and wait for the reassignment or cancel it")]
    Reassignment(String),
    #[error(
        "Vltava cannot carry over {}: {detail}. To go on without that, add {kind} to vltava.import.leave.behind; {}",
        kind.subject(), kind.consequence()
    )]
    NotCarried { kind: Unsupported, detail: String },
    #[error("Vltava cannot apply {subject} ({reason}). Start Kafka, and change or remove it with {tool}")]
    Rejected { subject: String, reason: String, tool: &'static str },
    #[error(
        "the record at offset {offset} of {partition} cannot be read: {reason}. With Kafka, delete the group or let \
         the transactional id expire, or use `vltava mirror`"
    )]
    CoordinatorRecord { partition: String, offset: i64, reason: String },
}

impl Unsupported {
    const ALL: [Self; 5] =
        [Self::Queues, Self::TieredSegments, Self::DelegationTokens, Self::MissingRecords, Self::ReplicaDifferences];

    const fn name(self) -> &'static str {
        match self {
            Self::Queues => "queues",
            Self::TieredSegments => "tiered-segments",
            Self::DelegationTokens => "delegation-tokens",
            Self::MissingRecords => "missing-records",
            Self::ReplicaDifferences => "replica-differences",
        }
    }

    pub(crate) const fn subject(self) -> &'static str {
        match self {
            Self::Queues => "the progress of share groups",
            Self::TieredSegments => "tiered segments",
            Self::DelegationTokens => "delegation tokens",
            Self::MissingRecords => "records that a log lacks",
            Self::ReplicaDifferences => "differences between replicas",
        }
    }

    pub(crate) const fn consequence(self) -> &'static str {
        match self {
            Self::Queues => {
                "share groups then start again as share.auto.offset.reset says, by default after their unfinished records"
            }
            Self::TieredSegments => "the topics then have only their local records, and are no longer tiered",
            Self::DelegationTokens => "clients then need another way to log in",
            Self::MissingRecords => "consumers of this replica then skip those offsets, as they do with Kafka",
            Self::ReplicaDifferences => "what consumers read then depends on the leader, as with Kafka",
        }
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Unsupported {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let unknown = || format!("{name:?} is not one of {}", Self::ALL.map(Self::name).join(", "));
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(unknown)
    }
}

impl From<RecordError> for Refusal {
    fn from(error: RecordError) -> Self {
        Damage::from(error).into()
    }
}

impl From<batch::RecordError> for Refusal {
    fn from(error: batch::RecordError) -> Self {
        Damage::from(error).into()
    }
}
