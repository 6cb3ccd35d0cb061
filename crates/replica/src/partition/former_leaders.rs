//! Tracks the brokers that may have led a partition lately, and so may still hold a lease on it (ADR 23).

use std::sync::Arc;

use vltava_types::{BrokerId, LeaderEpoch};

pub(super) struct FormerLeaders {
    /// The last assignment that this replica has seen.
    leader_epoch: LeaderEpoch,
    leader: Option<BrokerId>,
    /// The leaders that it has seen, each with the latest end of its lease.
    leases: Vec<(BrokerId, i64)>,
    /// All brokers as of the last gap in the leader epochs, and the latest end of a lease from that gap.
    unseen: Option<(Arc<[BrokerId]>, i64)>,
}

impl FormerLeaders {
    pub const fn new() -> Self {
        Self { leader_epoch: LeaderEpoch::NONE, leader: None, leases: Vec::new(), unseen: None }
    }

    /// An image can contain several elections and reassignments, so any of `brokers` may have led in the epochs between.
    pub fn on_assignment(
        &mut self,
        leader_epoch: LeaderEpoch,
        leader: Option<BrokerId>,
        brokers: &Arc<[BrokerId]>,
        lease_end_ms: i64,
    ) {
        if let Some(former) = self.leader.filter(|_| leader_epoch != self.leader_epoch) {
            self.leases.retain(|(id, _)| *id != former);
            self.leases.push((former, lease_end_ms));
        }
        if leader_epoch.value() > self.leader_epoch.value().saturating_add(1) {
            self.unseen = Some((Arc::clone(brokers), lease_end_ms));
        }
        (self.leader_epoch, self.leader) = (leader_epoch, leader);
    }

    /// Without the current leader. A broker may occur twice.
    pub fn leased_at(&self, now_ms: i64) -> impl Iterator<Item = BrokerId> {
        let unseen = self.unseen.iter().flat_map(|(brokers, end_ms)| brokers.iter().map(move |id| (*id, *end_ms)));
        let leases = self.leases.iter().copied().chain(unseen);
        leases.filter(move |(id, end_ms)| now_ms < *end_ms && Some(*id) != self.leader).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An assignment is an epoch and its leader, in a cluster of four brokers.
    #[track_caller]
    fn check(assignments: &[(i32, i32)], expected: &[i32]) {
        let mut former = FormerLeaders::new();
        let brokers = (1..=4).map(BrokerId).collect();
        for (epoch, leader) in assignments {
            former.on_assignment(LeaderEpoch(*epoch), Some(BrokerId(*leader)), &brokers, 10);
        }
        let mut leased = Vec::from_iter(former.leased_at(9).map(BrokerId::value));
        leased.sort_unstable();
        leased.dedup();
        assert_eq!((&leased[..], former.leased_at(10).count()), (expected, 0));
    }

    #[test]
    fn a_new_leader_waits_for_the_leaders_that_it_has_seen() {
        check(&[(0, 1)], &[]);
        check(&[(0, 1), (1, 1)], &[]);
        check(&[(0, 1), (1, 3)], &[1]);
        check(&[(0, 1), (1, 2), (2, 3)], &[1, 2]);
    }

    #[test]
    fn after_a_missed_election_it_waits_for_every_broker() {
        check(&[(0, 1), (2, 3)], &[1, 2, 4]);
        check(&[(0, 1), (2, 1)], &[2, 3, 4]);
        check(&[(0, 1), (2, 1), (3, 3)], &[1, 2, 4]);
        check(&[(5, 3)], &[1, 2, 4]);
    }
}
