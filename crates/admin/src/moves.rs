//! Moves replicas between brokers. A drain or a rebalance plans the moves, and an [`Execution`] carries them out.

mod assignment;
pub mod drain;
mod execution;
pub mod placement;
pub mod rebalance;
pub mod throttles;
mod tracker;

pub use assignment::{Assignment, Hosted, Move};
pub use execution::{Execution, LOST_QUORUM, Limits, Operation};
pub use tracker::{name, names};
