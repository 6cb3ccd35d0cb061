//! What is known about a topic's only partition. Every value is written once.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use vltava_protocol::batch::Record;
use vltava_types::{Offset, TimestampMs};

#[derive(Clone, Default)]
pub struct Ledger {
    topic: String,
    /// The records that may no longer change.
    pub records: BTreeMap<Offset, (TimestampMs, Bytes)>,
    offsets: BTreeMap<Bytes, Offset>,
    /// With unclean elections a record is final once it is uploaded, and may be duplicated.
    pub is_unclean: bool,
    pub retention_ms: Option<i64>,
    /// Whether tiered storage is ever disabled, which deletes the uploaded records.
    pub is_toggled: bool,
    pub uploaded_end: Offset,
    /// Where each broker's local log starts.
    pub local_starts: BTreeMap<i32, Offset>,
    /// The records below this offset may be missing.
    pub deletable_end: Offset,
    /// The records below this offset must be missing.
    pub deleted_end: Offset,
}

impl Ledger {
    pub fn new(topic: &str) -> Self {
        Self { topic: topic.to_owned(), ..Self::default() }
    }

    pub fn end_offset(&self) -> Offset {
        self.records.last_key_value().map_or(Offset(0), |(last, _)| last.plus(1))
    }

    pub fn add(&mut self, offset: Offset, timestamp: TimestampMs, value: Bytes) {
        let first = *self.offsets.entry(value.clone()).or_insert(offset);
        assert!(first == offset || self.is_unclean, "{}: offset {first} is duplicated at {offset}", self.topic);
        let known = self.records.entry(offset).or_insert((timestamp, value.clone()));
        assert_eq!(*known, (timestamp, value), "{}: another record was served or stored at {offset}", self.topic);
    }

    /// Checks that a response has every final record within `offsets`.
    pub fn on_fetched(&mut self, offsets: Range<Offset>, records: &[Record]) {
        for (offset, (_, value)) in
            self.records.range(offsets.start.max(self.deletable_end).min(offsets.end)..offsets.end)
        {
            let served = records.iter().find(|record| record.offset == *offset).and_then(|it| it.value.as_ref());
            assert_eq!(served, Some(value), "{}: another record or none was served at {offset}", self.topic);
        }
        if !self.is_unclean {
            records.iter().for_each(|it| self.add(it.offset, it.timestamp, it.value.clone().unwrap()));
        }
    }

    /// Checks that every record below a log start offset was allowed to be deleted.
    pub fn on_log_start(&mut self, start: Offset, now: TimestampMs) {
        for (offset, (timestamp, _)) in self.records.range(self.deletable_end.min(start)..start) {
            let is_expired = self.retention_ms.is_some_and(|limit| limit < now.0 - timestamp.0);
            assert!(is_expired, "{}: offset {offset} is in neither tier; the log starts at {start}", self.topic);
        }
        self.deletable_end = self.deletable_end.max(start);
    }
}
