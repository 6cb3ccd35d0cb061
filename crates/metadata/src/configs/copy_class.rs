//! What mirrors and restores do with a topic config.

/// Part of each topic config's definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyClass {
    /// Copied if the topic itself sets it.
    Ordinary,
    /// Decides which records the topic accepts, and in which form.
    Appends,
    /// Chooses between retention and compaction.
    CleanupPolicy,
    /// Decides when the oldest segments are deleted.
    Retention,
    /// Decides when the cleaner removes a record.
    Compaction,
    /// Lets a cluster lose a tiered topic's history. A mirror never copies it.
    RemoteDeletion,
    /// Decides how much of a tiered topic stays on the brokers' disks. A mirror copies only its first value.
    LocalTier,
    /// Describes one cluster's brokers. Neither a mirror nor a restore copies it.
    Placement,
    /// Any other choice that each cluster makes about its disks, its racks or its object store.
    Local,
}

impl CopyClass {
    /// Whether it can be set on a mirrored topic, and the source can at most give it a first value.
    #[must_use]
    pub const fn is_local(self) -> bool {
        matches!(self, Self::LocalTier | Self::Placement | Self::Local)
    }

    /// Whether a mirror copies it even where the topic inherits it from its brokers. Otherwise a topic that keeps its
    /// records forever could lose them to this cluster's default retention.
    #[must_use]
    pub const fn is_default_mirrored(self) -> bool {
        matches!(self, Self::Appends | Self::CleanupPolicy | Self::Retention | Self::Compaction)
    }

    /// Whether the cluster's default is saved with a topic. With another one, a new cluster would delete restored records.
    #[must_use]
    pub const fn is_default_saved(self) -> bool {
        matches!(self, Self::CleanupPolicy | Self::Retention)
    }

    /// Whether even a paused mirror refuses a change, because resuming could not bring back the lost records.
    #[must_use]
    pub const fn is_fixed_while_paused(self) -> bool {
        matches!(self, Self::CleanupPolicy | Self::Compaction | Self::RemoteDeletion)
    }
}
