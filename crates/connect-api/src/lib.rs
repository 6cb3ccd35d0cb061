//! Connect's data model, its settings, and the [`Source`] and [`Sink`] traits. The worker and the connectors share only this crate
//! and the converters.
//!
//! Programs use `vltava-connect`, which re-exports the stable items. Other items, and hidden ones, can change in any release.

pub mod change_event;
pub mod claims;
mod config;
mod connector;
mod data;
mod file_access;
#[doc(hidden)]
pub mod format;
pub mod marker;
pub mod mask;
pub mod number;
mod offsets;
pub mod redelivery;
mod sink_error;
pub mod spelling;
pub mod table_sink;
#[doc(hidden)]
pub mod text_fields;
pub mod time;

pub use config::{Config, ConfigError, JAVA_WORKERS, Kind, Presence, Properties, Setting};
pub use connector::{InvalidRecord, KeyCheck, Position, Positions, Rejection, Sink, Source, SourceBatch};
pub use data::{Data, Field, Fields, JavaFloat, Record, Schema, SchemaCache, Text, Type, Value};
pub use file_access::FileAccess;
pub use offsets::Offsets;
pub use sink_error::SinkError;
