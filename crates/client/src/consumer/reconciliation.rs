//! The difference between what a KIP-848 member reads and what its coordinator has assigned. Owns no socket or clock.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::TopicId;

use super::TopicPartition;

pub(super) type Partitions = BTreeSet<(TopicId, i32)>;

#[derive(Debug, Default)]
pub(super) struct Reconciliation {
    /// The coordinator's latest assignment.
    pub(super) target: Partitions,
    /// The partitions that were reported to the application as assigned.
    owned: BTreeMap<(TopicId, i32), TopicPartition>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// An assigned topic id has no known name.
    NeedsMetadata,
    /// These stay owned until they are released.
    Revoke(Vec<TopicPartition>),
    Assign(Vec<TopicPartition>),
}

impl Reconciliation {
    /// Revocations come first: other members wait for them, and a recreated topic reuses its name.
    pub(super) fn next<'a>(&mut self, name_of: impl Fn(TopicId) -> Option<&'a str>) -> Change {
        if self.owned.keys().eq(&self.target) {
            return Change::None;
        }
        let revoked = self.owned.iter().filter(|(key, _)| !self.target.contains(key));
        let revoked: Vec<_> = revoked.map(|(_, partition)| partition.clone()).collect();
        if !revoked.is_empty() {
            return Change::Revoke(revoked);
        }
        let missing = self.target.iter().filter(|key| !self.owned.contains_key(key));
        let added: BTreeMap<_, _> =
            missing.filter_map(|&(id, index)| Some(((id, index), TopicPartition::new(name_of(id)?, index)))).collect();
        if added.is_empty() {
            return Change::NeedsMetadata;
        }
        self.owned.extend(added.clone());
        Change::Assign(added.into_values().collect())
    }

    pub(super) fn release(&mut self, partitions: &[TopicPartition]) {
        let released: BTreeSet<_> = partitions.iter().collect();
        self.owned.retain(|_, partition| !released.contains(partition));
    }

    /// What a heartbeat reports as owned. It includes the target, because the application may take those partitions
    /// while the heartbeat is in flight, and the coordinator treats an omitted partition as released.
    pub(super) fn claimed(&self) -> Partitions {
        self.owned.keys().chain(&self.target).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids<const N: usize>(indexes: [i32; N]) -> Partitions {
        indexes.map(|index| (TopicId::default(), index)).into()
    }

    fn names<const N: usize>(indexes: [i32; N]) -> Vec<TopicPartition> {
        indexes.map(|index| TopicPartition::new("t", index)).into()
    }

    #[test]
    fn a_partition_is_claimed_from_its_assignment_until_its_release() {
        let mut member = Reconciliation { target: ids([0, 1]), ..Reconciliation::default() };
        assert_eq!(member.next(|_| None), Change::NeedsMetadata);
        assert_eq!(member.claimed(), ids([0, 1]));
        assert_eq!(member.next(|_| Some("t")), Change::Assign(names([0, 1])));
        member.target = ids([1, 2]);
        assert_eq!(member.next(|_| Some("t")), Change::Revoke(names([0])));
        assert_eq!(member.claimed(), ids([0, 1, 2]));
        member.release(&names([0]));
        assert_eq!(member.claimed(), ids([1, 2]));
        assert_eq!(member.next(|_| Some("t")), Change::Assign(names([2])));
        assert_eq!(member.next(|_| Some("t")), Change::None);
    }
}
