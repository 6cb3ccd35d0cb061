//! This node's Raft role, term, leader and membership.
//!
//! Raft publishes its metrics at every tick and acknowledgement, dozens of times a second even when idle. One task
//! filters them, so that the other tasks wake only for an election or a membership change.

use openraft::ServerState;

use super::types::{LogId, RaftMetrics, Vote};

/// The part of Raft's metrics that changes only with an election, a membership change or Raft's shutdown. Raft
/// publishes its own metrics first, so a task that wakes on a change finds it there too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoleState {
    pub state: ServerState,
    pub term: u64,
    pub vote: Vote,
    pub leader: Option<u64>,
    /// The log id of the latest membership, committed or not.
    membership: Option<LogId>,
}

impl RoleState {
    pub fn of(metrics: &RaftMetrics) -> Self {
        Self {
            state: metrics.state,
            term: metrics.current_term,
            vote: metrics.vote,
            leader: metrics.current_leader,
            membership: *metrics.membership_config.log_id(),
        }
    }
}
