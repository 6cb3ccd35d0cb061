//! Stream processing on Kafka topics: typed streams and tables, windows on event time, joins, and local state that is
//! restored from changelog topics. It uses only the public protocol, so it works with Vltava and with Apache Kafka.
//!
//! ```no_run
#![doc = include_str!("../examples/word_count.rs")]
//! ```
//!
//! Describe the computation on a [`Topology`]. Then [run](Topology::run) it, [start](Topology::start) it and query its
//! tables through the [`Application`], or test it without a broker in a [`TestDriver`].
//! `docs/develop/streams.md` has the semantics, the settings and the limits.

mod codec;
mod config;
mod error;
mod failure;
#[cfg(test)]
mod failure_tests;
mod fallible;
mod grouped;
mod headers;
mod join;
mod json;
mod limits;
mod plan;
mod processor;
#[cfg(test)]
mod processor_tests;
mod runtime;
pub mod schemas;
mod state;
mod stream;
mod table;
mod table_join;
mod task;
mod test_driver;
#[cfg(test)]
mod tests;
mod topology;
mod windows;

pub use bytes::Bytes;
pub use codec::{Codec, Json};
pub use config::settings_from_args;
pub use error::{CodecError, Error, Result};
pub use failure::{ErrorAction, Failure};
pub use grouped::GroupedStream;
pub use headers::Headers;
pub use processor::{Clock, Context, KeyValueStore, Processor, StoreRef};
pub use runtime::{Application, Metrics, State};
pub use stream::Stream;
pub use table::Table;
pub use test_driver::TestDriver;
pub use topology::Topology;
pub use vltava_client::Settings;
pub use windows::{
    JoinWindows, NeedsGrace, SessionWindows, TimeWindows, Window, Windowed, WindowedStream, WindowedTable,
};
