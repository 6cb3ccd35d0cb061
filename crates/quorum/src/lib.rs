//! The metadata quorum: Raft over the metadata log, the resulting cluster image, and the active controller.
//!
//! This is the only crate that uses OpenRaft. It runs on its own runtime ([`vltava_host::task`]), so that a saturated
//! data path cannot starve elections. The rest of the process uses only [`Handle`].
//!
//! The log, the vote and snapshots are flushed before they are acknowledged, whatever the durability mode of the
//! topics. `log_store` explains their crash safety, `formation` the first start, and `identity` and `history` the
//! protection against lost disks.
//!
//! Invariant: no passing condition is an error to OpenRaft, and its main loop waits for the disk only where ADR 3 says.
//!
//! # Failover time
//!
//! If the Raft leader becomes unreachable without closing its connections, writes to the partitions that its broker
//! leads wait for the longer of two times. With default settings, counted from its last contact:
//!
//! - The broker's session of 2000 ms, plus the 250 ms in which the leader may still have renewed it
//!   (`active_controller`).
//! - A Raft election, plus the quarter of a session that a new controller grants its predecessor. The election starts
//!   after a lease of 500 ms and a random 250 to 500 ms (`handle`). `pre_vote` keeps a second candidate from splitting
//!   the vote.
//!
//! The second time is short enough to allow for one failed election. A follower that was paused may mistake its own
//! pause for a leader failure, but the voters that still have contact with the leader reject its pre-vote.
//! Both times stretch while heartbeats keep arriving late (ADR 24).

mod controller;
mod events;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
mod membership;
mod raft;
pub mod recovery;
mod service;
mod store;
#[cfg(test)]
mod testing;

pub use controller::activity::Activity;
pub use handle::{DEFAULT_ELECTION_TIMEOUT, Handle, QuorumConfig, StartError, Unavailable};
pub use membership::standalone::SeparateCluster;
pub use store::damage::metadata_log_owner;
#[cfg(vltava_sim)]
pub use store::observer;
#[cfg(vltava_sim)]
pub use store::power_loss;
pub use store::stored_member::StoredMember;
pub use vltava_metadata::quorum::{QuorumStatus, ReplicaStatus, Voters};

#[cfg(test)]
vltava_testing::raise_open_file_limit!();
