//! The metadata directory: Raft's log, vote and snapshots, and the state machine that they restore.

pub(crate) mod damage;
pub(crate) mod log_store;
#[cfg(vltava_sim)]
pub mod observer;
#[cfg(vltava_sim)]
pub mod power_loss;
pub(crate) mod reserve;
pub(crate) mod retained;
pub(crate) mod snapshot;
pub(crate) mod state_file;
pub(crate) mod state_machine;
pub(crate) mod stored_member;
