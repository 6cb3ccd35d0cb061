//! Checks whether a leader may append a produced batch: Kafka's `LogValidator` as pure functions.
//!
//! Every record is checked but none is kept, so validating a compressed batch takes constant memory.

use bytes::{Bytes, BytesMut};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::header::{ATTRIBUTES_AT, BatchError, BatchHeader, HEADER_SIZE, LOG_OVERHEAD, TimestampType, batches};
use super::observer::Observer;
use super::records::{RecordError, ShapeError, ShapeReader, known_compression};
use super::schema_ids::IdCollector;
use crate::compression::{Compression, Framing, lz4};

/// The largest decompressed size of a produced batch, unless `max.message.bytes` is larger.
pub const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;
/// The most that [`validate_if_cheap`] decompresses: a few milliseconds of work.
const CHEAP_DECOMPRESSION_BYTES: usize = 1 << 20;
/// The most that [`validate_if_cheap`] compresses with the topic's codec, which is far slower at high levels.
const CHEAP_COMPRESSION_BYTES: usize = 64 << 10;
/// The stricter limit on the decompressed size of a batch that is recompressed or compacted. Both hold the whole
/// batch in memory.
pub const MAX_BUFFERED_DECOMPRESSED_BYTES: usize = 128 << 20;
/// The most invalid records that are reported for one batch.
const MAX_LISTED_RECORDS: usize = 100;

/// A partition's requirements for appended batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationRules {
    pub origin: Origin,
    pub now: TimestampMs,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    pub timestamp_before_max_ms: i64,
    pub timestamp_after_max_ms: i64,
    /// `cleanup.policy` contains `compact`.
    pub is_compacted: bool,
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`, which limits each record of a compressed batch.
    pub max_decompressed_record_bytes: usize,
    pub compression: CompressionPolicy,
}

impl ValidationRules {
    /// Whether the topic requires another codec than the batch has.
    #[must_use]
    pub fn recompresses(&self, header: &BatchHeader) -> bool {
        matches!(self.compression, CompressionPolicy::Codec { codec, .. } if header.compression() != Some(codec))
    }

    /// Whether validating the batch involves decompressing or compressing it.
    #[must_use]
    pub fn needs_codec(&self, header: &BatchHeader) -> bool {
        header.compression() != Some(Compression::None) || self.recompresses(header)
    }
}

/// The source of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A Produce request.
    Client,
    /// This broker's group or transaction coordinator, which may write control records.
    Coordinator,
}

/// `compression.type` of a topic, with the level of its codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionPolicy {
    /// As the producer sent it.
    Producer,
    Codec {
        codec: Compression,
        level: Option<i32>,
    },
}

/// Why a batch may not be appended. The messages are those that Kafka sends.
#[derive(Debug, thiserror::Error)]
pub enum InvalidBatch {
    #[error("Produce requests with version {version} must have exactly one record batch per partition")]
    NotOneBatch { version: i16 },
    #[error("Produce requests with version {version} are only allowed to contain record batches with magic version 2")]
    OldFormat { version: i16 },
    #[error("Produce requests with version {version} are not allowed to use ZStandard compression")]
    ZstdTooEarly { version: i16 },
    #[error("Record is corrupt: {0}")]
    Corrupt(BatchError),
    #[error(
        "The record batch size in the append is {size} bytes which exceeds the maximum configured value of {maximum}."
    )]
    TooLarge { size: usize, maximum: usize },
    /// The decompressed records exceed `maximum` bytes.
    #[error("The records of a batch must not exceed {maximum} bytes without compression.")]
    UnfoldsTooFar { maximum: u64 },
    #[error(
        "Invalid record size: {size} exceeds the configured maximum record size of {maximum} \
         (max.decompressed.message.bytes)."
    )]
    RecordTooLarge { size: usize, maximum: usize },
    #[error("The baseOffset of the record batch in the append should be 0, but it is {base_offset}")]
    NonZeroBaseOffset { base_offset: Offset },
    #[error("Clients are not allowed to write control records")]
    ControlFromClient,
    #[error("Invalid reported count for record batch: {count}")]
    InvalidCount { count: i32 },
    #[error("Inconsistent batch offset range [0, {last_offset_delta}] and count of records {count}")]
    InconsistentCount { last_offset_delta: i32, count: i32 },
    #[error("Invalid sequence number {base_sequence} in record batch with producerId {producer_id}")]
    InvalidSequence { base_sequence: i32, producer_id: i64 },
    #[error("Invalid record in the batch: {0}")]
    InvalidRecord(RecordError),
    #[error("One or more records have been rejected due to invalid timestamp")]
    InvalidTimestamps { records: Vec<Rejection> },
    #[error("One or more records have been rejected due to {} record errors in total", .records.len())]
    InvalidRecords { records: Vec<Rejection> },
}

/// An invalid record, as reported in Produce's `record_errors`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The record's index in the batch.
    pub batch_index: i32,
    pub message: String,
}

impl InvalidBatch {
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotOneBatch { .. }
            | Self::OldFormat { .. }
            | Self::NonZeroBaseOffset { .. }
            | Self::ControlFromClient
            | Self::InvalidCount { .. }
            | Self::InconsistentCount { .. }
            | Self::InvalidSequence { .. }
            | Self::RecordTooLarge { .. }
            | Self::InvalidRecord(_)
            | Self::InvalidRecords { .. } => ErrorCode::InvalidRecord,
            Self::ZstdTooEarly { .. } => ErrorCode::UnsupportedCompressionType,
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            // On this error, producers split the batch and retry.
            Self::TooLarge { .. } | Self::UnfoldsTooFar { .. } => ErrorCode::MessageTooLarge,
            Self::InvalidTimestamps { .. } => ErrorCode::InvalidTimestamp,
        }
    }

    /// The invalid records, if the error concerns individual records.
    #[must_use]
    pub fn record_errors(&self) -> &[Rejection] {
        match self {
            Self::InvalidTimestamps { records } | Self::InvalidRecords { records } => records,
            _ => &[],
        }
    }
}

/// Checks what a Produce request of `version` may carry for a partition: exactly one batch, of format 2, in a codec that
/// the version knows. Returns that batch; an incomplete one after it is dropped, as Kafka does.
pub fn validate_produce_format(version: i16, records: &Bytes) -> Result<Bytes, InvalidBatch> {
    let mut found = None;
    for batch in batches(records) {
        let batch = match batch {
            Ok(batch) => batch,
            Err(BatchError::Incomplete { .. }) => break,
            Err(BatchError::UnsupportedMagic { magic: 0 | 1 }) => return Err(InvalidBatch::OldFormat { version }),
            Err(error @ BatchError::InvalidOffsets { .. }) => {
                return Err(InvalidBatch::InvalidRecord(RecordError::Batch(error)));
            }
            Err(error) => return Err(InvalidBatch::Corrupt(error)),
        };
        if version < 7 && batch.header.compression() == Some(Compression::Zstd) {
            return Err(InvalidBatch::ZstdTooEarly { version });
        }
        if found.replace(batch.bytes.len()).is_some() {
            return Err(InvalidBatch::NotOneBatch { version });
        }
    }
    found.map(|size| records.slice(..size)).ok_or(InvalidBatch::NotOneBatch { version })
}

/// A batch that may be appended, with the header fields that the leader sets. The body is still the producer's bytes,
/// unless the topic's compression differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The header to write. [`ValidatedBatch::stamp`] sets its base offset and leader epoch; all other fields are
    /// final.
    pub header: BatchHeader,
    /// The records, after the header.
    pub body: Bytes,
    /// Which record has the largest timestamp, as a delta to the base offset.
    pub max_timestamp_offset_delta: i32,
}

impl ValidatedBatch {
    /// Sets the base offset and the leader epoch. The CRC covers neither.
    pub const fn stamp(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) {
        self.header.base_offset = base_offset;
        self.header.partition_leader_epoch = leader_epoch;
    }

    /// The whole batch in one piece; copies the body.
    #[must_use]
    pub fn to_bytes(&self) -> BytesMut {
        let mut batch = BytesMut::with_capacity(HEADER_SIZE + self.body.len());
        batch.extend_from_slice(&self.header.to_bytes());
        batch.extend_from_slice(&self.body);
        batch
    }

    fn seal(&mut self) {
        self.header.length =
            i32::try_from(HEADER_SIZE - LOG_OVERHEAD + self.body.len()).expect("a batch stays far below 2 GiB");
        let crc = crc32c::crc32c(&self.header.to_bytes()[ATTRIBUTES_AT..]);
        self.header.crc = crc32c::crc32c_append(crc, &self.body);
    }
}

/// Checks one complete batch against `rules`, and returns the batch to append.
pub fn validate(batch: &Bytes, rules: &ValidationRules) -> Result<ValidatedBatch, InvalidBatch> {
    validate_observed(batch, rules, None)
}

/// As [`validate`], and collects the schema ids.
pub fn validate_observed(
    batch: &Bytes,
    rules: &ValidationRules,
    ids: Option<&mut IdCollector>,
) -> Result<ValidatedBatch, InvalidBatch> {
    let header = BatchHeader::parse(batch).map_err(InvalidBatch::Corrupt)?;
    // A batch that is too large for the cleaner would block compaction of its partition permanently.
    let max_decompressed_bytes = if rules.is_compacted || rules.recompresses(&header) {
        MAX_BUFFERED_DECOMPRESSED_BYTES
    } else {
        MAX_DECOMPRESSED_BYTES.max(rules.max_message_bytes)
    };
    validate_within(batch, header, rules, max_decompressed_bytes, ids).map(|(validated, _)| validated)
}

/// As [`validate`], but returns `None` if the codecs need more time than a request thread can spare.
pub fn validate_if_cheap(batch: &Bytes, rules: &ValidationRules) -> Result<Option<ValidatedBatch>, InvalidBatch> {
    Ok(validate_and_measure_if_cheap(batch, rules)?.map(|(validated, _)| validated))
}

/// As [`validate_if_cheap`], and also returns how many bytes the records have without compression.
pub fn validate_and_measure_if_cheap(
    batch: &Bytes,
    rules: &ValidationRules,
) -> Result<Option<(ValidatedBatch, usize)>, InvalidBatch> {
    validate_observed_if_cheap(batch, rules, None)
}

/// As [`validate_and_measure_if_cheap`], and collects the schema ids. With `None`, they are incomplete.
pub fn validate_observed_if_cheap(
    batch: &Bytes,
    rules: &ValidationRules,
    ids: Option<&mut IdCollector>,
) -> Result<Option<(ValidatedBatch, usize)>, InvalidBatch> {
    let header = BatchHeader::parse(batch).map_err(InvalidBatch::Corrupt)?;
    if !rules.needs_codec(&header) {
        return validate_observed(batch, rules, ids).map(|validated| Some((validated, header.size() - HEADER_SIZE)));
    }
    let budget = if rules.recompresses(&header) { CHEAP_COMPRESSION_BYTES } else { CHEAP_DECOMPRESSION_BYTES };
    if header.size() > budget {
        return Ok(None);
    }
    match validate_within(batch, header, rules, budget, ids) {
        Err(InvalidBatch::UnfoldsTooFar { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn validate_within(
    batch: &Bytes,
    header: BatchHeader,
    rules: &ValidationRules,
    max_decompressed_bytes: usize,
    ids: Option<&mut IdCollector>,
) -> Result<(ValidatedBatch, usize), InvalidBatch> {
    let size = header.size();
    if batch.len() < size {
        let error = BatchError::Incomplete { needed: size, available: batch.len() };
        return Err(InvalidBatch::Corrupt(error));
    }
    if rules.origin == Origin::Client && header.base_offset != Offset(0) {
        return Err(InvalidBatch::NonZeroBaseOffset { base_offset: header.base_offset });
    }
    if size > rules.max_message_bytes {
        return Err(InvalidBatch::TooLarge { size, maximum: rules.max_message_bytes });
    }
    let batch = batch.slice(..size);
    let computed = super::header::compute_crc(&batch);
    if computed != header.crc {
        return Err(InvalidBatch::Corrupt(BatchError::CorruptCrc { stored: header.crc, computed }));
    }
    validate_header(&header, rules)?;

    let body = batch.slice(HEADER_SIZE..);
    let compression = known_compression(&header).map_err(InvalidBatch::InvalidRecord)?;
    let framing = compression.check_framing(&body).map_err(|error| InvalidBatch::InvalidRecord(error.into()))?;
    let (newest, record_bytes) = match compression {
        Compression::None => check_records(&header, rules, &body[..], max_decompressed_bytes, ids),
        Compression::Lz4 if let Some(reader) = lz4::Reader::new(&body) => {
            reader.with_spare_buffer(|reader| check_records(&header, rules, reader, max_decompressed_bytes, ids))
        }
        codec => match codec.reader(&body) {
            Ok(reader) => check_records(&header, rules, reader, max_decompressed_bytes, ids),
            Err(_) => Err(InvalidBatch::InvalidRecord(RecordError::Truncated { index: 0 })),
        },
    }?;

    let mut validated = ValidatedBatch { header, body, max_timestamp_offset_delta: newest.offset_delta };
    let (timestamp_type, max_timestamp) = match rules.timestamp_type {
        TimestampType::CreateTime => (TimestampType::CreateTime, newest.timestamp),
        TimestampType::LogAppendTime => (TimestampType::LogAppendTime, rules.now),
    };
    if rules.timestamp_type == TimestampType::LogAppendTime {
        // All records have the same timestamp. Use the last offset, as Kafka's index does.
        validated.max_timestamp_offset_delta = header.last_offset_delta;
    }
    let mut changed = false;
    if header.timestamp_type() != timestamp_type || header.max_timestamp != max_timestamp {
        validated.header.attributes = header.attributes.with_timestamp_type(timestamp_type);
        validated.header.max_timestamp = max_timestamp;
        changed = true;
    }
    let (codec, level) = match rules.compression {
        CompressionPolicy::Codec { codec, level } if !header.is_control() => (codec, level),
        CompressionPolicy::Codec { .. } | CompressionPolicy::Producer => (compression, None),
    };
    if codec != compression || framing == Framing::NeedsRewrite {
        let records = compression
            .decompress(&validated.body, MAX_BUFFERED_DECOMPRESSED_BYTES)
            .map_err(|error| InvalidBatch::InvalidRecord(error.into()))?;
        validated.body = match codec {
            Compression::None => records,
            codec => Bytes::from(codec.compress(level, &records)),
        };
        validated.header.attributes = validated.header.attributes.with_compression(codec);
        let size = HEADER_SIZE + validated.body.len();
        if size > rules.max_message_bytes {
            return Err(InvalidBatch::TooLarge { size, maximum: rules.max_message_bytes });
        }
        changed = true;
    }
    if changed {
        validated.seal();
    }
    Ok((validated, record_bytes))
}

fn validate_header(header: &BatchHeader, rules: &ValidationRules) -> Result<(), InvalidBatch> {
    if rules.origin == Origin::Client && header.is_control() {
        return Err(InvalidBatch::ControlFromClient);
    }
    if header.record_count <= 0 {
        return Err(InvalidBatch::InvalidCount { count: header.record_count });
    }
    // In this form a delta of `i32::MAX` cannot overflow.
    if header.record_count - 1 != header.last_offset_delta {
        return Err(InvalidBatch::InconsistentCount {
            last_offset_delta: header.last_offset_delta,
            count: header.record_count,
        });
    }
    if rules.origin == Origin::Client && header.has_producer_id() && header.base_sequence.0 < 0 {
        return Err(InvalidBatch::InvalidSequence {
            base_sequence: header.base_sequence.0,
            producer_id: header.producer_id.0,
        });
    }
    Ok(())
}

struct Newest {
    timestamp: TimestampMs,
    offset_delta: i32,
}

/// Returns the record with the largest timestamp, and the size of all records.
fn check_records(
    header: &BatchHeader,
    rules: &ValidationRules,
    reader: impl std::io::BufRead,
    max_bytes: usize,
    ids: Option<&mut IdCollector>,
) -> Result<(Newest, usize), InvalidBatch> {
    // The loop is compiled twice, so that a topic without schema validation does not pay for it.
    match ids {
        None => check_observed_records(header, rules, reader, max_bytes, &mut ()),
        Some(ids) => check_observed_records(header, rules, reader, max_bytes, ids),
    }
}

fn check_observed_records(
    header: &BatchHeader,
    rules: &ValidationRules,
    reader: impl std::io::BufRead,
    max_bytes: usize,
    observer: &mut impl Observer,
) -> Result<(Newest, usize), InvalidBatch> {
    let is_compressed = header.compression() != Some(Compression::None);
    let max_record_bytes = if is_compressed { rules.max_decompressed_record_bytes } else { usize::MAX };
    let mut shapes = ShapeReader::new(reader, max_bytes as u64, max_record_bytes);
    let mut newest = Newest { timestamp: TimestampMs::NONE, offset_delta: 0 };
    let mut without_key = Vec::new();
    let mut out_of_time = Vec::new();
    for index in 0..header.record_count {
        let record = shapes.next(observer).map_err(|error| match error {
            ShapeError::RecordTooLarge { size, maximum } => InvalidBatch::RecordTooLarge { size, maximum },
            ShapeError::Invalid(RecordError::TooLarge { limit }) => InvalidBatch::UnfoldsTooFar { maximum: limit },
            ShapeError::Invalid(error) => InvalidBatch::InvalidRecord(error),
        })?;
        observer.on_record(index);
        if record.offset_delta != index {
            let what = "offsets are not consecutive";
            return Err(InvalidBatch::InvalidRecord(RecordError::Malformed {
                index: index.unsigned_abs() as usize,
                what,
            }));
        }
        let timestamp = TimestampMs(header.base_timestamp.0.wrapping_add(record.timestamp_delta));
        if timestamp > newest.timestamp {
            newest = Newest { timestamp, offset_delta: record.offset_delta };
        }
        if rules.is_compacted && !record.has_key && !header.is_control() {
            let message = "Compacted topic cannot accept message without key.".to_owned();
            reject(&mut without_key, index, message);
        } else if let Err(message) = check_timestamp(header, rules, timestamp) {
            reject(&mut out_of_time, index, message);
        }
    }
    let record_bytes = shapes.finish(header.record_count).map_err(InvalidBatch::InvalidRecord)?;
    if !out_of_time.is_empty() {
        return Err(InvalidBatch::InvalidTimestamps { records: out_of_time });
    }
    if !without_key.is_empty() {
        return Err(InvalidBatch::InvalidRecords { records: without_key });
    }
    Ok((newest, record_bytes as usize))
}

fn reject(records: &mut Vec<Rejection>, batch_index: i32, message: String) {
    if records.len() < MAX_LISTED_RECORDS {
        records.push(Rejection { batch_index, message });
    }
}

#[inline]
fn check_timestamp(header: &BatchHeader, rules: &ValidationRules, timestamp: TimestampMs) -> Result<(), String> {
    if rules.timestamp_type == TimestampType::CreateTime && timestamp != TimestampMs::NONE {
        let earliest = rules.now.0.saturating_sub(rules.timestamp_before_max_ms);
        let latest = rules.now.0.saturating_add(rules.timestamp_after_max_ms);
        if timestamp.0 < earliest || timestamp.0 > latest {
            return Err(format!(
                "Timestamp {timestamp} of message is out of range. The timestamp should be within \
                 [{earliest}, {latest}]"
            ));
        }
    } else if rules.origin == Origin::Client && header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(
            "Invalid timestamp type in message. Producer should not set timestamp type to LogAppendTime.".to_owned()
        );
    }
    Ok(())
}
