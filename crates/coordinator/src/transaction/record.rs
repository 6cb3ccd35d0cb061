//! The records of `__transaction_state`: Kafka's `TransactionLogKey` and `TransactionLogValue`.
//!
//! Value versions 0 and 1 are read, and version 1 is written.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};
use vltava_types::{PartitionIndex, ProducerId, ProducerIdAndEpoch, TimestampMs};

use crate::LogRecord;
use crate::records::RecordError;
use crate::records::codec::{Reader, put_string, put_varint};

const KEY_TYPE: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_PRODUCER_ID_TAG: usize = 0;
const CLIENT_TRANSACTION_VERSION_TAG: usize = 2;
/// Vltava's own, without content; Kafka's readers skip it. Kafka keeps this fact in memory and loses it on failover.
const REINITIALIZED_TAG: usize = 10_000;

/// Partitions by topic name.
pub type Partitions = BTreeMap<String, BTreeSet<PartitionIndex>>;

/// The state of a transactional id, numbered as in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The name in ListTransactions and DescribeTransactions.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether the outcome is decided and markers are outstanding.
    #[must_use]
    pub const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether the last transaction committed; `None` if no outcome is decided.
    #[must_use]
    pub const fn is_commit(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }
}

/// Everything that is stored about a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionMetadata {
    pub producer: ProducerIdAndEpoch,
    /// The id that the producer had until its epoch overflowed.
    pub previous_producer_id: Option<ProducerId>,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: Partitions,
    pub last_update: TimestampMs,
    /// When the latest transaction began; [`TimestampMs::NONE`] in state `Empty`.
    pub start: TimestampMs,
    /// The latest transaction follows KIP-890: ending it bumps the epoch.
    pub is_v2: bool,
    /// In state `Empty`: the producer of the previous epoch requested this epoch, and may retry that request (KIP-360).
    pub is_reinitialized: bool,
}

/// Encodes a record; without metadata, a tombstone.
///
/// # Panics
/// If the id is longer than 32,767 bytes.
#[must_use]
pub fn encode(transactional_id: &str, metadata: Option<&TransactionMetadata>) -> LogRecord {
    let mut key = Vec::new();
    key.put_i16(KEY_TYPE);
    put_string(&mut key, transactional_id);
    LogRecord { key: key.into(), value: metadata.map(encode_value) }
}

/// Decodes a record into its transactional id and metadata; `None` for an unknown kind of record.
pub fn decode(record: &LogRecord) -> Result<Option<(String, Option<TransactionMetadata>)>, RecordError> {
    let mut key = Reader(&record.key);
    if key.i16()? != KEY_TYPE {
        return Ok(None);
    }
    Ok(Some((key.string("transactionalId")?, record.value.as_deref().map(decode_value).transpose()?)))
}

fn encode_value(metadata: &TransactionMetadata) -> Bytes {
    let mut bytes = Vec::new();
    bytes.put_i16(VALUE_VERSION);
    bytes.put_i64(metadata.producer.id.value());
    bytes.put_i16(metadata.producer.epoch.value());
    bytes.put_i32(metadata.timeout_ms);
    bytes.put_u8(metadata.state as u8);
    let is_null = metadata.state == TransactionState::Empty;
    put_varint(&mut bytes, if is_null { 0 } else { metadata.partitions.len() as u64 + 1 });
    for (topic, indexes) in &metadata.partitions {
        put_varint(&mut bytes, topic.len() as u64 + 1);
        bytes.put_slice(topic.as_bytes());
        put_varint(&mut bytes, indexes.len() as u64 + 1);
        indexes.iter().for_each(|index| bytes.put_i32(index.value()));
        put_varint(&mut bytes, 0);
    }
    bytes.put_i64(metadata.last_update.value());
    bytes.put_i64(metadata.start.value());
    let tagged_fields = [
        metadata.previous_producer_id.map(|id| (PREVIOUS_PRODUCER_ID_TAG, id.value().to_be_bytes().to_vec())),
        metadata.is_v2.then(|| (CLIENT_TRANSACTION_VERSION_TAG, 2_i16.to_be_bytes().to_vec())),
        metadata.is_reinitialized.then(|| (REINITIALIZED_TAG, vec![])),
    ];
    put_varint(&mut bytes, tagged_fields.iter().flatten().count() as u64);
    for (tag, field) in tagged_fields.into_iter().flatten() {
        put_varint(&mut bytes, tag as u64);
        put_varint(&mut bytes, field.len() as u64);
        bytes.put_slice(&field);
    }
    bytes.into()
}

fn decode_value(bytes: &[u8]) -> Result<TransactionMetadata, RecordError> {
    let mut reader = Reader(bytes);
    let version = reader.i16()?;
    if !(0..=VALUE_VERSION).contains(&version) {
        return Err(RecordError::UnknownVersion { schema: "TransactionLogValue", version });
    }
    let flexible = version >= 1;
    let mut metadata = TransactionMetadata {
        producer: ProducerIdAndEpoch::new(reader.i64()?, reader.i16()?),
        timeout_ms: reader.i32()?,
        state: decode_state(&mut reader)?,
        partitions: decode_partitions(&mut reader, flexible)?,
        last_update: TimestampMs(reader.i64()?),
        start: TimestampMs(reader.i64()?),
        previous_producer_id: None,
        is_v2: false,
        is_reinitialized: false,
    };
    if flexible {
        reader.tagged_fields(|tag, mut field| {
            match tag {
                PREVIOUS_PRODUCER_ID_TAG => metadata.previous_producer_id = Some(ProducerId(field.i64()?)),
                CLIENT_TRANSACTION_VERSION_TAG => metadata.is_v2 = field.i16()? >= 2,
                REINITIALIZED_TAG => metadata.is_reinitialized = true,
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(metadata)
}

fn decode_state(reader: &mut Reader<'_>) -> Result<TransactionState, RecordError> {
    let [number] = reader.array()?;
    let unknown = RecordError::UnknownVersion { schema: "TransactionStatus", version: number.into() };
    TransactionState::ALL.get(usize::from(number)).copied().ok_or(unknown)
}

fn decode_partitions(reader: &mut Reader<'_>, flexible: bool) -> Result<Partitions, RecordError> {
    let topic_count = if flexible { reader.compact_length()? } else { usize::try_from(reader.i32()?).ok() };
    let mut partitions = Partitions::new();
    for _ in 0..topic_count.unwrap_or(0) {
        let topic = reader.text(flexible)?.ok_or(RecordError::UnexpectedNull("topic"))?;
        let indexes = partitions.entry(topic).or_default();
        for _ in 0..reader.array_length(flexible)? {
            indexes.insert(PartitionIndex(reader.i32()?));
        }
        if flexible {
            reader.tagged_fields(|_, _| Ok(()))?;
        }
    }
    Ok(partitions)
}
