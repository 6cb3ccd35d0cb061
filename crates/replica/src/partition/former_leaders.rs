//! Tracks the brokers that may have led a partition lately, and so may still hold a lease on it (ADR 23).

use vltava_types::{BrokerId, LeaderEpoch};

pub(super) struct FormerLeaders {
    /// The last assignment that this replica has seen.
    leader_epoch: LeaderEpoch,
    leader: Option<BrokerId>,
    replicas: Vec<BrokerId>,
    /// Each with the latest end of its lease.
    leases: Vec<(BrokerId, i64)>,
}

impl FormerLeaders {
    pub const fn new() -> Self {
        Self { leader_epoch: LeaderEpoch::NONE, leader: None, replicas: Vec::new(), leases: Vec::new() }
    }

    /// An image can contain several elections. Any replica from before or after it may have led in the epochs between.
    pub fn on_assignment(
        &mut self,
        leader_epoch: LeaderEpoch,
        leader: Option<BrokerId>,
        replicas: &[BrokerId],
        lease_end_ms: i64,
    ) {
        let mut former = Vec::from_iter(self.leader.filter(|_| leader_epoch != self.leader_epoch));
        if leader_epoch.value() > self.leader_epoch.value().saturating_add(1) {
            former.extend(self.replicas.iter().chain(replicas));
        }
        for id in former {
            self.leases.retain(|(other, _)| *other != id);
            self.leases.push((id, lease_end_ms));
        }
        (self.leader_epoch, self.leader) = (leader_epoch, leader);
        replicas.clone_into(&mut self.replicas);
    }

    /// Without the current leader.
    pub fn leased_at(&self, now_ms: i64) -> impl Iterator<Item = BrokerId> {
        let leased = self.leases.iter().filter(move |(id, end_ms)| now_ms < *end_ms && Some(*id) != self.leader);
        leased.map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An assignment is an epoch and the replicas, of which the first leads.
    #[track_caller]
    fn check(assignments: &[(i32, &[i32])], expected: &[i32]) {
        let mut former = FormerLeaders::new();
        for (epoch, replicas) in assignments {
            let replicas = Vec::from_iter(replicas.iter().copied().map(BrokerId));
            former.on_assignment(LeaderEpoch(*epoch), Some(replicas[0]), &replicas, 10);
        }
        let mut leased = Vec::from_iter(former.leased_at(9).map(BrokerId::value));
        leased.sort_unstable();
        assert_eq!((&leased[..], former.leased_at(10).count()), (expected, 0));
    }

    #[test]
    fn a_new_leader_waits_for_the_leaders_that_it_has_seen() {
        check(&[(0, &[1, 2, 3])], &[]);
        check(&[(0, &[1, 2, 3]), (1, &[1, 2])], &[]);
        check(&[(0, &[1, 2, 3]), (1, &[3, 1, 2])], &[1]);
        check(&[(0, &[1, 2, 3]), (1, &[2, 1, 3]), (2, &[3, 1, 2])], &[1, 2]);
    }

    #[test]
    fn after_a_missed_election_it_waits_for_every_replica() {
        check(&[(0, &[1, 2, 3]), (2, &[3, 1, 2])], &[1, 2]);
        check(&[(0, &[1, 2, 3]), (2, &[1, 2, 3])], &[2, 3]);
        check(&[(0, &[1, 2, 3]), (2, &[3, 1, 4])], &[1, 2, 4]);
        check(&[(0, &[1, 2, 3]), (2, &[1, 2, 3]), (3, &[3, 1, 2])], &[1, 2]);
        check(&[(5, &[3, 1, 2])], &[1, 2]);
    }
}
