//! The PostgreSQL connectors, with the settings of the JDBC connectors. Values cross the wire in PostgreSQL's text format.
//!
//! The source lists its `tables`, finds the `horizon` up to which each is complete, and reads it through a `cursor`.
//! The sink plans a `statement` for each record, writes its `sql`, and checks its `parameters` against the columns of the `destination`.
//! `evolution` decides how a table must change first, and `spelling` whether a column would change a captured text.
//! `untyped` decodes JSON without a schema.
//! For change events, it also converts `logical` types, leaves out each `placeholder`, and saves `moved_rows`.

pub(crate) mod connection;
pub(crate) mod sender;
mod sink;
mod source;
pub(crate) mod values;

pub use sink::PostgresSink;
pub use sink::debezium_sink::DebeziumSink;
pub use source::PostgresSource;
