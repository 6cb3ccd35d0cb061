//! Predicts which records a broker might refuse, based on the records that it has accepted.
//!
//! A refusal arrives after later records were sent, and aborts a transaction. The task could then neither stop at the
//! record nor skip it without repeating others. So a record unlike all accepted ones is sent alone. That needs no right
//! to read the topic's settings, and is rare: n records that each set a new maximum have n²/2 bytes.

use std::collections::HashMap;

use vltava_client::{ProducerConfig, ProducerRecord};
use vltava_protocol::compression::Compression;
use vltava_types::TimestampMs;

/// With more topics, all are forgotten.
const MAX_TOPICS: usize = 10_000;

/// The limit applies after compression, so an accepted record says little about the next one of its size.
const MAX_TRUSTED_COMPRESSED_BYTES: usize = 64 * 1024;

/// A little less than the default of `message.timestamp.after.max.ms`.
const MAX_TRUSTED_FUTURE_MS: i64 = 50 * 60 * 1000;

pub(super) struct Accepted {
    topics: HashMap<String, Extremes>,
    /// Saves a lookup for each record.
    last: (String, Option<Extremes>),
    max_trusted_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Extremes {
    bytes: usize,
    partition: Option<i32>,
    /// A compacted topic refuses these.
    is_keyless: bool,
}

impl Accepted {
    pub(super) fn new(producer: &ProducerConfig) -> Self {
        let is_compressed = producer.compression_type != Compression::None;
        let max_trusted_bytes = if is_compressed { MAX_TRUSTED_COMPRESSED_BYTES } else { usize::MAX };
        Self { topics: HashMap::new(), last: (String::new(), None), max_trusted_bytes }
    }

    pub(super) fn covers(&mut self, record: &ProducerRecord, now: TimestampMs) -> bool {
        if self.last.0 != record.topic {
            self.last = (record.topic.clone(), self.topics.get(&record.topic).copied());
        }
        let own = Extremes::of(record);
        self.last.1.is_some_and(|known| known.with(own) == known)
            && own.bytes <= self.max_trusted_bytes
            && own.partition.is_none_or(|partition| partition >= 0)
            && record.timestamp.is_none_or(|timestamp| timestamp.0 <= now.0 + MAX_TRUSTED_FUTURE_MS)
    }

    pub(super) fn insert(&mut self, record: &ProducerRecord) {
        if self.topics.len() >= MAX_TOPICS {
            self.topics.clear();
        }
        let own = Extremes::of(record);
        let known = self.topics.entry(record.topic.clone()).or_insert(own);
        *known = known.with(own);
        self.last = (record.topic.clone(), Some(*known));
    }
}

impl Extremes {
    fn of(record: &ProducerRecord) -> Self {
        Self { bytes: size(record), partition: record.partition, is_keyless: record.key.is_none() }
    }

    fn with(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.max(other.bytes),
            partition: self.partition.max(other.partition),
            is_keyless: self.is_keyless || other.is_keyless,
        }
    }
}

/// The bytes of the key, the value and the headers, with the most that the lengths of the headers take.
pub(super) fn size(record: &ProducerRecord) -> usize {
    let length = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, bytes::Bytes::len);
    let headers: usize = record.headers.iter().map(|header| 10 + header.key.len() + length(&header.value)).sum();
    length(&record.key) + length(&record.value) + headers
}
