//! The schema registry: Confluent's REST API, with its state in the topic `_schemas` in Confluent's format.
//!
//! Every broker runs one, others may run as clients of the cluster, and none is elected (ADR 15). A change is decided on the state at the end of the log, and appended
//! only if the log still ends there. A read first catches up with the log.
//!
//! - `records`, `state` and `decide` are pure: the format of the log, its replay, and the rules for changes.
//! - `log` sends Kafka requests, `reader` follows the log, and `writer` appends to it.
//! - `server`, `login` and `api` serve HTTP. `validation` answers the broker's questions about produced records.
//!
//! Invariant: a read writes nothing and creates no topic.

mod api;
mod contexts;
mod decide;
mod definition;
mod error;
mod host;
mod limits;
mod log;
mod login;
mod metrics;
mod prescan;
mod reader;
mod records;
mod server;
mod startup;
mod state;
#[cfg(test)]
mod tests;
mod validation;
mod workers;
mod writer;

use std::sync::Arc;

use tokio::sync::Semaphore;

pub use host::{Host, Leader, LogError};
pub use server::Listener;
pub use validation::SubjectName;
pub use vltava_schema::Level;
pub use vltava_schema::wire::{Guid, SchemaId};

/// The registry of one broker. Clones share its state.
#[derive(Clone)]
pub struct Registry(Arc<Shared>);

struct Shared {
    host: Arc<dyn Host>,
    reader: reader::Reader,
    writer: writer::Writer,
    /// For reads that parse schemas.
    workers: workers::Workers,
    large_listings: Arc<Semaphore>,
    metrics: metrics::Metrics,
}

impl Registry {
    /// Reads nothing until it is served or asked. Must be called on a Tokio runtime.
    #[must_use]
    pub fn new(host: Arc<dyn Host>) -> Self {
        Self(Arc::new(Shared {
            reader: reader::Reader::start(log::Log::new(Arc::clone(&host))),
            writer: writer::Writer::new(log::Log::new(Arc::clone(&host))),
            workers: workers::Workers::default(),
            metrics: metrics::Metrics::default(),
            large_listings: Arc::new(Semaphore::new(limits::MAX_LARGE_LISTINGS)),
            host,
        }))
    }
}
