//! The built-in Connect connectors. They implement the traits of `vltava-connect-api`, and know nothing of the worker.
//!
//! Invariant: they use only what any connector can: that crate and the converters. The worker names them only in
//! `Plugins::built_in`.

mod cdc;
mod compressed;
mod file;
mod hex;
mod postgres;

pub use cdc::ChangeSource;
pub use file::{FileSink, FileSource};
pub use postgres::{DebeziumSink, PostgresSink, PostgresSource};
