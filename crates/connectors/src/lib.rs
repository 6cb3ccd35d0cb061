//! The built-in Connect connectors. They implement the traits of `vltava-connect-api`, and know nothing of the worker.

mod cdc;
mod file;
mod postgres;

// For `cdc`.
use vltava_connect_api::{
    Config, ConfigError, Data, Field, Fields, Kind, Offsets, Position, Record, Schema, Setting, Source, SourceBatch,
    Type, Value, change_event, number, time,
};
use vltava_connect_converters as converter;

pub use cdc::ChangeSource;
pub use file::{FileSink, FileSource};
pub use postgres::{DebeziumSink, PostgresSink, PostgresSource};
