//! Bounds the cost of the metrics of groups, without leaving any group out.
//!
//! Every partition of every group is polled, and counts towards a series for its group and topic. Only the series for
//! single partitions are limited.

use std::collections::BTreeSet;
use std::time::Duration;

/// The most partitions with series of their own, for consumer groups and again for share groups.
const MAX_PARTITIONS: usize = 5_000;

const MIN_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Well below the thresholds of the alerts, because an age can be overstated by one interval.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

const POLLED_PER_SECOND: u64 = 5_000;

/// The first get their series first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Liveness {
    HasMembers,
    /// Consumers that assign partitions themselves commit without being members.
    CommittedRecently,
    Abandoned,
}

/// The groups that get series for their partitions, given each one's number of partitions. No group gets only a part,
/// because sums over it would be wrong.
pub(crate) fn with_partition_series<'a>(groups: impl Iterator<Item = (Liveness, &'a str, usize)>) -> BTreeSet<&'a str> {
    let mut chosen = BTreeSet::new();
    let mut left = MAX_PARTITIONS;
    for (_, group_id, partitions) in BTreeSet::from_iter(groups) {
        if partitions <= left {
            left -= partitions;
            chosen.insert(group_id);
        }
    }
    chosen
}

/// The pause after a poll of this many partitions.
pub(crate) fn poll_interval(partitions: usize) -> Duration {
    Duration::from_secs(partitions as u64 / POLLED_PER_SECOND).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::Liveness::{Abandoned, CommittedRecently, HasMembers};
    use super::*;

    #[test]
    fn live_groups_come_first_and_a_large_one_hides_no_other() {
        let groups = [
            (Abandoned, "a", 1_000),
            (Abandoned, "b", 500),
            (CommittedRecently, "c", 1_500),
            (HasMembers, "d", 5_001),
            (HasMembers, "e", 3_000),
        ];
        assert_eq!(with_partition_series(groups.into_iter()), BTreeSet::from(["b", "c", "e"]));
    }

    #[test]
    fn many_partitions_are_polled_less_often() {
        let seconds = [0, 25_000, 100_000, 10_000_000].map(|partitions| poll_interval(partitions).as_secs());
        assert_eq!(seconds, [5, 5, 20, 60]);
    }
}
