//! Explains rebalances: their causes and their ends as events, and on request who holds a group up.
//!
//! All of this is volatile, and no decision depends on it. Classic groups report to the [`History`] as they go. Groups of
//! the other kinds change only by replay, so `converging` compares them before and after a decision's records.

mod blockers;
mod converging;
mod events;
mod history;
mod refusals;
#[cfg(test)]
mod tests;

pub use blockers::{Blocker, GroupTrouble};
pub(super) use converging::{Converging, Heartbeat, Lagging, Observation};
pub(super) use events::{Participant, Reason};
pub(super) use history::History;
pub use history::Repetition;
