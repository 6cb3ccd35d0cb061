//! The commands that work on a node's directories instead of asking a broker.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod import;
pub mod log;
pub mod quorum;
pub mod returning;
pub mod set_aside;
