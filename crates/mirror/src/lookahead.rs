//! Finds the transactions that are decided on the source but have no marker there. Owns no file, socket or clock.
//!
//! A tiered partition continues at the end of its last upload after an unclean election, or after a restore by Vltava
//! 0.1.2. That can lie within a transaction, and then only the source's index says how it ended. A copy of its batches
//! would stay open forever, and no offset is free for a marker.
//!
//! So a transaction in the source's remote log is appended only once its marker has been seen. If it has none, its
//! batches are stored outside any transaction if it committed, and without their records if it aborted.
//!
//! A marker counts only in the leader epoch of its batches. In a later one, it may end the producer's next transaction.
//!
//! The search never goes back. Only what it has to hold back is fetched again.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::BytesMut;
use vltava_protocol::batch::{
    self, Attributes, BatchHeader, ControlKind, HEADER_SIZE, MAX_DECOMPRESSED_BYTES, TimestampType, stamp,
};
use vltava_protocol::compression::Compression;
use vltava_types::{LeaderEpoch, Offset, ProducerId};

use crate::batches::{self, Batch};
use crate::cursor::Divergence;

const TRANSACTIONAL: Attributes = Attributes::new(Compression::None, TimestampType::CreateTime, true, false);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lookahead {
    /// The source's. Another leader may have lost a marker that the search has seen.
    pub leader_epoch: i32,
    /// The source's first local offset. Restored records are below it.
    remote_end: Offset,
    /// A later high watermark. Every transaction that begins below `remote_end` has ended below it.
    search_end: Offset,
    /// The batches below this offset have been searched.
    next_offset: Offset,
    /// The first offset and the leader epoch of each transaction whose marker has not been seen.
    open: BTreeMap<ProducerId, (Offset, LeaderEpoch)>,
    /// The transactions without a marker, by their first offset, and the offsets below which they end.
    unmarked: BTreeMap<(ProducerId, Offset), Offset>,
    /// The first offset of each transaction that is already open here. Only a marker can end it.
    copied: BTreeMap<ProducerId, Offset>,
    /// Whether the source's index lists these transactions as aborted.
    outcomes: BTreeMap<(ProducerId, Offset), bool>,
    /// The transaction at this offset holds back the next batch.
    blocked_by: Option<Offset>,
}

impl Lookahead {
    /// `source` has the log start offset and the high watermark, as read after the first local offset.
    pub fn new(local_start: Offset, source: &Range<Offset>) -> Self {
        // Without a remote log, a batch that spans the log start offset may belong to an open transaction.
        let remote_end = if source.start < local_start { local_start } else { Offset(0) };
        Self { remote_end, search_end: source.end, ..Self::default() }
    }

    /// Takes the source's producer and the first offset of each transaction that is open in the copy.
    pub fn continuing(self, leader_epoch: i32, open: impl Iterator<Item = (ProducerId, Offset)>) -> Self {
        let copied = open.filter(|(_, first)| *first < self.remote_end).collect();
        Self { leader_epoch, copied, ..self }
    }

    /// Where the search continues, while nothing can be appended.
    pub fn search_offset(&self) -> Option<Offset> {
        self.blocked_by.map(|_| self.next_offset)
    }

    /// The first transaction whose outcome [`Lookahead::decide`] needs.
    pub fn undecided(&self) -> Option<(ProducerId, Offset)> {
        let all = self.copied.iter().map(|(producer, first)| (*producer, *first)).chain(self.unmarked.keys().copied());
        all.filter(|transaction| !self.outcomes.contains_key(transaction)).min_by_key(|(_, first)| *first)
    }

    pub fn decide(&mut self, transaction: (ProducerId, Offset), is_aborted: bool) {
        self.outcomes.insert(transaction, is_aborted);
    }

    /// Whether the source has deleted the beginning of a transaction that is being searched.
    pub fn is_overtaken(&self, log_start_offset: Offset) -> bool {
        let mut firsts = self.open.values().map(|(first, _)| *first).chain(self.undecided().map(|(_, first)| first));
        firsts.any(|first| first < log_start_offset)
    }

    /// Takes the source's batches from the end of the copy or from [`Lookahead::search_offset`].
    pub fn search(&mut self, batches: &[Batch]) -> Result<(), Divergence> {
        for batch in batches {
            let header = &batch.header;
            let producer = batch.header.producer_id;
            if header.base_offset < self.next_offset {
                continue;
            }
            self.next_offset = header.next_offset();
            if let Some(&(first, epoch)) = self.open.get(&producer)
                && epoch != header.partition_leader_epoch
            {
                self.open.remove(&producer);
                self.unmarked.insert((producer, first), header.base_offset);
            }
            if header.is_control() {
                self.open.remove(&producer);
                if let Some(first) = self.copied.remove(&producer)
                    && self.outcomes.get(&(producer, first)) != Some(&is_abort(batch))
                {
                    return Err(Divergence::LostMarker(first));
                }
            } else if self.may_lack_marker(header) && !self.copied.contains_key(&producer) {
                self.open.entry(producer).or_insert((header.base_offset, header.partition_leader_epoch));
            }
        }
        if self.search_end <= self.next_offset {
            for (producer, (first, _)) in std::mem::take(&mut self.open) {
                self.unmarked.insert((producer, first), self.remote_end);
            }
        }
        self.block_on(self.blocked_by);
        Ok(())
    }

    /// Takes the batches that follow the copy, and returns how many of them may be appended.
    pub fn admit(&mut self, new: &[Batch]) -> Result<usize, Divergence> {
        if self.undecided().is_some() {
            return Ok(0);
        }
        self.search(new)?;
        let firsts = self.open.values().map(|(first, _)| *first).chain(self.undecided().map(|(_, first)| first));
        let Some(limit) = firsts.min() else { return Ok(new.len()) };
        let count = new.partition_point(|batch| batch.header.base_offset < limit);
        self.block_on((count == 0 && !new.is_empty()).then_some(limit));
        Ok(count)
    }

    /// The batch as it is stored here.
    pub fn settle(&self, batch: &Batch) -> Batch {
        let header = &batch.header;
        let producer = batch.header.producer_id;
        let last = self.unmarked.range(..=(producer, header.base_offset)).next_back();
        let own = last.filter(|(transaction, end)| transaction.0 == producer && header.base_offset < **end);
        match own.and_then(|(transaction, _)| self.outcomes.get(transaction)).filter(|_| self.may_lack_marker(header)) {
            Some(true) => batches::placeholder(header.base_offset, header.last_offset_delta),
            Some(false) => without_transaction(batch),
            None => Batch { header: *header, bytes: batch.bytes.clone() },
        }
    }

    fn may_lack_marker(&self, header: &BatchHeader) -> bool {
        let has_records = header.record_count > 0 && !header.is_control();
        header.is_transactional() && has_records && header.base_offset < self.remote_end
    }

    /// Only an open transaction needs a search.
    fn block_on(&mut self, first: Option<Offset>) {
        self.blocked_by = first.filter(|first| self.open.values().any(|(open, _)| open == first));
    }
}

fn is_abort(marker: &Batch) -> bool {
    let Ok(records) = batch::records(&marker.bytes, MAX_DECOMPRESSED_BYTES) else { return false };
    let mut keys = records.filter_map(|record| record.ok()?.key);
    keys.any(|key| ControlKind::from_key(&key) == Some(ControlKind::Abort))
}

pub fn without_transaction(batch: &Batch) -> Batch {
    let attributes = Attributes(batch.header.attributes.0 & !TRANSACTIONAL.0);
    let mut bytes = BytesMut::from(&batch.bytes[..]);
    bytes[..HEADER_SIZE].copy_from_slice(&BatchHeader { attributes, ..batch.header }.to_bytes());
    stamp::set_crc(&mut bytes);
    Batch { header: BatchHeader::parse(&bytes).expect("only a flag has changed"), bytes: bytes.freeze() }
}
