//! The PostgreSQL connectors, with the settings of the JDBC connectors. Values cross the wire in PostgreSQL's text format.
//!
//! The source lists its `tables`, finds the `horizon` up to which each is complete, and reads it through a `cursor`.
//! The sink plans a `statement` for each record, and checks its `parameters` against the columns of the `destination`.

mod blind_spots;
mod calendar;
mod columns;
mod connection;
mod cursor;
mod destination;
mod driver;
mod horizon;
mod identity;
mod literal;
mod names;
mod parameters;
mod predecessor;
mod probe;
mod samples;
mod select;
mod settings;
mod sink;
mod source;
mod statement;
mod storage;
mod tables;
mod tls;
mod zones;

pub(crate) use sink::PostgresSink;
pub(crate) use source::PostgresSource;
