//! Finds the transactions that are decided on the source but have no marker there. Owns no file, socket or clock.
//!
//! A tiered partition continues at the end of its last upload after an unclean election, or after a restore by Vltava
//! 0.1.2. That can lie within a transaction, and then only the source's index says how it ended. A copy of its batches
//! would stay open forever, and no offset is free for a marker.
//!
//! So a transaction in the source's remote log is appended only once its marker has been seen. If it has none, its
//! batches are stored outside any transaction if it committed, and without their records if it aborted.
//!
//! The search never goes back. Only what it has to hold back is fetched again.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::BytesMut;
use vltava_protocol::batch::{Attributes, BatchHeader, HEADER_SIZE, TimestampType, stamp};
use vltava_protocol::compression::Compression;
use vltava_types::{Offset, ProducerId};

use crate::batches::{self, Batch};

const TRANSACTIONAL: Attributes = Attributes::new(Compression::None, TimestampType::CreateTime, true, false);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lookahead {
    /// The source's first local offset. Restored records are below it.
    remote_end: Offset,
    /// A later high watermark. Every transaction that begins below `remote_end` has ended below it.
    search_end: Offset,
    /// The batches below this offset have been searched.
    next_offset: Offset,
    /// The first offset of each transaction whose marker has not been seen.
    open: BTreeMap<ProducerId, Offset>,
    /// The first offset of each transaction without a marker, and whether it was aborted.
    unmarked: BTreeMap<ProducerId, (Offset, bool)>,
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

    /// Where the search continues, while nothing can be appended.
    pub fn search_offset(&self) -> Option<Offset> {
        self.blocked_by.map(|_| self.next_offset)
    }

    /// A transaction without a marker, whose outcome [`Lookahead::decide`] needs.
    pub fn undecided(&self) -> Option<(ProducerId, Offset)> {
        let first = self.open.iter().min_by_key(|(_, offset)| **offset).map(|(producer, offset)| (*producer, *offset));
        first.filter(|_| self.search_end <= self.next_offset)
    }

    pub fn decide(&mut self, producer: ProducerId, is_aborted: bool) {
        self.unmarked.extend(self.open.remove(&producer).map(|first| (producer, (first, is_aborted))));
        self.unblock();
    }

    /// Begins again if the source has deleted the beginning of a transaction that is being searched.
    pub fn on_log_start(&mut self, log_start_offset: Offset) {
        if self.open.values().any(|first| *first < log_start_offset) {
            (self.next_offset, self.open, self.blocked_by) = Default::default();
        }
    }

    /// Takes the source's batches from the end of the copy or from [`Lookahead::search_offset`].
    pub fn search(&mut self, batches: &[Batch]) {
        for Batch { header, .. } in batches {
            if header.base_offset < self.next_offset {
                continue;
            }
            self.next_offset = header.next_offset();
            if header.is_control() {
                self.open.remove(&header.producer_id);
            } else if self.may_lack_marker(header) && !self.unmarked.contains_key(&header.producer_id) {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
        }
        self.unblock();
    }

    /// Takes the batches that follow the copy, and returns how many of them may be appended.
    pub fn admit(&mut self, new: &[Batch]) -> usize {
        self.search(new);
        let Some(limit) = self.open.values().min().copied() else { return new.len() };
        let count = new.partition_point(|batch| batch.header.base_offset < limit);
        self.blocked_by = (count == 0 && !new.is_empty()).then_some(limit);
        count
    }

    /// The batch as it is stored here.
    pub fn settle(&self, batch: &Batch) -> Batch {
        let header = &batch.header;
        let unmarked = self.unmarked.get(&header.producer_id);
        match unmarked.filter(|(first, _)| *first <= header.base_offset && self.may_lack_marker(header)) {
            Some((_, true)) => batches::placeholder(header.base_offset, header.last_offset_delta),
            Some((_, false)) => without_transaction(batch),
            None => Batch { header: *header, bytes: batch.bytes.clone() },
        }
    }

    fn may_lack_marker(&self, header: &BatchHeader) -> bool {
        let has_records = header.record_count > 0 && !header.is_control();
        header.is_transactional() && has_records && header.base_offset < self.remote_end
    }

    fn unblock(&mut self) {
        self.blocked_by = self.blocked_by.filter(|first| self.open.values().any(|open| open == first));
    }
}

pub fn without_transaction(batch: &Batch) -> Batch {
    let attributes = Attributes(batch.header.attributes.0 & !TRANSACTIONAL.0);
    let mut bytes = BytesMut::from(&batch.bytes[..]);
    bytes[..HEADER_SIZE].copy_from_slice(&BatchHeader { attributes, ..batch.header }.to_bytes());
    stamp::set_crc(&mut bytes);
    Batch { header: BatchHeader::parse(&bytes).expect("only a flag has changed"), bytes: bytes.freeze() }
}
