//! Change capture for PostgreSQL, with the settings, records and offsets of Debezium's connector.
//!
//! The `machine` decides, and is pure. `postgres` carries out its steps, and hands rows to `records`, which converts
//! their `values`. `withholding` says what stays out of them. The `source` joins all this to the worker.
//!
//! One offset holds all its state, including that of each table.
//!
//! Invariant: a replication slot is confirmed only up to offsets that the worker has committed (`Source::on_commit`).

mod machine;
mod postgres;
mod records;
mod settings;
mod source;
mod values;
pub(crate) mod withholding;

pub(crate) use records::options::placeholder;
pub use source::ChangeSource;
pub(crate) use values::temporal::{Form, Temporal};
