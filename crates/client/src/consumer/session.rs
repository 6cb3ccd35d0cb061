//! Membership of a KIP-848 group, from the joining heartbeat until the member leaves or is fenced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use vltava_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, WireId as _};
use vltava_types::{ErrorCode, TopicId};

use super::TopicPartition;
use super::group::{Group, GroupStep, LEAVE_TIMEOUT, Membership, Signal};
use super::reconciliation::{Change, Partitions, Reconciliation};
use crate::error::check;
use crate::network::Purpose;
use crate::{ClientError, ClusterView, wire_millis};

const HEARTBEAT_VERSION: i16 = 1;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member keeps its assignment until its session expires.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The consumer and its heartbeat task each hold a clone.
#[derive(Clone)]
pub(super) struct Session {
    /// When the member began to join, until its first assignment.
    pub(super) unassigned_since: Option<Instant>,
    group: Group,
    member_id: String,
    remote_assignor: Option<String>,
    state: Arc<Mutex<State>>,
    /// Triggers an early heartbeat.
    changed: Arc<Notify>,
}

struct State {
    member_epoch: i32,
    topics: Vec<String>,
    partitions: Reconciliation,
}

/// The part of a heartbeat that is omitted while it is unchanged.
#[derive(PartialEq, Eq)]
struct Status {
    topics: Vec<String>,
    claimed: Partitions,
}

impl Session {
    pub(super) fn new(group: Group, topics: Vec<String>, remote_assignor: Option<String>) -> Self {
        let state = State { member_epoch: JOIN_EPOCH, topics, partitions: Reconciliation::default() };
        Self {
            unassigned_since: Some(Instant::now()),
            member_id: group.generated_member_id(),
            group,
            remote_assignor,
            state: Arc::new(Mutex::new(state)),
            changed: Arc::default(),
        }
    }

    pub(super) fn membership(&self) -> Option<Membership> {
        let generation = self.state.lock().member_epoch;
        (generation > JOIN_EPOCH).then(|| Membership { member_id: self.member_id.clone(), generation })
    }

    pub(super) fn subscribe(&self, topics: Vec<String>) {
        let mut state = self.state.lock();
        if state.topics != topics {
            state.topics = topics;
            self.changed.notify_one();
        }
    }

    pub(super) fn reconcile(&self, view: &ClusterView) -> Change {
        self.state.lock().partitions.next(|id| view.topics().find(|(_, topic)| topic.id == id).map(|(name, _)| name))
    }

    pub(super) fn release(&self, partitions: &[TopicPartition]) {
        self.state.lock().partitions.release(partitions);
        self.changed.notify_one();
    }

    /// Sends heartbeats until the membership ends. `last_poll` is in milliseconds since `started`.
    pub(super) async fn run(self, started: Instant, last_poll: Arc<AtomicU64>, signals: mpsc::Sender<Signal>) {
        let config = &self.group.config;
        let mut acknowledged = None;
        let end = loop {
            let polled_at = started + Duration::from_millis(last_poll.load(Ordering::Relaxed));
            if polled_at + config.max_poll_interval < Instant::now() {
                self.leave().await;
                break Signal::JoinAsNewMember;
            }
            let status = self.status();
            let mut request = self.request(self.state.lock().member_epoch);
            if acknowledged.take().as_ref() != Some(&status) {
                self.describe(&status, &mut request);
            }
            match self.send(&request, config.connection.timeout).await {
                Ok(response) => {
                    self.apply(&response);
                    if response.assignment.is_some() {
                        // A full channel wakes the consumer just as well.
                        let _ = signals.try_send(Signal::Reconcile);
                    }
                    if self.status() == status {
                        let interval = Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0));
                        let _ = tokio::time::timeout(interval.max(config.retry_backoff), self.changed.notified()).await;
                    }
                    acknowledged = Some(status);
                }
                Err(error) => match (self.group.step_after(&error), error) {
                    (GroupStep::Wait | GroupStep::FindCoordinator, _) => tokio::time::sleep(config.retry_backoff).await,
                    (GroupStep::Rejoin | GroupStep::JoinAsNewMember, _) => break Signal::JoinAsNewMember,
                    // The group was deleted after this member's session had expired.
                    (_, ClientError::Refused(ErrorCode::GroupIdNotFound)) if request.member_epoch > JOIN_EPOCH => {
                        break Signal::JoinAsNewMember;
                    }
                    (GroupStep::Fail, ClientError::Refused(code)) => break Signal::Fatal(code),
                    (GroupStep::Fail, ClientError::Authentication(cause)) => break Signal::AuthenticationFailed(cause),
                    (GroupStep::Fail, ClientError::Encode(cause)) => break Signal::Unsupported(cause),
                    (GroupStep::Fail, _) => break Signal::Fatal(ErrorCode::UnknownServerError),
                },
            }
        };
        let _ = signals.send(end).await;
    }

    pub(super) async fn leave(&self) {
        let epoch = if self.group.config.group_instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        // If it fails, the session expires.
        let _ = self.send(&self.request(epoch), LEAVE_TIMEOUT).await;
    }

    fn status(&self) -> Status {
        let state = self.state.lock();
        Status { topics: state.topics.clone(), claimed: state.partitions.claimed() }
    }

    fn request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        make!(ConsumerGroupHeartbeatRequest {
            group_id: (&*self.group.id).into(),
            member_id: self.member_id.as_str().into(),
            member_epoch,
            instance_id: self.group.config.group_instance_id.as_deref().map(Into::into),
        })
    }

    /// Makes a full request, which the coordinator answers with the assignment even if that is unchanged.
    fn describe(&self, status: &Status, request: &mut ConsumerGroupHeartbeatRequest) {
        let mut claimed: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for (id, partition) in &status.claimed {
            claimed.entry(*id).or_default().push(*partition);
        }
        let claimed =
            claimed.into_iter().map(|(id, partitions)| make!(TopicPartitions { topic_id: id.to_wire(), partitions }));
        request.topic_partitions = Some(claimed.collect());
        request.subscribed_topic_names = Some(status.topics.iter().map(|topic| topic.as_str().into()).collect());
        request.rebalance_timeout_ms = wire_millis(self.group.config.max_poll_interval);
        request.server_assignor = self.remote_assignor.as_deref().map(Into::into);
    }

    async fn send(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        timeout: Duration,
    ) -> Result<ConsumerGroupHeartbeatResponse, ClientError> {
        let response = self.group.call(Purpose::Heartbeat, HEARTBEAT_VERSION, request, timeout).await?;
        check(response.error_code).map(|()| response)
    }

    fn apply(&self, response: &ConsumerGroupHeartbeatResponse) {
        let mut state = self.state.lock();
        state.member_epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            state.partitions.target = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (TopicId::from_wire(topic.topic_id), *index)))
                .collect();
        }
    }
}
