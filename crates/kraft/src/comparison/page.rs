//! Reduces a replica's batches to what compaction depends on.

use std::ops::ControlFlow;

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use vltava_protocol::batch::{self, BatchHeader, ControlKind, Record};
use vltava_types::{Offset, ProducerId};

use crate::internal_logs::MAX_BATCH_BYTES;

pub const MAX_PAGE_ENTRIES: usize = if cfg!(test) { 4 } else { 128_000 };

/// The beginning of a key's SHA-256.
pub(super) type KeyHash = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub offset: Offset,
    /// The producer, if the record is transactional.
    pub transaction: Option<ProducerId>,
    pub content: Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    Value(KeyHash),
    Tombstone(KeyHash),
    /// The cleaner removes such a record.
    Keyless,
    Commit,
    Abort,
}

/// One replica's consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Where the next page starts. If this one is not full, the replica's log ends there.
    pub end: Offset,
}

impl Page {
    #[must_use]
    pub const fn starting_at(offset: Offset) -> Self {
        Self { entries: vec![], end: offset }
    }

    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.entries.len() >= MAX_PAGE_ENTRIES
    }

    /// Takes the next batch, whose CRC is valid. Breaks once the page is full.
    pub fn add(&mut self, header: &BatchHeader, bytes: &Bytes) -> ControlFlow<()> {
        let transaction = header.is_transactional().then_some(header.producer_id);
        let records = batch::records(bytes, MAX_BATCH_BYTES).ok();
        // A batch that cannot be read passes for a record whose key no other has.
        let unreadable = (header.last_offset(), Some(Content::Value(header.last_offset().value().cast_unsigned())));
        let whole = records.is_none().then_some(unreadable);
        let each =
            records.into_iter().flatten().map(|it| it.map_or(unreadable, |it| (it.offset, content(header, &it))));
        for (offset, content) in each.chain(whole) {
            let Some(content) = content.filter(|_| self.end <= offset) else { continue };
            self.entries.push(Entry { offset, transaction, content });
            self.end = offset.plus(1);
            if self.is_full() {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// `end` is where the reading of the log has ended.
    #[must_use]
    pub fn finish(self, end: Offset) -> Self {
        if self.is_full() { self } else { Self { end: self.end.max(end), ..self } }
    }
}

fn content(header: &BatchHeader, record: &Record) -> Option<Content> {
    let Some(key) = &record.key else { return Some(Content::Keyless) };
    if header.is_control() {
        return match ControlKind::from_key(key)? {
            ControlKind::Commit => Some(Content::Commit),
            ControlKind::Abort => Some(Content::Abort),
            ControlKind::Other(_) => None,
        };
    }
    let hash = KeyHash::from_be_bytes(*digest(&SHA256, key).as_ref().first_chunk().expect("a SHA-256 has 32 bytes"));
    Some(if record.value.is_some() { Content::Value(hash) } else { Content::Tombstone(hash) })
}
