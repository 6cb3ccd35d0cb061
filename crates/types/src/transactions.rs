//! What transaction coordinators and partition leaders exchange.

use crate::{ProducerEpoch, ProducerId};

/// One incarnation of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl ProducerIdAndEpoch {
    /// "No producer" on the wire.
    pub const NONE: Self = Self::new(-1, -1);

    /// From the bare numbers of a request.
    #[must_use]
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }
}

/// A commit or abort marker on its way to the partitions of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTxnMarker {
    pub producer: ProducerIdAndEpoch,
    pub is_commit: bool,
    /// The marker's epoch is higher than that of the transaction's records (KIP-890).
    pub bumps_epoch: bool,
    /// The leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// Numbers the transactions ended in one coordinator epoch, so that a leader recognises a delayed duplicate. It is not
    /// stored. `None` for an operator's marker.
    pub serial: Option<u64>,
}
