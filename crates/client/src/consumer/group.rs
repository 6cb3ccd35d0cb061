//! Membership of a classic group: joining, heartbeats, commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_host::random;
use vltava_protocol::make;
use vltava_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use vltava_protocol::messages::leave_group_request::MemberIdentity;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use vltava_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use vltava_protocol::messages::{
    ApiVersion, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DecodeLimits, EncodeError, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, SyncGroupRequest, consumer_protocol_assignment, decode_consumer_protocol_assignment,
    decode_consumer_protocol_subscription, encode_consumer_protocol_assignment, encode_consumer_protocol_subscription,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, Uuid};

use super::assignor::{Assignor, Subscriber};
use super::committed::CommittedOffset;
use super::{ConsumeError, ConsumerConfig, GroupProtocol, OffsetAndMetadata, TopicPartition};
use crate::error::{check, is_retriable};
use crate::link::Queued;
use crate::network::{CoordinatorType, Network, Purpose};
use crate::{ClientError, wire_millis};

const JOIN_GROUP_VERSION: i16 = 7;
const SYNC_GROUP_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_GROUP_VERSION: i16 = 4;
const OFFSET_COMMIT_VERSION: i16 = 8;
/// The first version that carries a member epoch.
const MEMBER_EPOCH_OFFSET_COMMIT_VERSION: i16 = 9;
const OFFSET_FETCH_VERSION: i16 = 7;

pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to retry OffsetFetch, including coordinator changes.
const OFFSET_FETCH_TIMEOUT: Duration = Duration::from_secs(60);

const PROTOCOL_TYPE: &str = "consumer";
/// The version that Kafka's client writes.
const SUBSCRIPTION_VERSION: i16 = 3;
const ASSIGNMENT_VERSION: i16 = 3;

/// What a failed request to the coordinator means for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupStep {
    /// Retry after a backoff.
    Wait,
    /// Find the coordinator again, then retry.
    FindCoordinator,
    /// Join again as the same member.
    Rejoin,
    /// Join with a new member id, because the coordinator no longer knows the old one.
    JoinAsNewMember,
    Fail,
}

pub(super) fn group_step(code: ErrorCode) -> GroupStep {
    match code {
        ErrorCode::CoordinatorLoadInProgress | ErrorCode::UnstableOffsetCommit => GroupStep::Wait,
        ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => GroupStep::FindCoordinator,
        ErrorCode::RebalanceInProgress | ErrorCode::MemberIdRequired | ErrorCode::IllegalGeneration => {
            GroupStep::Rejoin
        }
        ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => GroupStep::JoinAsNewMember,
        // No coordinator can store the offset of a deleted partition, so a retry cannot help.
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => GroupStep::Fail,
        code if is_retriable(code) => GroupStep::FindCoordinator,
        _ => GroupStep::Fail,
    }
}

/// A member's id and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) member_id: String,
    pub(super) generation: i32,
}

impl Membership {
    pub(super) const NONE: i32 = -1;
}

/// The outcome of a rebalance.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) membership: Membership,
    pub(super) assignment: Vec<TopicPartition>,
    /// The partition counts that the group leader used for the assignment. The leader starts a rebalance when they
    /// change. `None` for other members.
    pub(super) watched: Option<BTreeMap<String, i32>>,
}

/// A message from the heartbeat task to the consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Rejoin,
    JoinAsNewMember,
    /// The coordinator sent an assignment (KIP-848).
    Reconcile,
    Fatal(ErrorCode),
    AuthenticationFailed(String),
    /// The coordinator lacks the group protocol.
    Unsupported(EncodeError),
}

/// A group, seen from one member.
#[derive(Clone)]
pub(super) struct Group {
    network: Network,
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) protocol: GroupProtocol,
    pub(super) id: Arc<str>,
    /// The member id, from the first JoinGroup response. Empty until then.
    member_id: Arc<Mutex<String>>,
    coordinator: Arc<Mutex<Option<i32>>>,
    /// The sequence number of the newest commit.
    newest_commit: Arc<AtomicU64>,
    /// The sequence number of the newest commit that the coordinator has stored.
    stored_commit: Arc<AtomicU64>,
}

impl Group {
    pub(super) fn new(network: Network, config: Arc<ConsumerConfig>, id: &str) -> Self {
        Self {
            network,
            config,
            protocol: GroupProtocol::Classic,
            id: id.into(),
            member_id: Arc::default(),
            coordinator: Arc::default(),
            newest_commit: Arc::default(),
            stored_commit: Arc::default(),
        }
    }

    /// Joins or rejoins the group, retrying without a time limit. If this member becomes the leader, `create_missing`
    /// decides whether its Metadata request creates missing subscribed topics.
    pub(super) async fn join(&self, topics: Vec<String>, create_missing: bool) -> Result<Joined, ConsumeError> {
        loop {
            let joined = match self.join_once(&topics, create_missing).await {
                Ok(joined) => return Ok(joined),
                Err(error) => error,
            };
            match self.step_after(&joined) {
                GroupStep::Rejoin => continue,
                GroupStep::JoinAsNewMember => self.forget_member(),
                GroupStep::Wait | GroupStep::FindCoordinator => {}
                GroupStep::Fail => return Err(ConsumeError::Group { group: self.id.to_string(), cause: joined }),
            }
            tokio::time::sleep(self.config.retry_backoff).await;
        }
    }

    async fn join_once(&self, topics: &[String], create_missing: bool) -> Result<Joined, ClientError> {
        let subscription = make!(ConsumerProtocolSubscription {
            topics: topics.iter().map(|topic| topic.as_str().into()).collect(),
            generation_id: Membership::NONE,
        });
        let mut metadata = BytesMut::new();
        encode_consumer_protocol_subscription(&mut metadata, &subscription, ApiVersion::new(SUBSCRIPTION_VERSION))?;
        let metadata = metadata.freeze();
        let protocol = |assignor: &Assignor| {
            make!(JoinGroupRequestProtocol { name: assignor.name().into(), metadata: metadata.clone() })
        };
        let instance_id = self.config.group_instance_id.as_deref();
        let request = make!(JoinGroupRequest {
            group_id: (&*self.id).into(),
            session_timeout_ms: wire_millis(self.config.session_timeout),
            rebalance_timeout_ms: wire_millis(self.config.max_poll_interval),
            member_id: self.member_id.lock().as_str().into(),
            group_instance_id: instance_id.map(Into::into),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: self.config.assignors.iter().map(protocol).collect(),
        });
        // The coordinator delays the response until the other members join, which can take the full rebalance timeout.
        let timeout = self.config.max_poll_interval + Duration::from_secs(5);
        let response = self.call(Purpose::Group, JOIN_GROUP_VERSION, &request, timeout).await?;
        let joined = check(response.error_code);
        if matches!(joined, Ok(()) | Err(ClientError::Refused(ErrorCode::MemberIdRequired))) {
            *self.member_id.lock() = response.member_id.to_string();
        }
        joined?;
        let is_leader = response.leader == response.member_id;
        let (assignments, watched) =
            if is_leader { self.assign(&response, create_missing).await? } else { (vec![], None) };
        let request = make!(SyncGroupRequest {
            group_id: (&*self.id).into(),
            generation_id: response.generation_id,
            member_id: response.member_id.clone(),
            group_instance_id: instance_id.map(Into::into),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: response.protocol_name.clone(),
            assignments,
        });
        let synced = self.call(Purpose::Group, SYNC_GROUP_VERSION, &request, timeout).await?;
        check(synced.error_code)?;
        let mut assignment = Vec::new();
        if !synced.assignment.is_empty() {
            let (_, decoded) = decode_consumer_protocol_assignment(synced.assignment, DecodeLimits::default())?;
            for topic in decoded.assigned_partitions {
                let of_topic =
                    topic.partitions.iter().map(|partition| TopicPartition::new(topic.topic.as_str(), *partition));
                assignment.extend(of_topic);
            }
        }
        let membership = Membership { member_id: response.member_id.to_string(), generation: response.generation_id };
        Ok(Joined { membership, assignment, watched })
    }

    /// Computes the group's assignment from the members' subscriptions. Only the group leader runs this.
    async fn assign(
        &self,
        response: &JoinGroupResponse,
        create_missing: bool,
    ) -> Result<(Vec<SyncGroupRequestAssignment>, Option<BTreeMap<String, i32>>), ClientError> {
        let mut members = Vec::new();
        for member in &response.members {
            let (_, subscription) =
                decode_consumer_protocol_subscription(member.metadata.clone(), DecodeLimits::default())?;
            members.push(Subscriber {
                member_id: member.member_id.to_string(),
                instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
                topics: subscription.topics.iter().map(ToString::to_string).collect(),
            });
        }
        let topics: BTreeSet<String> = members.iter().flat_map(|member| member.topics.iter().cloned()).collect();
        let topics: Vec<String> = topics.into_iter().collect();
        let metadata = self.network.metadata(Some(&topics), create_missing).await?;
        let counts: BTreeMap<String, i32> = metadata
            .topics
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::None.code() && !topic.partitions.is_empty())
            .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic.partitions.len() as i32)))
            .collect();
        let chosen = response.protocol_name.as_ref().and_then(|name| Assignor::named(name.as_str()));
        let assigned = chosen.ok_or(ClientError::Incomplete)?.assign(members, &counts);
        let mut assignments = Vec::new();
        for (member_id, assignment) in assigned {
            let topics = assignment.into_iter().map(|(topic, partitions)| {
                make!(consumer_protocol_assignment::TopicPartition { topic: topic.as_str().into(), partitions })
            });
            let assignment = make!(ConsumerProtocolAssignment { assigned_partitions: topics.collect() });
            let mut bytes = BytesMut::new();
            encode_consumer_protocol_assignment(&mut bytes, &assignment, ApiVersion::new(ASSIGNMENT_VERSION))?;
            assignments.push(make!(SyncGroupRequestAssignment {
                member_id: member_id.as_str().into(),
                assignment: Bytes::from(bytes),
            }));
        }
        Ok((assignments, Some(counts)))
    }

    /// Sends heartbeats until the membership ends. Leaves the group if the application has not polled within
    /// `max.poll.interval.ms`. `last_poll` is in milliseconds since `started`.
    pub(super) async fn heartbeat(
        self,
        membership: Membership,
        started: Instant,
        last_poll: Arc<AtomicU64>,
        signals: mpsc::Sender<Signal>,
    ) {
        let request = make!(HeartbeatRequest {
            group_id: (&*self.id).into(),
            generation_id: membership.generation,
            member_id: membership.member_id.as_str().into(),
            group_instance_id: self.config.group_instance_id.as_deref().map(Into::into),
        });
        let mut has_signaled = false;
        loop {
            tokio::time::sleep(self.config.heartbeat_interval).await;
            let polled_at = started + Duration::from_millis(last_poll.load(Ordering::Relaxed));
            if polled_at + self.config.max_poll_interval < Instant::now() {
                self.leave().await;
                let _ = signals.send(Signal::JoinAsNewMember).await;
                return;
            }
            let timeout = self.config.session_timeout;
            let response = self.call(Purpose::Heartbeat, HEARTBEAT_VERSION, &request, timeout).await;
            let Err(error) = response.and_then(|response| check(response.error_code)) else { continue };
            let signal = match self.step_after(&error) {
                GroupStep::Wait | GroupStep::FindCoordinator => continue,
                GroupStep::Rejoin => Signal::Rejoin,
                GroupStep::JoinAsNewMember => Signal::JoinAsNewMember,
                GroupStep::Fail => match error {
                    ClientError::Refused(code) => Signal::Fatal(code),
                    ClientError::Authentication(cause) => Signal::AuthenticationFailed(cause),
                    _ => continue,
                },
            };
            // Signal a rebalance once and keep sending heartbeats, because the application may still be processing
            // records.
            if !has_signaled || signal != Signal::Rejoin {
                let _ = signals.send(signal.clone()).await;
                has_signaled = true;
            }
            if signal != Signal::Rejoin {
                return;
            }
        }
    }

    /// The member id under KIP-848, which the client chooses once (KIP-1082).
    pub(super) fn generated_member_id(&self) -> String {
        let mut member_id = self.member_id.lock();
        if member_id.is_empty() {
            *member_id = Uuid(random::bytes()).to_string();
        }
        member_id.clone()
    }

    /// Clears the member id, so that the next join creates a new member.
    pub(super) fn forget_member(&self) {
        self.member_id.lock().clear();
    }

    /// Leaves the group without waiting for the session to expire, even during a join. A static member stays in the
    /// group, because it is expected to return.
    pub(super) async fn leave(&self) {
        let member_id = std::mem::take(&mut *self.member_id.lock());
        if self.config.group_instance_id.is_some() || member_id.is_empty() {
            return;
        }
        let request = make!(LeaveGroupRequest {
            group_id: (&*self.id).into(),
            members: vec![make!(MemberIdentity { member_id: member_id.as_str().into() })],
        });
        // If it fails, the session expires.
        let _ = self.call(Purpose::Heartbeat, LEAVE_GROUP_VERSION, &request, LEAVE_TIMEOUT).await;
    }

    /// Commits offsets, and retries transient errors for up to `timeout`. Among concurrent commits the one created
    /// last wins, in whatever order they are awaited. The others return `Ok`, and may not have been sent.
    pub(super) fn commit(
        &self,
        membership: Option<Membership>,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ConsumeError>> + Send + use<> {
        let group = self.clone();
        let number = self.newest_commit.fetch_add(1, Ordering::Relaxed) + 1;
        async move { group.commit_as(number, membership, offsets, timeout).await }
    }

    /// Whether the coordinator has stored the newest commit. If not, that commit is in flight or has failed.
    pub(super) fn is_newest_commit_stored(&self) -> bool {
        self.stored_commit.load(Ordering::Relaxed) == self.newest_commit.load(Ordering::Relaxed)
    }

    async fn commit_as(
        &self,
        number: u64,
        membership: Option<Membership>,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
        timeout: Duration,
    ) -> Result<(), ConsumeError> {
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for (partition, CommittedOffset { value: OffsetAndMetadata { offset, metadata }, leader_epoch }) in offsets {
            let committed = make!(OffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: offset.0,
                committed_leader_epoch: leader_epoch.0,
                committed_metadata: Some(metadata.as_str().into()),
            });
            match topics.last_mut().filter(|topic| topic.name.as_str() == partition.topic) {
                Some(topic) => topic.partitions.push(committed),
                None => topics.push(make!(OffsetCommitRequestTopic {
                    name: partition.topic.as_str().into(),
                    partitions: vec![committed],
                })),
            }
        }
        let request = make!(OffsetCommitRequest {
            group_id: (&*self.id).into(),
            generation_id_or_member_epoch: membership.as_ref().map_or(Membership::NONE, |member| member.generation),
            member_id: membership.as_ref().map_or("", |member| member.member_id.as_str()).into(),
            group_instance_id: membership.and(self.config.group_instance_id.as_deref()).map(Into::into),
            topics,
        });
        let deadline = Instant::now() + timeout;
        loop {
            match self.commit_once(number, &request).await {
                Ok(()) => return Ok(()),
                Err(cause) => self.back_off(cause, deadline).await?,
            }
        }
    }

    async fn commit_once(&self, number: u64, request: &OffsetCommitRequest) -> Result<(), ClientError> {
        let timeout = self.config.connection.timeout;
        let coordinator = self.coordinator().await?;
        // No await separates this check from the submission, and requests arrive in order. An older commit therefore
        // cannot overwrite a newer one.
        if self.newest_commit.load(Ordering::Relaxed) != number {
            return Ok(());
        }
        let version = match self.protocol {
            GroupProtocol::Classic => OFFSET_COMMIT_VERSION,
            GroupProtocol::Consumer { .. } => MEMBER_EPOCH_OFFSET_COMMIT_VERSION,
        };
        let response = self.network.submit(coordinator, Purpose::Heartbeat, version, request, timeout)?;
        commit_outcome(&response.receive().await?)?;
        self.stored_commit.fetch_max(number, Ordering::Relaxed);
        Ok(())
    }

    /// The committed offsets of these partitions; partitions without one are left out.
    pub(super) async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ConsumeError> {
        let mut topics: Vec<OffsetFetchRequestTopic> = Vec::new();
        for partition in partitions {
            match topics.iter_mut().find(|topic| topic.name.as_str() == partition.topic) {
                Some(topic) => topic.partition_indexes.push(partition.partition),
                None => topics.push(make!(OffsetFetchRequestTopic {
                    name: partition.topic.as_str().into(),
                    partition_indexes: vec![partition.partition],
                })),
            }
        }
        let request = make!(OffsetFetchRequest {
            group_id: (&*self.id).into(),
            topics: Some(topics),
            require_stable: self.config.isolation_level == super::IsolationLevel::ReadCommitted,
        });
        let deadline = Instant::now() + OFFSET_FETCH_TIMEOUT;
        loop {
            match self.committed_once(&request).await {
                Ok(committed) => return Ok(committed),
                Err(cause) => self.back_off(cause, deadline).await?,
            }
        }
    }

    /// The topics for which the group has offsets. Like a join, it retries without a time limit.
    pub(super) async fn committed_topics(&self) -> Result<BTreeSet<String>, ConsumeError> {
        let request = make!(OffsetFetchRequest { group_id: (&*self.id).into(), topics: None });
        loop {
            match self.committed_once(&request).await {
                Ok(committed) => return Ok(committed.into_keys().map(|partition| partition.topic).collect()),
                Err(cause) => self.back_off(cause, Instant::now() + OFFSET_FETCH_TIMEOUT).await?,
            }
        }
    }

    async fn committed_once(
        &self,
        request: &OffsetFetchRequest,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let timeout = self.config.connection.timeout;
        let response = self.call(Purpose::Heartbeat, OFFSET_FETCH_VERSION, request, timeout).await?;
        check(response.error_code)?;
        let mut committed = BTreeMap::new();
        for topic in &response.topics {
            for entry in &topic.partitions {
                check(entry.error_code)?;
                if entry.committed_offset >= 0 {
                    let partition = TopicPartition::new(topic.name.as_str(), entry.partition_index);
                    let metadata = entry.metadata.as_deref().unwrap_or_default().to_owned();
                    let value = OffsetAndMetadata { offset: Offset(entry.committed_offset), metadata };
                    let leader_epoch = LeaderEpoch(entry.committed_leader_epoch);
                    committed.insert(partition, CommittedOffset { value, leader_epoch });
                }
            }
        }
        Ok(committed)
    }

    /// Backs off before a retry. Fails if the error is not transient or the deadline has passed.
    async fn back_off(&self, cause: ClientError, deadline: Instant) -> Result<(), ConsumeError> {
        let is_transient = matches!(self.step_after(&cause), GroupStep::Wait | GroupStep::FindCoordinator);
        if !is_transient || deadline <= Instant::now() {
            return Err(ConsumeError::Group { group: self.id.to_string(), cause });
        }
        tokio::time::sleep(self.config.retry_backoff).await;
        Ok(())
    }

    pub(super) fn step_after(&self, error: &ClientError) -> GroupStep {
        let step = match error {
            ClientError::Refused(code) => group_step(*code),
            error if error.is_retriable() => GroupStep::FindCoordinator,
            _ => GroupStep::Fail,
        };
        if step == GroupStep::FindCoordinator {
            *self.coordinator.lock() = None;
            self.network.ask_another();
        }
        step
    }

    pub(super) async fn call<R: Queued>(
        &self,
        purpose: Purpose,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let coordinator = self.coordinator().await?;
        self.network.submit(coordinator, purpose, version, request, timeout)?.receive().await
    }

    /// Returns the cached coordinator, or finds it through any broker.
    async fn coordinator(&self) -> Result<i32, ClientError> {
        let known = *self.coordinator.lock();
        if let Some(coordinator) = known {
            return Ok(coordinator);
        }
        let found = self.network.find_coordinator(CoordinatorType::Group, &self.id).await?;
        *self.coordinator.lock() = Some(found);
        Ok(found)
    }
}

/// Combines the results of all partitions. Retriable errors take precedence, so that a permanent error of one partition
/// does not prevent a retry for the others.
fn commit_outcome(response: &OffsetCommitResponse) -> Result<(), ClientError> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let refusals = partitions.filter_map(|entry| check(entry.error_code).err());
    let is_final =
        |error: &ClientError| matches!(error, ClientError::Refused(code) if group_step(*code) == GroupStep::Fail);
    refusals.min_by_key(is_final).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use vltava_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};

    use super::*;

    #[tokio::test]
    async fn a_superseded_commit_is_not_sent() {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), crate::Security::default());
        let group = Group::new(network, config, "g");
        // The address of broker 1 is unknown, so every request fails.
        *group.coordinator.lock() = Some(1);
        let committed = |offset| CommittedOffset { value: Offset(offset).into(), leader_epoch: LeaderEpoch::NONE };
        let offsets = |offset| BTreeMap::from([(TopicPartition::new("t", 0), committed(offset))]);
        let old = group.commit(None, offsets(500), Duration::ZERO);
        let new = group.commit(None, offsets(1_000), Duration::ZERO);
        old.await.expect("a superseded commit succeeds");
        new.await.expect_err("there is no broker");
    }

    #[test]
    fn a_deleted_partition_does_not_prevent_a_retry_for_the_others() {
        let codes = [ErrorCode::UnknownTopicOrPartition, ErrorCode::NotCoordinator, ErrorCode::None];
        let partitions = codes.map(|code| make!(OffsetCommitResponsePartition { error_code: code.code() }));
        let topic = make!(OffsetCommitResponseTopic { partitions: partitions.into() });
        let outcome = commit_outcome(&make!(OffsetCommitResponse { topics: vec![topic] }));
        assert!(matches!(outcome, Err(ClientError::Refused(ErrorCode::NotCoordinator))));
    }

    #[test]
    fn each_error_has_its_next_step() {
        let cases = [
            (ErrorCode::CoordinatorLoadInProgress, GroupStep::Wait),
            (ErrorCode::NotCoordinator, GroupStep::FindCoordinator),
            (ErrorCode::RequestTimedOut, GroupStep::FindCoordinator),
            (ErrorCode::RebalanceInProgress, GroupStep::Rejoin),
            (ErrorCode::MemberIdRequired, GroupStep::Rejoin),
            (ErrorCode::IllegalGeneration, GroupStep::Rejoin),
            (ErrorCode::UnknownMemberId, GroupStep::JoinAsNewMember),
            (ErrorCode::UnknownTopicOrPartition, GroupStep::Fail),
            (ErrorCode::UnknownTopicId, GroupStep::Fail),
            (ErrorCode::FencedInstanceId, GroupStep::Fail),
            (ErrorCode::InconsistentGroupProtocol, GroupStep::Fail),
            (ErrorCode::GroupAuthorizationFailed, GroupStep::Fail),
        ];
        for (code, step) in cases {
            assert_eq!(group_step(code), step, "{code}");
        }
    }
}
