//! Decides what to do for an assigned replica whose log does not exist.
//!
//! An empty log must not pass for the full log that it replaces: as a leader it would make the followers truncate their
//! records. So the broker reports the replica as offline, and creates the empty log only after the controller can no
//! longer elect it. If the missing log was the last copy, that never happens.

use vltava_storage::LoadFailure;

/// A log that start-up expected and could not load.
pub(crate) enum Absent {
    /// The partition's directory is missing.
    Lost,
    /// The partition's directory exists, but the log cannot be opened.
    Unreadable(LoadFailure),
}

/// Why a replica has no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingLogCause {
    /// The replica has just been assigned to this broker.
    NewReplica,
    /// The log existed, and is missing or unreadable.
    Lost,
    /// A log directory is missing, and may have held the log.
    PossiblyLost,
    /// A configured log directory is offline, and may hold the log.
    OfflineLogDir,
}

/// What to do for a replica without a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingLogAction {
    Create,
    /// Create an empty log that counts as incomplete until the replica has fetched the leader's records.
    Reset,
    /// Report the replica as offline.
    StayOffline,
}

/// `is_leader_candidate` is true if this replica is the leader or the controller may still elect it.
pub(crate) const fn action_for(cause: MissingLogCause, is_leader_candidate: bool) -> MissingLogAction {
    use MissingLogCause::{Lost, NewReplica, OfflineLogDir, PossiblyLost};
    match (cause, is_leader_candidate) {
        (NewReplica, _) | (PossiblyLost, false) => MissingLogAction::Create,
        (Lost, false) => MissingLogAction::Reset,
        // The directory may return with the log.
        (Lost | PossiblyLost, true) | (OfflineLogDir, _) => MissingLogAction::StayOffline,
    }
}

#[cfg(test)]
mod tests {
    use super::MissingLogAction::{Create, Reset, StayOffline};
    use super::MissingLogCause::{Lost, NewReplica, OfflineLogDir, PossiblyLost};
    use super::action_for;

    #[test]
    fn an_empty_log_never_replaces_an_electable_replica() {
        for is_leader_candidate in [false, true] {
            assert_eq!(action_for(NewReplica, is_leader_candidate), Create);
            assert_eq!(action_for(OfflineLogDir, is_leader_candidate), StayOffline);
        }
        assert_eq!(action_for(Lost, true), StayOffline);
        assert_eq!(action_for(PossiblyLost, true), StayOffline);
        assert_eq!(action_for(PossiblyLost, false), Create);
        assert_eq!(action_for(Lost, false), Reset);
    }
}
