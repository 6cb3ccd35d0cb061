//! The PostgreSQL connectors, with the settings of the JDBC connectors. Values cross the wire in PostgreSQL's text format.

mod columns;
mod connection;
mod parameters;
mod select;
mod sink;
mod source;
mod statement;
mod tls;

pub(crate) use sink::PostgresSink;
pub(crate) use source::PostgresSource;

use anyhow::ensure;
use jiff::civil::DateTime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// PostgreSQL would cut a longer name short, which could make it name something else.
const MAX_IDENTIFIER_BYTES: usize = 63;

/// A name as an SQL identifier.
fn quote(name: &str) -> anyhow::Result<String> {
    let is_valid = (1..=MAX_IDENTIFIER_BYTES).contains(&name.len()) && !name.contains('\0');
    ensure!(is_valid, "{name:?} is not a valid name: it must have 1 to {MAX_IDENTIFIER_BYTES} bytes, and no NUL");
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}
