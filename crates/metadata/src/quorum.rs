//! The metadata quorum as one of its members reports it to the rest of the node.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, DirectoryId, MetadataOffset, TimestampMs};

use crate::Endpoint;

/// The voters and their endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// Every voter set whose majority may currently be a quorum: the intended voters, the latest membership in this
    /// node's log, and the committed membership. A joint membership contributes two sets.
    pub sets: Vec<BTreeSet<BrokerId>>,
    pub endpoints: BTreeMap<BrokerId, Endpoint>,
}

/// The quorum's leader and each member's progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    pub leader: Option<BrokerId>,
    pub term: i64,
    /// The committed metadata offset.
    pub high_watermark: MetadataOffset,
    pub voters: Vec<ReplicaStatus>,
    pub observers: Vec<ReplicaStatus>,
}

/// A member of the quorum. Offsets and times are known on the leader only, and `None` elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub node_id: BrokerId,
    pub directory_id: DirectoryId,
    pub log_end_offset: Option<MetadataOffset>,
    pub last_fetch: Option<TimestampMs>,
    pub last_caught_up: Option<TimestampMs>,
}
