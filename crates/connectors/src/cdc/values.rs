//! Turns PostgreSQL's text format into Debezium's values and schemas.

pub(crate) mod defaults;
mod geometry;
mod numeric;
pub(crate) mod schemas;
pub(crate) mod temporal;
mod text;
pub(crate) mod types;
