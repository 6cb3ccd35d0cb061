//! The flow control that accompanies the frames of a replica stream. Older releases ignore it and send none.

use vltava_replication::catch_up::{Class, Demand, Grant, Settlement};

use super::{FollowerFrame, LeaderFrame, messages};

/// What a follower adds to a frame when it has grants or a new credit. The first frame has one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerFlow {
    /// The most bytes of records in flight that the follower has memory for.
    pub credit_bytes: u64,
    pub grants: Vec<Grant>,
}

/// What a leader adds to a frame when it has settlements, a new demand or a new credit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderFlow {
    /// The most bytes of records in flight that the leader has memory for.
    pub credit_bytes: u64,
    pub demand: Demand,
    pub settlements: Vec<Settlement>,
}

/// A follower's frame with its flow control.
pub type FollowerMessage = (FollowerFrame, Option<FollowerFlow>);

/// A leader's frame with its flow control.
pub type LeaderMessage = (LeaderFrame, Option<LeaderFlow>);

impl FollowerFlow {
    #[must_use]
    pub const fn new(credit_bytes: u64, grants: Vec<Grant>) -> Self {
        Self { credit_bytes, grants }
    }
}

impl LeaderFlow {
    #[must_use]
    pub const fn new(credit_bytes: u64, demand: Demand, settlements: Vec<Settlement>) -> Self {
        Self { credit_bytes, demand, settlements }
    }
}

impl From<FollowerFlow> for messages::FollowerFlow {
    fn from(flow: FollowerFlow) -> Self {
        let encode = |grant: Grant| messages::Grant {
            id: grant.id,
            is_throttled: grant.class == Class::Throttled,
            bytes: narrow(grant.bytes),
        };
        Self { credit_bytes: flow.credit_bytes, grants: flow.grants.into_iter().map(encode).collect() }
    }
}

impl From<messages::FollowerFlow> for FollowerFlow {
    fn from(message: messages::FollowerFlow) -> Self {
        let decode = |grant: messages::Grant| {
            let class = if grant.is_throttled { Class::Throttled } else { Class::Unthrottled };
            Grant::new(grant.id, class, grant.bytes.into())
        };
        Self { credit_bytes: message.credit_bytes, grants: message.grants.into_iter().map(decode).collect() }
    }
}

impl From<LeaderFlow> for messages::LeaderFlow {
    fn from(flow: LeaderFlow) -> Self {
        let encode = |it: Settlement| messages::Settlement { grant_id: it.grant_id, used_bytes: narrow(it.used_bytes) };
        let [demand_bytes, throttled_demand_bytes] = flow.demand.map(narrow);
        let settlements = flow.settlements.into_iter().map(encode).collect();
        Self { credit_bytes: flow.credit_bytes, demand_bytes, throttled_demand_bytes, settlements }
    }
}

impl From<messages::LeaderFlow> for LeaderFlow {
    fn from(message: messages::LeaderFlow) -> Self {
        let decode = |it: messages::Settlement| Settlement::new(it.grant_id, it.used_bytes.into());
        Self {
            credit_bytes: message.credit_bytes,
            demand: [message.demand_bytes, message.throttled_demand_bytes].map(u64::from),
            settlements: message.settlements.into_iter().map(decode).collect(),
        }
    }
}

/// Sizes have 32 bits on the wire, which fits any batch and keeps sums of them from overflowing.
fn narrow(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
