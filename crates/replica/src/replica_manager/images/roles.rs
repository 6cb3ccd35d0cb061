//! Gives the hosted partitions the roles and settings of a new image. It creates and deletes no logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_host::task;
use vltava_metadata::{ClusterImage, ConfigResource, ElectionState, PartitionImage};
use vltava_replication::{BrokerStatus, Departure, DiscardPolicy, PartitionAssignment};
use vltava_storage::SetAsideReason;
use vltava_types::{BrokerId, ErrorCode, TopicId, TopicPartition};

use super::image_diff::{changed_brokers, changed_partitions};
use super::log_remover::{LogRemover, UnwantedLog};
use crate::partition::{Partition, Tier};
use crate::partition_config::PartitionConfig;
use crate::replica_fetcher::Fetchers;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::leadership::log_ends::LogEndReporter;
use crate::replica_manager::local_broker::LocalBroker;
use crate::replica_manager::startup::unclaimed::{Disposal, continues};

/// With this many changed partitions, another thread takes over the worker's other tasks while the roles are set.
const MANY_CHANGES: usize = 1000;

type TopicConfigs = BTreeMap<TopicId, Arc<PartitionConfig>>;

pub(crate) struct RoleAssigner {
    broker: Arc<LocalBroker>,
    partitions: Arc<HostedPartitions>,
    fetchers: Arc<Fetchers>,
    log_ends: Arc<LogEndReporter>,
    remover: Arc<LogRemover>,
}

impl RoleAssigner {
    pub fn new(
        broker: &Arc<LocalBroker>,
        partitions: &Arc<HostedPartitions>,
        fetchers: &Arc<Fetchers>,
        log_ends: &Arc<LogEndReporter>,
        remover: &Arc<LogRemover>,
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            partitions: Arc::clone(partitions),
            fetchers: Arc::clone(fetchers),
            log_ends: Arc::clone(log_ends),
            remover: Arc::clone(remover),
        }
    }

    /// Applies the changes from `before` to `image`. The logs of replicas that are no longer assigned go to the
    /// remover.
    pub fn assign(&self, before: &ClusterImage, image: &ClusterImage) {
        let changed = changed_partitions(before, image);
        if changed.len() >= MANY_CHANGES {
            task::block_in_place(|| self.assign_changed(changed, before, image));
        } else {
            self.assign_changed(changed, before, image);
        }
    }

    /// Sets the role of each of `ids` that is open. A leader gets its entry of `configs` in the same step as its ISR.
    pub fn set_roles<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a TopicPartition>,
        image: &ClusterImage,
        configs: &TopicConfigs,
    ) {
        let brokers = image.brokers.keys().copied().collect();
        for &id in ids {
            if let (Some(partition), Some(state)) =
                (self.partitions.get(id), image.partition(id.topic_id, id.partition))
            {
                partition.set_discard_policy(discard_policy(image, id, self.broker.id()));
                partition.set_restored_in(image.remote.restored_in(id));
                partition.set_tier(Tier::of(image, id));
                partition.note_former_leaders(state, &brokers);
                self.set_role(&partition, state, image, configs.get(&id.topic_id));
                self.log_ends.on_role_set(id, state);
            }
        }
    }

    fn assign_changed(&self, changed: BTreeSet<TopicPartition>, before: &ClusterImage, image: &ClusterImage) {
        let (assigned, unassigned): (BTreeSet<_>, BTreeSet<_>) =
            changed.into_iter().partition(|id| self.broker.assignment(*id, image).is_some());
        let is_rolled_back = before.lineage.last().is_some_and(|change| image.lineage.has_forgotten(change));
        let is_removal = continues(before.offset, image.offset) && !is_rolled_back;
        let disposal = if is_removal { Disposal::Delete } else { Disposal::SetAside(SetAsideReason::Unassigned) };
        self.stop_replicas(&unassigned, disposal, image);
        self.mark_stale_replicas(&assigned, before, image);
        let configs = self.changed_configs(before, image);
        self.set_roles(&assigned, image, &configs);
        self.apply_broker_changes(before, image, &assigned);
        self.apply_elections(before, image);
        self.apply_tiers(before, image);
        self.apply_configs(&configs);
    }

    /// Stops serving replicas on failed disks, so that they can get new logs. No log is deleted.
    pub fn give_up(&self, ids: &BTreeSet<TopicPartition>, image: &ClusterImage) {
        self.stop_replicas(ids, Disposal::SetAside(SetAsideReason::Duplicate), image);
    }

    /// Stops serving the replicas and queues their logs for deletion.
    fn stop_replicas(&self, ids: &BTreeSet<TopicPartition>, disposal: Disposal, image: &ClusterImage) {
        let partitions = self.partitions.remove_all(ids);
        ids.iter().for_each(|id| self.log_ends.forget(*id));
        for partition in partitions {
            self.fetchers.unfollow(partition.id());
            let is_deleted = image.topic(partition.id().topic_id).is_none();
            let error = if is_deleted { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::NotLeaderOrFollower };
            if let Some(log) = partition.take_log_to_remove(error) {
                partition.set_discard_policy(discard_policy(image, partition.id(), self.broker.id()));
                let disposal = disposal.unless_kept(partition.reason_to_keep(&log));
                let disk = partition.disk();
                let partition = partition.name().clone();
                self.remover.enqueue(UnwantedLog { partition, log, disk, disposal });
            }
        }
    }

    /// Marks the compacted replicas that may have missed tombstones.
    ///
    /// A new or reset replica must copy the whole log from one leader. The former leader may have sent a record whose
    /// tombstone the next leader had removed before it had to wait for this replica. The same holds for a replica that
    /// was removed and added again in images that this broker skipped. Both cases raise the leader epoch.
    ///
    /// If the same leader returns, the copy continues, unless another broker may have led in between. That is ruled out
    /// only if the partition epoch advanced by one. A replica that was complete once stays complete, even while the
    /// reassignment still fills other replicas.
    fn mark_stale_replicas(&self, ids: &BTreeSet<TopicPartition>, before: &ClusterImage, image: &ClusterImage) {
        let broker = &self.broker;
        let last_leader = |partition: &PartitionImage| partition.leader.or(partition.last_known_leader);
        let is_being_added = |partition: &PartitionImage| partition.adding_replicas.contains(&broker.id());
        let was_reset = |partition: &Partition| partition.disk().log_dir.is_marked_reset(partition.name());
        let skipped_changes =
            |old: &PartitionImage, new: &PartitionImage| new.partition_epoch.value() - old.partition_epoch.value() > 1;
        for &id in ids {
            if let (Some(old), Some(new)) = (broker.assignment(id, before), broker.assignment(id, image))
                && old.leader_epoch != new.leader_epoch
                && (last_leader(old) != last_leader(new) || skipped_changes(old, new))
                && !broker.is_leader_candidate(new)
                && let Some(partition) = self.partitions.get(id)
                && (was_reset(&partition) || (is_being_added(new) && skipped_changes(old, new)))
                && broker.partition_config(image, id.topic_id).topic.is_compacted
            {
                // A late response from the former leader must not count as one from the next leader.
                partition.follow(None, new.leader_epoch);
                partition.set_stale(true);
            }
        }
    }

    fn set_role(
        &self,
        partition: &Arc<Partition>,
        state: &PartitionImage,
        image: &ClusterImage,
        config: Option<&Arc<PartitionConfig>>,
    ) {
        partition.set_out_of_sync(!state.isr.contains(&self.broker.id()));
        if partition.keep_later_epochs(state.leader_epoch, state.leader.is_some()) {
            return self.fetchers.unfollow(partition.id());
        }
        if self.broker.is_leader_candidate(state) {
            // The controller relies on this log for lack of a better one, so it is kept even if it is stale.
            partition.set_stale(false);
        }
        if state.leader == Some(self.broker.id()) {
            self.fetchers.unfollow(partition.id());
            let lost = image.elections.get(&partition.id()).into_iter().flat_map(|election| &election.outage.lost);
            let eligible = state.eligible_leader_replicas.iter().chain(&state.last_known_eligible_replicas);
            let other_candidates = eligible.chain(lost).copied().collect();
            let assignment = PartitionAssignment {
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                replicas: state.replicas.clone(),
                isr: state.isr.clone(),
                other_candidates,
                removing_replicas: state.removable_replicas().to_vec(),
                departure: departure(self.broker.id(), partition.id(), state, image),
                filled_replicas: state.filled_replicas(),
                default_min_in_sync_replicas: state.default_min_insync_replicas(),
            };
            partition.lead(assignment, broker_statuses(state, image), config.cloned());
            return;
        }
        partition.follow(state.leader, state.leader_epoch);
        match state.leader {
            Some(leader) => self.fetchers.follow(leader, partition),
            None => {
                self.fetchers.unfollow(partition.id());
                partition.on_leaderless();
            }
        }
    }

    /// Passes changed broker registrations to the leaders, because a fenced or stopping broker may not join an ISR. The
    /// partitions in `updated` already received them with their role.
    fn apply_broker_changes(&self, before: &ClusterImage, image: &ClusterImage, updated: &BTreeSet<TopicPartition>) {
        let changed = changed_brokers(before, image);
        if changed.is_empty() {
            return;
        }
        for partition in self.partitions.all() {
            let id = partition.id();
            let Some(state) = image.partition(id.topic_id, id.partition) else { continue };
            let is_leader = state.leader == Some(self.broker.id());
            let is_affected = state.replicas.iter().any(|replica| changed.contains(replica));
            if is_leader && is_affected && !updated.contains(&id) {
                partition.on_brokers(broker_statuses(state, image));
            }
        }
    }

    /// The new settings of each hosted topic whose settings may have changed.
    fn changed_configs(&self, before: &ClusterImage, image: &ClusterImage) -> TopicConfigs {
        let changed: Vec<&ConfigResource> =
            image.configs.changes_since(&before.configs).map(|change| change.key).collect();
        let affects_all_topics = changed
            .iter()
            .any(|resource| matches!(resource, ConfigResource::Broker(_) | ConfigResource::ClusterDefault));
        let topics = if affects_all_topics {
            self.partitions.topics()
        } else {
            let configured = changed.into_iter().filter_map(|resource| match resource {
                ConfigResource::Topic(id) => Some(*id),
                _ => None,
            });
            let mirrored = image.mirrors.topics.changes_since(&before.mirrors.topics).map(|change| *change.key);
            self.partitions.topics_among(configured.chain(mirrored))
        };
        topics.into_iter().map(|id| (id, self.broker.partition_config(image, id))).collect()
    }

    /// An election state can change without its partition.
    fn apply_elections(&self, before: &ClusterImage, image: &ClusterImage) {
        let changed = image.elections.changes_since(&before.elections);
        for partition in changed.filter_map(|change| self.partitions.get(*change.key)) {
            partition.set_discard_policy(discard_policy(image, partition.id(), self.broker.id()));
        }
    }

    fn apply_tiers(&self, before: &ClusterImage, image: &ClusterImage) {
        let topics = image.remote.topics.changes_since(&before.remote.topics);
        let logs = image.remote.logs.changes_since(&before.remote.logs);
        let of_topics = topics.flat_map(|change| self.partitions.of_topic(*change.key));
        for partition in of_topics.chain(logs.filter_map(|change| self.partitions.get(*change.key))) {
            partition.set_restored_in(image.remote.restored_in(partition.id()));
            partition.set_tier(Tier::of(image, partition.id()));
        }
    }

    fn apply_configs(&self, configs: &TopicConfigs) {
        for (topic_id, config) in configs {
            for partition in self.partitions.of_topic(*topic_id) {
                partition.on_config(Arc::clone(config));
            }
        }
    }
}

pub(crate) fn discard_policy(image: &ClusterImage, id: TopicPartition, replica: BrokerId) -> DiscardPolicy {
    let state = ElectionState::of(image, id);
    let mut policy = DiscardPolicy::default();
    policy.unverified_epoch = state.unverified_epoch;
    policy.unclean_epoch = ElectionState::has_outages(image).then_some(state.outage.abandoned_epoch);
    policy.missing_below = state.missing_below;
    policy.handover_epoch = state.handover_epoch;
    policy.deleted = state.deleted.map(|(_, position)| position);
    policy.fork_point = state.fork_point(replica);
    policy.unreported_fork = state.unreported_fork;
    policy.may_refuse = ElectionState::is_recorded(image);
    policy.may_keep_later_epochs = ElectionState::has_outages(image);
    policy.is_overruled = state.overruled.contains(&replica);
    policy
}

/// The status of each registered broker that has a replica of the partition.
fn broker_statuses(partition: &PartitionImage, image: &ClusterImage) -> BTreeMap<BrokerId, BrokerStatus> {
    let status = |id: &BrokerId| {
        let broker = image.broker(*id)?;
        let status = BrokerStatus {
            broker_epoch: broker.broker_epoch,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
        };
        Some((*id, status))
    };
    partition.replicas.iter().filter_map(status).collect()
}

fn departure(leader: BrokerId, id: TopicPartition, partition: &PartitionImage, image: &ClusterImage) -> Departure {
    let is_in_maintenance = |id: &BrokerId| image.balancer.is_in_maintenance(*id);
    let chosen = image.successors.get(&id).copied();
    if !is_in_maintenance(&leader) && !partition.removing_replicas.contains(&leader) {
        return chosen.map_or(Departure::None, Departure::To);
    }
    let removable = partition.removable_replicas();
    let is_successor = |id: &BrokerId| !is_in_maintenance(id) && !removable.contains(id);
    let has_successor = chosen.is_some() || (is_in_maintenance(&leader) && partition.isr.iter().any(is_successor));
    if has_successor || removable.contains(&leader) { Departure::Due } else { Departure::Planned }
}
