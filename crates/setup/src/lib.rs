//! Writes the certificates, passwords and settings of a secured cluster: for hosts, for Compose and for
//! `vltava cluster --secure`.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

pub mod compose;
mod files;
pub mod init;
pub mod password;
pub mod settings;
