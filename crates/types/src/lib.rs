//! The basic types of all other crates: offsets, epochs, ids, addresses and error codes, each a distinct type.
//!
//! This crate has no logic beyond parsing, arithmetic and printing, and depends on no other Vltava crate.

mod address;
mod backoff;
mod durability;
mod error_code;
pub mod event;
mod ids;
pub mod mutation;
mod numbers;
mod security_protocol;
pub mod share;
pub mod spelling;
mod subject;
mod timestamp_type;
mod transactions;

pub use address::{BootstrapError, HostPort};
pub use backoff::Backoff;
pub use durability::Durability;
pub use error_code::ErrorCode;
pub use ids::{DirectoryId, IncarnationId, ParseUuidError, TopicId, TopicPartition, Uuid};
pub use numbers::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataOffset, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch,
    ProducerId, Sequence, TimestampMs,
};
pub use security_protocol::SecurityProtocol;
pub use subject::topic_of_subject;
pub use timestamp_type::TimestampType;
pub use transactions::{EndTxnMarker, ProducerIdAndEpoch};
