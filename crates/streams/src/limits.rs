//! What the producer and the brokers accept. A task checks each write while it still knows the record that caused it.
//! A refusal by the broker would come with a later commit, and again after every restart.

use vltava_client::{RecordHeader, TimestampMs};
use vltava_protocol::batch::{BatchBuilder, HEADER_SIZE};
use vltava_protocol::compression::Compression;

/// The most that a header adds to a record besides its name and value.
const HEADER_OVERHEAD: usize = 10;

/// The limits of one topic. An unknown limit is not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The producer's limit for a record before compression.
    pub(crate) max_request_bytes: usize,
    pub(crate) compression: Compression,
    /// The broker's limit for a batch after compression.
    pub(crate) max_message_bytes: usize,
    pub(crate) max_ahead_ms: i64,
    pub(crate) max_behind_ms: i64,
    pub(crate) is_compacted: bool,
    /// The most that a record adds to its key and value.
    record_overhead: usize,
}

impl Limits {
    pub(crate) fn of_producer(max_request_bytes: usize, compression: Compression) -> Self {
        Self {
            max_request_bytes,
            compression,
            max_message_bytes: usize::MAX,
            max_ahead_ms: i64::MAX,
            max_behind_ms: i64::MAX,
            is_compacted: false,
            record_overhead: BatchBuilder::record_size_bound(None, None, &[]),
        }
    }

    /// Adds the limits in a topic's configs.
    pub(crate) fn with_configs<'a>(self, config: impl Fn(&str) -> Option<&'a str>) -> Self {
        let is_create_time = config("message.timestamp.type") != Some("LogAppendTime");
        let millis = |name| config(name).filter(|_| is_create_time).and_then(|text| text.parse().ok());
        Self {
            max_message_bytes: config("max.message.bytes").and_then(|text| text.parse().ok()).unwrap_or(usize::MAX),
            max_ahead_ms: millis("message.timestamp.after.max.ms").unwrap_or(i64::MAX),
            max_behind_ms: millis("message.timestamp.before.max.ms").unwrap_or(i64::MAX),
            is_compacted: config("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            ..self
        }
    }

    /// Whether every record fits whose key and value have this total size.
    pub(crate) const fn always_fits(&self, bytes: usize) -> bool {
        let bound = bytes + self.record_overhead;
        bound <= self.max_request_bytes && HEADER_SIZE + bound <= self.max_message_bytes
    }

    pub(crate) fn check_record(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) -> Result<(), String> {
        if self.is_compacted && key.is_none() {
            return Err("the key is null and the topic is compacted".to_owned());
        }
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let header_bytes = |header: &RecordHeader| HEADER_OVERHEAD + header.key.len() + length(header.value.as_deref());
        let bytes = length(key) + length(value) + headers.iter().map(header_bytes).sum::<usize>();
        if self.always_fits(bytes) {
            return Ok(());
        }
        let size = bytes + self.record_overhead;
        let limit = self.max_request_bytes;
        if limit < size {
            return Err(format!("the record has {size} bytes, and max.request.size or buffer.memory is {limit}"));
        }
        let mut batch = BatchBuilder::new().compression(self.compression);
        batch.append_record(TimestampMs(0), key, value, headers);
        let size = batch.build().len();
        let limit = self.max_message_bytes;
        if limit < size {
            return Err(format!("the record has {size} bytes, and the topic's max.message.bytes is {limit}"));
        }
        Ok(())
    }

    pub(crate) fn check_time(&self, time: i64, now: i64) -> Result<(), String> {
        let (distance, direction, limit, config) = match now <= time {
            true => (time - now, "ahead of", self.max_ahead_ms, "after"),
            false => (now - time, "behind", self.max_behind_ms, "before"),
        };
        if distance <= limit {
            return Ok(());
        }
        Err(format!(
            "the event time {time} is {distance} ms {direction} the clock, and the topic's \
             message.timestamp.{config}.max.ms is {limit}"
        ))
    }
}
