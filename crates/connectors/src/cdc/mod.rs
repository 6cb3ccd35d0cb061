//! Change capture for PostgreSQL, with the settings, records and offsets of Debezium's connector.
//!
//! The `source` checks the `slot` and the `publication`, reads a `snapshot`, and then follows the `stream`. Both turn
//! rows in PostgreSQL's text format into `events`, by a `table` that is built from the `catalog`.
//!
//! Invariant: up to an `offset`, the topics hold the state at the offset's WAL position of exactly those rows that
//! precede its snapshot cursor. After an interrupted snapshot, the stream first brings these rows up to the position
//! of a new database snapshot, from which the `unread` rows are then read.

mod catalog;
mod connection;
mod defaults;
mod endpoint;
mod events;
mod filter;
mod geometry;
mod monitor;
mod naming;
mod numeric;
mod offset;
mod options;
mod order;
mod pgoutput;
mod publication;
mod replication;
mod settings;
mod shared_keys;
mod slot;
mod snapshot;
mod source;
mod source_type;
mod stream;
mod table;
mod temporal;
mod types;
mod unread;
mod values;

pub(crate) use options::placeholder;
pub use source::ChangeSource;
pub(crate) use values::uuid;
