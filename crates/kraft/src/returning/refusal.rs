//! Why a cluster cannot return to Kafka yet. Each message names its remedy.

use vltava_types::{BrokerId, DirectoryId};

use super::Release;

const RESTART: &str =
    "Start the cluster, wait until `vltava doctor` finds no problem, and stop every node with SIGTERM";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    #[error("broker {0} was not stopped cleanly, so its journal may have the only copy of records. {RESTART}")]
    UncleanStop(BrokerId),
    #[error(
        "broker {0} has used a log directory with the id {1}, which is not among log.dirs. Add or mount it. If it is \
         gone for good, run the cluster once without it"
    )]
    MissingDirectory(BrokerId, DirectoryId),
    #[error("broker {0} has doubtful logs, which are corrupt or may lack records: {1}. {RESTART}")]
    DoubtfulLogs(BrokerId, String),
    #[error("no replica is known to have all records and deletions of {0}. {RESTART}")]
    NoCompleteLog(String),
    #[error("the metadata log of node {0} is damaged, or ahead of the voters'. {RESTART}")]
    MetadataLog(BrokerId),
    #[error(
        "broker {0} lacks records that are only in tiered storage: {1}. Kafka cannot read them. To keep them, mirror \
         the cluster to one without tiered storage, and return that. To delete them, run `vltava configs set topic \
         TOPIC remote.storage.enable=false remote.log.delete.on.disable=true --allow-destructive`"
    )]
    Tiered(BrokerId, String),
    #[error(
        "mirror {mirror} still copies {topics}, which Kafka would make writable. Run `vltava mirror promote {mirror}`"
    )]
    Mirror { mirror: String, topics: String },
    #[error(
        "the reassignment of {0} is unfinished. Start the cluster, run `vltava balancer pause`, and wait until \
         `vltava reassign list` shows none"
    )]
    Reassignment(String),
    #[error("the restore of {0} is unfinished. Start the cluster, and let it finish or delete the topics")]
    Restore(String),
    #[error(
        "ACLs name the address blocks {0}, which Kafka matches only from 4.4 on. Return to 4.4, or replace them with \
         ACLs for single addresses"
    )]
    AddressBlocks(String),
    #[error("a topic is named __share_group_state, which Kafka needs for share groups. Delete it")]
    ReservedTopic,
    #[error("node {node_id} returns to Kafka {other}, not {own}. Pass the same --to on all nodes")]
    OtherRelease { node_id: BrokerId, own: Release, other: String },
    #[error("the cluster's metadata exceeds {0} MiB, which is more than the nodes can exchange. Use MirrorMaker 2")]
    TooLarge(usize),
}
