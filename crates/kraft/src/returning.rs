//! The decisions of a return to Apache Kafka (ADR 32).

mod accepted;
mod checks;
pub mod configs;
mod node;
mod plan;
pub mod queues;
mod refusal;
mod release;
pub mod settings;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;

pub use checks::{check_cluster, check_logs, check_stop};
pub use node::{Log, Node};
pub(crate) use plan::batches;
pub use plan::{Append, LOG_STARTS_FILE, Plan, Stopped, metadata_end, restated_for_other_replicas};
pub use refusal::Refusal;
pub use release::{Release, UnknownRelease};
pub use vltava_coordinator::records::LogRecord;

/// What the operator must know. Each entry is a sentence without its final full stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// What does not carry over, and where Kafka behaves differently.
    pub notes: BTreeSet<String>,
    /// What stops the return, each with its remedy.
    pub refusals: BTreeSet<String>,
}

impl Findings {
    pub fn note(&mut self, note: impl Display) {
        self.notes.insert(note.to_string());
    }

    pub fn refuse(&mut self, refusal: impl Display) {
        self.refusals.insert(refusal.to_string());
    }
}
