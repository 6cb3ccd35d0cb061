//! A week of a node's own numbers, and the findings that follow from them.
//!
//! Every ten seconds, sources push values into [`Samples`], and the [`Store`] records them. [`findings`] are functions
//! of the store and the time. This crate has no clock, file or task: `node::history` is its shell.

pub mod findings;
pub mod metrics;
mod samples;
pub mod sizes;
mod store;

pub use metrics::Metric;
pub use samples::{Samples, Totals};
pub use store::{Point, Series, Store, file, grid};
pub use vltava_admin_messages::history::{Client, Subject};

/// The time between two samples.
pub const INTERVAL_MS: i64 = 10_000;
