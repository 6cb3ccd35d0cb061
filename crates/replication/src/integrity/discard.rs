//! Decides whether a follower may discard records on its leader's word (ADR 20).
//!
//! A leader from the ISR has every committed record, so a tail that it lacks was never committed. A leader that was
//! elected after a restart may have a damaged disk. The follower's high watermark cannot tell the two cases apart,
//! because it lags, by seconds after a crash. The metadata log can: it records the elections that were not verified.

use std::ops::Range;

use vltava_types::{LeaderEpoch, Offset, mutation};

use crate::{EpochCache, FollowerAction, LogOffsets};

/// What the metadata log says about one replica's right to discard records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiscardPolicy {
    /// A record of an earlier epoch may be committed although the leader lacks it.
    pub unverified_epoch: LeaderEpoch,
    /// The last epoch that began with an unclean election, or without any candidate. `None` if the metadata does not
    /// record that.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// A leader has lost the records below this offset. Nobody has deleted them.
    pub missing_below: Offset,
    /// Whether the controller would compare this log with the leader's.
    pub may_refuse: bool,
    /// The log has lost an election, and has not matched a leader's since.
    pub is_overruled: bool,
    /// A handover may have left out records of an earlier epoch that were acknowledged with acks=1.
    pub handover_epoch: LeaderEpoch,
    /// The last DeleteRecords: the epoch of the last deleted record, and the offset after it.
    pub deleted: Option<(LeaderEpoch, Offset)>,
    /// This replica has missed an unverified election, and has matched no leader's log since. Its records up to this
    /// epoch and end offset have survived. Any later one may be committed, in an epoch that restored metadata has used again.
    pub fork_point: Option<(LeaderEpoch, Offset)>,
    /// The first unverified election whose fork point the controller does not know yet.
    pub unreported_fork: Option<LeaderEpoch>,
    /// Whether the controller decides about a log with later epochs than the partition's.
    pub may_keep_later_epochs: bool,
}

/// What must happen before a [`FollowerAction`] removes records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discard {
    /// The records were never committed, or have been deleted.
    Allowed,
    /// These records may be committed, and must be set aside first.
    AfterSettingAside(Range<Offset>),
    /// The records may be committed, and this log can still be elected. The follower tells the controller.
    Refused,
    /// The records may be abandoned ones. The leader's report of the fork point will tell.
    Postponed,
}

impl DiscardPolicy {
    /// Checks an action that a leader with `leader_high_watermark` has caused.
    #[must_use]
    pub fn check(
        &self,
        action: FollowerAction,
        leader_high_watermark: Offset,
        offsets: LogOffsets,
        epochs: &EpochCache,
    ) -> Discard {
        let LogOffsets { log_start_offset, high_watermark, log_end_offset, .. } = offsets;
        if mutation::is_off("keep-committed") {
            return Discard::Allowed;
        }
        let may_refuse = |from| self.may_refuse && !self.is_overruled && leader_high_watermark <= from;
        if log_start_offset == log_end_offset {
            // There is nothing to set aside, but the leader would use committed offsets again.
            let refuses = matches!(action, FollowerAction::RestartAt(at) if at < log_end_offset && may_refuse(at));
            return if refuses { Discard::Refused } else { Discard::Allowed };
        }
        let from = match action {
            FollowerAction::TruncateTo(offset) if offset < log_end_offset => offset.max(log_start_offset),
            FollowerAction::RestartAt(offset) if offset < log_end_offset => log_start_offset,
            FollowerAction::RestartAt(offset) | FollowerAction::AdvanceLogStart(offset)
                if offset <= self.missing_below =>
            {
                return Discard::AfterSettingAside(log_start_offset..offset.min(log_end_offset));
            }
            // The two logs share no offset, so their epochs cannot show that they have diverged.
            FollowerAction::RestartAt(offset) | FollowerAction::AdvanceLogStart(offset) if log_end_offset <= offset => {
                return self.check_uncompared(log_end_offset, log_start_offset..log_end_offset, epochs);
            }
            _ => return Discard::Allowed,
        };
        if high_watermark <= from && self.fork_point.is_none() && !self.predates_unverified_election(from, epochs) {
            Discard::Allowed
        } else if may_refuse(from) {
            Discard::Refused
        } else {
            Discard::AfterSettingAside(from..log_end_offset)
        }
    }

    /// Checks the reset of a log that was not compared with the leader's, which may lack records above its high watermark.
    #[must_use]
    pub fn check_uncompared(&self, leader_high_watermark: Offset, log: Range<Offset>, epochs: &EpochCache) -> Discard {
        let lacked = Some(leader_high_watermark)
            .filter(|from| *from < log.end && self.predates_unverified_election(*from, epochs));
        let abandoned = self.abandoned_from(log.clone(), epochs);
        if abandoned.is_some() && self.unreported_fork.is_some() {
            return Discard::Postponed;
        }
        let from = lacked.into_iter().chain(abandoned).min();
        from.map_or(Discard::Allowed, |from| Discard::AfterSettingAside(from..log.end))
    }

    /// The first record of a removed replica that must be set aside. A reassignment moves only the leader's records, so
    /// it deletes none that an election has abandoned, or that a leader had lost.
    #[must_use]
    pub fn kept_after_removal(&self, log: Range<Offset>, epochs: &EpochCache) -> Option<Offset> {
        let lost = Some(log.start).filter(|start| *start < log.end.min(self.missing_below));
        lost.or_else(|| self.abandoned_from(log, epochs))
    }

    /// The first offset in `log` that the winner of an unverified election lacked.
    #[must_use]
    pub fn abandoned_from(&self, log: Range<Offset>, epochs: &EpochCache) -> Option<Offset> {
        let (last_epoch, end) = self.fork_point?;
        let later = epochs.entries().iter().find(|entry| last_epoch < entry.epoch);
        let from = later.map_or(end, |entry| entry.start_offset.min(end));
        Some(from.max(log.start)).filter(|from| *from < log.end)
    }

    /// For a new leader: the last position that its log shares with the history before
    /// [`DiscardPolicy::unreported_fork`]. If deletions hide that, no record is known to have survived.
    ///
    /// After an unclean election, an epoch without a committed record does not count, because other records may have been
    /// committed at its offsets. A candidate has removed such an epoch, and its high watermark may be seconds old.
    #[must_use]
    pub fn fork_point_to_report(
        &self,
        offsets: LogOffsets,
        epochs: &EpochCache,
        start_epoch: Option<LeaderEpoch>,
    ) -> Option<(LeaderEpoch, Offset)> {
        let fork = self.unreported_fork?;
        let epoch_below = |end: Offset| epochs.epoch_of(end.plus(-1)).or(start_epoch);
        let committed = epoch_below(offsets.high_watermark).unwrap_or(LeaderEpoch(0));
        let was_candidate = self.unclean_epoch.is_some_and(|unclean| unclean < fork);
        let is_shared = |epoch: LeaderEpoch| (was_candidate || epoch <= committed) && epoch < fork;
        let later = epochs.entries().iter().find(|entry| !is_shared(entry.epoch));
        let end = later.map_or(offsets.log_end_offset, |entry| entry.start_offset);
        let last_epoch = epoch_below(end).filter(|epoch| is_shared(*epoch));
        Some(last_epoch.map_or((LeaderEpoch::NONE, Offset(0)), |epoch| (epoch, end)))
    }

    /// The offset at which the log should start, if it still has the last deleted record. Its epoch proves that the
    /// records before it are the deleted ones, and not others that an unclean election has put at their offsets.
    #[must_use]
    pub fn deletion_to_repeat(&self, offsets: LogOffsets, epochs: &EpochCache) -> Option<Offset> {
        let (epoch, end) = self.deleted?;
        let is_in_log = offsets.log_start_offset < end && end <= offsets.log_end_offset;
        (is_in_log && epochs.epoch_of(end.plus(-1)) == Some(epoch)).then_some(end)
    }

    /// Whether the record at `offset` may be committed whatever the high watermarks say.
    pub(super) fn predates_unverified_election(&self, offset: Offset, epochs: &EpochCache) -> bool {
        epochs.epoch_of(offset).is_some_and(|epoch| epoch < self.unverified_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::Discard::{AfterSettingAside, Allowed, Postponed, Refused};
    use super::FollowerAction::{AdvanceLogStart, RestartAt, TruncateTo};
    use super::*;
    use crate::EpochEntry;

    const VERIFIED: DiscardPolicy = DiscardPolicy {
        unverified_epoch: LeaderEpoch(3),
        unclean_epoch: Some(LeaderEpoch(0)),
        missing_below: Offset(0),
        may_refuse: true,
        is_overruled: false,
        handover_epoch: LeaderEpoch(0),
        deleted: None,
        fork_point: None,
        unreported_fork: None,
        may_keep_later_epochs: true,
    };

    /// The log has offsets 10 to 29 of epoch 3, and its high watermark is 20.
    fn log() -> (LogOffsets, EpochCache) {
        let [log_start_offset, high_watermark, durable_offset, log_end_offset] = [10, 20, 30, 30].map(Offset);
        let offsets = LogOffsets { log_start_offset, high_watermark, durable_offset, log_end_offset };
        let epochs = EpochCache::from_entries([EpochEntry { epoch: LeaderEpoch(3), start_offset: Offset(10) }]);
        (offsets, epochs)
    }

    fn check(policy: DiscardPolicy, action: FollowerAction, leader_high_watermark: i64) -> Discard {
        let (offsets, epochs) = log();
        policy.check(action, Offset(leader_high_watermark), offsets, &epochs)
    }

    #[test]
    fn a_recorded_deletion_applies_only_to_a_log_with_the_deleted_record() {
        let (offsets, epochs) = log();
        for (epoch, end, applies) in
            [(3, 11, true), (3, 30, true), (3, 10, false), (3, 31, false), (2, 15, false), (4, 15, false)]
        {
            let policy = DiscardPolicy { deleted: Some((LeaderEpoch(epoch), Offset(end))), ..VERIFIED };
            assert_eq!(policy.deletion_to_repeat(offsets, &epochs), applies.then_some(Offset(end)), "{epoch} {end}");
        }
    }

    #[test]
    fn a_follower_refuses_to_discard_committed_records() {
        assert_eq!(check(VERIFIED, TruncateTo(Offset(20)), 20), Allowed);
        assert_eq!(check(VERIFIED, TruncateTo(Offset(19)), 19), Refused);
        assert_eq!(check(VERIFIED, RestartAt(Offset(0)), 0), Refused);
    }

    #[test]
    fn after_an_unverified_election_the_high_watermark_proves_nothing() {
        let unverified = DiscardPolicy { unverified_epoch: LeaderEpoch(4), ..VERIFIED };
        assert_eq!(check(unverified, TruncateTo(Offset(29)), 29), Refused);
        assert_eq!(check(unverified, TruncateTo(Offset(30)), 30), Allowed);
        let absent = DiscardPolicy { fork_point: Some((LeaderEpoch(2), Offset(10))), ..VERIFIED };
        assert_eq!(check(absent, TruncateTo(Offset(29)), 29), Refused);
    }

    #[test]
    fn an_emptied_log_refuses_to_use_its_offsets_again() {
        let [log_start_offset, high_watermark, durable_offset, log_end_offset] = [Offset(30); 4];
        let offsets = LogOffsets { log_start_offset, high_watermark, durable_offset, log_end_offset };
        let check =
            |(at, committed)| VERIFIED.check(RestartAt(Offset(at)), Offset(committed), offsets, &EpochCache::default());
        assert_eq!([(20, 20), (20, 21), (40, 40)].map(check), [Refused, Allowed, Allowed]);
    }

    #[test]
    fn a_tail_that_has_lost_is_set_aside() {
        let tail = AfterSettingAside(Offset(15)..Offset(30));
        assert_eq!(check(VERIFIED, TruncateTo(Offset(15)), 16), tail);
        assert_eq!(check(DiscardPolicy { is_overruled: true, ..VERIFIED }, TruncateTo(Offset(15)), 15), tail);
    }

    #[test]
    fn an_abandoned_tail_is_not_taken_for_deleted() {
        let forked = |unverified_epoch, last_epoch, end| DiscardPolicy {
            unverified_epoch: LeaderEpoch(unverified_epoch),
            fork_point: Some((LeaderEpoch(last_epoch), Offset(end))),
            ..VERIFIED
        };
        let tail = |from| AfterSettingAside(Offset(from)..Offset(30));
        for (policy, expected) in [
            (forked(4, 3, 15), tail(15)),
            (forked(4, 3, 5), tail(10)),
            // The winner had a longer tail of an older epoch.
            (forked(4, 2, 35), tail(10)),
            (DiscardPolicy { unreported_fork: Some(LeaderEpoch(4)), ..forked(4, -1, 0) }, Postponed),
            // This log only lags.
            (forked(4, 3, 30), Allowed),
            // Restored metadata has used its epoch again.
            (forked(3, 2, 5), tail(10)),
        ] {
            for action in [RestartAt(Offset(40)), RestartAt(Offset(30)), AdvanceLogStart(Offset(30))] {
                assert_eq!(check(policy, action, 50), expected, "{policy:?} {action:?}");
            }
            assert_eq!(policy.check_uncompared(Offset(50), Offset(10)..Offset(30), &log().1), expected);
            assert_eq!(check(policy, AdvanceLogStart(Offset(29)), 50), Allowed, "the logs match at offset 29");
        }
    }

    #[test]
    fn a_leader_reports_what_its_log_shares_with_the_earlier_history() {
        let entry = |(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
        for (start, committed, entries, start_epoch, unclean_epoch, expected) in [
            (10, 15, vec![(3, 10)], None, Some(5), (3, 30)),
            (10, 30, vec![(3, 10), (5, 20), (6, 25)], None, Some(0), (3, 20)),
            (10, 20, vec![(3, 10), (4, 20)], None, Some(5), (3, 20)),
            (10, 20, vec![(3, 10), (4, 20)], None, None, (3, 20)),
            (10, 20, vec![(3, 10), (4, 20)], None, Some(4), (4, 30)),
            (0, 0, vec![(0, 0)], None, Some(5), (0, 30)),
            (30, 30, vec![(3, 30)], Some(3), Some(0), (3, 30)),
            (30, 30, vec![(5, 30)], Some(5), Some(0), (-1, 0)),
            (25, 30, vec![(5, 25)], None, Some(0), (-1, 0)),
        ] {
            let unreported_fork = Some(LeaderEpoch(5));
            let unclean_epoch = unclean_epoch.map(LeaderEpoch);
            let policy = DiscardPolicy { unreported_fork, unclean_epoch, ..VERIFIED };
            let epochs = EpochCache::from_entries(entries.into_iter().map(entry));
            let offsets = LogOffsets { log_start_offset: Offset(start), high_watermark: Offset(committed), ..log().0 };
            let found = policy.fork_point_to_report(offsets, &epochs, start_epoch.map(LeaderEpoch));
            assert_eq!(found, Some((LeaderEpoch(expected.0), Offset(expected.1))), "{epochs:?}");
        }
    }

    #[test]
    fn records_that_a_leader_has_lost_are_not_taken_for_deleted() {
        let lost = |offset| DiscardPolicy { missing_below: Offset(offset), ..VERIFIED };
        assert_eq!(check(lost(15), AdvanceLogStart(Offset(15)), 30), AfterSettingAside(Offset(10)..Offset(15)));
        assert_eq!(check(lost(15), AdvanceLogStart(Offset(16)), 30), Allowed);
        assert_eq!(check(lost(40), RestartAt(Offset(40)), 50), AfterSettingAside(Offset(10)..Offset(30)));
        assert_eq!(check(VERIFIED, RestartAt(Offset(40)), 50), Allowed);
    }
}
