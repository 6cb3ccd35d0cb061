//! Kafka's metadata after a series of records.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::scram::{ScramCredential, ScramMechanism};
use vltava_metadata::{BrokerRegistration, ConfigImage, PartitionChange, PartitionRecord};
use vltava_types::{BrokerId, HostPort, LeaderEpoch, ProducerId, TopicId, TopicPartition, Uuid};

use crate::records::{Acl, ConfigOwner, QuotaOwner, Record, Voters};
use crate::{Damage, LogEnd};

/// The code of a topic among the resources with configs.
pub(crate) const TOPIC_RESOURCE: i8 = 2;

/// 4.0-IV0.
const FIRST_LEVEL_OF_KAFKA_4: i16 = 22;

/// What one node's copy of the metadata log says.
#[derive(Debug, Default)]
pub struct KafkaMetadata {
    pub(crate) end: LogEnd,
    pub(crate) voters: Voters,
    pub(crate) features: BTreeMap<String, i16>,
    pub(crate) brokers: BTreeMap<BrokerId, BrokerRegistration>,
    pub(crate) topics: BTreeMap<TopicId, Topic>,
    pub(crate) topic_ids: BTreeMap<String, TopicId>,
    pub(crate) configs: BTreeMap<ConfigOwner, ConfigImage>,
    pub(crate) acls: BTreeMap<Uuid, Acl>,
    pub(crate) users: BTreeMap<(String, ScramMechanism), ScramCredential>,
    pub(crate) quotas: BTreeMap<QuotaOwner, BTreeMap<String, f64>>,
    pub(crate) tokens: BTreeSet<String>,
    pub(crate) next_producer_id: ProducerId,
    pub(crate) is_migrating: bool,
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub name: String,
    pub partitions: BTreeMap<i32, PartitionRecord>,
}

impl KafkaMetadata {
    #[must_use]
    pub const fn end(&self) -> LogEnd {
        self.end
    }

    /// Whether the cluster's `metadata.version` is one of Kafka 3. A later release may still be running it.
    #[must_use]
    pub fn is_of_kafka_3(&self) -> bool {
        self.features.get("metadata.version").is_none_or(|level| *level < FIRST_LEVEL_OF_KAFKA_4)
    }

    /// The voters of a dynamic quorum, each with its address on `listener` or else its first one. Empty for a static quorum.
    #[must_use]
    pub fn voters(&self, listener: &str) -> BTreeMap<BrokerId, HostPort> {
        let address = |(id, addresses): (&BrokerId, &Vec<(String, HostPort)>)| {
            let named = addresses.iter().find(|(name, _)| name.eq_ignore_ascii_case(listener));
            Some((*id, named.or(addresses.first())?.1.clone()))
        };
        self.voters.iter().filter_map(address).collect()
    }

    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRegistration> {
        self.brokers.get(&id)
    }

    /// The registered brokers that have replicas.
    #[must_use]
    pub fn hosts(&self) -> BTreeSet<BrokerId> {
        let replicas = self.assignments().flat_map(|(_, _, replicas)| replicas);
        replicas.filter(|id| self.brokers.contains_key(id)).copied().collect()
    }

    /// Every partition with its topic's name and its replicas.
    pub fn assignments(&self) -> impl Iterator<Item = (&str, TopicPartition, &[BrokerId])> {
        self.topics.values().flat_map(|topic| {
            let id = |it: &PartitionRecord| TopicPartition { topic_id: it.topic_id, partition: it.partition };
            topic.partitions.values().map(move |it| (topic.name.as_str(), id(it), &it.replicas[..]))
        })
    }

    /// The partitions with this broker in their ISR, each with its topic's name.
    pub fn in_sync_on(&self, broker: BrokerId) -> impl Iterator<Item = (&str, TopicPartition)> {
        let is_in_sync = move |id: &TopicPartition| {
            self.topics[&id.topic_id].partitions[&id.partition.value()].isr.contains(&broker)
        };
        self.assignments().map(|(topic, id, _)| (topic, id)).filter(move |(_, id)| is_in_sync(id))
    }

    /// The dynamic config of a topic, or else the first of these dynamic configs of brokers that is set.
    #[must_use]
    pub fn topic_config(&self, topic: &str, name: &str, broker: BrokerId, broker_name: &str) -> Option<&str> {
        let get = |kind, owner: String, name: &str| self.configs.get(&(kind, owner))?.get(name);
        let of_broker = |owner| get(crate::configs::BROKER_RESOURCE, owner, broker_name);
        let found = get(TOPIC_RESOURCE, topic.to_owned(), name);
        found.or_else(|| of_broker(broker.to_string())).or_else(|| of_broker(String::new())).map(String::as_str)
    }

    #[must_use]
    pub fn is_tiered(&self, topic: &str) -> bool {
        self.configs.get(&(TOPIC_RESOURCE, topic.to_owned())).is_some_and(crate::configs::enables_tiering)
    }

    pub(crate) fn apply(&mut self, record: Record) -> Result<(), Damage> {
        match record {
            Record::RegisterBroker(broker) => _ = self.brokers.insert(broker.broker_id, *broker),
            Record::UnregisterBroker(id) => _ = self.brokers.remove(&id),
            Record::LogDirs(id, log_dirs) => {
                self.brokers.get_mut(&id).ok_or(Damage::Inconsistent("its broker is unknown"))?.log_dirs = log_dirs;
            }
            Record::Topic(name, id) => {
                let topic = Topic { name: name.clone(), partitions: BTreeMap::new() };
                if self.topics.insert(id, topic).is_some() || self.topic_ids.insert(name, id).is_some() {
                    return Err(Damage::Inconsistent("its topic exists"));
                }
            }
            Record::RemoveTopic(id) => {
                let name = self.topics.remove(&id).ok_or(Damage::Inconsistent("its topic is unknown"))?.name;
                self.topic_ids.remove(&name);
                self.configs.remove(&(TOPIC_RESOURCE, name));
            }
            Record::Partition(partition) => {
                self.topic(partition.topic_id)?.partitions.insert(partition.partition.value(), *partition);
            }
            Record::PartitionChange(change) => {
                let partition = self.topic(change.topic_id)?.partitions.get_mut(&change.partition.value());
                apply_change(partition.ok_or(Damage::Inconsistent("its partition is unknown"))?, *change);
            }
            Record::ClearElr(name) => {
                let topics = self.topics.values_mut().filter(|topic| name.is_empty() || topic.name == name);
                for partition in topics.flat_map(|topic| topic.partitions.values_mut()) {
                    partition.eligible_leader_replicas.clear();
                }
            }
            Record::Config(owner, name, value) => set(self.configs.entry(owner).or_default(), name, value),
            Record::Acl(id, acl) => set(&mut self.acls, id, acl.map(|acl| *acl)),
            Record::Scram(user, mechanism, credential) => {
                set(&mut self.users, (user, mechanism), credential.map(|credential| *credential));
            }
            Record::Quota(owner, key, value) => set(self.quotas.entry(owner).or_default(), key, value),
            Record::Token { id, exists: true } => _ = self.tokens.insert(id),
            Record::Token { id, exists: false } => _ = self.tokens.remove(&id),
            Record::Feature(name, level) => set(&mut self.features, name, Some(level).filter(|level| *level != 0)),
            Record::ProducerIds(next) => self.next_producer_id = self.next_producer_id.max(next),
            Record::ZooKeeperMigration { is_running } => self.is_migrating = is_running,
            Record::BeginTransaction | Record::EndTransaction | Record::AbortTransaction => {
                return Err(Damage::Inconsistent("a transaction begins twice, or ends without a beginning"));
            }
            Record::Transient => {}
        }
        Ok(())
    }

    fn topic(&mut self, id: TopicId) -> Result<&mut Topic, Damage> {
        self.topics.get_mut(&id).ok_or(Damage::Inconsistent("its topic is unknown"))
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// An epoch that has reached its limit stays there, and the recovery refuses it.
fn apply_change(partition: &mut PartitionRecord, change: PartitionChange) {
    let lists = [
        (&mut partition.replicas, change.replicas),
        (&mut partition.isr, change.isr),
        (&mut partition.adding_replicas, change.adding_replicas),
        (&mut partition.removing_replicas, change.removing_replicas),
        (&mut partition.eligible_leader_replicas, change.eligible_leader_replicas),
        (&mut partition.last_known_eligible_replicas, change.last_known_eligible_replicas),
    ];
    for (list, changed) in lists {
        if let Some(changed) = changed {
            *list = changed;
        }
    }
    partition.last_known_leader = partition.leader.or(partition.last_known_leader);
    partition.leader = change.leader.unwrap_or(partition.leader);
    partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(change.bump_leader_epoch.into()));
    partition.partition_epoch.0 = partition.partition_epoch.0.saturating_add(1);
}
