//! Turns rows into Debezium's records. The snapshot, the stream and backfills all go through one `table`.

mod absent_row;
pub(crate) mod definition;
mod envelope;
pub(crate) mod events;
pub(crate) mod filter;
mod naming;
pub(crate) mod options;
pub(crate) mod row;
mod source_type;
pub(crate) mod table;
