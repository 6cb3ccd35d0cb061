//! Asks a coordinator what holds its groups up. The messages are tagged fields of ListGroups, which needs the same permissions.

use serde::{Deserialize, Serialize};

use crate::rpc::Service;

pub const REBALANCES: Service = Service::new(0x5667, "this cluster does not explain its rebalances");

/// Answered with a list of [`Trouble`], which omits the groups that have none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// `None` for all groups of the broker.
    pub group: Option<String>,
    /// Members that have been waited for less long do not count.
    pub min_wait_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    pub group: String,
    /// A few of the members that a rebalance waits for, each as a clause.
    pub blockers: Vec<String>,
    pub blocker_count: usize,
    pub repetition: Option<Repetition>,
    /// How often clients have been refused, and the latest of them, if that has gone on for `min_wait_ms`.
    pub refusals: Option<String>,
}

/// A client that keeps making its group rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repetition {
    /// The most frequent reason, as in the details of events.
    pub reason: String,
    /// A clause with the member, the count and that reason.
    pub description: String,
}
