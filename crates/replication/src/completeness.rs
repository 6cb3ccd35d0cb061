//! Whether a follower's log becomes a whole copy by fetching from its end.
//!
//! Leader epochs tell where two logs part, and nothing of what one of them lacks before that. A disk that lied about its flushes,
//! or was put back from a backup, may leave a log that looks sound by itself. Only the leader can tell (trap 26).

use std::collections::BTreeMap;

use vltava_types::{BrokerId, Offset};

use crate::FollowerSubscription;

/// Why a follower has to fetch everything again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incomplete {
    #[error("its log begins at {0}, and it does not know that it has deleted what lies below")]
    LacksBeginning(Offset),
    /// It would keep for ever what those tombstones delete.
    #[error("it once had everything below {0}, where compaction may have removed tombstones since")]
    LacksDeletions(Offset),
}

/// What one replica holds the others against when it leads. Kept across leader epochs, but not across restarts.
#[derive(Clone, Debug, Default)]
pub struct Completeness {
    /// Tombstones below may be gone from this log.
    forgotten_below: Offset,
    /// The same, counted from when each of these followers began with an empty log: what went before deletes nothing that it has.
    since_empty: BTreeMap<BrokerId, Offset>,
}

impl Completeness {
    /// Compaction is about to remove tombstones below this offset, up to which every replica has stored what was committed.
    pub fn on_cleaning(&mut self, replicated_offset: Offset) {
        for below in self.since_empty.values_mut().chain([&mut self.forgotten_below]) {
            *below = replicated_offset.max(*below);
        }
    }

    /// A follower that is not in sync subscribes to a log that begins at `log_start_offset`. A later start by itself
    /// proves nothing: retention is each replica's own, and a new leader may have missed a DeleteRecords.
    pub fn on_subscribe(
        &mut self,
        subscription: &FollowerSubscription,
        log_start_offset: Offset,
    ) -> Result<(), Incomplete> {
        if subscription.fetch_offset <= log_start_offset {
            self.since_empty.insert(subscription.follower, Offset(0));
            return Ok(());
        }
        if log_start_offset < subscription.missing_below {
            return Err(Incomplete::LacksBeginning(subscription.missing_below));
        }
        let forgotten_below = *self.since_empty.get(&subscription.follower).unwrap_or(&self.forgotten_below);
        if subscription.fetch_offset < forgotten_below {
            return Err(Incomplete::LacksDeletions(forgotten_below));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use vltava_types::{BrokerEpoch, LeaderEpoch};

    use super::*;

    fn holding(follower: i32, log: Range<i64>) -> FollowerSubscription {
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
        }
    }

    #[test]
    fn a_later_start_is_a_loss_only_where_nothing_is_deleted() {
        let check = |follower, start| Completeness::default().on_subscribe(follower, Offset(start));
        let has_deleted = holding(2, 5..9);
        let misses = FollowerSubscription { missing_below: Offset(5), ..holding(2, 0..9) };
        assert_eq!(check(&has_deleted, 0), Ok(()));
        assert_eq!(check(&misses, 4), Err(Incomplete::LacksBeginning(Offset(5))));
        assert_eq!(check(&misses, 5), Ok(()));
    }

    #[test]
    fn a_follower_that_is_being_filled_goes_on_where_one_that_fell_back_may_not() {
        let check = |known: &mut Completeness, follower, end| known.on_subscribe(&holding(follower, 0..end), Offset(0));
        let mut known = Completeness::default();
        known.on_cleaning(Offset(10));
        known.on_cleaning(Offset(0));
        assert_eq!(check(&mut known, 2, 10), Ok(()));
        assert_eq!(check(&mut known, 2, 9), Err(Incomplete::LacksDeletions(Offset(10))));
        assert_eq!(check(&mut known, 2, 0), Ok(()));
        assert_eq!(check(&mut known, 2, 5), Ok(()));
        assert_eq!(check(&mut known, 3, 5), Err(Incomplete::LacksDeletions(Offset(10))));
        known.on_cleaning(Offset(7));
        assert_eq!(check(&mut known, 2, 5), Err(Incomplete::LacksDeletions(Offset(7))));
    }
}
