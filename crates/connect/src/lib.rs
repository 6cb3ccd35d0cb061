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

mod cdc;
mod change_event;
mod config;
mod connector;
mod converter;
mod data;
mod file;
mod file_access;
mod mask;
mod number;
mod offsets;
mod plugins;
mod postgres;
mod redelivery;
pub mod rest;
mod secrets;
mod spelling;
mod time;
mod transform;
mod worker;

pub use config::{Config, ConfigError, JAVA_WORKERS, Kind, Properties, Setting};
pub use connector::{InvalidRecord, Position, Sink, SinkError, Source, SourceBatch};
pub use data::{Data, Field, Fields, Record, Schema, Type, Value};
pub use file_access::FileAccess;
pub use offsets::Offsets;
pub use plugins::Plugins;
pub use secrets::{Origin, ReadProperties};
pub use worker::{NewConnector, TargetState, Worker, WorkerConfig, WorkerError};
