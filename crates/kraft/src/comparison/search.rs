//! Finds the last committed record of some keys in one replica's batches.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use vltava_protocol::batch::{self, BatchHeader, ControlKind};
use vltava_replication::EpochCache;
use vltava_types::{Offset, ProducerId};

use super::containing;
use crate::internal_logs::MAX_BATCH_BYTES;

/// A search follows no more keys at a time. They take about 50 MB.
pub const MAX_KEYS: usize = if cfg!(test) { 3 } else { 900_000 };

/// The beginning of a key's SHA-256.
pub type KeyHash = u64;

/// Has either `offsets` or `keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Asks for the keys whose last record is at these offsets, which are in order. The result may have other keys too.
    pub offsets: Vec<Range<Offset>>,
    /// Asks for the last records of these keys.
    pub keys: Vec<KeyHash>,
    /// The log counts only as far as it agrees with these.
    pub epochs: EpochCache,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub last: HashMap<KeyHash, LastRecord>,
    /// From here on, the query's offsets had too many keys, and need another search.
    pub resume_at: Option<Offset>,
    /// Of the batches that were read. For keys, that is all of them.
    pub end_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastRecord {
    pub offset: Offset,
    pub is_tombstone: bool,
}

#[derive(Debug)]
pub struct Search {
    query: Query,
    /// `None` until the key has a committed record.
    last: HashMap<KeyHash, Option<LastRecord>>,
    open_transactions: HashMap<ProducerId, HashMap<KeyHash, LastRecord>>,
    resume_at: Option<Offset>,
    end_offset: Offset,
}

impl Search {
    #[must_use]
    pub fn new(query: Query) -> Self {
        let last = query.keys.iter().map(|key| (*key, None)).collect();
        Self { query, last, open_transactions: HashMap::new(), resume_at: None, end_offset: Offset(0) }
    }

    /// No batch that ends before this offset is needed.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.query.offsets.first().map_or(Offset(0), |range| range.start)
    }

    /// Takes the next batch, whose CRC is valid. Breaks if no further one is needed.
    pub fn batch(&mut self, header: &BatchHeader, bytes: &Bytes) -> ControlFlow<()> {
        let epoch_end = self.query.epochs.end_offset_for(header.partition_leader_epoch, Offset(i64::MAX));
        let has_diverged = epoch_end.is_some_and(|end| end.end_offset <= header.base_offset);
        let is_beyond = self.query.offsets.last().is_none_or(|range| range.end <= header.base_offset);
        if has_diverged || (self.last.is_empty() && (is_beyond || self.resume_at.is_some())) {
            return ControlFlow::Break(());
        }
        self.end_offset = header.next_offset();
        for record in batch::records(bytes, MAX_BATCH_BYTES).into_iter().flatten().map_while(Result::ok) {
            let Some(key) = record.key else { continue };
            if header.is_control() {
                self.end_transaction(header.producer_id, ControlKind::from_key(&key));
                continue;
            }
            let (key, record) =
                (hash(&key), LastRecord { offset: record.offset, is_tombstone: record.value.is_none() });
            if !self.follows(key, record.offset) {
                continue;
            }
            if header.is_transactional() {
                self.open_transactions.entry(header.producer_id).or_default().insert(key, record);
            } else {
                self.commit(key, record);
            }
        }
        ControlFlow::Continue(())
    }

    #[must_use]
    pub fn finish(self) -> Found {
        let last = self.last.into_iter().filter_map(|(key, record)| Some((key, record?))).collect();
        Found { last, resume_at: self.resume_at, end_offset: self.end_offset }
    }

    /// Begins to follow a key that has a record at the query's offsets.
    fn follows(&mut self, key: KeyHash, offset: Offset) -> bool {
        if self.is_wanted(offset) && !self.last.contains_key(&key) {
            if self.last.len() < MAX_KEYS {
                self.last.insert(key, None);
            } else {
                self.resume_at = Some(offset);
            }
        }
        self.last.contains_key(&key)
    }

    fn is_wanted(&self, offset: Offset) -> bool {
        self.resume_at.is_none_or(|end| offset < end) && containing(&self.query.offsets, offset).is_some()
    }

    fn end_transaction(&mut self, producer_id: ProducerId, marker: Option<ControlKind>) {
        let records = self.open_transactions.remove(&producer_id).filter(|_| marker == Some(ControlKind::Commit));
        records.into_iter().flatten().for_each(|(key, record)| self.commit(key, record));
    }

    fn commit(&mut self, key: KeyHash, record: LastRecord) {
        if self.query.keys.is_empty() && !self.is_wanted(record.offset) {
            // A later record of the key may have been written before this one's transaction ended.
            let is_last = self.last.get(&key).is_some_and(|last| *last < Some(record));
            if is_last && !self.open_transactions.values().any(|records| records.get(&key) > Some(&record)) {
                self.last.remove(&key);
            }
        } else if let Some(last) = self.last.get_mut(&key) {
            *last = Some(record).max(*last);
        }
    }
}

fn hash(key: &[u8]) -> KeyHash {
    KeyHash::from_be_bytes(*digest(&SHA256, key).as_ref().first_chunk().expect("a SHA-256 has 32 bytes"))
}
