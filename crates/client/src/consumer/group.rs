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
    ApiVersion, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DecodeLimits, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, RequestResponsePair, SyncGroupRequest, consumer_protocol_assignment,
    decode_consumer_protocol_assignment, decode_consumer_protocol_subscription, encode_consumer_protocol_assignment,
    encode_consumer_protocol_subscription,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, Uuid};

use super::assignor::{Assignor, Subscriber};
use super::committed::CommittedOffset;
use super::{ConsumeError, ConsumerConfig, GroupProtocol, OffsetAndMetadata, TopicPartition};
use crate::error::{check, is_retriable};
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

/// How long the committed offsets may take to be told, over changes of the coordinator.
const COMMITTED_PATIENCE: Duration = Duration::from_secs(60);

const PROTOCOL_TYPE: &str = "consumer";
/// What Kafka's own client writes.
const SUBSCRIPTION_VERSION: i16 = 3;
const ASSIGNMENT_VERSION: i16 = 3;

/// What a failed request to the coordinator means for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupStep {
    /// The same again, after a pause.
    Wait,
    /// The same again, at whoever coordinates now.
    FindCoordinator,
    /// Join again as the same member.
    Rejoin,
    /// Join again as a new member: the coordinator does not know this one any more.
    JoinAnew,
    Fail,
}

pub(super) fn group_step(code: ErrorCode) -> GroupStep {
    match code {
        ErrorCode::CoordinatorLoadInProgress | ErrorCode::UnstableOffsetCommit => GroupStep::Wait,
        ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => GroupStep::FindCoordinator,
        ErrorCode::RebalanceInProgress | ErrorCode::MemberIdRequired | ErrorCode::IllegalGeneration => {
            GroupStep::Rejoin
        }
        ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => GroupStep::JoinAnew,
        // There is no place any more for the offset of a deleted partition, whoever coordinates.
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => GroupStep::Fail,
        code if is_retriable(code) => GroupStep::FindCoordinator,
        _ => GroupStep::Fail,
    }
}

/// What a member is known as.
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
    /// What the leader's assignment was made from: it rebalances when this changes. `None` for everybody else.
    pub(super) watched: Option<BTreeMap<String, i32>>,
}

/// What a member's heartbeats found out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Rejoin,
    JoinAnew,
    /// The coordinator sent an assignment (KIP-848).
    Reconcile,
    Fatal(ErrorCode),
    AuthenticationFailed(String),
}

/// A group, seen from one member.
#[derive(Clone)]
pub(super) struct Group {
    network: Network,
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) protocol: GroupProtocol,
    pub(super) id: Arc<str>,
    /// By what name the coordinator knows the member, from its first answer on; empty before.
    member_id: Arc<Mutex<String>>,
    coordinator: Arc<Mutex<Option<i32>>>,
    /// The number of the newest commit.
    newest_commit: Arc<AtomicU64>,
    /// The number of the newest commit that is stored.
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

    /// Joins, or joins again, however long it takes. If it leads the group, `create_missing` says whether topics that
    /// members want and that do not exist are created.
    pub(super) async fn join(&self, topics: Vec<String>, create_missing: bool) -> Result<Joined, ConsumeError> {
        loop {
            let joined = match self.join_once(&topics, create_missing).await {
                Ok(joined) => return Ok(joined),
                Err(error) => error,
            };
            match self.step_after(&joined) {
                GroupStep::Rejoin => continue,
                GroupStep::JoinAnew => self.forget_member(),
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
        // The answer waits for the other members, who may take that long.
        let patience = self.config.max_poll_interval + Duration::from_secs(5);
        let response = self.call(Purpose::Group, JOIN_GROUP_VERSION, &request, patience).await?;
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
        let synced = self.call(Purpose::Group, SYNC_GROUP_VERSION, &request, patience).await?;
        check(synced.error_code)?;
        let mut assignment = Vec::new();
        if !synced.assignment.is_empty() {
            let (_, told) = decode_consumer_protocol_assignment(synced.assignment, DecodeLimits::default())?;
            for topic in told.assigned_partitions {
                let of_topic =
                    topic.partitions.iter().map(|partition| TopicPartition::new(topic.topic.as_str(), *partition));
                assignment.extend(of_topic);
            }
        }
        let membership = Membership { member_id: response.member_id.to_string(), generation: response.generation_id };
        Ok(Joined { membership, assignment, watched })
    }

    /// The leader's part: shares out what the members want.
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

    /// Sends heartbeats until the member has to join again, or has not polled for too long, which it then tells the
    /// coordinator. `last_poll` is in milliseconds since `started`.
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
        let mut is_told = false;
        loop {
            tokio::time::sleep(self.config.heartbeat_interval).await;
            let polled_at = started + Duration::from_millis(last_poll.load(Ordering::Relaxed));
            if polled_at + self.config.max_poll_interval < Instant::now() {
                self.leave().await;
                let _ = signals.send(Signal::JoinAnew).await;
                return;
            }
            let patience = self.config.session_timeout;
            let answer = self.call(Purpose::Heartbeat, HEARTBEAT_VERSION, &request, patience).await;
            let Err(error) = answer.and_then(|response| check(response.error_code)) else { continue };
            let signal = match self.step_after(&error) {
                GroupStep::Wait | GroupStep::FindCoordinator => continue,
                GroupStep::Rejoin => Signal::Rejoin,
                GroupStep::JoinAnew => Signal::JoinAnew,
                GroupStep::Fail => match error {
                    ClientError::Refused(code) => Signal::Fatal(code),
                    ClientError::Authentication(cause) => Signal::AuthenticationFailed(cause),
                    _ => continue,
                },
            };
            // After the first news of a rebalance the heartbeats go on: the member may be busy with what it has.
            if !is_told || signal != Signal::Rejoin {
                let _ = signals.send(signal.clone()).await;
                is_told = true;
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

    /// The next join is that of a new member.
    pub(super) fn forget_member(&self) {
        self.member_id.lock().clear();
    }

    /// Goes without waiting for the session to expire, also in the midst of joining. Static members stay, for when they
    /// come back.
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

    /// Commits, trying again while that can help, at most `patience` long. Of several commits the one that was made last
    /// counts, in whatever order they are awaited: the others end without an error, and may not have been sent.
    pub(super) fn commit(
        &self,
        membership: Option<Membership>,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
        patience: Duration,
    ) -> impl Future<Output = Result<(), ConsumeError>> + Send + use<> {
        let group = self.clone();
        let number = self.newest_commit.fetch_add(1, Ordering::Relaxed) + 1;
        async move { group.commit_as(number, membership, offsets, patience).await }
    }

    /// Whether the newest commit is stored. If not, it may be under way, or have failed.
    pub(super) fn is_newest_commit_stored(&self) -> bool {
        self.stored_commit.load(Ordering::Relaxed) == self.newest_commit.load(Ordering::Relaxed)
    }

    async fn commit_as(
        &self,
        number: u64,
        membership: Option<Membership>,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
        patience: Duration,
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
        let deadline = Instant::now() + patience;
        loop {
            match self.commit_once(number, &request).await {
                Ok(()) => return Ok(()),
                Err(cause) => self.wait_out(cause, deadline).await?,
            }
        }
    }

    async fn commit_once(&self, number: u64, request: &OffsetCommitRequest) -> Result<(), ClientError> {
        let timeout = self.config.connection.timeout;
        let coordinator = self.coordinator().await?;
        // Nothing is awaited between this look and the request, and requests arrive in the order in which they are sent.
        if self.newest_commit.load(Ordering::Relaxed) != number {
            return Ok(());
        }
        let version = match self.protocol {
            GroupProtocol::Classic => OFFSET_COMMIT_VERSION,
            GroupProtocol::Consumer { .. } => MEMBER_EPOCH_OFFSET_COMMIT_VERSION,
        };
        let answer = self.network.submit(coordinator, Purpose::Heartbeat, version, request, timeout)?;
        commit_outcome(&answer.receive().await?)?;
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
        let deadline = Instant::now() + COMMITTED_PATIENCE;
        loop {
            match self.committed_once(&request).await {
                Ok(committed) => return Ok(committed),
                Err(cause) => self.wait_out(cause, deadline).await?,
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
            for told in &topic.partitions {
                check(told.error_code)?;
                if told.committed_offset >= 0 {
                    let partition = TopicPartition::new(topic.name.as_str(), told.partition_index);
                    let metadata = told.metadata.as_deref().unwrap_or_default().to_owned();
                    let value = OffsetAndMetadata { offset: Offset(told.committed_offset), metadata };
                    let leader_epoch = LeaderEpoch(told.committed_leader_epoch);
                    committed.insert(partition, CommittedOffset { value, leader_epoch });
                }
            }
        }
        Ok(committed)
    }

    /// Pauses before the same request is sent again; an error if that cannot help, or not in time.
    async fn wait_out(&self, cause: ClientError, deadline: Instant) -> Result<(), ConsumeError> {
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

    pub(super) async fn call<R: RequestResponsePair>(
        &self,
        purpose: Purpose,
        version: i16,
        request: &R,
        patience: Duration,
    ) -> Result<R::Response, ClientError> {
        let coordinator = self.coordinator().await?;
        self.network.submit(coordinator, purpose, version, request, patience)?.receive().await
    }

    /// Which broker coordinates the group, as far as known, else as any broker says.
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

/// The outcome for all partitions together. One that is refused for good does not hide that others may be stored at the
/// next attempt.
fn commit_outcome(response: &OffsetCommitResponse) -> Result<(), ClientError> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let refusals = partitions.filter_map(|told| check(told.error_code).err());
    let is_final =
        |error: &ClientError| matches!(error, ClientError::Refused(code) if group_step(*code) == GroupStep::Fail);
    refusals.min_by_key(is_final).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use vltava_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};

    use super::*;

    #[tokio::test]
    async fn a_commit_that_a_newer_one_has_overtaken_is_not_sent() {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), crate::Security::default());
        let group = Group::new(network, config, "g");
        // Its address is not known, so that whatever is sent fails.
        *group.coordinator.lock() = Some(1);
        let committed = |offset| CommittedOffset { value: Offset(offset).into(), leader_epoch: LeaderEpoch::NONE };
        let offsets = |offset| BTreeMap::from([(TopicPartition::new("t", 0), committed(offset))]);
        let old = group.commit(None, offsets(500), Duration::ZERO);
        let new = group.commit(None, offsets(1_000), Duration::ZERO);
        old.await.expect("nothing to do any more");
        new.await.expect_err("there is no broker");
    }

    #[test]
    fn the_offset_of_a_deleted_partition_keeps_no_other_from_another_attempt() {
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
            (ErrorCode::UnknownMemberId, GroupStep::JoinAnew),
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
