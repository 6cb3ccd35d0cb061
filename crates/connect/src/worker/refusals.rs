//! The broker refusals that a source task remembers across restarts, so that it does not repeat them.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use vltava_client::ProducerRecord;

#[derive(Default)]
pub(super) struct Refusals {
    /// The causes by the hash of the record, for records that aborted a transaction with others in it.
    causes: HashMap<u64, String>,
    /// The hashes of the records that the open transaction has skipped.
    skipped: Vec<u64>,
    /// After a refusal that named no record, the number of upcoming records to check. Each of them with at least
    /// `suspect_bytes` is sent alone.
    suspects: usize,
    suspect_bytes: usize,
}

/// The task must read again from its committed offsets. It restarts at once, and does not count as failed.
#[derive(Debug, thiserror::Error)]
#[error("a refused record aborted the transaction")]
pub(super) struct Replay;

impl Refusals {
    /// Each refused record costs a replay of its transaction.
    const MAX_RECORDS: usize = 1000;

    pub(super) fn suspect(&mut self, records: usize, min_bytes: usize) {
        self.suspect_bytes = if self.suspects > 0 { self.suspect_bytes.min(min_bytes) } else { min_bytes };
        self.suspects = self.suspects.max(records);
    }

    /// Call it once for each record.
    pub(super) fn is_suspect(&mut self, record: &ProducerRecord) -> bool {
        let Some(rest) = self.suspects.checked_sub(1) else { return false };
        self.suspects = rest;
        super::accepted::size(record) >= self.suspect_bytes
    }

    /// Returns false if there are too many.
    pub(super) fn insert(&mut self, record: &ProducerRecord, cause: String) -> bool {
        self.skipped.clear();
        self.causes.insert(hash(record), cause);
        self.causes.len() <= Self::MAX_RECORDS
    }

    /// Why the record was refused before, if it was.
    pub(super) fn recall(&mut self, record: &ProducerRecord) -> Option<String> {
        let hash = (!self.causes.is_empty()).then(|| hash(record))?;
        let cause = self.causes.get(&hash)?.clone();
        if !self.skipped.contains(&hash) {
            self.skipped.push(hash);
        }
        Some(cause)
    }

    pub(super) fn on_commit(&mut self) {
        self.skipped.drain(..).for_each(|hash| _ = self.causes.remove(&hash));
    }
}

fn hash(record: &ProducerRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    let timestamp = record.timestamp.map(|timestamp| timestamp.0);
    (&record.topic, record.partition, timestamp, &record.key, &record.value).hash(&mut hasher);
    record.headers.iter().for_each(|header| (&header.key, &header.value).hash(&mut hasher));
    hasher.finish()
}
