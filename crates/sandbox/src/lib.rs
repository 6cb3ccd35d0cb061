//! Clusters of broker processes on one machine: `vltava cluster` and the demos.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod cluster;
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "a demo should end when its output is closed")]
pub mod demo;
