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
            _ => return Discard::Allowed,
        };
        if high_watermark <= from && !self.predates_unverified_election(from, epochs) {
            Discard::Allowed
        } else if may_refuse(from) {
            Discard::Refused
        } else {
            Discard::AfterSettingAside(from..log_end_offset)
        }
    }

    /// Checks the reset of a log that was not compared with the leader's, which may lack records above its high watermark.
    #[must_use]
    pub fn check_uncompared(
        &self,
        leader_high_watermark: Offset,
        log_end_offset: Offset,
        epochs: &EpochCache,
    ) -> Discard {
        if leader_high_watermark < log_end_offset && self.predates_unverified_election(leader_high_watermark, epochs) {
            return Discard::AfterSettingAside(leader_high_watermark..log_end_offset);
        }
        Discard::Allowed
    }

    /// The offset at which the log should start, if it still has the last deleted record. Its epoch proves that the
    /// records before it are the deleted ones, and not others that an unclean election has put at their offsets.
    #[must_use]
    pub fn forgotten_deletion(&self, offsets: LogOffsets, epochs: &EpochCache) -> Option<Offset> {
        let (epoch, end) = self.deleted?;
        let is_in_log = offsets.log_start_offset < end && end <= offsets.log_end_offset;
        (is_in_log && epochs.epoch_of(end.plus(-1)) == Some(epoch)).then_some(end)
    }

    /// Whether the record at `offset` may be committed whatever the high watermarks say.
    fn predates_unverified_election(&self, offset: Offset, epochs: &EpochCache) -> bool {
        epochs.epoch_of(offset).is_some_and(|epoch| epoch < self.unverified_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::Discard::{AfterSettingAside, Allowed, Refused};
    use super::FollowerAction::{AdvanceLogStart, RestartAt, TruncateTo};
    use super::*;
    use crate::EpochEntry;

    const VERIFIED: DiscardPolicy = DiscardPolicy {
        unverified_epoch: LeaderEpoch(3),
        missing_below: Offset(0),
        may_refuse: true,
        is_overruled: false,
        handover_epoch: LeaderEpoch(0),
        deleted: None,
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
            assert_eq!(policy.forgotten_deletion(offsets, &epochs), applies.then_some(Offset(end)), "{epoch} {end}");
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
    fn records_that_a_leader_has_lost_are_not_taken_for_deleted() {
        let lost = |offset| DiscardPolicy { missing_below: Offset(offset), ..VERIFIED };
        assert_eq!(check(lost(15), AdvanceLogStart(Offset(15)), 30), AfterSettingAside(Offset(10)..Offset(15)));
        assert_eq!(check(lost(15), AdvanceLogStart(Offset(16)), 30), Allowed);
        assert_eq!(check(lost(40), RestartAt(Offset(40)), 50), AfterSettingAside(Offset(10)..Offset(30)));
        assert_eq!(check(VERIFIED, RestartAt(Offset(40)), 50), Allowed);
    }
}
