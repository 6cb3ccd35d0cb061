//! Decides how far a replica's log can be trusted, and what may be removed from it (ADR 20).
//!
//! - [`Verdict`] says what a start has found out about a log, and why.
//! - [`DiscardPolicy`] says what the metadata log allows a follower to remove.
//! - [`ReplicaIntegrity`] adds what only the replica knows. It makes the final decision about a removal, and says
//!   whether that is a [`Loss`], which raises an alarm.
//!
//! `vltava_storage` gathers the facts from its marker files, and `vltava_replica` executes the decisions.

mod discard;
mod replica;
mod startup;

pub use discard::{Discard, DiscardPolicy};
pub use replica::{History, LastRun, LogView, Loss, RemovedLog, ReplicaIntegrity};
pub use startup::{Cause, DirectoryFacts, LogFacts, Verdict};
