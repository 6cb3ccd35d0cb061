//! Builds the batches of dead letters (KIP-1191).

use bytes::Bytes;
use vltava_protocol::batch::{BatchBuilder, HEADER_SIZE, Record};
use vltava_protocol::compression::Compression;
use vltava_protocol::share::dead_letter as header;
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId};

/// A batch of several dead letters is no larger, whatever its topic allows.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Why a record is no longer delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

/// A record that waits for its dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    pub offset: Offset,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// The share partition that dead letters come from.
#[derive(Clone, Debug)]
pub struct Source {
    pub group_id: String,
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// `errors.deadletterqueue.copy.record.enable`
    pub copies_records: bool,
}

/// A batch for the dead-letter topic, and the source offsets that it stands for.
pub struct DeadLetterBatch {
    builder: BatchBuilder,
    offsets: Vec<Offset>,
    max_bytes: usize,
    timestamp: TimestampMs,
}

impl DeadLetterBatch {
    /// `max_bytes` is the dead-letter topic's `max.message.bytes`.
    #[must_use]
    pub fn new(max_bytes: usize, timestamp: TimestampMs) -> Self {
        Self { builder: BatchBuilder::new(), offsets: Vec::new(), max_bytes, timestamp }
    }

    /// Returns false if the batch is full. The first dead letter is always added.
    pub fn add(&mut self, source: &Source, letter: DeadLetter, record: Option<&Record>) -> bool {
        let partition = source.partition.to_string();
        let offset = letter.offset.to_string();
        let delivery_count = letter.delivery_count.to_string();
        let topic_id = source.topic_id.0.to_string();
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let context = [
            (header::TOPIC, source.topic.as_str()),
            (header::PARTITION, &partition),
            (header::OFFSET, &offset),
            (header::GROUP, &source.group_id),
            (header::DELIVERY_COUNT, &delivery_count),
            (header::MESSAGE, message),
            (header::TOPIC_ID, &topic_id),
        ];
        let copied = source.copies_records.then_some((header::COPIED, if record.is_some() { "true" } else { "false" }));
        let context = context.into_iter().chain(copied).map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
        // A record that is itself a dead letter keeps its headers. As usual in Kafka, the last header of a name counts.
        let own = record.iter().flat_map(|record| &record.headers).map(|own| (&own.key[..], own.value.as_deref()));
        let headers: Vec<_> = own.chain(context).collect();
        let (key, value) = record.map_or((None, None), |record| (record.key.as_deref(), record.value.as_deref()));

        let size =
            HEADER_SIZE + self.builder.uncompressed_size() + BatchBuilder::record_size_bound(key, value, &headers);
        if size > self.max_bytes.min(MAX_BATCH_BYTES) && !self.offsets.is_empty() {
            return false;
        }
        if size > self.max_bytes {
            // The record may have fitted its own topic only because its producer compressed it.
            self.builder = BatchBuilder::new().compression(Compression::Zstd);
        }
        self.builder.append(self.timestamp, key, value, &headers);
        self.offsets.push(letter.offset);
        true
    }

    /// # Panics
    /// If nothing was added.
    #[must_use]
    pub fn build(self) -> (Bytes, Vec<Offset>) {
        assert!(!self.offsets.is_empty(), "a batch has a dead letter");
        (self.builder.build(), self.offsets)
    }
}
