//! Record batches of format 2, the only one that Kafka 4 writes: a header of 61 bytes, then records.
//!
//! A batch keeps the producer's bytes from the request to the segment to the consumer.
//! - [`BatchHeader`] parses a header, and [`batches`] iterates over a run of batches.
//! - [`validate`] checks whether a leader may append a batch, and [`stamp`] sets the fields that the leader assigns.
//! - [`records`](records()) decodes the records, and [`retain_records`] filters them for compaction.
//! - [`BatchBuilder`] writes new batches.

mod builder;
mod filter;
mod header;
pub mod legacy;
mod observer;
mod records;
mod schema_ids;
pub mod stamp;
mod validate;

pub use builder::BatchBuilder;
pub use filter::{RetainedRecords, empty_batch, retain_records, without_empty_batches};
pub use header::{
    Attributes, BatchError, BatchHeader, BatchView, Batches, HEADER_SIZE, LOG_OVERHEAD, MAGIC, TimestampType, batches,
};
pub use records::{ControlKind, Record, RecordError, RecordHeader, Records, records};
pub use schema_ids::{IdCollector, MAX_SCHEMA_IDS, Part, SchemaId};
pub use validate::{
    CompressionPolicy, InvalidBatch, MAX_BUFFERED_DECOMPRESSED_BYTES, MAX_DECOMPRESSED_BYTES, Origin, Rejection,
    ValidatedBatch, ValidationRules, validate, validate_and_measure_if_cheap, validate_if_cheap, validate_observed,
    validate_observed_if_cheap, validate_produce_format,
};
