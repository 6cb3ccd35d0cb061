//! The deadlines of one partition's groups.

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A member's session, or the timeout of a new member's pending JoinGroup.
    Session { group_id: String, member_id: String },
    /// The join phase of a rebalance.
    Join { group_id: String },
    /// The sync phase of a rebalance.
    Sync { group_id: String },
    /// The periodic search for expired offsets.
    Retention,
    /// The next round of removing the offsets of deleted topics.
    DeletedTopics,
    /// In a consumer group, the deadline for a member's revocation, or for a classic member's JoinGroup or SyncGroup.
    Rebalance { group_id: String, member_id: String },
    /// Starts the first rebalance of a downgraded group, once its record has been replayed.
    Downgraded { group_id: String },
    /// The session of a share group's member.
    ShareSession { group_id: String, member_id: String },
    /// The next round of removing the share partitions of deleted topics, from this group on.
    DeletedShareTopics { group_id: String },
    /// The session of a streams group's member.
    StreamsSession { group_id: String, member_id: String },
    /// The deadline for a member of a streams group to revoke its tasks.
    StreamsRevocation { group_id: String, member_id: String },
    /// While this is scheduled, a streams group waits for more members. The next heartbeat then assigns the tasks.
    StreamsInitialDelay { group_id: String },
}

impl Timer {
    pub fn session(group_id: &str, member_id: &str) -> Self {
        Self::Session { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
    }

    pub fn streams_session(group_id: &str, member_id: &str) -> Self {
        Self::StreamsSession { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
    }

    pub fn streams_revocation(group_id: &str, member_id: &str) -> Self {
        Self::StreamsRevocation { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
    }

    pub fn rebalance(group_id: &str, member_id: &str) -> Self {
        Self::Rebalance { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
    }
}

pub(super) type Timers = crate::timers::Timers<Timer>;
