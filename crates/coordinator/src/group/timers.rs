//! The deadlines of one partition's groups.

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A member's session, or the time until which a new member's parked JoinGroup is kept.
    Session { group_id: String, member_id: String },
    /// The join phase of a rebalance.
    Join { group_id: String },
    /// The sync phase of a rebalance.
    Sync { group_id: String },
    /// The periodic search for expired offsets.
    Retention,
}

pub(super) type Timers = crate::timers::Timers<Timer>;
