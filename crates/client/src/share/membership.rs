//! Membership of a share group. An assignment needs no revocation, so the heartbeats run apart from the consumer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use vltava_protocol::make;
use vltava_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, WireId as _};
use vltava_types::{Backoff, ErrorCode, TopicId, Uuid};

use super::{PartitionId, ShareConsumerConfig, ShareError};
use crate::error::is_retriable;
use crate::network::{CoordinatorType, Network, Purpose};
use crate::{AdminError, ApiError, ClientError};

const HEARTBEAT_VERSION: i16 = 1;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The consumer shares this with its heartbeat task.
pub(super) struct Membership {
    pub member_id: String,
    pub state: Mutex<State>,
    /// Triggers an early heartbeat.
    pub subscribed: Notify,
    /// Wakes the consumer for a new assignment or an error.
    pub changed: Notify,
    network: Network,
    config: ShareConsumerConfig,
}

#[derive(Default)]
pub(super) struct State {
    pub topics: Vec<String>,
    pub last_poll: Option<Instant>,
    /// `None` outside the group.
    pub assignment: Option<BTreeSet<PartitionId>>,
    /// Why the heartbeats have ended.
    pub error: Option<ShareError>,
    coordinator: Option<i32>,
}

impl Membership {
    pub fn new(network: Network, config: ShareConsumerConfig) -> Self {
        let member_id = Uuid(vltava_host::random::bytes()).to_string();
        Self { member_id, state: Mutex::default(), subscribed: Notify::new(), changed: Notify::new(), network, config }
    }

    /// Sends heartbeats until a fatal error, or until the application stops polling.
    pub async fn run(self: Arc<Self>) {
        let error = self.send_heartbeats().await.err().map(|error| self.explain(error));
        self.leave().await;
        self.state.lock().error = error;
        self.changed.notify_one();
    }

    /// If this fails, the member's session expires.
    pub async fn leave(&self) {
        self.state.lock().assignment = None;
        let attempts = async {
            // The second attempt finds a coordinator that has moved.
            if self.send(LEAVE_EPOCH, None).await.is_err() {
                let _ = self.send(LEAVE_EPOCH, None).await;
            }
        };
        let _ = timeout(LEAVE_TIMEOUT, attempts).await;
    }

    pub fn explain(&self, error: AdminError) -> ShareError {
        let group = self.config.group_id.clone();
        match error {
            AdminError::Api(cause) => ShareError::Group { group, cause },
            AdminError::Client(ClientError::Refused(code)) => {
                ShareError::Group { group, cause: ApiError { code, message: None } }
            }
            AdminError::Client(error) => error.into(),
        }
    }

    async fn send_heartbeats(&self) -> Result<(), AdminError> {
        let backoff = self.config.retry_backoff.max(Duration::from_millis(1));
        let mut epoch = JOIN_EPOCH;
        let mut known_topics = None;
        let mut heartbeats = 0_u32;
        while self.is_polled() {
            let topics = self.state.lock().topics.clone();
            // A request with topics gets the assignment even if that is unchanged, which repairs a lost response.
            let is_full = known_topics.take().as_ref() != Some(&topics);
            match self.send(epoch, is_full.then_some(&topics[..])).await {
                Ok(response) => {
                    (epoch, known_topics) = (response.member_epoch, Some(topics));
                    self.assign(&response);
                    // Kafka assigns a topic only after it has initialized its state, so the first heartbeats are early.
                    let interval = Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap_or(0));
                    heartbeats = if is_full { 1 } else { heartbeats.saturating_add(1) };
                    let pause = Backoff::new(backoff, interval.max(backoff)).after(heartbeats);
                    let _ = timeout(pause, self.subscribed.notified()).await;
                    continue;
                }
                Err(AdminError::Api(ApiError {
                    code: ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound,
                    ..
                })) if epoch != JOIN_EPOCH => {
                    epoch = JOIN_EPOCH;
                    self.state.lock().assignment = None;
                }
                Err(AdminError::Api(error)) if is_retriable(error.code) => {}
                Err(AdminError::Client(error)) if error.is_retriable() => {}
                Err(error) => return Err(error),
            }
            self.network.ask_another();
            sleep(backoff).await;
        }
        Ok(())
    }

    fn is_polled(&self) -> bool {
        self.state.lock().last_poll.is_some_and(|at| at.elapsed() <= self.config.max_poll_interval)
    }

    fn assign(&self, response: &ShareGroupHeartbeatResponse) {
        let Some(assignment) = &response.assignment else { return };
        let topics = assignment.topic_partitions.iter();
        let partitions =
            topics.flat_map(|topic| topic.partitions.iter().map(|index| (TopicId::from_wire(topic.topic_id), *index)));
        self.state.lock().assignment = Some(partitions.collect());
        self.changed.notify_one();
    }

    async fn send(
        &self,
        member_epoch: i32,
        topics: Option<&[String]>,
    ) -> Result<ShareGroupHeartbeatResponse, AdminError> {
        let request = make!(ShareGroupHeartbeatRequest {
            group_id: self.config.group_id.as_str().into(),
            member_id: self.member_id.as_str().into(),
            member_epoch,
            subscribed_topic_names: topics.map(|topics| topics.iter().map(|topic| topic.as_str().into()).collect()),
        });
        let known = self.state.lock().coordinator.take();
        let coordinator = match known {
            Some(coordinator) => coordinator,
            None => self.network.find_coordinator(CoordinatorType::Group, &self.config.group_id).await?,
        };
        let response = self.network.call(coordinator, Purpose::Heartbeat, HEARTBEAT_VERSION, &request).await?;
        ApiError::check(response.error_code, response.error_message.as_ref())?;
        self.state.lock().coordinator = Some(coordinator);
        Ok(response)
    }
}
