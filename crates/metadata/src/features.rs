//! Feature levels (KIP-584): which of them this release supports, and which the cluster has finalized.
//!
//! A new metadata record, peer message or disk format is used only after its level is finalized. Until then every node
//! can be rolled back to the previous release. Level 0 means that a feature is disabled.

use crate::image::ClusterImage;

/// A feature, and the levels of it that this release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feature {
    pub name: &'static str,
    pub min_level: i16,
    /// New clusters start at this level.
    pub max_level: i16,
}

/// Eligible leader replicas (KIP-966). Every cluster has them.
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: Feature =
    Feature { name: "eligible.leader.replicas.version", min_level: 1, max_level: 1 };

/// Level 1 enables the consumer rebalance protocol (KIP-848).
pub const GROUP_VERSION: Feature = Feature { name: "group.version", min_level: 0, max_level: 1 };

/// Level 1 enables transactions; unlike in Kafka, level 0 has none. Level 2 adds the protocol of KIP-890.
pub const TRANSACTION_VERSION: Feature = Feature { name: "transaction.version", min_level: 0, max_level: 2 };

/// Every feature of this release, ordered by name.
pub const ALL: &[Feature] = &[ELIGIBLE_LEADER_REPLICAS_VERSION, GROUP_VERSION, TRANSACTION_VERSION];

impl Feature {
    /// The finalized level, or 0 if there is none.
    #[must_use]
    pub fn level(&self, image: &ClusterImage) -> i16 {
        image.features.get(self.name).copied().unwrap_or(0)
    }
}
