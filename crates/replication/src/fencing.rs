//! Fences requests by the current leader epoch that they carry (KIP-320).

use vltava_types::{ErrorCode, LeaderEpoch};

/// The sender and the receiver have different leader epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FencingError {
    /// The sender has to refresh its metadata.
    #[error("leader epoch {requested} is older than {current}")]
    FencedLeaderEpoch { requested: LeaderEpoch, current: LeaderEpoch },
    /// The receiver has not learned of the election yet. The sender may retry.
    #[error("leader epoch {requested} is newer than {current}")]
    UnknownLeaderEpoch { requested: LeaderEpoch, current: LeaderEpoch },
}

impl FencingError {
    /// The Kafka error code.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        }
    }
}

/// Rejects a request with an older or a newer leader epoch. `None`, or -1 on the wire, skips the check.
pub fn check_leader_epoch(requested: Option<LeaderEpoch>, current: LeaderEpoch) -> Result<(), FencingError> {
    let Some(requested) = requested.filter(|epoch| *epoch != LeaderEpoch::NONE) else { return Ok(()) };
    match requested.cmp(&current) {
        std::cmp::Ordering::Less => Err(FencingError::FencedLeaderEpoch { requested, current }),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(FencingError::UnknownLeaderEpoch { requested, current }),
    }
}
