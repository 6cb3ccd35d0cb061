//! Moves replicas between brokers, on a cluster without a [`crate::balancer`]. A drain or a rebalance plans the moves,
//! and an [`Execution`] carries them out.
//!
//! The planner is the balancer's, and runs in the command.

mod assignment;
pub mod drain;
mod execution;
pub mod placement;
mod plan;
pub mod rebalance;
pub mod replication;
mod stall;
pub mod throttles;
mod tracker;

pub(crate) use assignment::check_known;
pub use assignment::{Assignment, Hosted, Move};
pub use execution::{Execution, Operation, Run};
pub use stall::{LOST_QUORUM, Limits};
pub(crate) use stall::{POLL_INTERVAL, Stall};
pub(crate) use tracker::obstacle;
pub use tracker::{name, names};
