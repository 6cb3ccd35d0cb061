//! The cluster's metadata at one offset. A published image is immutable, and stays valid when newer ones appear.
//!
//! Its large maps are persistent (`ImageMap`). Readers follow them with `changes_since` instead of scanning them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_acl::AclSet;
use vltava_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataOffset, PartitionEpoch, PartitionIndex, ProducerId, TopicId,
    TopicPartition,
};

use crate::balancer::BalancerImage;
use crate::elections::ElectionState;
use crate::lineage::Lineage;
use crate::map::ImageMap;
use crate::mirrors::MirrorsImage;
use crate::quotas::ClientQuotas;
use crate::record::{BrokerRegistration, ConfigResource, Endpoint, MetadataRecord, PartitionChange, PartitionRecord};
use crate::remote::RemoteImage;
use crate::replica_defaults::MinInsyncOrigin;
use crate::scram::ScramCredentials;

/// All committed metadata. Clones share their parts, and a change copies only the path to the changed value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterImage {
    /// The last entry replayed. Set by the quorum, not by [`ClusterImage::replay`].
    pub offset: MetadataOffset,
    /// The term of that entry: the controller epoch. Set by the quorum, not by [`ClusterImage::replay`].
    pub term: i64,
    /// Empty until the first controller has formed the cluster.
    pub cluster_id: String,
    pub brokers: Arc<BTreeMap<BrokerId, Arc<BrokerImage>>>,
    pub topics: Arc<ImageMap<TopicId, Arc<TopicImage>>>,
    pub topic_ids: Arc<ImageMap<String, TopicId>>,
    pub configs: Arc<ImageMap<ConfigResource, Arc<ConfigImage>>>,
    pub features: Arc<BTreeMap<String, i16>>,
    pub next_producer_id: ProducerId,
    /// The highest broker epoch ever assigned, including those of unregistered brokers.
    pub last_broker_epoch: BrokerEpoch,
    pub acls: Arc<AclSet>,
    pub scram_credentials: Arc<ScramCredentials>,
    pub client_quotas: Arc<ClientQuotas>,
    /// The nodes that should vote. Empty until voters are first recorded; `controller.quorum.voters` applies until
    /// then.
    pub voters: Arc<BTreeSet<BrokerId>>,
    pub mirrors: Arc<MirrorsImage>,
    pub remote: Arc<RemoteImage>,
    pub elections: Arc<ImageMap<TopicPartition, ElectionState>>,
    /// The successor in each planned election.
    pub successors: Arc<ImageMap<TopicPartition, BrokerId>>,
    pub balancer: Arc<BalancerImage>,
    pub lineage: Arc<Lineage>,
    /// The topics that grow to [`crate::replica_defaults::FULL_REPLICATION_FACTOR`] as brokers join.
    pub growing_topics: Arc<ImageMap<TopicId, ()>>,
    pub min_insync_origin: MinInsyncOrigin,
    /// The replicas of each broker that has any, derived from `topics`.
    pub replica_counts: Arc<BTreeMap<BrokerId, usize>>,
}

/// A registered node.
pub type BrokerImage = BrokerRegistration;

/// The dynamic configs of one resource, by name.
pub type ConfigImage = BTreeMap<String, String>;

/// A topic with its partitions, which are numbered from 0 without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    pub topic_id: TopicId,
    pub name: String,
    pub partitions: Vec<Arc<PartitionImage>>,
}

/// A partition's state. [`crate::PartitionRecord`] documents the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub eligible_leader_replicas: Vec<BrokerId>,
    pub last_known_eligible_replicas: Vec<BrokerId>,
    pub last_known_leader: Option<BrokerId>,
    pub adding_replicas: Vec<BrokerId>,
    pub removing_replicas: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    pub leader_recovering: bool,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

impl ClusterImage {
    /// Applies one committed record. No other code changes an image.
    ///
    /// # Panics
    /// If the record does not fit the image, such as a change of an unknown topic. The metadata log and this node then
    /// disagree, and a crash is better than two nodes with different metadata.
    pub fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::ClusterId { cluster_id } => self.cluster_id.clone_from(cluster_id),
            MetadataRecord::RegisterBroker(registration) => {
                self.last_broker_epoch = self.last_broker_epoch.max(registration.broker_epoch);
                Arc::make_mut(&mut self.brokers).insert(registration.broker_id, Arc::new(registration.clone()));
            }
            MetadataRecord::BrokerRegistrationChange { broker_id, broker_epoch, fenced, in_controlled_shutdown } => {
                let broker =
                    Arc::make_mut(&mut self.brokers).get_mut(broker_id).expect("a changed broker is registered");
                assert_eq!(broker.broker_epoch, *broker_epoch, "a changed broker has the epoch of the change");
                let broker = Arc::make_mut(broker);
                broker.fenced = *fenced;
                broker.in_controlled_shutdown = *in_controlled_shutdown;
            }
            MetadataRecord::UnregisterBroker { broker_id, broker_epoch } => {
                self.last_broker_epoch = self.last_broker_epoch.max(*broker_epoch);
                Arc::make_mut(&mut self.brokers).remove(broker_id);
                // The drain of a dead broker goes on.
                if self.replica_count(*broker_id) == 0 || self.balancer.is_in_maintenance(*broker_id) {
                    Arc::make_mut(&mut self.balancer).brokers.remove(broker_id);
                }
            }
            MetadataRecord::BrokerEpochs { last } => self.last_broker_epoch = self.last_broker_epoch.max(*last),
            MetadataRecord::Topic { topic_id, name } => {
                let topic = TopicImage { topic_id: *topic_id, name: name.clone(), partitions: vec![] };
                Arc::make_mut(&mut self.topics).insert(*topic_id, Arc::new(topic));
                Arc::make_mut(&mut self.topic_ids).insert(name.clone(), *topic_id);
            }
            MetadataRecord::RemoveTopic { topic_id } => self.remove_topic(*topic_id),
            MetadataRecord::Partition(record) => self.add_partition(record),
            MetadataRecord::PartitionChange(change) => {
                let partition = self.partition_mut(change.topic_id, change.partition);
                let before = change.replicas.as_ref().map(|_| partition.replicas.clone());
                partition.apply(change);
                if let Some((before, after)) = before.zip(change.replicas.as_ref()) {
                    self.count_replicas(&before, after);
                }
            }
            MetadataRecord::Config { resource, name, value } => self.set_config(resource, name, value.as_deref()),
            MetadataRecord::ProducerIds { next, .. } => self.next_producer_id = *next,
            MetadataRecord::FeatureLevel { name, level: 0 } => {
                Arc::make_mut(&mut self.features).remove(name);
            }
            MetadataRecord::FeatureLevel { name, level } => {
                Arc::make_mut(&mut self.features).insert(name.clone(), *level);
            }
            MetadataRecord::NoOp => {}
            MetadataRecord::Lineage { controller, offset } => {
                Arc::make_mut(&mut self.lineage).replay((*controller, *offset))
            }
            MetadataRecord::Voters { voters } => {
                let mut distinct = BTreeSet::new();
                let repeated = voters.iter().copied().filter(|id| !distinct.insert(*id)).collect();
                Arc::make_mut(&mut self.balancer).moved_votes = repeated;
                self.voters = Arc::new(distinct);
            }
            MetadataRecord::Acl(acl) => {
                Arc::make_mut(&mut self.acls).insert(acl.clone());
            }
            MetadataRecord::RemoveAcl(acl) => {
                Arc::make_mut(&mut self.acls).remove(acl);
            }
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                Arc::make_mut(&mut self.scram_credentials).set(user, *mechanism, credential.as_ref());
            }
            MetadataRecord::InitialUsersStored => Arc::make_mut(&mut self.scram_credentials).mark_initial_users(),
            MetadataRecord::IpQuota(quota) => Arc::make_mut(&mut self.client_quotas).set_ip(quota),
            MetadataRecord::ClientQuotas { entity, values } => {
                Arc::make_mut(&mut self.client_quotas).set(entity, values);
            }
            MetadataRecord::Balancer(record) => Arc::make_mut(&mut self.balancer).replay(record),
            MetadataRecord::Mirror(record) => Arc::make_mut(&mut self.mirrors).replay(record),
            MetadataRecord::Remote(record) => Arc::make_mut(&mut self.remote).replay(record),
            MetadataRecord::ElectionState { partition, state } if *state == ElectionState::default() => {
                Arc::make_mut(&mut self.elections).remove(partition);
            }
            MetadataRecord::ElectionState { partition, state } => {
                Arc::make_mut(&mut self.elections).insert(*partition, state.clone());
                self.skip_epochs_below(*partition, state.unverified_epoch);
            }
            MetadataRecord::PlannedElection { partition, successor: Some(successor) } => {
                Arc::make_mut(&mut self.successors).insert(*partition, *successor);
            }
            MetadataRecord::PlannedElection { partition, successor: None } => {
                Arc::make_mut(&mut self.successors).remove(partition);
            }
            MetadataRecord::TopicGrowth { topic_id, is_growing: true } => {
                Arc::make_mut(&mut self.growing_topics).insert(*topic_id, ());
            }
            MetadataRecord::TopicGrowth { topic_id, is_growing: false } => {
                Arc::make_mut(&mut self.growing_topics).remove(topic_id);
            }
            MetadataRecord::MinInsyncOrigin(origin) => self.min_insync_origin = *origin,
        }
    }

    /// Applies committed records in order.
    pub fn replay_all(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.replay(record);
        }
    }

    /// The content of a snapshot: records that rebuild this image from a default one, except for `offset` and `term`.
    #[must_use]
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = vec![];
        if !self.cluster_id.is_empty() {
            records.push(MetadataRecord::ClusterId { cluster_id: self.cluster_id.clone() });
        }
        for (name, level) in self.features.iter() {
            records.push(MetadataRecord::FeatureLevel { name: name.clone(), level: *level });
        }
        if self.last_broker_epoch != BrokerEpoch::default() {
            records.push(MetadataRecord::BrokerEpochs { last: self.last_broker_epoch });
        }
        for broker in self.brokers.values() {
            records.push(MetadataRecord::RegisterBroker(BrokerRegistration::clone(broker)));
        }
        for topic in self.topics.values() {
            records.push(MetadataRecord::Topic { topic_id: topic.topic_id, name: topic.name.clone() });
            for (partition, image) in topic.indexed_partitions() {
                records.push(MetadataRecord::Partition(image.to_record(topic.topic_id, partition)));
            }
        }
        for (resource, configs) in self.configs.iter() {
            for (name, value) in configs.iter() {
                let resource = resource.clone();
                let name = name.clone();
                let value = Some(value.clone());
                records.push(MetadataRecord::Config { resource, name, value });
            }
        }
        for &topic_id in self.growing_topics.keys() {
            records.push(MetadataRecord::TopicGrowth { topic_id, is_growing: true });
        }
        if self.min_insync_origin != MinInsyncOrigin::Unknown {
            records.push(MetadataRecord::MinInsyncOrigin(self.min_insync_origin));
        }
        if self.next_producer_id != ProducerId::default() {
            records.push(MetadataRecord::ProducerIds {
                broker_id: BrokerId::NONE,
                broker_epoch: BrokerEpoch::NONE,
                next: self.next_producer_id,
            });
        }
        if !self.voters.is_empty() {
            let voters = self.voters.iter().chain(&self.balancer.moved_votes).copied().collect();
            records.push(MetadataRecord::Voters { voters });
        }
        records.extend(self.acls.iter().cloned().map(MetadataRecord::Acl));
        if self.scram_credentials.has_initial_users() {
            records.push(MetadataRecord::InitialUsersStored);
        }
        for user in self.scram_credentials.users() {
            for (mechanism, credential) in self.scram_credentials.of_user(user) {
                let user = user.to_owned();
                let credential = Some(credential.clone());
                records.push(MetadataRecord::ScramCredential { user, mechanism, credential });
            }
        }
        records.extend(self.client_quotas.ips().map(MetadataRecord::IpQuota));
        for (entity, values) in self.client_quotas.iter() {
            records.push(MetadataRecord::ClientQuotas { entity: entity.clone(), values: values.clone() });
        }
        records.extend(self.mirrors.to_records().into_iter().map(MetadataRecord::Mirror));
        records.extend(self.remote.to_records().into_iter().map(MetadataRecord::Remote));
        for (partition, state) in self.elections.iter() {
            records.push(MetadataRecord::ElectionState { partition: *partition, state: state.clone() });
        }
        for (&partition, &successor) in self.successors.iter() {
            records.push(MetadataRecord::PlannedElection { partition, successor: Some(successor) });
        }
        records.extend(self.balancer.to_records().into_iter().map(MetadataRecord::Balancer));
        records
            .extend(self.lineage.changes().map(|(controller, offset)| MetadataRecord::Lineage { controller, offset }));
        records
    }

    /// The topic of this name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_ids.get(name).and_then(|id| self.topics.get(id))
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic(&self, topic_id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&topic_id)
    }

    /// The id of the topic with this name.
    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topic_ids.get(name).copied()
    }

    /// The name of the topic with this id.
    #[must_use]
    pub fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        self.topics.get(&topic_id).map(|topic| topic.name.as_str())
    }

    /// The partition, if topic and index exist.
    #[must_use]
    pub fn partition(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<&Arc<PartitionImage>> {
        self.topics.get(&topic_id)?.partition(partition)
    }

    /// All partitions, ordered by topic id and index.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.topics.values().flat_map(|topic| {
            topic.indexed_partitions().map(|(partition, image)| {
                let partition = TopicPartition { topic_id: topic.topic_id, partition };
                (partition, image)
            })
        })
    }

    /// The partitions that this broker leads.
    pub fn partitions_led_by(
        &self,
        broker_id: BrokerId,
    ) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.partitions().filter(move |(_, image)| image.leader == Some(broker_id))
    }

    /// The partitions that this broker has a replica of, leading or following.
    pub fn partitions_hosted_by(
        &self,
        broker_id: BrokerId,
    ) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.partitions().filter(move |(_, image)| image.replicas.contains(&broker_id))
    }

    /// How many replicas a broker has, including those that are being added or removed.
    #[must_use]
    pub fn replica_count(&self, broker_id: BrokerId) -> usize {
        self.replica_counts.get(&broker_id).copied().unwrap_or(0)
    }

    /// The registration of a node.
    #[must_use]
    pub fn broker(&self, broker_id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&broker_id)
    }

    /// The unfenced brokers, which Metadata responses list. Excludes controller-only nodes.
    pub fn live_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values().filter(|broker| broker.is_broker && !broker.fenced)
    }

    /// Whether this node, broker or not, is registered and unfenced.
    #[must_use]
    pub fn is_unfenced(&self, broker_id: BrokerId) -> bool {
        self.brokers.get(&broker_id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether this broker is registered and unfenced. It may be shutting down.
    #[must_use]
    pub fn is_live(&self, broker_id: BrokerId) -> bool {
        self.brokers.get(&broker_id).is_some_and(|broker| broker.is_broker && !broker.fenced)
    }

    /// Whether this broker may lead partitions and join ISRs: unfenced and not shutting down.
    #[must_use]
    pub fn is_active(&self, broker_id: BrokerId) -> bool {
        self.is_live(broker_id) && !self.brokers[&broker_id].in_controlled_shutdown
    }

    /// A live broker's client endpoint on this listener.
    #[must_use]
    pub fn endpoint(&self, broker_id: BrokerId, listener_name: &str) -> Option<&Endpoint> {
        self.brokers.get(&broker_id).filter(|broker| !broker.fenced)?.listeners.get(listener_name)
    }

    /// A dynamic config as set on exactly this resource.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource, name: &str) -> Option<&str> {
        self.configs.get(resource)?.get(name).map(String::as_str)
    }

    fn remove_topic(&mut self, topic_id: TopicId) {
        let topic = Arc::make_mut(&mut self.topics).remove(&topic_id).expect("a removed topic exists");
        Arc::make_mut(&mut self.topic_ids).remove(&topic.name);
        Arc::make_mut(&mut self.growing_topics).remove(&topic_id);
        for (partition, image) in topic.indexed_partitions() {
            Arc::make_mut(&mut self.elections).remove(&TopicPartition { topic_id, partition });
            Arc::make_mut(&mut self.successors).remove(&TopicPartition { topic_id, partition });
            Arc::make_mut(&mut self.balancer).remove_partition(TopicPartition { topic_id, partition });
            self.count_replicas(&image.replicas, &[]);
        }
        let resource = ConfigResource::Topic(topic_id);
        if self.configs.contains_key(&resource) {
            Arc::make_mut(&mut self.configs).remove(&resource);
        }
        if self.remote.topics.contains_key(&topic_id) || self.remote.backup_sources.contains_key(&topic_id) {
            Arc::make_mut(&mut self.remote).remove_topic(topic_id);
        }
        if self.mirrors.topics.contains_key(&topic_id) {
            Arc::make_mut(&mut self.mirrors).remove_topic(topic_id);
        }
    }

    fn add_partition(&mut self, record: &PartitionRecord) {
        let topics = Arc::make_mut(&mut self.topics);
        let topic = Arc::make_mut(topics.get_mut(&record.topic_id).expect("a partition's topic exists"));
        let next = PartitionIndex(i32::try_from(topic.partitions.len()).expect("partitions are numbered by i32"));
        assert_eq!(record.partition, next, "partitions are numbered without gaps");
        topic.partitions.push(Arc::new(PartitionImage::from_record(record)));
        self.count_replicas(&[], &record.replicas);
    }

    fn count_replicas(&mut self, removed: &[BrokerId], added: &[BrokerId]) {
        let counts = Arc::make_mut(&mut self.replica_counts);
        added.iter().for_each(|id| *counts.entry(*id).or_default() += 1);
        for id in removed {
            let count = counts.get_mut(id).expect("a removed replica was counted");
            *count -= 1;
            if *count == 0 {
                counts.remove(id);
            }
        }
    }

    fn partition_mut(&mut self, topic_id: TopicId, partition: PartitionIndex) -> &mut PartitionImage {
        let topics = Arc::make_mut(&mut self.topics);
        let topic = Arc::make_mut(topics.get_mut(&topic_id).expect("a changed partition's topic exists"));
        let partition = usize::try_from(partition.value())
            .ok()
            .and_then(|index| topic.partitions.get_mut(index))
            .expect("a changed partition exists");
        Arc::make_mut(partition)
    }

    /// Lets the election that follows in the same entry start `epoch`. Does nothing if that epoch has begun.
    fn skip_epochs_below(&mut self, id: TopicPartition, epoch: LeaderEpoch) {
        let last_skipped = LeaderEpoch(epoch.0.saturating_sub(1));
        if self.partition(id.topic_id, id.partition).is_some_and(|partition| partition.leader_epoch < last_skipped) {
            self.partition_mut(id.topic_id, id.partition).leader_epoch = last_skipped;
        }
    }

    fn set_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        let configs = Arc::make_mut(&mut self.configs);
        let entries = Arc::make_mut(configs.get_or_default(resource.clone()));
        match value {
            Some(value) => {
                entries.insert(name.to_owned(), value.to_owned());
            }
            None => {
                entries.remove(name);
            }
        }
        if entries.is_empty() {
            configs.remove(resource);
        }
    }
}

impl TopicImage {
    /// The partition of this index.
    #[must_use]
    pub fn partition(&self, partition: PartitionIndex) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(usize::try_from(partition.value()).ok()?)
    }

    /// The partitions with their indexes.
    pub fn indexed_partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Arc<PartitionImage>)> {
        (0..).map(PartitionIndex).zip(&self.partitions)
    }
}

impl PartitionImage {
    /// The partition that the record creates.
    #[must_use]
    pub fn from_record(record: &PartitionRecord) -> Self {
        Self {
            replicas: record.replicas.clone(),
            isr: record.isr.clone(),
            eligible_leader_replicas: record.eligible_leader_replicas.clone(),
            last_known_eligible_replicas: record.last_known_eligible_replicas.clone(),
            last_known_leader: record.last_known_leader,
            adding_replicas: record.adding_replicas.clone(),
            removing_replicas: record.removing_replicas.clone(),
            leader: record.leader,
            leader_recovering: record.leader_recovering,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        }
    }

    /// The record that creates the partition in its current state.
    #[must_use]
    pub fn to_record(&self, topic_id: TopicId, partition: PartitionIndex) -> PartitionRecord {
        PartitionRecord {
            topic_id,
            partition,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            eligible_leader_replicas: self.eligible_leader_replicas.clone(),
            last_known_eligible_replicas: self.last_known_eligible_replicas.clone(),
            last_known_leader: self.last_known_leader,
            adding_replicas: self.adding_replicas.clone(),
            removing_replicas: self.removing_replicas.clone(),
            leader: self.leader,
            leader_recovering: self.leader_recovering,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
        }
    }

    /// The first replica.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// Whether the broker is the leader, or is in the ISR, the ELR or the last known ELR. The controller then relies on
    /// its log, and may elect it.
    #[must_use]
    pub fn is_leader_candidate(&self, broker_id: BrokerId) -> bool {
        self.isr.contains(&broker_id)
            || self.eligible_leader_replicas.contains(&broker_id)
            || self.last_known_eligible_replicas.contains(&broker_id)
            || self.leader == Some(broker_id)
    }

    /// Whether the broker is a leader candidate, and no other broker is.
    #[must_use]
    pub fn is_sole_candidate(&self, broker_id: BrokerId) -> bool {
        self.replicas.iter().filter(|replica| self.is_leader_candidate(**replica)).eq([&broker_id])
    }

    /// Whether the replicas should report their log ends, because the next election may depend on them.
    #[must_use]
    pub const fn awaits_log_ends(&self) -> bool {
        self.leader.is_none()
    }

    /// Whether replicas are being added or removed.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The replicas that remain once any reassignment in progress completes.
    pub fn target_replicas(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.replicas.iter().copied().filter(|replica| !self.removing_replicas.contains(replica))
    }

    /// Whether enough target replicas are in sync to complete a reassignment: all of them, or one after a cancellation.
    /// In a cancelled reassignment, every adding replica is also a removing one.
    #[must_use]
    pub fn can_complete_reassignment(&self) -> bool {
        let is_in_sync = |replica: BrokerId| self.isr.contains(&replica);
        let is_unwanted = |replica: &BrokerId| self.removing_replicas.contains(replica);
        let is_cancelled = !self.adding_replicas.is_empty() && self.adding_replicas.iter().all(is_unwanted);
        let mut staying = self.target_replicas();
        if is_cancelled { staying.any(is_in_sync) } else { staying.all(is_in_sync) }
    }

    /// The removing replicas once the reassignment no longer needs them. Empty until then.
    #[must_use]
    pub fn removable_replicas(&self) -> &[BrokerId] {
        if self.can_complete_reassignment() { &self.removing_replicas } else { &[] }
    }

    /// The number of replicas, not counting adding replicas outside the ISR.
    ///
    /// `min.insync.replicas` is capped at this number. Otherwise a partition would reject writes until its new replicas
    /// have caught up, and forever if they cannot.
    #[must_use]
    pub fn filled_replicas(&self) -> usize {
        let is_filled = |replica: &&BrokerId| self.isr.contains(replica) || !self.adding_replicas.contains(replica);
        self.replicas.iter().filter(is_filled).count()
    }

    pub(crate) fn apply(&mut self, change: &PartitionChange) {
        fn set<T: Clone>(field: &mut T, change: Option<&T>) {
            if let Some(value) = change {
                field.clone_from(value);
            }
        }
        set(&mut self.replicas, change.replicas.as_ref());
        set(&mut self.isr, change.isr.as_ref());
        set(&mut self.eligible_leader_replicas, change.eligible_leader_replicas.as_ref());
        set(&mut self.last_known_eligible_replicas, change.last_known_eligible_replicas.as_ref());
        set(&mut self.last_known_leader, change.last_known_leader.as_ref());
        set(&mut self.adding_replicas, change.adding_replicas.as_ref());
        set(&mut self.removing_replicas, change.removing_replicas.as_ref());
        set(&mut self.leader, change.leader.as_ref());
        set(&mut self.leader_recovering, change.leader_recovering.as_ref());
        if change.bump_leader_epoch {
            self.leader_epoch.0 += 1;
        }
        self.partition_epoch.0 += 1;
    }
}
