//! Change capture for PostgreSQL, with the settings, records and offsets of Debezium's connector.
//!
//! The `machine` decides, and is pure. `postgres` carries out its steps, and hands rows to `records`, which converts
//! their `values`. The `source` joins them to the worker.

mod machine;
mod postgres;
mod records;
mod settings;
mod source;
mod values;

pub(crate) use records::options::placeholder;
pub use source::ChangeSource;
pub(crate) use values::hex::uuid;
