//! What `default.replication.factor` and `min.insync.replicas` mean while they are unset.

use crate::image::{ClusterImage, PartitionImage};
use crate::record::ConfigResource;

/// The name of the broker config, and of the topic config.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// A topic that was created without a replication factor grows to this one.
pub const FULL_REPLICATION_FACTOR: i16 = 3;

/// Who decides the cluster's `min.insync.replicas`. It is recorded from `controller.version` 6 on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinInsyncOrigin {
    /// An earlier release has stored the value.
    #[default]
    Unknown,
    /// The properties files. While they set none, the cluster stores none.
    Files,
    /// An operator has set it as a dynamic config.
    Operator,
    /// An import has taken the value from Kafka.
    Import,
}

/// The replication factor of a new topic on this many brokers.
#[must_use]
pub fn replication_factor(brokers: usize) -> i16 {
    i16::try_from(brokers).unwrap_or(i16::MAX).clamp(1, FULL_REPLICATION_FACTOR)
}

/// The minimum ISR size for this replication factor. It lets a replicated partition take writes while one replica is down.
#[must_use]
pub const fn min_insync_replicas(replication_factor: usize) -> usize {
    if replication_factor >= 3 { 2 } else { 1 }
}

impl ClusterImage {
    /// Whether a topic without its own `min.insync.replicas` follows [`min_insync_replicas`]. No properties file counts
    /// then, because the controller and all leaders must use the same value.
    #[must_use]
    pub fn is_min_insync_unset(&self) -> bool {
        self.min_insync_origin == MinInsyncOrigin::Files
            && self.config(&ConfigResource::ClusterDefault, MIN_INSYNC_REPLICAS).is_none()
    }

    /// [`replication_factor`] for the registered brokers, including those that are down.
    #[must_use]
    pub fn default_replication_factor(&self) -> i16 {
        replication_factor(self.brokers.values().filter(|node| node.is_broker).count())
    }
}

impl PartitionImage {
    /// The number of replicas before any reassignment in progress. Neither a move nor a new replica that still catches
    /// up changes it.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding_replicas.len())
    }

    /// [`min_insync_replicas`] for this partition.
    #[must_use]
    pub fn default_min_insync_replicas(&self) -> usize {
        min_insync_replicas(self.replication_factor())
    }
}
