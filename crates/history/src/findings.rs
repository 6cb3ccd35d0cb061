//! Names the causes of trouble. Each rule is a pure function of a node's history and the time.

#[cfg(test)]
mod causes_tests;
mod episodes;
mod fencing;
pub mod groups;
mod hot_partitions;
mod ongoing;
mod producer_clocks;
mod slow_writes;
mod stalls;

use vltava_admin_messages::events::Record;
use vltava_types::event::EventKind;

use crate::{Store, Subject};
pub use ongoing::Ongoing;

/// Returns what is wrong at a time, in milliseconds since the epoch.
type Rule = fn(&Store, i64) -> Vec<Finding>;

const RULES: &[Rule] = &[stalls::find, slow_writes::find, hot_partitions::find, producer_clocks::find, fencing::find];

/// The details of an event that hold the writers whom its message names.
const WRITER: &str = "writer";
const OTHER_WRITER: &str = "other_writer";

/// Trouble that is going on. Its kind and its subject identify it from one round to the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The event of its beginning. The doctor shows a warning as a problem of the node, and any other kind as a note.
    pub kind: EventKind,
    pub subject: Subject,
    /// A whole clause, lowercase and without a final full stop.
    pub text: String,
    /// What to do, in sentences.
    pub fix: String,
    /// The commands that `fix` introduces: the arguments of `vltava`, without those of the connection.
    pub commands: Vec<Vec<String>>,
    /// The facts of the text, for scripts.
    pub details: Vec<(&'static str, String)>,
    /// The further topics and groups that `text` and `fix` name.
    pub also_names: Vec<Subject>,
    /// Replaces `text` in the event, which may name no topic or group beyond those of `subject`.
    pub event_text: Option<String>,
    /// Whether `text` says when the trouble began and ended. The event of the end then repeats it.
    pub is_summary: bool,
    /// Only the event of the beginning names it.
    pub transactional_id: Option<String>,
    /// Set if other nodes see the same trouble. It is equal on all of them.
    pub shared_cause: Option<String>,
}

impl Finding {
    #[must_use]
    pub fn new(kind: EventKind, subject: Subject, text: impl Into<String>, fix: impl Into<String>) -> Self {
        let text = text.into();
        let fix = fix.into();
        Self {
            kind,
            subject,
            text,
            fix,
            commands: vec![],
            details: vec![],
            also_names: vec![],
            event_text: None,
            is_summary: false,
            transactional_id: None,
            shared_cause: None,
        }
    }

    #[must_use]
    pub fn with_detail(mut self, name: &'static str, value: impl std::fmt::Display) -> Self {
        self.details.push((name, value.to_string()));
        self
    }
}

/// What all rules find.
#[must_use]
pub fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    RULES.iter().flat_map(|rule| rule(store, now_ms)).collect()
}

/// An event for a user who may not see other users' clients. `None` if its message was cut within or before a name.
#[must_use]
pub fn without_writers(mut record: Record) -> Option<Record> {
    for writer in [OTHER_WRITER, WRITER].into_iter().filter_map(|detail| record.details.remove(detail)) {
        let (before, after) = record.message.rsplit_once(&writer)?;
        record.message = format!("{before}a hidden client{after}");
    }
    Some(record)
}
