//! Server-side assignors. Each gives every partition of a subscribed topic to exactly one of its subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::{TopicId, TopicPartition};

use crate::records::consumer_group::{Partitions, of_topic};

/// How a consumer group's target assignment is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Balances the number of partitions per member and moves few partitions.
    Uniform,
    /// Gives each subscriber a contiguous range of each topic, so that equally partitioned topics can be joined.
    Range,
}

/// A member as an assignor sees it.
pub(in crate::group) struct Subscriber<'a> {
    pub instance_id: Option<&'a str>,
    /// Members that share this allocation are handled together.
    pub topics: Arc<BTreeSet<Topic>>,
    /// The last target.
    pub previous: &'a Partitions,
}

/// Id and partition count.
type Topic = (TopicId, i32);

/// Changes when a topic is added, removed or given more partitions.
pub(in crate::group) fn hash_of(topics: &BTreeSet<Topic>) -> i64 {
    const FNV_PRIME: i64 = 0x0100_0000_01b3;
    let bytes = topics.iter().flat_map(|(id, count)| id.0.0.into_iter().chain(count.to_be_bytes()));
    bytes.fold(0, |hash, byte| (hash ^ i64::from(byte)).wrapping_mul(FNV_PRIME))
}

impl Assignor {
    /// The value of a consumer's `group.remote.assignor`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the targets in the order of `members`.
    pub(in crate::group) fn assign(self, members: &[Subscriber<'_>]) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(members),
            Self::Range => range(members),
        }
    }
}

/// The topics, grouped by their subscribers, which are ascending indexes into `members`.
fn topics_by_subscribers(members: &[Subscriber<'_>]) -> BTreeMap<Vec<usize>, Vec<Topic>> {
    let mut subscriptions: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        subscriptions.entry(Arc::as_ptr(&member.topics)).or_default().push(index);
    }
    // The order of addresses does not reach the result, which is sorted.
    let subscriptions: Vec<Vec<usize>> = subscriptions.into_values().collect();
    let mut by_topic: BTreeMap<Topic, Vec<usize>> = BTreeMap::new();
    for (subscription, subscribers) in subscriptions.iter().enumerate() {
        members[subscribers[0]].topics.iter().for_each(|topic| by_topic.entry(*topic).or_default().push(subscription));
    }
    let mut by_subscriptions: BTreeMap<Vec<usize>, Vec<Topic>> = BTreeMap::new();
    for (topic, shared) in by_topic {
        by_subscriptions.entry(shared).or_default().push(topic);
    }
    let pools = by_subscriptions.into_iter().map(|(shared, topics)| {
        let mut subscribers: Vec<usize> = shared.into_iter().flat_map(|index| &subscriptions[index]).copied().collect();
        subscribers.sort_unstable();
        (subscribers, topics)
    });
    pools.collect()
}

fn range(members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    for (mut subscribers, topics) in topics_by_subscribers(members) {
        // Static members come first, by instance id, so that they keep their ranges across restarts.
        subscribers.sort_by_key(|member| (members[*member].instance_id.is_none(), members[*member].instance_id));
        for (topic_id, count) in topics {
            let mut indexes = 0..count;
            for (position, member) in subscribers.iter().enumerate().take(indexes.len()) {
                let share = indexes.len().div_ceil(subscribers.len() - position);
                targets[*member].extend(of_topic(topic_id, indexes.by_ref().take(share)));
            }
        }
    }
    targets
}

/// Members keep their partitions, unowned ones go to the least loaded subscriber, and then partitions move while an owner
/// has at least two more than another subscriber. Every move lowers the sum of squared loads, so this ends.
fn uniform(members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut loads = vec![0; members.len()];
    let mut pools = Vec::new();
    for (subscribers, topics) in topics_by_subscribers(members) {
        let mut unowned: Partitions = topics.into_iter().flat_map(|(id, count)| of_topic(id, 0..count)).collect();
        let mut owned = BTreeMap::new();
        for member in subscribers {
            let mut kept: Vec<_> =
                members[member].previous.iter().filter_map(|partition| unowned.take(partition)).collect();
            // Partitions leave from the end; this order takes them from all topics in turn.
            kept.sort_by_key(|partition| partition.partition);
            loads[member] += kept.len();
            owned.insert(member, kept);
        }
        pools.push(Pool { owned, unowned });
    }
    // The pools with the least choice go first.
    pools.sort_by_key(|pool| pool.owned.len());
    pools.iter_mut().for_each(|pool| pool.assign_unowned(&mut loads));
    while pools.iter_mut().map(|pool| pool.balance(&mut loads)).sum::<usize>() > 0 {}
    let mut targets = vec![Partitions::new(); members.len()];
    for (member, partitions) in pools.into_iter().flat_map(|pool| pool.owned) {
        targets[member].extend(partitions);
    }
    targets
}

/// The partitions of all topics that have the same subscribers. Most groups have one pool.
struct Pool {
    /// Has an entry for every subscriber.
    owned: BTreeMap<usize, Vec<TopicPartition>>,
    unowned: Partitions,
}

impl Pool {
    /// Pairs of load and subscriber.
    fn by_load(&self, loads: &[usize]) -> BTreeSet<(usize, usize)> {
        self.owned.keys().map(|member| (loads[*member], *member)).collect()
    }

    fn give_to_least_loaded(
        &mut self,
        partition: TopicPartition,
        queue: &mut BTreeSet<(usize, usize)>,
        loads: &mut [usize],
    ) {
        let (_, member) = queue.pop_first().expect("a pool has a subscriber");
        self.owned.entry(member).or_default().push(partition);
        loads[member] += 1;
        queue.insert((loads[member], member));
    }

    fn assign_unowned(&mut self, loads: &mut [usize]) {
        let mut queue = self.by_load(loads);
        for partition in std::mem::take(&mut self.unowned) {
            self.give_to_least_loaded(partition, &mut queue, loads);
        }
    }

    /// Returns the number of partitions moved.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let mut queue = self.by_load(loads);
        let mut moves = 0;
        while let Some((most, donor)) = queue.pop_last()
            && queue.first().is_some_and(|(least, _)| least + 1 < most)
        {
            // The donor's load may lie in other pools entirely.
            let Some(partition) = self.owned.get_mut(&donor).and_then(Vec::pop) else { continue };
            self.give_to_least_loaded(partition, &mut queue, loads);
            loads[donor] -= 1;
            queue.insert((loads[donor], donor));
            moves += 1;
        }
        moves
    }
}
