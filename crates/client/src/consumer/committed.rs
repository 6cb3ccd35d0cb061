//! The offsets that a group commits.

use vltava_types::{LeaderEpoch, Offset};

/// The next offset to read, and text that the application stores with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    pub offset: Offset,
    /// Limited by the broker's `offset.metadata.max.bytes`.
    pub metadata: String,
}

impl From<Offset> for OffsetAndMetadata {
    fn from(offset: Offset) -> Self {
        Self { offset, metadata: String::new() }
    }
}

/// An offset as the group coordinator stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommittedOffset {
    pub(super) value: OffsetAndMetadata,
    /// The epoch of the record before the offset. The partition's next owner uses it to detect a truncation.
    pub(super) leader_epoch: LeaderEpoch,
}
