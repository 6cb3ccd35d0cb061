//! Deterministic simulation: whole clusters in one process, on a simulated clock, network and disk. A seed determines
//! the entire run.
//!
//! Brokers are the same nodes that the binary runs (`vltava_node`); `vltava_host` gives them simulated sockets and
//! disks. Clients run as simulated hosts. The test steps a [`Cluster`] from outside and injects faults between steps.
//!
//! There are three kinds of run: a [`Scenario`] has a single fault, a [`long_run`] has minutes of overlapping faults
//! under many workloads, and [`quorum_changes`] changes the membership of the metadata quorum.

#![cfg(feature = "simulator")]

#[cfg(not(all(vltava_sim, tokio_unstable)))]
compile_error!("build the simulator with `cargo xtask sim`, which sets its compiler flags");

mod clock;
mod cluster;
mod history;
pub mod long_run;
mod network;
pub mod quorum_changes;
mod scenario;
mod trace;
mod workload;

pub use cluster::{Cluster, ClusterOptions, Exit, InFlight, log_dir};
pub use history::{Acknowledged, History, Violation};
pub use network::{LinkSpeed, NetworkState, ordered};
pub use scenario::{Fault, Outcome, Scenario, Victim};
pub use trace::{Trace, show_events};
pub use workload::{Producer, acts_as_leader, find_controller, find_leader, read_to_end, tail, wait_until_in_sync};
