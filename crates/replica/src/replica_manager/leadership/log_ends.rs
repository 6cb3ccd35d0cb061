//! Reports the log ends of leaderless partitions to the controller, and the other evidence that elections need.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_metadata::controller::{LogEnd, LogEvidence};
use vltava_metadata::{ElectionState, PartitionImage};
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

use crate::partition::PartitionContext;
use crate::replica_manager::disks::log_dirs::LogDirs;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

const DELETION_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct LogEndReporter {
    broker: Arc<LocalBroker>,
    context: Arc<PartitionContext>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    queue: Mutex<ReportQueue>,
}

impl LogEndReporter {
    pub fn new(
        broker: &Arc<LocalBroker>,
        context: &Arc<PartitionContext>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            context: Arc::clone(context),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            queue: Mutex::default(),
        })
    }

    /// Starts or stops reporting a partition that has just taken its role from `state`.
    pub fn on_role_set(&self, partition: TopicPartition, state: &PartitionImage) {
        let mut queue = self.queue.lock();
        if !state.awaits_log_ends() {
            queue.remove(partition);
        } else if queue.insert(partition, state.leader_epoch) {
            self.context.offline_changed.notify_one();
        }
    }

    pub fn forget(&self, partition: TopicPartition) {
        self.queue.lock().remove(partition);
    }

    /// The log ends and the evidence for one heartbeat.
    pub fn next_report(&self) -> (Vec<LogEnd>, LogEvidence) {
        let controller = *self.broker.controller.leader().borrow();
        let (next, has_unreported) = self.queue.lock().next(controller, LogEnd::MAX_IN_HEARTBEAT);
        if has_unreported {
            self.context.offline_changed.notify_one();
        }
        let logs = next.into_iter().filter_map(|(id, leader_epoch)| self.partitions.get(id)?.report_log(leader_epoch));
        let mut evidence = self.pending_evidence();
        let (log_ends, histories) = logs.unzip();
        evidence.histories = histories;
        (log_ends, evidence)
    }

    /// Waits until the metadata log has the partition's last DeleteRecords. The wait is limited, because the replicas'
    /// checkpoints already have it, and the quorum may be away.
    pub async fn wait_for_deletion(&self, id: TopicPartition) {
        let Some(deletion) = self.context.reports.deletion(id) else { return };
        let limit = DELETION_WAIT.min(self.context.lease_remaining());
        let mut images = self.broker.controller.images();
        let recorded = images.wait_for(|image| {
            let partition = self.broker.assignment(id, image).filter(|_| ElectionState::is_recorded(image));
            partition.is_none_or(|partition| {
                !deletion.is_pending(self.broker.id(), partition, &ElectionState::of(image, id))
            })
        });
        drop(tokio::time::timeout(limit, recorded).await);
    }

    /// Each entry is repeated until an image shows that the controller has acted on it.
    fn pending_evidence(&self) -> LogEvidence {
        let mut lost = self.partitions.absent();
        let mut reports = self.context.reports.0.lock();
        // Read under the lock, so that it is no older than the image that caused a report.
        let image = self.broker.committed_image();
        let own_id = self.broker.id();
        let assigned = |id: &TopicPartition| self.broker.assignment(*id, &image);
        reports.retain(|id, reports| {
            let state = ElectionState::of(&image, *id);
            reports.retain(|report| assigned(id).is_some_and(|partition| report.is_pending(own_id, partition, &state)));
            !reports.is_empty()
        });
        lost.retain(|_| !self.log_dirs.has_unloaded_directories());
        // The others wait for an operator, and may fill every heartbeat until then.
        lost.sort_by_cached_key(|id| assigned(id).is_none_or(|it| !ElectionState::of(&image, *id).is_replaceable(it)));
        let max = if ElectionState::is_recorded(&image) { LogEnd::MAX_IN_HEARTBEAT } else { 0 };
        let mut evidence = LogEvidence::default();
        for (id, reports) in &*reports {
            reports.iter().for_each(|report| report.add_to(&mut evidence, *id, max));
        }
        evidence.lost = lost.into_iter().take(max).collect();
        evidence.successors.clone_from(&self.context.successors.lock());
        evidence
    }
}

/// The order in which leaderless partitions are reported.
///
/// Unreported partitions go first, without a pause between heartbeats. After that all are repeated round-robin, a batch
/// per heartbeat, because thousands of partitions may stay leaderless for days.
#[derive(Default)]
struct ReportQueue {
    leaderless: BTreeMap<TopicPartition, LeaderEpoch>,
    unreported: BTreeSet<TopicPartition>,
    last_repeated: Option<TopicPartition>,
    /// The controller that received the reports. A new controller needs all of them again.
    controller: Option<BrokerId>,
}

impl ReportQueue {
    /// Returns whether the partition or its leader epoch is new.
    fn insert(&mut self, partition: TopicPartition, leader_epoch: LeaderEpoch) -> bool {
        let is_new = self.leaderless.insert(partition, leader_epoch) != Some(leader_epoch);
        if is_new {
            self.unreported.insert(partition);
        }
        is_new
    }

    fn remove(&mut self, partition: TopicPartition) {
        self.leaderless.remove(&partition);
        self.unreported.remove(&partition);
    }

    /// Returns at most `max` partitions to report to `controller`, and whether unreported ones remain.
    fn next(&mut self, controller: Option<BrokerId>, max: usize) -> (Vec<(TopicPartition, LeaderEpoch)>, bool) {
        if self.controller != controller {
            self.controller = controller;
            self.unreported = self.leaderless.keys().copied().collect();
        }
        let mut next: Vec<_> = self.unreported.iter().take(max).map(|id| (*id, self.leaderless[id])).collect();
        if next.is_empty() {
            let after = self.last_repeated.map_or(Bound::Unbounded, Bound::Excluded);
            let repeated = self.leaderless.range((after, Bound::Unbounded)).take(max);
            next = repeated.map(|(id, epoch)| (*id, *epoch)).collect();
            self.last_repeated = next.last().map(|(id, _)| *id).filter(|_| next.len() == max);
        }
        for (id, _) in &next {
            self.unreported.remove(id);
        }
        (next, !self.unreported.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn unreported_partitions_go_first_and_the_rest_are_repeated_round_robin() {
        let partition = |index| TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(index) };
        let mut queue = ReportQueue::default();
        let next_for = |queue: &mut ReportQueue, controller| {
            let (next, has_unreported) = queue.next(Some(BrokerId(controller)), 2);
            (next.into_iter().map(|(id, _)| id.partition.value()).collect::<Vec<_>>(), has_unreported)
        };
        let next = |queue: &mut ReportQueue| next_for(queue, 1);
        assert_eq!(next(&mut queue), (vec![], false));
        assert!((0..5).all(|index| queue.insert(partition(index), LeaderEpoch(1))));
        assert!(!queue.insert(partition(0), LeaderEpoch(1)));
        for expected in [(vec![0, 1], true), (vec![2, 3], true), (vec![4], false)] {
            assert_eq!(next(&mut queue), expected);
        }
        for repeated in [vec![0, 1], vec![2, 3], vec![4], vec![0, 1]] {
            assert_eq!(next(&mut queue), (repeated, false));
        }
        assert!(queue.insert(partition(4), LeaderEpoch(2)), "each leader epoch needs a new report");
        assert_eq!(next(&mut queue), (vec![4], false));
        queue.remove(partition(2));
        assert_eq!(next(&mut queue), (vec![3, 4], false));
        assert_eq!(next_for(&mut queue, 2), (vec![0, 1], true), "a new controller gets every report again");
    }
}
