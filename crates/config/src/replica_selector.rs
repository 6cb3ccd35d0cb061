//! The replica selectors of KIP-392, by their Kafka class names.

/// `replica.selector.class`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicaSelector {
    /// Unset, or Kafka's `LeaderSelector`: all consumers read from the leader.
    #[default]
    Leader,
    /// Kafka's `RackAwareReplicaSelector`: from a replica in the consumer's rack, if there is one.
    RackAware,
}

impl ReplicaSelector {
    /// By the name of Kafka's class; `None` for any other, which cannot be loaded here.
    #[must_use]
    pub fn from_class(name: &str) -> Option<Self> {
        match name {
            "org.apache.kafka.common.replica.LeaderSelector" => Some(Self::Leader),
            "org.apache.kafka.common.replica.RackAwareReplicaSelector" => Some(Self::RackAware),
            _ => None,
        }
    }
}
