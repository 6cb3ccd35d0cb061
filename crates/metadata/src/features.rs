//! Feature levels (KIP-584): which of them this release supports, and which the cluster has finalized.
//!
//! A new metadata record, peer message or disk format is used only after its level is finalized. Until then every node
//! can be rolled back to the previous release. Level 0 means that a feature is disabled.

mod update;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::image::ClusterImage;

pub use update::{FeatureUpdate, NodeFeatures, UpdateFeatures};

/// A feature, and the levels of it that this release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feature {
    pub name: &'static str,
    pub min_level: i16,
    /// New clusters start at this level.
    pub max_level: i16,
}

/// Level 1 enables the balancer, with brokers' reports of their load and the states of draining and maintenance.
/// Level 2 records which brokers are joining or emptied, and the operator's assignments that a repair has changed.
pub const BALANCER_VERSION: Feature = Feature { name: "balancer.version", min_level: 0, max_level: 2 };

/// Level 1 enables changes of the quorum's voters (KIP-853), and brokers' reports of full log directories. Level 2 gives
/// the cluster a formation id, by which its nodes refuse another cluster with the same cluster id. Level 3 records
/// each partition's [`crate::ElectionState`], and enables `controller_mutation_rate` and `max.decompressed.message.bytes`.
/// Level 4 records planned elections, and keeps the candidates of an ISR that its leader has not confirmed. Level 5
/// records the absent replicas that hold no last copy ([`crate::ElectionState::redundant`]). Level 6 records the topics
/// that grow by default, and who decides the cluster's `min.insync.replicas` ([`crate::replica_defaults`]).
pub const CONTROLLER_VERSION: Feature = Feature { name: "controller.version", min_level: 0, max_level: 6 };

/// Eligible leader replicas (KIP-966). Every cluster has them.
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: Feature =
    Feature { name: "eligible.leader.replicas.version", min_level: 1, max_level: 1 };

/// Level 1 enables the consumer rebalance protocol (KIP-848).
pub const GROUP_VERSION: Feature = Feature { name: "group.version", min_level: 0, max_level: 1 };

/// Level 1 enables mirrors of other clusters. Level 2 lets their topics be tiered, and records what they may leave behind.
pub const MIRROR_VERSION: Feature = Feature { name: "mirror.version", min_level: 0, max_level: 2 };

/// Level 1 enables tiered storage (KIP-405). Level 2 adds backups, merges of remote segments, and the adoption of a directory.
pub const REMOTE_STORAGE_VERSION: Feature = Feature { name: "remote.storage.version", min_level: 0, max_level: 2 };

/// Level 1 enables the schema registry's connections between brokers, and the topic configs that validate schema ids.
/// Level 2 adds contexts, aliases, compatibility groups and the config of message indexes.
pub const SCHEMA_VERSION: Feature = Feature { name: "schema.version", min_level: 0, max_level: 2 };

/// Level 1 enables ACLs, SCRAM credentials and client quotas in the metadata log. From level 2 on, no broker gets
/// records without the inter-broker listener's protection ([`crate::record_access`]).
pub const SECURITY_VERSION: Feature = Feature { name: "security.version", min_level: 0, max_level: 2 };

/// Level 1 stores the changes of a share partition in place of its whole state. It is apart from `share.version`, whose
/// levels are Kafka's.
pub const SHARE_STATE_VERSION: Feature = Feature { name: "share.state.version", min_level: 0, max_level: 1 };

/// Level 1 enables share groups (KIP-932), and level 2 their dead letters (KIP-1191).
pub const SHARE_VERSION: Feature = Feature { name: "share.version", min_level: 0, max_level: 2 };

/// Level 1 enables the journal in each log directory. Level 2 lets its files grow beyond 64 MiB.
pub const STORAGE_VERSION: Feature = Feature { name: "storage.version", min_level: 0, max_level: 2 };

/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: Feature = Feature { name: "streams.version", min_level: 0, max_level: 1 };

/// Level 1 enables transactions; unlike in Kafka, level 0 has none. Level 2 adds the protocol of KIP-890.
pub const TRANSACTION_VERSION: Feature = Feature { name: "transaction.version", min_level: 0, max_level: 2 };

/// Kafka's 4.3-IV0, which tools older than Kafka 4.4 know too. Tools read a cluster's version from it. Brokers only report it: it
/// is not in [`ALL`], is never stored and enables nothing.
pub const METADATA_VERSION: Feature = Feature { name: "metadata.version", min_level: 30, max_level: 30 };

/// Every feature of this release, ordered by name.
pub const ALL: &[Feature] = &[
    BALANCER_VERSION,
    CONTROLLER_VERSION,
    ELIGIBLE_LEADER_REPLICAS_VERSION,
    GROUP_VERSION,
    MIRROR_VERSION,
    REMOTE_STORAGE_VERSION,
    SCHEMA_VERSION,
    SECURITY_VERSION,
    SHARE_STATE_VERSION,
    SHARE_VERSION,
    STORAGE_VERSION,
    STREAMS_VERSION,
    TRANSACTION_VERSION,
];

impl Feature {
    /// The finalized level, or 0 if there is none.
    #[must_use]
    pub fn level(&self, image: &ClusterImage) -> i16 {
        image.features.get(self.name).copied().unwrap_or(0)
    }
}

/// The levels that one node supports, by feature. A feature that is not listed is supported at level 0 only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupportedFeatures(pub BTreeMap<String, RangeInclusive<i16>>);

/// A level outside the range that a node supports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} level {level} is outside the supported range {}-{}", supported.start(), supported.end())]
pub struct UnsupportedLevel {
    pub name: String,
    pub level: i16,
    pub supported: RangeInclusive<i16>,
}

impl SupportedFeatures {
    /// What this release supports.
    #[must_use]
    pub fn current() -> Self {
        Self(ALL.iter().map(|feature| (feature.name.to_owned(), feature.min_level..=feature.max_level)).collect())
    }

    /// What the first release supports. It reports no ranges and checks no levels.
    #[must_use]
    pub fn first_release() -> Self {
        Self(BTreeMap::from([(ELIGIBLE_LEADER_REPLICAS_VERSION.name.to_owned(), 1..=1)]))
    }

    /// Fails if the level is outside the feature's range.
    pub fn check(&self, name: &str, level: i16) -> Result<(), UnsupportedLevel> {
        let supported = self.0.get(name).cloned().unwrap_or(0..=0);
        if supported.contains(&level) {
            Ok(())
        } else {
            Err(UnsupportedLevel { name: name.to_owned(), level, supported })
        }
    }

    /// Fails on the first unsupported level.
    pub fn check_all(&self, levels: &BTreeMap<String, i16>) -> Result<(), UnsupportedLevel> {
        levels.iter().try_for_each(|(name, level)| self.check(name, *level))
    }
}
