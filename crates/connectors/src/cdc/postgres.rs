//! Carries out the machine's steps on PostgreSQL. All SQL, sockets and waits of change capture are here.
//!
//! `start` checks the `server`, the `slot` and the `publication`. The `run` then has one file for each kind of step:
//! `snapshot`, `stream`, `survey` and `read`.

mod catalog;
mod change;
mod connection;
mod descriptions;
mod endpoint;
mod identity;
pub(crate) mod monitor;
mod order;
mod pgoutput;
mod publication;
mod read;
mod replication;
pub(crate) mod run;
mod select;
mod server;
pub(crate) mod session;
mod slot;
mod snapshot;
pub(crate) mod start;
mod stream;
mod survey;
mod topics;
mod withholding;
