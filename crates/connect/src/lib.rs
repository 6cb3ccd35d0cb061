//! A Kafka Connect worker, standalone or distributed. It speaks the public protocol only, so it also works with Apache Kafka.
//!
//! A [`Worker`] runs one task for each connector, and [`rest`] serves Connect's REST API for it. A source task passes the
//! records of a [`Source`] through transforms and converters to topics. A sink task does the reverse for a [`Sink`].
//! [`Plugins`] maps `connector.class` to implementations of these two traits:
//!
//! ```
//! use vltava_connect::{Config, ConfigError, Kind, Plugins, Record, Setting, Sink, SinkError};
//!
//! struct Print {
//!     prefix: String,
//! }
//!
//! impl Sink for Print {
//!     const SETTINGS: &[Setting] = &[Setting::with_default("prefix", Kind::String, ">", "Starts each line.")];
//!
//!     fn new(config: &Config) -> Result<Self, ConfigError> {
//!         Ok(Self { prefix: config.text("prefix")?.to_owned() })
//!     }
//!
//!     async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
//!         records.iter().for_each(|record| println!("{} {}", self.prefix, record.value));
//!         Ok(())
//!     }
//! }
//!
//! let plugins = Plugins::built_in().with_sink::<Print>("com.example.PrintSinkConnector");
//! ```

mod plugins;
pub mod rest;
mod secrets;
mod transform;
mod worker;

pub use plugins::Plugins;
pub use secrets::{Origin, ReadProperties};
pub use vltava_connect_api::{
    Config, ConfigError, Data, Field, Fields, FileAccess, InvalidRecord, JAVA_WORKERS, Kind, Offsets, Position,
    Properties, Record, Schema, Setting, Sink, SinkError, Source, SourceBatch, Type, Value,
};
pub use worker::{NewConnector, TargetState, Worker, WorkerConfig, WorkerError};
