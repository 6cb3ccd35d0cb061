//! The records of the metadata log. Their names and fields follow Kafka's KRaft records.

use std::collections::BTreeMap;

use vltava_acl::AclBinding;
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, PartitionEpoch, PartitionIndex,
    ProducerId, TopicId, TopicPartition,
};

use crate::balancer::BalancerRecord;
use crate::elections::ElectionState;
use crate::mirrors::MirrorRecord;
use crate::quotas::{IpQuota, QuotaEntity, QuotaValues};
use crate::remote::RemoteRecord;
use crate::replica_defaults::MinInsyncOrigin;
use crate::scram::{ScramCredential, ScramMechanism};

/// One change to the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// The first record of a cluster.
    ClusterId { cluster_id: String },
    /// A broker (or controller-only node) registered; replaces any earlier registration of the id. It starts fenced.
    RegisterBroker(BrokerRegistration),
    /// A broker was fenced or unfenced, or began or ended a controlled shutdown.
    BrokerRegistrationChange {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        fenced: bool,
        in_controlled_shutdown: bool,
    },
    /// A broker was unregistered (UnregisterBroker).
    UnregisterBroker { broker_id: BrokerId, broker_epoch: BrokerEpoch },
    /// Broker epochs up to `last` have been assigned. Only snapshots have this record, because an unregistered broker
    /// leaves no other trace in them.
    BrokerEpochs { last: BrokerEpoch },
    /// A topic was created; its partitions follow.
    Topic { topic_id: TopicId, name: String },
    /// A topic, its partitions and its configs were removed.
    RemoveTopic { topic_id: TopicId },
    /// A partition was created.
    Partition(PartitionRecord),
    /// Some fields of a partition changed. Raises its partition epoch by one.
    PartitionChange(PartitionChange),
    /// A dynamic config was set, or deleted if `value` is `None`.
    Config { resource: ConfigResource, name: String, value: Option<String> },
    /// Producer ids below `next` have been allocated.
    ProducerIds { broker_id: BrokerId, broker_epoch: BrokerEpoch, next: ProducerId },
    /// A finalized feature level (KIP-584), or its removal at level 0.
    FeatureLevel { name: String, level: i16 },
    /// Written by a controller as the first entry of its term; carries nothing.
    NoOp,
    /// The nodes that should vote, in place of `controller.quorum.voters`. Needs `controller.version` 1.
    ///
    /// A voter that the balancer has chosen is listed twice. Releases before 0.1.6 read the list as a set and write each
    /// voter once, so the voters that pass through them count as an operator's choice.
    Voters { voters: Vec<BrokerId> },
    /// An ACL was created. This record and the next four need `security.version` 1.
    Acl(AclBinding),
    /// An ACL was deleted.
    RemoveAcl(AclBinding),
    /// A SCRAM credential was set, or deleted if `credential` is `None`.
    ScramCredential { user: String, mechanism: ScramMechanism, credential: Option<ScramCredential> },
    /// The initial SCRAM users were stored, and are never stored again.
    InitialUsersStored,
    /// Replaces all quotas of an entity. No values remove the entity.
    ClientQuotas { entity: QuotaEntity, values: QuotaValues },
    /// Sets or removes the quota of an address. Needs `controller.version` 3.
    IpQuota(IpQuota),
    /// A change to a mirror or its topics. Needs `mirror.version` 1.
    Mirror(MirrorRecord),
    /// A change to what is in the object store. Needs `remote.storage.version` 1.
    Remote(RemoteRecord),
    /// Replaces a partition's election state, and skips the unused leader epochs below its unverified one. Needs
    /// `controller.version` 3.
    ElectionState { partition: TopicPartition, state: ElectionState },
    /// A change to the balancer's state. Needs `balancer.version` 1.
    Balancer(BalancerRecord),
    /// Names the replica that is to replace a partition's working leader, or ends that plan. Needs
    /// `controller.version` 4.
    PlannedElection { partition: TopicPartition, successor: Option<BrokerId> },
    /// Precedes each change: the controller's process, and the offset of the image before it. Needs
    /// `controller.version` 4.
    Lineage { controller: IncarnationId, offset: MetadataOffset },
    /// A topic without a chosen replication factor begins or ceases to grow with the cluster. This record and the next
    /// need `controller.version` 6.
    TopicGrowth { topic_id: TopicId, is_growing: bool },
    /// Records who decides the cluster's `min.insync.replicas`.
    MinInsyncOrigin(MinInsyncOrigin),
}

/// A node as it registered with the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub incarnation_id: IncarnationId,
    /// The client listeners as advertised, by listener name.
    pub listeners: BTreeMap<String, Endpoint>,
    /// The endpoint of this node's gRPC services for other nodes.
    pub peer: Endpoint,
    pub rack: Option<String>,
    pub log_dirs: Vec<DirectoryId>,
    /// Whether the node hosts partitions (`process.roles` contains `broker`).
    pub is_broker: bool,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
}

/// A host and port to connect to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
    /// Kafka's `SecurityProtocol` name, such as `PLAINTEXT`. In a registration's `listeners`, read [`Self::protocol`].
    pub security_protocol: String,
}

/// A partition's whole state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRecord {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// In order of preference. During a reassignment: the target replicas first, then those being removed.
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    /// The ELR (KIP-966): replicas outside the ISR that hold every record below the high watermark.
    pub eligible_leader_replicas: Vec<BrokerId>,
    /// The last known ELR (KIP-966): former ISR or ELR members that had an unclean shutdown, and may have lost the tail
    /// of their logs. Disjoint from the ISR and the ELR.
    pub last_known_eligible_replicas: Vec<BrokerId>,
    /// The last leader, while the partition has none. Without other evidence, it most likely has the longest log
    /// (KIP-966).
    pub last_known_leader: Option<BrokerId>,
    /// The replicas that the reassignment in progress has added, including those that it is removing again.
    pub adding_replicas: Vec<BrokerId>,
    pub removing_replicas: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    /// The leader was elected uncleanly, and may lack committed records.
    pub leader_recovering: bool,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

/// Changes to a partition; `None` leaves a field as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionChange {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub replicas: Option<Vec<BrokerId>>,
    pub isr: Option<Vec<BrokerId>>,
    pub eligible_leader_replicas: Option<Vec<BrokerId>>,
    pub last_known_eligible_replicas: Option<Vec<BrokerId>>,
    pub last_known_leader: Option<Option<BrokerId>>,
    pub adding_replicas: Option<Vec<BrokerId>>,
    pub removing_replicas: Option<Vec<BrokerId>>,
    pub leader: Option<Option<BrokerId>>,
    pub leader_recovering: Option<bool>,
    /// Whether replay raises the leader epoch by one. True if the leader changes or a replica is removed.
    pub bump_leader_epoch: bool,
}

/// The resource that a dynamic config belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResource {
    Topic(TopicId),
    Broker(BrokerId),
    /// The default of all brokers (resource name "" on the wire).
    ClusterDefault,
    Group(String),
    ClientMetrics(String),
}
