//! The controller's requests and responses.

use std::collections::BTreeMap;

use vltava_acl::{AclBinding, AclFilter};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, ErrorCode, IncarnationId, LeaderEpoch, MetadataOffset, Offset, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId, TopicPartition,
};

use super::mirrors::{MirrorChange, MirrorChanged};
use super::remote::RemoteChange;
use super::security::{QuotaAlteration, ScramAlteration};
use super::{FullReplicas, LogEvidence, VoterChange};
use crate::balancer::{BalancerReply, BalancerRequest, LoadReport};
use crate::configs::operation::ConfigOperation;
use crate::error::ControllerError;
use crate::quotas::IpQuota;
use crate::record::{ConfigResource, Endpoint};
use crate::scram::{ScramCredential, ScramMechanism};

/// A request to the controller. Its response is the [`ControllerResponse`] variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerRequest {
    RegisterBroker(RegisterBroker),
    Heartbeat(Heartbeat),
    AlterPartitions(AlterPartitions),
    CreateTopics(CreateTopics),
    DeleteTopics { topics: Vec<TopicSelector> },
    CreatePartitions { topics: Vec<CreatePartitionsTopic>, validate_only: bool },
    AlterConfigs(AlterConfigs),
    ElectLeaders { election_type: ElectionType, partitions: Option<Vec<TopicPartition>> },
    AlterPartitionReassignments { partitions: Vec<Reassignment>, allow_replication_factor_change: bool },
    AllocateProducerIds { broker_id: BrokerId, broker_epoch: BrokerEpoch },
    UnregisterBroker { broker_id: BrokerId },
    CreateAcls(Vec<AclBinding>),
    DeleteAcls(Vec<AclFilter>),
    AlterScramCredentials(Vec<ScramAlteration>),
    StoreInitialUsers(Vec<(String, ScramMechanism, ScramCredential)>),
    AlterClientQuotas { alterations: Vec<QuotaAlteration>, validate_only: bool },
    AlterIpQuotas { quotas: Vec<IpQuota>, validate_only: bool },
    ChangeVoter(VoterChange),
    ReportFullReplicas(FullReplicas),
    ChangeMirror { name: String, change: MirrorChange },
    ChangeRemote(RemoteChange),
    ReportLoad(LoadReport),
    Balancer(BalancerRequest),
}

/// The response to a [`ControllerRequest`]. An outer error means that no part of the request was decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControllerResponse {
    RegisterBroker(Result<BrokerEpoch, ControllerError>),
    Heartbeat(Result<HeartbeatReply, ControllerError>),
    AlterPartitions(Result<AlteredPartitions, ControllerError>),
    CreateTopics(Vec<CreatedTopic>),
    DeleteTopics(DeletedTopics),
    CreatePartitions(Vec<(String, Result<(), ControllerError>)>),
    AlterConfigs(Vec<(ConfigResource, Result<(), ControllerError>)>),
    /// If the request named no partitions, lists those that needed an election.
    ElectLeaders(Vec<(TopicPartition, Result<(), ControllerError>)>),
    AlterPartitionReassignments(Vec<(TopicPartition, Result<(), ControllerError>)>),
    AllocateProducerIds(Result<ProducerIdBlock, ControllerError>),
    UnregisterBroker(Result<(), ControllerError>),
    /// One result for each ACL.
    CreateAcls(Decided<Vec<Result<(), ControllerError>>>),
    /// The ACLs that each filter deleted.
    DeleteAcls(Decided<Vec<Vec<AclBinding>>>),
    AlterScramCredentials(Decided<UserResults>),
    /// False if the cluster had stored its initial users before.
    StoreInitialUsers(Decided<bool>),
    /// One result for each alteration.
    AlterClientQuotas(Decided<Vec<Result<(), ControllerError>>>),
    /// One result for each quota.
    AlterIpQuotas(Decided<Vec<Result<(), ControllerError>>>),
    /// The change is recorded. The quorum carries it out afterwards.
    ChangeVoter(Result<(), ControllerError>),
    ReportFullReplicas(Result<(), ControllerError>),
    ChangeMirror(Result<MirrorChanged, ControllerError>),
    /// The offset of an image that has the change.
    ChangeRemote(Result<MetadataOffset, ControllerError>),
    ReportLoad(Result<(), ControllerError>),
    Balancer(Result<BalancerReply, ControllerError>),
}

impl ControllerResponse {
    /// Replaces the predicted offset of the decision's entry. Raft may have put a change of the voters before it, and a
    /// decision without records may rest on an earlier one in the same entry.
    pub const fn set_committed_at(&mut self, offset: MetadataOffset) {
        if let Self::Heartbeat(Ok(HeartbeatReply { decided, .. }))
        | Self::ChangeMirror(Ok(MirrorChanged { decided, .. }))
        | Self::ChangeRemote(Ok(decided)) = self
        {
            *decided = offset;
        }
    }
}

/// A response with the offset of the image that it was decided on, or the error that failed the whole request. An older
/// image may match the response by chance, and then change again.
pub type Decided<T> = Result<(MetadataOffset, T), ControllerError>;

/// Each SCRAM user of a request with its outcome, ordered by name.
pub type UserResults = Vec<(String, Result<(), ControllerError>)>;

/// Each partition of an AlterPartition request with its outcome.
pub type AlteredPartitions = Vec<(TopicPartition, Result<AlteredPartition, ErrorCode>)>;

/// Each selected topic with what was deleted.
pub type DeletedTopics = Vec<(TopicSelector, Result<(TopicId, String), ControllerError>)>;

/// A node registers at start-up, and again whenever the controller does not know its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    pub broker_id: BrokerId,
    pub cluster_id: String,
    pub incarnation_id: IncarnationId,
    pub listeners: BTreeMap<String, Endpoint>,
    pub peer: Endpoint,
    pub rack: Option<String>,
    pub log_dirs: Vec<DirectoryId>,
    pub is_broker: bool,
    /// The epoch in the clean-shutdown marker, or [`BrokerEpoch::NONE`] after an unclean shutdown.
    pub previous_broker_epoch: BrokerEpoch,
    /// The epoch of the last run according to all log directories, however that run ended. [`BrokerEpoch::NONE`] if they
    /// disagree or have lost flushed records.
    pub last_broker_epoch: BrokerEpoch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The last metadata offset that the broker has applied. It is unfenced only after it has applied its registration
    /// and any later fencing.
    pub applied: MetadataOffset,
    pub want_fence: bool,
    pub want_shutdown: bool,
    /// Log directories that failed since registration.
    pub offline_log_dirs: Vec<DirectoryId>,
    /// The partitions whose log on this broker has failed. The replica loses its leadership and leaves the ISR.
    pub offline_partitions: Vec<TopicPartition>,
    /// The broker's log ends for leaderless partitions ([`crate::PartitionImage::awaits_log_ends`]). At most
    /// [`LogEnd::MAX_IN_HEARTBEAT`]; the rest follow in other heartbeats.
    pub log_ends: Vec<LogEnd>,
    /// Increases with each heartbeat of a registration, so that the controller can reject a delayed, stale one.
    pub sequence: i64,
    pub evidence: LogEvidence,
    /// The value in the broker's properties file. It counts from `controller.version` 6 on.
    pub min_insync_replicas: Option<i32>,
}

/// The end of a replica's log, for an election in which no ISR or ELR member is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub partition: TopicPartition,
    /// The partition's leader epoch as the broker knows it. The report is valid only in this epoch, because the log may
    /// change under another leader.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the log's last batch, or [`LeaderEpoch::NONE`] if the log is empty.
    pub last_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
    /// Whether the log is complete: every record that the replica acknowledged was on disk, and recovery has truncated
    /// nothing. If false, the log may lack acknowledged records.
    pub is_whole: bool,
}

impl LogEnd {
    /// Bounds the size of a heartbeat.
    pub const MAX_IN_HEARTBEAT: usize = 1000;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub is_caught_up: bool,
    pub is_fenced: bool,
    /// The broker may exit: it leads nothing, and the active brokers have applied that change.
    pub should_shut_down: bool,
    /// The last metadata offset at the time of this response. The broker extends its session only after it has applied
    /// this offset. Otherwise it could keep serving partitions that have a new leader.
    pub decided: MetadataOffset,
}

/// A leader proposes new ISRs by compare-and-set (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartitions {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub partitions: Vec<AlterPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// Each member with its broker epoch as the leader knows it (KIP-903).
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
    /// The leader has finished recovering from an unclean election.
    pub leader_recovered: bool,
}

/// A partition's state after an accepted AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredPartition {
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub isr: Vec<BrokerId>,
    pub partition_epoch: PartitionEpoch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopics {
    pub topics: Vec<CreateTopic>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopic {
    pub name: String,
    /// The active controller draws a new id before each decision, so that deciding needs no randomness.
    pub topic_id: TopicId,
    /// -1 for the default.
    pub partition_count: i32,
    /// -1 for the default.
    pub replication_factor: i16,
    /// Replicas by partition; empty for automatic placement.
    pub assignments: BTreeMap<PartitionIndex, Vec<BrokerId>>,
    pub configs: BTreeMap<String, String>,
    /// Caps the replication factor at the number of active brokers. Internal topics use this, and grow later.
    pub clamp_replication_factor: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub name: String,
    pub result: Result<CreatedTopicDetail, ControllerError>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopicDetail {
    pub topic_id: TopicId,
    pub partition_count: i32,
    pub replication_factor: i16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicSelector {
    Name(String),
    Id(TopicId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatePartitionsTopic {
    pub name: String,
    /// The new total.
    pub count: i32,
    /// Replicas of each added partition; `None` for automatic placement.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfigs {
    pub resources: Vec<(ConfigResource, Vec<ConfigOperation>)>,
    /// AlterConfigs (key 33): replaces all configs of the resource. IncrementalAlterConfigs (key 44) if false.
    pub replace_all: bool,
    pub validate_only: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    Preferred,
    Unclean,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub partition: TopicPartition,
    /// `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}

/// Producer ids `first .. first + length`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub length: i32,
}
