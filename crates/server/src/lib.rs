//! The process around a node: its settings, log, signals, HTTP listener, console and schema registry.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub mod allocator;
pub mod apply;
pub mod console;
mod http;
mod initial_topics;
pub mod logging;
pub mod schema_registry;
pub mod serve;
pub mod settings;
pub mod signals;
pub mod zookeeper;
