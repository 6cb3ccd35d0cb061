//! Empty batches for the gaps that Apache Kafka's cleaner leaves where ours keeps one. Performs no I/O.

use std::ops::Range;

use bytes::Bytes;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, empty_batch};
use vltava_replication::EpochCache;
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

pub(crate) fn empty_batch_at(offset: Offset, epoch: LeaderEpoch) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
    batch.append(TimestampMs::NONE, None, None, &[]);
    empty_batch(&BatchHeader::parse(&batch.build()).expect("the builder makes a valid batch"))
}

/// One for each epoch that ends in the gap. Without it, a replica that copies the log would end that epoch too early.
pub(super) fn last_batches_of_epochs(epochs: &EpochCache, gap: Range<Offset>) -> impl Iterator<Item = Bytes> {
    let entries = if gap.is_empty() { &[] } else { epochs.entries() };
    let first = entries.partition_point(|entry| entry.start_offset <= gap.start).saturating_sub(1);
    let ending = entries[first..].windows(2).take_while(move |pair| pair[1].start_offset <= gap.end);
    ending.map(|pair| empty_batch_at(pair[1].start_offset.plus(-1), pair[0].epoch))
}
