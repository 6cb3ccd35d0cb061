//! The description that is stored beside each uploaded segment: its index, checksums, epochs and aborted transactions.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vltava_metadata::remote::{Epochs, RemoteSegment, SegmentId};
use vltava_protocol::batch::batches;
use vltava_storage::AbortedTransaction;
use vltava_types::{LeaderEpoch, Offset, ProducerId, TimestampMs};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    pub base_offset: i64,
    pub uploaded_at: i64,
    /// In the order of the object, without gaps.
    pub blocks: Vec<Block>,
    /// Each leader epoch with its start offset.
    pub leader_epochs: Vec<(i32, i64)>,
    /// Every aborted transaction with records here, wherever its marker is. In the order of the markers.
    pub aborted: Vec<Aborted>,
}

/// Whole batches that are downloaded, checked and cached together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Block {
    pub position: u64,
    pub size: u32,
    pub end_offset: i64,
    pub max_timestamp: i64,
    /// Unlike the batches' own checksums, this covers their offsets and epochs too.
    pub crc32c: u32,
}

/// The fields of Kafka's transaction index: producer id, first offset, marker's offset, last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted(i64, i64, i64, i64);

impl Manifest {
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        Offset(self.blocks.last().map_or(self.base_offset, |last| last.end_offset))
    }

    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |last| last.range().end)
    }

    pub(crate) fn add_block(&mut self, bytes: &Bytes) {
        let mut block = Block {
            position: self.size_bytes(),
            size: u32::try_from(bytes.len()).expect("a block is smaller than a local segment"),
            end_offset: self.end_offset().value(),
            max_timestamp: -1,
            crc32c: crc32c::crc32c(bytes),
        };
        for batch in batches(bytes).map_while(Result::ok) {
            block.end_offset = batch.header.next_offset().value();
            block.max_timestamp = block.max_timestamp.max(batch.header.max_timestamp.value());
        }
        self.blocks.push(block);
    }

    /// The entry for the metadata image.
    pub(crate) fn segment(&self, leader_epoch: LeaderEpoch, nonce: u32) -> RemoteSegment {
        RemoteSegment {
            id: SegmentId { base_offset: Offset(self.base_offset), end_offset: self.end_offset(), leader_epoch, nonce },
            size_bytes: self.size_bytes(),
            max_timestamp: TimestampMs(self.blocks.iter().map(|block| block.max_timestamp).max().unwrap_or(-1)),
            uploaded_at: TimestampMs(self.uploaded_at),
        }
    }

    pub(crate) fn epochs(&self) -> Epochs {
        self.leader_epochs.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))).collect()
    }

    /// The block with the first batch that ends above `offset`, and all later ones.
    pub(crate) fn blocks_from(&self, offset: Offset) -> &[Block] {
        &self.blocks[self.blocks.partition_point(|block| block.end_offset <= offset.value())..]
    }

    pub(crate) fn aborted_within(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let first = self.aborted.partition_point(|entry| AbortedTransaction::from(*entry).last_offset < offsets.start);
        let mut found = vec![];
        for entry in self.aborted[first..].iter().copied().map(AbortedTransaction::from) {
            if entry.first_offset < offsets.end {
                found.push(entry);
            }
            if offsets.end <= entry.last_stable_offset {
                break;
            }
        }
        found
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.blocks[..]) + size_of_val(&self.leader_epochs[..]) + size_of_val(&self.aborted[..])
    }
}

impl Block {
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.size.into())
    }

    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.size as usize && crc32c::crc32c(bytes) == self.crc32c
    }
}

impl From<AbortedTransaction> for Aborted {
    fn from(entry: AbortedTransaction) -> Self {
        Self(entry.producer_id.0, entry.first_offset.0, entry.last_offset.0, entry.last_stable_offset.0)
    }
}

impl From<Aborted> for AbortedTransaction {
    fn from(Aborted(producer_id, first, last, stable): Aborted) -> Self {
        Self {
            producer_id: ProducerId(producer_id),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(stable),
        }
    }
}

#[cfg(test)]
mod tests;
