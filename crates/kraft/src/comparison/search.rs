//! Finds the last committed record of some keys, and the markers of transactions, in one replica's batches.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use vltava_protocol::batch::{self, BatchHeader, ControlKind, Record};
use vltava_replication::EpochCache;
use vltava_types::{Offset, ProducerId};

use super::containing;
use crate::LogEnd;
use crate::internal_logs::MAX_BATCH_BYTES;

/// A search follows no more keys and markers at a time. They take about 50 MB.
pub const MAX_KEYS: usize = if cfg!(test) { 3 } else { 900_000 };

/// The beginning of a key's SHA-256.
pub type KeyHash = u64;

/// Has either `offsets`, or `keys` and `markers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Asks for the markers and the keys' last records at these offsets, which are in order. Other keys may be found too.
    pub offsets: Vec<Range<Offset>>,
    /// Asks for the last records of these keys.
    pub keys: Vec<KeyHash>,
    /// Asks which of these the log lacks, although it has records of their transactions. They are in order.
    pub markers: Vec<Marker>,
    /// A batch is ignored if its epoch had ended by these.
    pub epochs: EpochCache,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub last: HashMap<KeyHash, LastRecord>,
    pub markers: Vec<Marker>,
    /// From here on, the query's offsets had too many keys, and need another search.
    pub resume_at: Option<Offset>,
    /// Of the batches that were read. For keys, that is all of them.
    pub end: LogEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastRecord {
    pub offset: Offset,
    pub is_tombstone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub offset: Offset,
    pub producer_id: ProducerId,
}

#[derive(Debug)]
pub struct Search {
    query: Query,
    /// `None` until the key has a committed record.
    last: HashMap<KeyHash, Option<LastRecord>>,
    /// Each with its records of the keys in `last`.
    open_transactions: HashMap<ProducerId, HashMap<KeyHash, LastRecord>>,
    /// How many of the query's markers are before the last batch.
    passed_markers: usize,
    has_diverged: bool,
    /// Without `last`.
    found: Found,
}

impl Search {
    #[must_use]
    pub fn new(query: Query) -> Self {
        let last = query.keys.iter().map(|key| (*key, None)).collect();
        Self {
            query,
            last,
            open_transactions: HashMap::new(),
            passed_markers: 0,
            has_diverged: false,
            found: Found::default(),
        }
    }

    /// No batch that ends before this offset is needed.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.query.offsets.first().map_or(Offset(0), |range| range.start)
    }

    /// Takes the next batch, whose CRC is valid. Breaks if no further one is needed.
    pub fn batch(&mut self, header: &BatchHeader, bytes: &Bytes) -> ControlFlow<()> {
        let epoch = header.partition_leader_epoch;
        self.found.end = LogEnd { epoch: epoch.0, offset: header.next_offset().value() };
        let wanted_end = self.found.resume_at.or(self.query.offsets.last().map(|range| range.end));
        if self.last.is_empty() && wanted_end.is_some_and(|end| end <= header.base_offset) {
            return ControlFlow::Break(());
        }
        let epoch_end = self.query.epochs.end_offset_for(epoch, Offset(i64::MAX));
        self.has_diverged |= epoch_end.is_some_and(|end| end.end_offset <= header.base_offset);
        if self.has_diverged {
            return ControlFlow::Continue(());
        }
        self.pass_markers_below(header.base_offset);
        let mut records = batch::records(bytes, MAX_BATCH_BYTES).into_iter().flatten().map_while(Result::ok);
        if header.is_control() {
            self.end_transaction(header, records.next().and_then(|record| ControlKind::from_key(&record.key?)));
            return ControlFlow::Continue(());
        }
        for Record { offset, key, value, .. } in records {
            let followed = key.map(|key| hash(&key)).filter(|key| self.follows(*key, offset));
            let followed = followed.map(|key| (key, LastRecord { offset, is_tombstone: value.is_none() }));
            if header.is_transactional() {
                self.open_transactions.entry(header.producer_id).or_default().extend(followed);
            } else if let Some((key, record)) = followed {
                self.commit(key, record);
            }
        }
        ControlFlow::Continue(())
    }

    /// `last_segment` is a base offset. That segment may have no batch.
    #[must_use]
    pub fn finish(mut self, last_segment: Offset) -> Found {
        if !self.has_diverged {
            self.pass_markers_below(last_segment);
        }
        let last = self.last.into_iter().filter_map(|(key, record)| Some((key, record?))).collect();
        Found { last, ..self.found }
    }

    /// A marker that the log has is passed only after it has ended its transaction.
    fn pass_markers_below(&mut self, offset: Offset) {
        while let Some(marker) = self.query.markers.get(self.passed_markers).filter(|marker| marker.offset < offset) {
            self.found.markers.extend(self.open_transactions.remove(&marker.producer_id).map(|_| *marker));
            self.passed_markers += 1;
        }
    }

    /// Begins to follow a key that has a record at the query's offsets.
    fn follows(&mut self, key: KeyHash, offset: Offset) -> bool {
        if !self.last.contains_key(&key) && self.admits(offset) {
            self.last.insert(key, None);
        }
        self.last.contains_key(&key)
    }

    /// Whether the offset is wanted, and there is room for one more key or marker.
    fn admits(&mut self, offset: Offset) -> bool {
        if self.is_wanted(offset) && self.last.len() + self.found.markers.len() >= MAX_KEYS {
            self.found.resume_at = Some(offset);
        }
        self.is_wanted(offset)
    }

    fn is_wanted(&self, offset: Offset) -> bool {
        self.found.resume_at.is_none_or(|end| offset < end) && containing(&self.query.offsets, offset).is_some()
    }

    fn end_transaction(&mut self, header: &BatchHeader, kind: Option<ControlKind>) {
        let (offset, producer_id) = (header.base_offset, header.producer_id);
        let records = self.open_transactions.remove(&producer_id).filter(|_| kind == Some(ControlKind::Commit));
        records.into_iter().flatten().for_each(|(key, record)| self.commit(key, record));
        if self.admits(offset) {
            self.found.markers.push(Marker { offset, producer_id });
        }
    }

    fn commit(&mut self, key: KeyHash, record: LastRecord) {
        let Some(last) = self.last.get(&key).map(|last| Some(record).max(*last)) else { return };
        let is_overwritten = !self.query.offsets.is_empty() && last.is_some_and(|last| !self.is_wanted(last.offset));
        if is_overwritten && !self.open_transactions.values().any(|records| records.contains_key(&key)) {
            self.last.remove(&key);
        } else {
            self.last.insert(key, last);
        }
    }
}

fn hash(key: &[u8]) -> KeyHash {
    KeyHash::from_be_bytes(*digest(&SHA256, key).as_ref().first_chunk().expect("a SHA-256 has 32 bytes"))
}
