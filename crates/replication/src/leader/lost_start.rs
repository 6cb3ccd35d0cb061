//! A leader whose log starts later than its checkpoint says, so that it may have lost its first records.
//!
//! Followers would take that start for a deletion, so they are told the checkpointed one. If one of them has the
//! records, it takes over as soon as it is in sync. Meanwhile no follower may copy the shortened log.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, LeaderEpoch, Offset};

use super::{FollowerSubscription, LeaderState};

/// How long reads wait for the followers. Elections wait just as long for an absent replica.
const MAX_WAIT_MS: i64 = 60_000;

#[derive(Clone, Debug)]
pub(super) struct LostStart {
    missing_from: Offset,
    since_ms: i64,
    /// Whether each follower that has subscribed has some of the missing records.
    has_records: BTreeMap<BrokerId, bool>,
}

/// Where the records are that a leader may have lost at the start of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstRecords {
    /// A follower may have them. Reads must wait, because a consumer would skip them.
    Awaited,
    /// A follower may have them, but reads have waited long enough.
    Overdue,
    OnInSyncFollower,
    OnNoReplica,
}

impl LeaderState {
    /// Declares that the records from `missing_from` to the log start offset are not known to be deleted.
    pub fn on_first_records_missing(&mut self, missing_from: Offset, now_ms: i64) {
        self.lost_start = Some(Box::new(LostStart { missing_from, since_ms: now_ms, has_records: BTreeMap::new() }));
    }

    /// Lets the missing records count as deleted.
    pub fn accept_log_start(&mut self) {
        self.lost_start = None;
    }

    /// The log start offset that followers are told.
    #[must_use]
    pub fn deleted_below(&self) -> Offset {
        self.lost_start.as_ref().map_or(self.offsets.log_start_offset, |lost| lost.missing_from)
    }

    /// `None` if no record is missing.
    #[must_use]
    pub fn first_records(&self, now_ms: i64) -> Option<FirstRecords> {
        let LostStart { since_ms, has_records, .. } = self.lost_start.as_deref()?;
        Some(if self.isr.iter().any(|id| has_records.get(id) == Some(&true)) {
            FirstRecords::OnInSyncFollower
        } else if self.followers.keys().all(|id| has_records.get(id) == Some(&false)) {
            FirstRecords::OnNoReplica
        } else if now_ms.saturating_sub(*since_ms) < MAX_WAIT_MS {
            FirstRecords::Awaited
        } else {
            FirstRecords::Overdue
        })
    }

    /// Handles a follower whose log ends below this one's start, and returns whether it may restart there. Its copy would
    /// pass the missing records off as deleted, so the caller must then accept the log start.
    pub fn on_follower_below_start(&mut self, follower: BrokerId, now_ms: i64) -> bool {
        let Some(lost) = &mut self.lost_start else { return true };
        lost.has_records.insert(follower, false);
        let is_catching_up = |(id, has_records): (&BrokerId, &bool)| {
            *has_records && self.followers.get(id).is_some_and(|follower| follower.is_subscribed)
        };
        !lost.has_records.iter().any(is_catching_up)
            && matches!(self.first_records(now_ms), Some(FirstRecords::OnNoReplica | FirstRecords::Overdue))
    }

    pub(super) fn note_first_records(&mut self, subscription: &FollowerSubscription) {
        if let Some(lost) = &mut self.lost_start {
            let first_offset = subscription.log_start_offset.max(subscription.missing_below);
            let is_empty = subscription.last_fetched_epoch == LeaderEpoch::NONE;
            lost.has_records.insert(subscription.follower, !is_empty && first_offset < self.offsets.log_start_offset);
        }
    }
}
