//! What happened to brokers and partitions, and why, as `vltava events` shows it.
//!
//! [`crate::controller::Controller::explain`] finds the events of a decision, and leaders add the followers that they
//! remove from the ISR. A [`Coalescer`] turns the changes of thousands of partitions into a few events.

mod brokers;
mod coalescer;
mod partitions;

use vltava_types::BrokerId;

pub(crate) use brokers::{BrokerEvent, Fencing, Start};
pub use coalescer::Coalescer;
pub use partitions::{Cause, Change, Lag, PartitionEvent};

/// Such as `2,3`.
fn ids(brokers: &[BrokerId]) -> String {
    Vec::from_iter(brokers.iter().map(ToString::to_string)).join(",")
}

/// Such as `brokers 2, 3`.
fn names(brokers: &[BrokerId]) -> String {
    format!("broker{} {}", if brokers.len() == 1 { "" } else { "s" }, ids(brokers).replace(',', ", "))
}
