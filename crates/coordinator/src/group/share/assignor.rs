//! The `simple` assignor: every partition gets a member, and every member a partition.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::TopicPartition;

use crate::group::consumer::assignors::{Assignor, Subscriber};
use crate::records::consumer_group::{Partitions, of_topic};
use crate::records::share_group::GroupMetadata;

pub(super) const NAME: &str = "simple";

/// A group's target assignment.
pub(super) struct Target {
    /// The target holds only while the stored group has this epoch and hash. The log may have refused them.
    pub metadata: GroupMetadata,
    /// The version of the cluster's topics at which the hash was last checked.
    pub topics_version: i64,
    pub members: BTreeMap<String, Partitions>,
    /// When the assignment interval ends.
    pub next_run_ms: u64,
    /// Members have joined or left since the assignor ran.
    pub is_provisional: bool,
}

impl Target {
    /// Lets a new member share some partitions of `peer`, which has the same subscription. Visits no other member.
    pub fn add_beside(&mut self, member_id: &str, peer: &str) {
        let partitions = &self.members[peer];
        let others = self.members.len();
        let count = partitions.len().div_ceil(others + 1);
        let first = (others * count).checked_rem(partitions.len()).unwrap_or(0);
        let shared = partitions.iter().cycle().skip(first).take(count).copied().collect();
        self.members.insert(member_id.to_owned(), shared);
        self.is_provisional = true;
    }

    /// Gives a leaving member's partitions to `peer`, which has the same subscription.
    pub fn hand_over(&mut self, member_id: &str, peer: &str) {
        let partitions = self.members.remove(member_id).unwrap_or_default();
        self.members.entry(peer.to_owned()).or_default().extend(partitions);
        self.is_provisional = true;
    }
}

/// Returns the targets in the order of `members`. The partitions are spread as in a consumer group. Each member that is
/// left without one then shares a partition, its previous one if the balance allows it.
pub(super) fn assign(members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut targets = Assignor::Uniform.assign(members);
    let mut spare: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for index in (0..members.len()).filter(|index| targets[*index].is_empty()) {
        spare.entry(&members[index].topics).or_default().push(index);
    }
    let mut sharers: BTreeMap<TopicPartition, usize> = BTreeMap::new();
    for (topics, mut indexes) in spare {
        let partitions = topics.iter().flat_map(|(id, count)| of_topic(*id, 0..*count));
        let mut by_load: BTreeSet<_> = partitions.map(|id| (sharers.get(&id).copied().unwrap_or(0), id)).collect();
        while let Some(&(load, first)) = by_load.first()
            && !indexes.is_empty()
        {
            let kept = indexes.iter().enumerate().find_map(|(position, index)| {
                Some((position, *members[*index].previous.first().filter(|id| by_load.contains(&(load, **id)))?))
            });
            let newcomer = || indexes.iter().position(|index| members[*index].previous.is_empty()).unwrap_or(0);
            let (position, id) = kept.unwrap_or_else(|| (newcomer(), first));
            targets[indexes.swap_remove(position)].insert(id);
            by_load.remove(&(load, id));
            by_load.insert((load + 1, id));
            sharers.insert(id, load + 1);
        }
    }
    targets
}
