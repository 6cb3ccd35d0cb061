//! A partition as the log of a coordinator.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use vltava_protocol::batch::Origin;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use crate::partition::{Acks, AppendOptions, Isolation, Partition, ReadMode, ReadRequest, Subscription};

/// What a coordinator needs from its partition. [`Partition`] is the only implementation outside tests.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Keeps a waiter registered.
    type Subscription: Send;

    /// The topic and partition index, for log messages.
    fn name(&self) -> String;
    /// The epoch under which this broker leads the partition, if it does.
    fn leader_epoch(&self) -> Option<LeaderEpoch>;
    /// Whether it is certain that no other broker has been elected in this one's place.
    fn is_serving(&self) -> bool;
    fn log_start_offset(&self) -> Offset;
    fn log_end_offset(&self) -> Offset;
    fn high_watermark(&self) -> Offset;
    /// Reads whole batches from `offset` up to the high watermark; the first may begin below `offset`. Skips corrupt
    /// batches once no other replica is expected to supply them. Blocks on the disk.
    fn read(&self, offset: Offset, max_bytes: usize) -> Result<Bytes, ErrorCode>;
    /// Appends one batch in this leader epoch only, and returns its last offset.
    fn append(self: &Arc<Self>, batch: &Bytes, leader_epoch: LeaderEpoch) -> Result<Offset, ErrorCode>;
    /// Wakes `waiter` whenever the high watermark or the leadership changes.
    fn subscribe(self: &Arc<Self>, waiter: &Arc<Notify>) -> Self::Subscription;
    /// The time for timestamps.
    fn now(&self) -> TimestampMs {
        vltava_host::clock::now()
    }
    /// The time by which stored state expires.
    fn deletion_time(&self) -> TimestampMs {
        self.now()
    }
}

impl CoordinatorLog for Partition {
    type Subscription = Subscription;

    fn name(&self) -> String {
        Self::name(self).to_string()
    }

    fn leader_epoch(&self) -> Option<LeaderEpoch> {
        Self::leader_epoch(self)
    }

    fn is_serving(&self) -> bool {
        Self::is_serving(self)
    }

    fn log_start_offset(&self) -> Offset {
        Self::log_start_offset(self)
    }

    fn log_end_offset(&self) -> Offset {
        Self::log_end_offset(self)
    }

    fn high_watermark(&self) -> Offset {
        Self::high_watermark(self)
    }

    fn read(&self, offset: Offset, max_bytes: usize) -> Result<Bytes, ErrorCode> {
        let mut request = ReadRequest {
            offset,
            max_bytes,
            max_copied_bytes: max_bytes,
            at_least_one_batch: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            allow_follower: false,
        };
        loop {
            match self.read_records(&request, ReadMode::ColdCopy) {
                // The records are lost for good, and the groups whose offsets are readable still need a coordinator.
                Err(ErrorCode::CorruptMessage) if self.is_corruption_final() => {
                    let from = request.offset;
                    let to = self.end_of_corruption(request.offset)?;
                    tracing::error!(
                        name: "until-repaired",
                        partition = %Self::name(self), %from, %to,
                        "a coordinator skips corrupt records: there is no other copy"
                    );
                    request.offset = to;
                }
                fetched => return Ok(fetched?.read.records),
            }
        }
    }

    fn append(self: &Arc<Self>, batch: &Bytes, leader_epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
        let options = AppendOptions { origin: Origin::Coordinator, acks: Acks::All, leader_epoch: Some(leader_epoch) };
        self.append_from_coordinator(batch, &options).map(|appended| appended.last_offset).map_err(|error| error.code())
    }

    fn subscribe(self: &Arc<Self>, waiter: &Arc<Notify>) -> Subscription {
        Self::subscribe(self, waiter)
    }

    fn now(&self) -> TimestampMs {
        self.clock().latest()
    }

    fn deletion_time(&self) -> TimestampMs {
        self.clock().deletion_time()
    }
}
