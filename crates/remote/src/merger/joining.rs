//! Joins adjacent segments into one that serves the same records.

use std::collections::BTreeSet;

use bytes::Bytes;
use vltava_protocol::batch::batches;
use vltava_storage::AbortedTransaction;
use vltava_types::Offset;

use crate::manifest::Manifest;
use crate::uploader::{BLOCK_BYTES, Upload};

#[derive(Default)]
pub struct Joiner {
    manifest: Manifest,
    blocks: Vec<Bytes>,
    open_block: Vec<u8>,
    /// In the order of their markers.
    aborted: Vec<AbortedTransaction>,
    has_parts: bool,
}

impl Joiner {
    /// The part must begin where the previous one ended.
    pub fn add(&mut self, Upload { manifest: part, blocks }: Upload) {
        let base = Offset(part.base_offset);
        let aborted = part.aborted.iter().copied().map(Into::into).collect();
        if std::mem::replace(&mut self.has_parts, true) {
            self.add_aborted(base, aborted);
        } else {
            (self.manifest.base_offset, self.aborted) = (part.base_offset, aborted);
        }
        self.manifest.uploaded_at = self.manifest.uploaded_at.max(part.uploaded_at);
        for (epoch, start) in part.leader_epochs {
            if self.manifest.leader_epochs.last().is_none_or(|(last, _)| *last < epoch) {
                self.manifest.leader_epochs.push((epoch, start));
            }
        }
        let ends = part.aborted.iter().copied().map(AbortedTransaction::from);
        let ends = BTreeSet::from_iter(ends.map(|entry| (entry.last_offset, entry.producer_id.0)));
        for block in &blocks {
            // A restored segment may begin with batches that its predecessor has.
            for batch in batches(block).map_while(Result::ok).filter(|batch| base < batch.header.next_offset()) {
                if BLOCK_BYTES < self.open_block.len() + batch.bytes.len() {
                    self.close_block();
                }
                self.open_block.extend_from_slice(batch.bytes);
                // An entry that ends without its marker ends at the seam of an earlier merge.
                let header = batch.header;
                let last = batch.header.last_offset();
                let mut ended = ends.range((last, i64::MIN)..=(last, i64::MAX));
                if ended.any(|(_, producer_id)| !header.is_control() || *producer_id != header.producer_id.0) {
                    self.close_block();
                }
            }
        }
    }

    pub fn finish(mut self) -> Upload {
        self.close_block();
        self.manifest.aborted = self.aborted.into_iter().map(Into::into).collect();
        Upload { manifest: self.manifest, blocks: self.blocks }
    }

    /// After an unclean election or a restore, the two sides may disagree about a transaction that spans the seam. Each
    /// then keeps its own outcome: its entries end at the seam, and so does the block, which no response exceeds.
    fn add_aborted(&mut self, seam: Offset, mut later: Vec<AbortedTransaction>) {
        let spans = |entry: &AbortedTransaction| entry.first_offset < seam && seam <= entry.last_offset;
        let spanning = |entries: &[AbortedTransaction]| {
            BTreeSet::from_iter(entries.iter().filter(|it| spans(it)).map(|it| (it.producer_id.0, it.last_offset)))
        };
        later.retain(|entry| seam <= entry.last_offset);
        if spanning(&self.aborted) == spanning(&later) {
            later.retain(|entry| !spans(entry));
        } else {
            self.close_block();
            for entry in &mut self.aborted {
                entry.last_offset = entry.last_offset.min(seam.plus(-1));
                entry.last_stable_offset = entry.last_stable_offset.min(seam);
            }
            for entry in &mut later {
                entry.first_offset = entry.first_offset.max(seam);
            }
        }
        self.aborted.extend(later);
        self.aborted.sort_by_key(|entry| entry.last_offset);
    }

    fn close_block(&mut self) {
        if !self.open_block.is_empty() {
            let block = Bytes::copy_from_slice(&self.open_block);
            self.open_block.clear();
            self.manifest.add_block(&block);
            self.blocks.push(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use vltava_protocol::batch::{BatchBuilder, ControlKind};
    use vltava_types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::*;

    /// One batch for each offset. The transactions are pairs of first and marker offsets.
    fn part(base_offset: i64, offsets: Range<i64>, epoch: i32, aborted: &[(i64, i64)]) -> Upload {
        let block = Bytes::from_iter(offsets.flat_map(|offset| {
            let mut builder = BatchBuilder::new().base_offset(Offset(offset));
            if let Some((first, _)) = aborted.iter().find(|(_, last)| *last == offset) {
                builder =
                    builder.producer(ProducerId(*first), ProducerEpoch(0), Sequence::NONE).transactional().control();
                builder.append_control(TimestampMs(offset), ControlKind::Abort, &[]);
            } else {
                builder.append(TimestampMs(offset), None, None, &[]);
            }
            builder.build()
        }));
        let aborted = aborted.iter().map(|&(first, last)| AbortedTransaction {
            producer_id: ProducerId(first),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(0),
        });
        let leader_epochs = vec![(epoch, base_offset)];
        let aborted = aborted.map(Into::into).collect();
        let mut manifest = Manifest { base_offset, leader_epochs, aborted, ..Manifest::default() };
        manifest.add_block(&block);
        Upload { manifest, blocks: vec![block] }
    }

    fn join(parts: impl IntoIterator<Item = Upload>) -> Upload {
        let mut joiner = Joiner::default();
        parts.into_iter().for_each(|part| joiner.add(part));
        joiner.finish()
    }

    #[test]
    fn each_batch_epoch_and_transaction_appears_once() {
        let joined =
            join([part(0, 0..4, 1, &[(2, 7)]), part(4, 3..6, 1, &[(4, 5), (2, 7)]), part(6, 6..9, 3, &[(2, 7)])]);
        let whole = part(0, 0..9, 1, &[(4, 5), (2, 7)]);
        assert_eq!(joined.blocks, whole.blocks);
        assert_eq!(joined.manifest, Manifest { leader_epochs: vec![(1, 0), (3, 6)], ..whole.manifest });
    }

    #[test]
    fn a_transaction_that_only_one_side_aborted_ends_at_the_seam() {
        let manifest = join([part(0, 0..4, 1, &[(2, 7)]), part(4, 4..9, 2, &[(1, 8)])]).manifest;
        assert_eq!(Vec::from_iter(manifest.blocks.iter().map(|block| block.end_offset)), [4, 9]);
        let producers = |start, end| {
            Vec::from_iter(manifest.aborted_within(Offset(start)..Offset(end)).iter().map(|it| it.producer_id.0))
        };
        assert_eq!([producers(0, 4), producers(4, 9)], [[2], [1]]);
    }

    #[test]
    fn a_later_merge_keeps_that_seam() {
        let merged = join([part(0, 0..4, 1, &[(2, 7)]), part(4, 4..9, 2, &[])]);
        let manifest = join([merged, part(9, 9..12, 2, &[])]).manifest;
        assert_eq!(Vec::from_iter(manifest.blocks.iter().map(|block| block.end_offset)), [4, 12]);
    }
}
