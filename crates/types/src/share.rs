//! What the leader of a share partition and its group's coordinator tell each other (KIP-932).

use crate::{LeaderEpoch, Offset, TimestampMs, TopicPartition};

/// A leader loads or replaces the stored state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// Random and not 0; chosen for each load. Only the owner of the last load may write.
    pub owner: u64,
    /// 0 loads the state. Each later write of the owner has a higher number.
    pub sequence: u64,
    /// The encoded state. A load stores it only if the partition has none yet.
    pub state: Vec<u8>,
}

/// A coordinator asks a leader for what the stored state does not show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderQuery {
    pub group_id: String,
    pub partition: TopicPartition,
    /// The stored owner. A leader that has another checks whether its state is still valid.
    pub owner: u64,
    pub start_offset: Offset,
    pub with_timestamp: bool,
    /// Makes the leader write the dead letters even if no member fetches.
    pub has_pending_dead_letters: bool,
}

/// The response to a [`LeaderQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderReport {
    pub log_start_offset: Offset,
    /// The end of the committed records, without trailing transaction markers.
    pub end_offset: Offset,
    /// Of the first record from the start offset on.
    pub timestamp: Option<TimestampMs>,
    pub in_flight: i64,
    pub delayed: i64,
    /// Why dead letters cannot be written.
    pub problem: Option<String>,
}
