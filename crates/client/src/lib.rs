//! A Kafka client for the command line, the tests and the simulator. It uses only the public protocol.
//!
//! - [`Producer`] and [`Consumer`] are for applications. Their settings have Kafka's names.
//! - [`ShareConsumer`] takes records from a queue, and acknowledges each.
//! - [`TransactionalProducer`] writes records and consumer offsets atomically.
//! - [`Admin`] sends administrative requests, and retries them within a time limit.
//! - [`Client`] finds partition leaders and sends each request once. The caller decides whether to retry, with the help
//!   of [`ClientError::is_retriable`].
//! - [`Connection`] is one socket, with typed requests, correlation ids, frame size limits and timeouts.
//!
//! Brokers from Kafka 2.8 on are supported. A request that needs a newer broker fails at once, and
//! [`ClientError::is_unsupported`] holds.
//!
//! Each `from_settings` constructor also reads the TLS and SASL settings. The `with_security` constructors take them as
//! a [`Security`].

pub mod admin;
mod client;
mod connection;
pub mod consumer;
mod error;
mod link;
#[doc(hidden)]
pub mod messages;
mod network;
mod options;
#[doc(hidden)]
pub mod pool;
pub mod producer;
mod security;
mod settings;
pub mod share;
#[cfg(test)]
mod tests;
mod transport;
mod versions;
mod view;
mod warning;

pub use admin::{Admin, AdminError, ApiError};
pub use client::{Client, Fetched, ProducedBatch};
pub use connection::{Connection, CorrelationId};
pub use consumer::{
    ConsumeError, Consumer, ConsumerConfig, ConsumerEvent, ConsumerRecord, GroupMetadata, GroupProtocol,
    OffsetAndMetadata, PositionReset, RebalanceListener, ResetCause, Start, TopicPartition,
};
pub use error::ClientError;
pub use options::Options;
pub use producer::{
    ProduceError, Producer, ProducerConfig, ProducerRecord, RecordMetadata, TransactionConfig, TransactionError,
    TransactionFailure, TransactionVersion, TransactionalProducer,
};
pub use security::Security;
pub use settings::{SettingError, Settings};
pub use share::{Acknowledgement, ShareConsumer, ShareConsumerConfig, ShareError, ShareRecord};
pub use view::{ClusterView, PartitionView, TopicView};
// The types of the records' fields, so that an application needs no other crate.
pub use vltava_protocol::batch::RecordHeader;
pub use vltava_types::{Offset, TimestampMs};
#[doc(hidden)]
pub use warning::warn as log_warning;

/// The largest size to which a batch may decompress.
const MAX_UNCOMPRESSED_BYTES: usize = 256 * 1024 * 1024;

/// Converts a duration to the milliseconds of a request field.
fn wire_millis(duration: std::time::Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
