//! A partition as the log of a coordinator.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use vltava_protocol::batch::Origin;
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use crate::partition::{Acks, AppendOptions, Isolation, Partition, ReadRequest, Subscription};

/// What a coordinator needs of its partition. [`Partition`] is the one implementation besides that of the tests.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Keeps a waiter registered.
    type Subscription: Send;

    /// Topic and index, for the process's own log.
    fn name(&self) -> String;
    /// The epoch under which this broker leads the partition, if it does.
    fn leader_epoch(&self) -> Option<LeaderEpoch>;
    /// Whether no other broker can lead in our place, of which this one has not heard yet (trap 15).
    fn is_serving(&self) -> bool;
    fn log_start_offset(&self) -> Offset;
    fn log_end_offset(&self) -> Offset;
    fn high_watermark(&self) -> Offset;
    /// Whole batches below the high watermark from `offset` on; the first may begin below it. What is damaged is passed over, once
    /// nobody is waited for any more who may have it. Blocks on the disk.
    fn read(&self, offset: Offset, max_bytes: usize) -> Result<Bytes, ErrorCode>;
    /// Appends one batch under this epoch and no other, and returns its last offset.
    fn append(self: &Arc<Self>, batch: &Bytes, leader_epoch: LeaderEpoch) -> Result<Offset, ErrorCode>;
    /// Has `waiter` woken whenever the high watermark or the leadership changes.
    fn subscribe(self: &Arc<Self>, waiter: &Arc<Notify>) -> Self::Subscription;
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
            match Self::read(self, &request) {
                // It will not get better, and the groups whose offsets can be read need a coordinator.
                Err(ErrorCode::CorruptMessage) if self.is_damage_final() => {
                    let (from, to) = (request.offset, self.end_of_damage(request.offset)?);
                    tracing::error!(partition = %Self::name(self), %from, %to, "a coordinator does without what is damaged");
                    request.offset = to;
                }
                read => return read.map(|result| result.records),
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
}
