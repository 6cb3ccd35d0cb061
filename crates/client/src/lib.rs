//! A Kafka client for the command line, the tests and the simulator. It speaks the public protocol only.
//!
//! [`Producer`] and [`Consumer`] do what applications need, under Kafka's names of settings; [`Admin`] does what
//! administrators need, within a time limit. Below them, [`Connection`] is one socket: typed requests, correlated answers,
//! bounded frames, time limits; and [`Client`] finds the leaders of a cluster and sends requests to them, once each:
//! whether to try again is the caller's decision, which [`ClientError::is_retriable`] helps with.
//! [`TransactionalProducer`] writes records and consumer offsets atomically. Each `from_settings` constructor
//! also reads the TLS and SASL settings; the `with_security` constructors take them as a [`Security`].

pub mod admin;
mod client;
mod connection;
pub mod consumer;
mod error;
mod link;
mod network;
mod options;
pub mod producer;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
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
pub use view::{ClusterView, PartitionView, TopicView};
// The types of the records' fields, so that an application needs no other crate.
pub use vltava_protocol::batch::RecordHeader;
pub use vltava_types::{Offset, TimestampMs};
#[doc(hidden)]
pub use warning::warn as log_warning;

/// No batch may unfold to more than this.
const MAX_UNCOMPRESSED_BYTES: usize = 256 * 1024 * 1024;

/// A duration as requests carry it.
fn wire_millis(duration: std::time::Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
