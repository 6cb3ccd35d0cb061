//! One member of a consumer group.

use bytes::Bytes;
use vltava_types::TopicPartition;

use super::GroupTimings;
use crate::records::consumer_group::{CurrentAssignment, MemberMetadata, Partitions};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub target: Partitions,
    pub current: CurrentAssignment,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    pub fn is_revoking(&self) -> bool {
        !self.current.revoking.is_empty()
    }

    /// The partitions that the member may be consuming.
    pub fn held(&self) -> impl Iterator<Item = &TopicPartition> {
        self.current.held()
    }

    /// A classic member chooses its own session timeout.
    pub fn session_timeout_ms(&self, timings: GroupTimings) -> i32 {
        self.metadata.classic.as_ref().map_or(timings.session_timeout_ms, |classic| classic.session_timeout_ms)
    }

    pub fn classic_protocols(&self) -> &[(String, Bytes)] {
        self.metadata.classic.as_ref().map_or(&[], |classic| &classic.protocols)
    }

    pub fn classic_subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.classic_protocols().iter().find(|(name, _)| name == protocol).map(|(_, subscription)| subscription)
    }
}
