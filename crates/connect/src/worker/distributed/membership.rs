//! A worker's membership of its classic group: joining, heartbeats and the lease on its tasks.
//!
//! The group has Kafka's protocol type, but a protocol of its own. The coordinator therefore never lets Java workers and
//! ours be members together, where a task could land on a worker that lacks its plugin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vltava_client::{AdminError, ApiError, ClientError, Connection, Options};
use vltava_protocol::make;
use vltava_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use vltava_protocol::messages::leave_group_request::MemberIdentity;
use vltava_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use vltava_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use vltava_types::ErrorCode;

use super::Topics;
use super::assignment::{self, Assignment, Plan, Round, Subscription};
use super::generation::Generation;
use super::runners::Runners;

const PROTOCOL_TYPE: &str = "connect";
/// Its metadata and assignments are JSON.
const PROTOCOL: &str = "vltava";

const JOIN_GROUP_VERSION: i16 = 5;
const SYNC_GROUP_VERSION: i16 = 3;
const HEARTBEAT_VERSION: i16 = 3;
const LEAVE_GROUP_VERSION: i16 = 3;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

pub(super) struct Member {
    topics: Arc<Topics>,
    runners: Arc<Runners>,
    worker_id: String,
    /// Empty until the coordinator has given one.
    member_id: Mutex<String>,
    last: Mutex<Option<Arc<Generation>>>,
    /// Until then, the coordinator cannot have given this worker's tasks to another.
    lease: watch::Sender<Instant>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the workers of group {group} have config.storage.topic={theirs}, and this one has {own}; set another group.id"
)]
struct OtherGroup {
    group: String,
    theirs: String,
    own: String,
}

impl Member {
    pub(super) fn new(topics: Arc<Topics>, runners: Arc<Runners>, worker_id: String) -> Self {
        let lease = watch::Sender::new(Instant::now());
        Self { topics, runners, worker_id, member_id: Mutex::default(), last: Mutex::default(), lease }
    }

    /// Returns only an error that a retry cannot fix.
    pub(super) async fn run(&self) -> anyhow::Error {
        tokio::select! {
            error = self.stay() => error,
            never = self.expire_leases() => never,
        }
    }

    /// If it fails, the session expires.
    pub(super) async fn leave(&self) -> anyhow::Result<()> {
        let member_id = self.member_id.lock().clone();
        let request = make!(LeaveGroupRequest {
            group_id: self.topics.group_id.as_str().into(),
            members: vec![make!(MemberIdentity { member_id: member_id.as_str().into() })],
        });
        if !member_id.is_empty() {
            self.connect(&self.find_coordinator().await?).await?.call_negotiated(LEAVE_GROUP_VERSION, &request).await?;
        }
        Ok(())
    }

    async fn stay(&self) -> anyhow::Error {
        let group_id = &self.topics.group_id;
        let session_timeout = self.topics.group.session_timeout;
        let mut must_join = true;
        let mut refused_since = None;
        let mut reported = String::new();
        loop {
            let error = self.serve_coordinator(&mut must_join).await;
            if error.is::<OtherGroup>() {
                return error;
            }
            let api_error = error.downcast_ref::<ApiError>().or_else(|| match error.downcast_ref() {
                Some(AdminError::Api(error)) => Some(error),
                _ => None,
            });
            let problem = match api_error.map(|error| error.code) {
                Some(ErrorCode::UnknownMemberId) => {
                    self.member_id.lock().clear();
                    self.topics.generation.send_replace(None);
                    must_join = true;
                    "the coordinator has removed this worker, whose tasks stop until it has joined again".to_owned()
                }
                // The session of a Java worker that was killed lasts a little longer.
                Some(ErrorCode::InconsistentGroupProtocol) => {
                    let problem = format!(
                        "group {group_id} has Java workers or consumers, and Vltava's workers cannot share a group with \
                         them; stop them all first, or set another group.id and other storage topics"
                    );
                    if refused_since.get_or_insert_with(Instant::now).elapsed() > session_timeout * 2 {
                        return anyhow!(problem);
                    }
                    problem
                }
                Some(
                    ErrorCode::GroupAuthorizationFailed | ErrorCode::InvalidGroupId | ErrorCode::InvalidSessionTimeout,
                ) if self.last.lock().is_none() => return error.context(format!("cannot join group {group_id}")),
                _ => format!("{error:#}"),
            };
            if api_error.is_none_or(|error| error.code != ErrorCode::InconsistentGroupProtocol) {
                refused_since = None;
            }
            if problem != reported && !api_error.is_some_and(ApiError::is_transient) {
                tracing::warn!(group = group_id, "waiting for the group's coordinator: {problem}");
                reported = problem;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Joins and sends heartbeats until a request fails.
    async fn serve_coordinator(&self, must_join: &mut bool) -> anyhow::Error {
        let served = async {
            let address = self.find_coordinator().await?;
            let mut heartbeats = self.connect(&address).await?;
            loop {
                if *must_join {
                    let mut connection = self.connect(&address).await?;
                    let mut other = self.connect(&address).await?;
                    tokio::select! {
                        joined = self.join(&mut connection) => *must_join = !joined?,
                        error = self.keep_lease(&mut other) => return Err(error),
                    }
                } else {
                    let generation = self.last.lock().clone().expect("the member has joined");
                    *must_join = self.is_rebalance_due(&mut heartbeats, &generation).await?;
                }
            }
        };
        let outcome: anyhow::Result<std::convert::Infallible> = served.await;
        outcome.expect_err("the loop ends only with an error")
    }

    /// Sends a heartbeat, and then waits for the next one or for a reason to join again.
    async fn is_rebalance_due(
        &self,
        connection: &mut Connection,
        generation: &Arc<Generation>,
    ) -> anyhow::Result<bool> {
        if !self.heartbeat(connection, generation.assignment.generation).await? {
            return Ok(true);
        }
        // The lease may have expired although the membership has not.
        self.topics.generation.send_if_modified(|current| current.replace(Arc::clone(generation)).is_none());
        let Generation { assignment, delay_end, .. } = &**generation;
        let is_revoked = |connector: &String| assignment.revoked.contains(connector);
        let has_revocations = !assignment.revoked.is_empty();
        let mut configs = self.topics.configs.changes();
        let mut runners = self.runners.changes();
        Ok(tokio::select! {
            () = sleep(self.topics.group.heartbeat_interval) => false,
            _ = configs.wait_for(|tail| generation.is_outdated(&tail.image)).map(drop) => true,
            _ = runners.wait_for(|running| !running.keys().any(is_revoked)).map(drop), if has_revocations => true,
            () = sleep_until(*delay_end), if generation.is_leader() && assignment.delay_ms.is_some() => true,
        })
    }

    /// A join waits for the other members. Meanwhile, heartbeats show that the coordinator is alive.
    async fn keep_lease(&self, connection: &mut Connection) -> anyhow::Error {
        loop {
            sleep(self.topics.group.heartbeat_interval).await;
            let generation = self.last.lock().as_ref().map_or(-1, |last| last.assignment.generation);
            match self.heartbeat(connection, generation).await {
                // The coordinator does not know a member before its first join has completed.
                Err(error) if error.downcast_ref::<ApiError>().is_none_or(ApiError::is_transient) => return error,
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Renews the lease. Returns whether the generation is current.
    async fn heartbeat(&self, connection: &mut Connection, generation_id: i32) -> anyhow::Result<bool> {
        let request = make!(HeartbeatRequest {
            group_id: self.topics.group_id.as_str().into(),
            generation_id,
            member_id: self.member_id.lock().as_str().into(),
        });
        let sent_at = Instant::now();
        let session_timeout = self.topics.group.session_timeout;
        let response = timeout(session_timeout / 2, connection.call_negotiated(HEARTBEAT_VERSION, &request)).await;
        let is_current = is_stable(response.map_err(|_| ClientError::TimedOut)??.error_code)?;
        self.lease.send_replace(sent_at + session_timeout);
        Ok(is_current)
    }

    /// Returns whether the member has an assignment. If not, another rebalance has begun.
    async fn join(&self, connection: &mut Connection) -> anyhow::Result<bool> {
        let millis = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        let metadata = serde_json::to_vec(&self.subscription())?.into();
        let request = make!(JoinGroupRequest {
            group_id: self.topics.group_id.as_str().into(),
            session_timeout_ms: millis(self.topics.group.session_timeout),
            rebalance_timeout_ms: millis(self.topics.group.rebalance_timeout),
            member_id: self.member_id.lock().as_str().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![make!(JoinGroupRequestProtocol { name: PROTOCOL.into(), metadata })],
        });
        let joined = connection.call_negotiated(JOIN_GROUP_VERSION, &request).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            *self.member_id.lock() = joined.member_id.to_string();
            return Ok(false);
        }
        if !is_stable(joined.error_code)? {
            return Ok(false);
        }
        let member_id = joined.member_id.to_string();
        self.member_id.lock().clone_from(&member_id);
        let plan = if joined.leader == joined.member_id { Some(self.assign(&joined).await?) } else { None };
        let mut assignments = Vec::new();
        for (id, assignment) in plan.iter().flat_map(|plan| &plan.assignments) {
            let assignment = serde_json::to_vec(assignment)?.into();
            assignments.push(make!(SyncGroupRequestAssignment { member_id: id.as_str().into(), assignment }));
        }
        let request = make!(SyncGroupRequest {
            group_id: request.group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments,
        });
        let synced = connection.call_negotiated(SYNC_GROUP_VERSION, &request).await?;
        if !is_stable(synced.error_code)? {
            return Ok(false);
        }
        let assignment: Assignment = vltava_json::from_slice(&synced.assignment).context("invalid assignment")?;
        if assignment.config_topic != self.topics.configs.topic {
            let group = self.topics.group_id.clone();
            let theirs = assignment.config_topic;
            return Err(OtherGroup { group, theirs, own: self.topics.configs.topic.clone() }.into());
        }
        tracing::info!(
            generation = assignment.generation,
            workers = assignment.member_count,
            leader = assignment.leader,
            connectors = assignment.owned.len(),
            "joined group {}",
            self.topics.group_id
        );
        if let Some(delay_ms) = assignment.delay_ms {
            tracing::warn!("a lost worker's connectors wait {delay_ms} ms for it (scheduled.rebalance.max.delay.ms)");
        }
        let delay_end = Instant::now() + Duration::from_millis(assignment.delay_ms.unwrap_or_default());
        let generation = Arc::new(Generation { member_id, assignment, plan, delay_end });
        *self.last.lock() = Some(Arc::clone(&generation));
        self.lease.send_replace(Instant::now() + self.topics.group.session_timeout);
        self.topics.generation.send_replace(Some(generation));
        Ok(true)
    }

    fn subscription(&self) -> Subscription {
        let last = self.last.lock().clone().filter(|last| last.member_id == *self.member_id.lock());
        let previous = last.map(|last| {
            let left_ms = last.delay_end.saturating_duration_since(Instant::now()).as_millis() as u64;
            Assignment { delay_ms: last.assignment.delay_ms.and(Some(left_ms)), ..last.assignment.clone() }
        });
        let config_offset = self.topics.configs.with(|image| image.end_offset);
        let running = self.runners.changes().borrow().keys().cloned().collect();
        let config_topic = self.topics.configs.topic.clone();
        Subscription { worker_id: self.worker_id.clone(), config_offset, config_topic, running, previous }
    }

    async fn assign(&self, joined: &JoinGroupResponse) -> anyhow::Result<Plan> {
        let mut members = BTreeMap::new();
        for member in &joined.members {
            let Ok(subscription) = vltava_json::from_slice(&member.metadata) else {
                bail!("member {} is not a worker that this one can lead", member.member_id.as_str());
            };
            members.insert(member.member_id.to_string(), subscription);
        }
        // A newcomer of another group must not refuse the workers of this one.
        let own = &self.topics.configs.topic;
        let is_established = |member: &&Subscription| member.previous.is_some() && member.config_topic != *own;
        if let Some(other) = members.values().find(is_established).filter(|_| self.last.lock().is_none()) {
            let group = self.topics.group_id.clone();
            let theirs = other.config_topic.clone();
            return Err(OtherGroup { group, theirs, own: own.clone() }.into());
        }
        // If the leader is still behind afterwards, it starts another rebalance once it has caught up.
        let _ = timeout(self.topics.group.sync_timeout, self.topics.configs.read_to_end()).await;
        let (connectors, config_offset) = self.topics.configs.with(|image| {
            (image.connectors.iter().map(|(name, it)| (name.clone(), it.created_at)).collect(), image.end_offset)
        });
        Ok(assignment::assign(Round {
            generation: joined.generation_id,
            leader: self.worker_id.clone(),
            config_topic: self.topics.configs.topic.clone(),
            members,
            connectors,
            config_offset,
            max_delay_ms: self.topics.group.max_rebalance_delay.as_millis() as u64,
        }))
    }

    async fn expire_leases(&self) -> anyhow::Error {
        let mut lease = self.lease.subscribe();
        loop {
            let end = *lease.borrow_and_update();
            if tokio::time::timeout_at(end, lease.changed()).await.is_ok() {
                continue;
            }
            if self.topics.generation.send_replace(None).is_some() {
                tracing::warn!("the coordinator has not answered for session.timeout.ms, so this worker's tasks stop");
            }
            let _renewed = lease.changed().await;
        }
    }

    async fn find_coordinator(&self) -> anyhow::Result<String> {
        let found = async { Ok(self.topics.clients.any_admin().await?.coordinator(&self.topics.group_id).await?) };
        let found: anyhow::Result<_> =
            timeout(self.topics.group.session_timeout, found).await.context("no broker names it")?;
        found.map(|broker| vltava_types::HostPort { host: broker.host, port: broker.port as u16 }.to_string())
    }

    async fn connect(&self, address: &str) -> anyhow::Result<Connection> {
        let clients = &self.topics.clients;
        let group = &self.topics.group;
        let options =
            Options { timeout: group.rebalance_timeout + group.session_timeout, ..clients.consumer.connection.clone() };
        let connecting = Connection::connect_with_security(address, options, &clients.consumer_security);
        Ok(timeout(group.session_timeout / 2, connecting).await.map_err(|_| ClientError::TimedOut)??)
    }
}

/// False if the member must join again.
fn is_stable(error_code: i16) -> Result<bool, ApiError> {
    match ApiError::check(error_code, None) {
        Ok(()) => Ok(true),
        Err(ApiError { code: ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
