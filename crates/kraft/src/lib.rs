//! The decisions of an import from Apache Kafka (ADR 31). This crate reads no file: the binary passes it their bytes.
//!
//! [`Replay`] turns one node's metadata log into [`KafkaMetadata`]. [`founder::decide`] says whose log the cluster takes,
//! and [`KafkaMetadata::convert`] makes an image of it. [`InternalLog`] checks the records of the coordinators,
//! and [`comparison`] the replicas of each partition. [`queue_progress`] converts the progress of share groups.
//!
//! No length in the input is trusted, and memory grows only with the bytes that were read.

pub mod comparison;
mod configs;
mod conversion;
pub mod founder;
mod internal_logs;
pub mod queue_progress;
mod records;
mod refusal;
mod replay;
pub mod returning;
mod share_records;
mod share_states;
mod state;
#[cfg(test)]
mod tests;

pub use conversion::{Adjustment, Converted, Options, is_left_out};
pub use internal_logs::InternalLog;
pub use refusal::{Damage, Refusal, Unsupported};
pub use replay::{LogEnd, Replay};
pub use state::KafkaMetadata;
