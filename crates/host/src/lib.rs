//! A broker's access to its machine: sockets, files, time, randomness and tasks.
//!
//! Every crate that the simulator runs does its I/O through this crate. A normal build uses tokio and the standard
//! library directly, at no cost. A build with `--cfg vltava_sim` uses a simulated network, clock and disk instead, so
//! that a whole cluster runs in one process on one thread, from a seed (ADR 2).
//!
//! Timers (`tokio::time`) and channels (`tokio::sync`) need no seam: the simulator drives tokio's own clock.
//!
//! `clippy.toml` forbids the direct calls. Calls that only Linux has are in `os`, each with a fallback.

// The one place that may reach the machine directly.
#![allow(clippy::disallowed_methods)]

pub mod clock;
pub mod data_threads;
pub mod direct_io;
#[cfg(vltava_sim)]
pub mod disk;
pub mod events;
pub mod fs;
#[cfg(vltava_sim)]
pub mod machine;
pub mod memory;
pub mod net;
#[cfg(not(vltava_sim))]
mod os;
pub mod output;
pub mod process;
pub mod random;
pub mod rate;
pub mod schedule;
pub mod task;
pub mod thread;
pub mod work;
