//! Telling the controller how far logs reach of partitions without a leader: it may elect by that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use vltava_metadata::PartitionImage;
use vltava_metadata::controller::LogEnd;
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

use super::ReplicaManager;

/// The partitions that the controller has to hear of, with their leader epochs. What is new goes first, and without a pause.
/// All are told again in turns, one heartbeat after another: there may be thousands that nobody can lead for days.
#[derive(Default)]
pub(super) struct AwaitedEnds {
    awaited: BTreeMap<TopicPartition, LeaderEpoch>,
    untold: BTreeSet<TopicPartition>,
    told_again_up_to: Option<TopicPartition>,
    /// Another controller knows of nothing yet.
    controller: Option<BrokerId>,
}

impl AwaitedEnds {
    pub(super) fn forget(&mut self, partition: TopicPartition) {
        self.awaited.remove(&partition);
        self.untold.remove(&partition);
    }

    /// Returns whether there is something new to tell.
    fn expect(&mut self, partition: TopicPartition, leader_epoch: LeaderEpoch) -> bool {
        let is_new = self.awaited.insert(partition, leader_epoch) != Some(leader_epoch);
        if is_new {
            self.untold.insert(partition);
        }
        is_new
    }

    /// What to tell this controller next, at most `max`. Returns whether there is more that is new.
    fn next(&mut self, controller: Option<BrokerId>, max: usize) -> (Vec<(TopicPartition, LeaderEpoch)>, bool) {
        if self.controller != controller {
            self.controller = controller;
            self.untold = self.awaited.keys().copied().collect();
        }
        let mut next: Vec<_> = self.untold.iter().take(max).map(|id| (*id, self.awaited[id])).collect();
        if next.is_empty() {
            let after = self.told_again_up_to.map_or(Bound::Unbounded, Bound::Excluded);
            next = self.awaited.range((after, Bound::Unbounded)).take(max).map(|(id, epoch)| (*id, *epoch)).collect();
            self.told_again_up_to = next.last().map(|(id, _)| *id).filter(|_| next.len() == max);
        }
        for (id, _) in &next {
            self.untold.remove(id);
        }
        (next, !self.untold.is_empty())
    }
}

impl ReplicaManager {
    /// The partition's role is as `wanted` says.
    pub(super) fn expect_log_end(&self, partition: TopicPartition, wanted: &PartitionImage) {
        let mut awaited = self.awaited_ends.lock();
        if !wanted.awaits_log_ends() {
            awaited.forget(partition);
        } else if awaited.expect(partition, wanted.leader_epoch) {
            self.surroundings.offline_changed.notify_one();
        }
    }

    /// How far logs reach of partitions that have no leader, for heartbeats. The others are told of in the next ones.
    #[must_use]
    pub fn log_ends(&self) -> Vec<LogEnd> {
        let controller = *self.controller.leader().borrow();
        let (next, is_more_new) = self.awaited_ends.lock().next(controller, LogEnd::MAX_IN_HEARTBEAT);
        if is_more_new {
            self.surroundings.offline_changed.notify_one();
        }
        next.into_iter().filter_map(|(id, leader_epoch)| self.partition(id)?.log_end(leader_epoch)).collect()
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn what_is_new_goes_first_and_the_rest_has_its_turn() {
        let partition = |index| TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(index) };
        let mut awaited = AwaitedEnds::default();
        let next_for = |awaited: &mut AwaitedEnds, controller| {
            let (next, is_more_new) = awaited.next(Some(BrokerId(controller)), 2);
            (next.into_iter().map(|(id, _)| id.partition.value()).collect::<Vec<_>>(), is_more_new)
        };
        let next = |awaited: &mut AwaitedEnds| next_for(awaited, 1);
        assert_eq!(next(&mut awaited), (vec![], false));
        assert!((0..5).all(|index| awaited.expect(partition(index), LeaderEpoch(1))));
        assert!(!awaited.expect(partition(0), LeaderEpoch(1)));
        for expected in [(vec![0, 1], true), (vec![2, 3], true), (vec![4], false)] {
            assert_eq!(next(&mut awaited), expected);
        }
        for again in [vec![0, 1], vec![2, 3], vec![4], vec![0, 1]] {
            assert_eq!(next(&mut awaited), (again, false));
        }
        assert!(awaited.expect(partition(4), LeaderEpoch(2)), "an end is new in each leader epoch");
        assert_eq!(next(&mut awaited), (vec![4], false));
        awaited.forget(partition(2));
        assert_eq!(next(&mut awaited), (vec![3, 4], false));
        assert_eq!(next_for(&mut awaited, 2), (vec![0, 1], true), "all is new to another controller");
    }
}
