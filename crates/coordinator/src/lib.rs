//! Log-backed coordinators: pure state machines whose replicated state results from replaying a log.
//!
//! A [`Coordinator`] turns events into decisions (records, replies, and an action for when the records are durable),
//! and replays records. A shell owns the log, the clock, sockets and channels; see the broker's `shards` module.
//! [`group`] is the group coordinator, with its state in `__consumer_offsets`. [`transaction`] is the transaction
//! coordinator. [`share`] holds the decisions that a partition leader makes for share groups.
//!
//! This crate never awaits, reads a clock or draws a random number.

mod core;
mod counts;
pub mod group;
mod partition;
pub mod records;
pub mod share;
mod timers;
pub mod transaction;

pub use crate::core::{Coordinator, Decision, LogRecord, Now, Outcome, Reply, Token, client_error_of_failed_append};
pub use crate::partition::partition_for;
