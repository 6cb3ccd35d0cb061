//! The leader's check that an out-of-sync follower can become a complete copy by fetching from its log end offset.
//!
//! Leader epochs show where two logs diverge, but not what one of them lacks before that point. A disk that lost
//! flushed data or was restored from a backup can hold a log that looks valid by itself. Only a comparison with the
//! leader detects this. A follower that fails the check resets its log and fetches it again.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, Offset};

use crate::FollowerSubscription;

/// Why a follower must reset its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incomplete {
    #[error("its log starts at offset {0}, and its checkpoint does not show that the earlier records were deleted")]
    LacksBeginning(Offset),
    /// The follower would keep the records that those tombstones delete forever.
    #[error("its log now ends below offset {0}, and compaction may have removed tombstones below that offset")]
    LacksDeletions(Offset),
}

/// The compaction history that a leader checks subscriptions against. It survives leader epochs. After a restart it
/// starts from the checkpoint of [`Completeness::tombstones_removed_below`].
#[derive(Clone, Debug, Default)]
pub struct Completeness {
    /// Compaction may have removed tombstones below this offset.
    tombstones_removed_below: Offset,
    /// The same offset for each follower that has subscribed with an empty log, counting only the passes since then.
    /// Tombstones that were removed earlier cannot apply to any record that the follower has.
    removed_below_by_follower: BTreeMap<BrokerId, Offset>,
}

impl Completeness {
    /// Records that compaction may now remove tombstones below `replicated_offset`. Every replica has flushed the
    /// committed records below it.
    pub fn on_cleaning(&mut self, replicated_offset: Offset) {
        for below in self.removed_below_by_follower.values_mut().chain([&mut self.tombstones_removed_below]) {
            *below = replicated_offset.max(*below);
        }
    }

    /// The records that replace a truncated tail have not been compacted.
    pub fn on_truncated(&mut self, log_end_offset: Offset) {
        for below in self.removed_below_by_follower.values_mut().chain([&mut self.tombstones_removed_below]) {
            *below = log_end_offset.min(*below);
        }
    }

    /// Compaction may have removed tombstones below this offset. A replica that has lost no records ends at or above it.
    #[must_use]
    pub const fn tombstones_removed_below(&self) -> Offset {
        self.tombstones_removed_below
    }

    /// Checks the subscription of an out-of-sync follower. `log_start_offset` is the leader's.
    ///
    /// A higher log start offset on the follower is not a loss by itself. Each replica runs retention on its own, and a
    /// new leader may have missed a DeleteRecords.
    pub fn on_subscribe(
        &mut self,
        subscription: &FollowerSubscription,
        log_start_offset: Offset,
    ) -> Result<(), Incomplete> {
        if subscription.fetch_offset <= log_start_offset {
            self.removed_below_by_follower.insert(subscription.follower, Offset(0));
            return Ok(());
        }
        if log_start_offset < subscription.missing_below {
            return Err(Incomplete::LacksBeginning(subscription.missing_below));
        }
        let tombstones_removed_below =
            *self.removed_below_by_follower.get(&subscription.follower).unwrap_or(&self.tombstones_removed_below);
        if subscription.fetch_offset < tombstones_removed_below {
            return Err(Incomplete::LacksDeletions(tombstones_removed_below));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use vltava_types::{BrokerEpoch, LeaderEpoch};

    use super::*;

    fn subscription(follower: i32, log: Range<i64>) -> FollowerSubscription {
        FollowerSubscription {
            follower: BrokerId(follower),
            broker_epoch: BrokerEpoch(1),
            stream: 0,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: Offset(log.end),
            last_fetched_epoch: LeaderEpoch(0),
            durable_offset: Offset(log.end),
            log_start_offset: Offset(log.start),
            missing_below: Offset(0),
            last_checksum: None,
        }
    }

    #[test]
    fn higher_log_start_is_a_loss_only_if_the_follower_did_not_delete_the_records() {
        let check = |follower, start| Completeness::default().on_subscribe(follower, Offset(start));
        let has_deleted = subscription(2, 5..9);
        let has_lost = FollowerSubscription { missing_below: Offset(5), ..subscription(2, 0..9) };
        assert_eq!(check(&has_deleted, 0), Ok(()));
        assert_eq!(check(&has_lost, 4), Err(Incomplete::LacksBeginning(Offset(5))));
        assert_eq!(check(&has_lost, 5), Ok(()));
    }

    #[test]
    fn follower_behind_removed_tombstones_is_rejected_unless_it_started_empty() {
        let check = |completeness: &mut Completeness, follower, end| {
            completeness.on_subscribe(&subscription(follower, 0..end), Offset(0))
        };
        let mut completeness = Completeness::default();
        completeness.on_cleaning(Offset(10));
        completeness.on_cleaning(Offset(0));
        assert_eq!(check(&mut completeness, 2, 10), Ok(()));
        assert_eq!(check(&mut completeness, 2, 9), Err(Incomplete::LacksDeletions(Offset(10))));
        assert_eq!(check(&mut completeness, 2, 0), Ok(()));
        assert_eq!(check(&mut completeness, 2, 5), Ok(()));
        assert_eq!(check(&mut completeness, 3, 5), Err(Incomplete::LacksDeletions(Offset(10))));
        completeness.on_cleaning(Offset(7));
        assert_eq!(check(&mut completeness, 2, 5), Err(Incomplete::LacksDeletions(Offset(7))));
        completeness.on_truncated(Offset(5));
        assert_eq!(check(&mut completeness, 2, 5), Ok(()));
        assert_eq!(check(&mut completeness, 3, 4), Err(Incomplete::LacksDeletions(Offset(5))));
    }
}
