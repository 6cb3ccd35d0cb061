//! [`Handle`], the quorum's interface to the rest of the process, and the start-up of its tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::ServerState;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use vltava_host::schedule::{JobStatus, Scheduler};
use vltava_host::task::{self, critical};
use vltava_metadata::controller::{Controller, ControllerError, ControllerRequest, ControllerResponse, ElectionWait};
use vltava_metadata::features::UpdateFeatures;
use vltava_metadata::quorum::{QuorumStatus, Voters};
use vltava_metadata::{ClusterImage, Endpoint, codec};
use vltava_peer::controller::ControllerReply;
use vltava_peer::server::{PlaneServer, Routes};
use vltava_peer::{Plane, controller, raft, server};
use vltava_types::{BrokerId, DirectoryId, IncarnationId};

use crate::controller::active_controller::{ActiveController, LeaderContact, Leadership, MAX_QUEUED_REQUESTS, Request};
use crate::controller::activity::Activity;
use crate::controller::features::FeatureService;
use crate::controller::session::{self, MAX_QUEUED_HEARTBEATS, SessionCall};
use crate::membership::identity::Identity;
use crate::membership::standalone::{self, SeparateCluster};
use crate::membership::status;
use crate::membership::voters;
use crate::membership::{self, HANDOVER_DEADLINE, MAX_QUEUED_JOINS, formation, successor, voter_logs};
use crate::raft::admission::Admission;
use crate::raft::election_delay::ElectionDelay;
use crate::raft::network::Network;
use crate::raft::pre_vote::PreVoteLock;
use crate::raft::role_state::RoleState;
use crate::raft::types::broker_id;
use crate::raft::{metrics, peers, step_down};
use crate::recovery::duplicate;
use crate::service::Service;
use crate::store::damage;
use crate::store::log_store::LogStore;
use crate::store::retained::{self, LogSize};
use crate::store::state_machine::{Raft, StateMachine};

/// Threads of the quorum's own runtime.
const THREADS: usize = 2;

/// The number of Raft heartbeats per election timeout.
const HEARTBEATS_PER_TIMEOUT: u64 = 5;

/// Bounds the memory of the messages that wait while Raft writes a vote to a hung disk. Further ones wait in their calls,
/// and end with them.
const MAX_QUEUED_RAFT_MESSAGES: u64 = 64;

/// The pause before a request is sent to the controller again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The longest a single attempt to update features may take; a caller's deadline may allow several.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(5);

/// How long the presumed leader may take to describe the quorum.
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

/// How long an orderly shutdown waits for Raft, which may wait for its disk.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The default of [`QuorumConfig::election_timeout`]. Kafka's is 1000 ms.
pub const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The quorum's settings for one node.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    pub node_id: BrokerId,
    /// Identifies this run of the process. The broker registers with the same id.
    pub incarnation_id: IncarnationId,
    /// The endpoint of this node's control-plane server.
    pub peer: Endpoint,
    /// `controller.quorum.voters`. A node that is not listed joins as a learner. Without voters and bootstrap servers,
    /// this node is the only voter.
    pub voters: BTreeMap<BrokerId, Endpoint>,
    /// `controller.quorum.bootstrap.servers`: nodes to ask for the leader besides the voters. If there are no voters and
    /// `peer` is among them, they form a new quorum once all of them are running with empty logs.
    pub bootstrap_servers: Vec<Endpoint>,
    /// `metadata.log.dir`; the log is `__cluster_metadata-0` in it.
    pub metadata_log_dir: PathBuf,
    /// `vltava.metadata.reserve.bytes`: disk space set aside so that the metadata log stays writable on a full disk.
    pub reserve_bytes: u64,
    /// `cluster.id`, if configured: refused if the quorum has another one.
    pub cluster_id: Option<String>,
    /// `controller.quorum.election.timeout.ms`. A follower without leader contact for this long grants votes to other
    /// candidates. It starts an election itself after 1.5 to 2 times this duration.
    pub election_timeout: Duration,
    /// The number of entries between snapshots. The log before a snapshot may be purged.
    pub snapshot_every: u64,
}

/// A running quorum member. Cheap to clone; the member stops when [`Handle::shutdown`] is called or the last clone
/// is dropped.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

struct Inner {
    parts: Parts,
    runtime: Mutex<Option<task::Isolated>>,
    stop: watch::Sender<bool>,
}

/// No controller answered in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no active controller answered in time")]
pub struct Unavailable;

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("metadata log directory: {0}")]
    Io(#[from] std::io::Error),
    #[error("the metadata directory belongs to node {found}, and this is node {configured}")]
    OtherNode { found: BrokerId, configured: BrokerId },
    #[error("the metadata directory belongs to cluster {found}, and cluster.id is {configured}")]
    OtherCluster { found: String, configured: String },
    #[error("node id {0} is negative")]
    InvalidNodeId(BrokerId),
    #[error("consensus failed to start: {0}")]
    Consensus(String),
}

impl Handle {
    /// Starts this node's quorum member on its own runtime, and returns once the log is open. It forms or joins the
    /// quorum in the background. `controller` runs while this node is the leader.
    ///
    /// The caller must then pass control-plane connections to [`Handle::control_plane`].
    pub async fn start(config: QuorumConfig, controller: Controller) -> Result<Self, StartError> {
        Self::launch_boxed(config, controller, false).await
    }

    /// Like [`Handle::start`], for a node that holds partition logs. Even if its metadata log is empty, it never takes
    /// part in forming a new cluster, which would not know these logs.
    pub async fn rejoin(config: QuorumConfig, controller: Controller) -> Result<Self, StartError> {
        Self::launch_boxed(config, controller, true).await
    }

    /// Boxed and not inlined, so that OpenRaft is compiled here instead of in every crate that starts a node.
    #[inline(never)]
    fn launch_boxed(
        config: QuorumConfig,
        controller: Controller,
        has_data: bool,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::launch(config, controller, has_data))
    }

    async fn launch(config: QuorumConfig, controller: Controller, has_data: bool) -> Result<Self, StartError> {
        let (started, start) = oneshot::channel();
        let (stop, stopped) = watch::channel(false);
        let member = run(config, controller, has_data, started, stopped);
        let runtime = task::spawn_isolated("quorum", THREADS, member)?;
        let parts = start.await.map_err(|_| StartError::Consensus("the quorum's runtime ended".to_owned()))??;
        let inner = Inner { parts, runtime: Mutex::new(Some(runtime)), stop };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The control-plane server (Raft and controller calls), running on the quorum's own runtime. `None` after
    /// [`Handle::shutdown`].
    #[must_use]
    pub fn control_plane(&self) -> Option<Arc<PlaneServer>> {
        self.inner.parts.control_plane.lock().clone()
    }

    /// Every committed image, newest last. A receiver may skip images but never sees them out of order.
    #[must_use]
    pub fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.inner.parts.images.clone()
    }

    /// The quorum's leader as this node knows it.
    #[must_use]
    pub fn leader(&self) -> watch::Receiver<Option<BrokerId>> {
        self.inner.parts.leader.clone()
    }

    /// The id of this node's metadata directory.
    #[must_use]
    pub fn directory_id(&self) -> DirectoryId {
        self.inner.parts.identity.directory_id
    }

    /// Empty until this node has become part of a cluster.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.inner.parts.identity.cluster_id()
    }

    /// Sends a request to the active controller, and retries across leader changes until `deadline`. After an error the
    /// outcome is unknown: the records may commit later.
    pub async fn call(&self, request: ControllerRequest, deadline: Instant) -> Result<ControllerResponse, Unavailable> {
        let encoded = Bytes::from(codec::encode_request(&request));
        loop {
            // A slow commit is no reason to retry: the request would be decided twice, and fail the second time.
            let attempt = self.inner.attempt(&request, &encoded, deadline);
            if let Ok(Some(response)) = timeout_at(deadline, attempt).await {
                return Ok(response);
            }
            if Instant::now() + RETRY_INTERVAL >= deadline {
                return Err(Unavailable);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Asks the active controller to change finalized feature levels. Retries like [`Handle::call`].
    pub async fn update_features(
        &self,
        request: UpdateFeatures,
        deadline: Instant,
    ) -> Result<Result<(), ControllerError>, Unavailable> {
        let attempts = async {
            loop {
                let leader = metrics::role_state(&self.inner.parts.raft).leader;
                if let Some(leader) = leader
                    && let Some(outcome) =
                        self.inner.parts.features.send_update(leader, request.clone(), ATTEMPT_DEADLINE).await
                {
                    return outcome;
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        timeout_at(deadline, attempts).await.map_err(|_| Unavailable)
    }

    /// Waits until this node's log is known to belong to the configured quorum. The node must not serve before that.
    pub async fn confirm_voters(&self) -> Result<(), SeparateCluster> {
        standalone::confirm_voters(&self.inner.parts.identity, &self.inner.parts.raft, &self.inner.parts.images).await
    }

    /// This node's local view of the quorum.
    #[must_use]
    pub fn status(&self) -> QuorumStatus {
        status::current(self.inner.parts.identity.node_id, &metrics::current(&self.inner.parts.raft))
    }

    /// This node's part in the quorum, for metrics.
    #[must_use]
    pub fn activity(&self) -> Activity {
        let metrics = metrics::current(&self.inner.parts.raft);
        let transfer_failures = self.inner.parts.identity.transfer_failures.lock().reports;
        self.inner.parts.identity.commits.lock().activity(&metrics, transfer_failures, Instant::now())
    }

    /// The quorum's periodic jobs on this node.
    #[must_use]
    pub fn jobs(&self) -> Vec<JobStatus> {
        self.inner.parts.scheduler.statuses()
    }

    /// What the balancer did up to a second ago, for metrics. `None` unless this node is the active controller.
    #[must_use]
    pub fn balancer_status(&self) -> Option<vltava_metadata::balancer::Status> {
        self.inner.parts.identity.balancer_status.lock().clone()
    }

    /// Why partitions had no leader up to a second ago. Empty unless this node is the active controller.
    #[must_use]
    pub fn election_waits(&self) -> Arc<[ElectionWait]> {
        Arc::clone(&self.inner.parts.identity.election_waits.lock())
    }

    /// The leader, if this node refuses it because their metadata logs contradict each other. The node then has no controller.
    #[must_use]
    pub fn refused_leader(&self) -> Option<BrokerId> {
        metrics::role_state(&self.inner.parts.raft)
            .leader
            .filter(|id| self.inner.parts.identity.refuses(*id))
            .map(broker_id)
    }

    /// The voters, as far as this node knows.
    #[must_use]
    pub fn voters(&self) -> Voters {
        voters::current(&self.inner.parts.identity, &metrics::current(&self.inner.parts.raft))
    }

    /// The address at which another node has last answered this one.
    #[must_use]
    pub fn last_address(&self, node_id: BrokerId) -> Option<SocketAddr> {
        self.inner.parts.identity.peers.known(self::node_id(node_id).ok()?)?.last_address()
    }

    /// Asks the leader for its view of the quorum. Retries until `deadline`.
    pub async fn leader_status(&self, deadline: Instant) -> Result<QuorumStatus, Unavailable> {
        loop {
            let attempt_deadline = deadline.min(Instant::now() + STATUS_DEADLINE);
            if let Some(status) = self.inner.leader_status(attempt_deadline).await {
                return Ok(status);
            }
            if Instant::now() + RETRY_INTERVAL >= deadline {
                return Err(Unavailable);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until this member has failed permanently, as after a disk failure, and returns the reason. The caller
    /// should then end the process, because a node cannot serve without metadata.
    pub async fn failed(&self) -> String {
        let mut role_state = self.inner.parts.role_state.clone();
        let mut stop_reason = self.inner.parts.stop_reason.clone();
        loop {
            if let Some(reason) = stop_reason.borrow_and_update().clone() {
                return reason;
            }
            if let Err(fatal) = &metrics::current(&self.inner.parts.raft).running_state {
                return fatal.to_string();
            }
            tokio::select! {
                biased;
                Ok(()) = stop_reason.changed() => {}
                changed = role_state.changed() => {
                    if changed.is_err() {
                        return "raft has stopped".to_owned();
                    }
                }
            }
        }
    }

    /// If this node is the Raft leader, transfers the leadership to another voter. This node continues as a follower.
    pub async fn hand_over(&self) {
        self.inner.hand_over().await;
    }

    /// Shuts down gracefully: transfers the leadership if this node has it, then stops.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        let stopping = async {
            voter_logs::update(&self.inner.parts.identity).await;
            self.inner.parts.identity.is_stopping.store(true, Ordering::Relaxed);
            let stopped = self.inner.parts.raft.shutdown().await;
            // A failure loses no more than a crash does.
            let _ = self.inner.parts.identity.log_store.save_state().await;
            stopped
        };
        match timeout(RAFT_SHUTDOWN_TIMEOUT, stopping).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "raft did not shut down cleanly"),
            Err(_) => tracing::warn!("raft did not shut down in time: its disk is unresponsive or full"),
        }
        self.inner.parts.control_plane.lock().take();
        self.inner.stop.send_replace(true);
        let runtime = self.inner.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.join().await;
        }
    }
}

impl Inner {
    /// One attempt; `None` means that it should be repeated.
    async fn attempt(
        &self,
        request: &ControllerRequest,
        encoded: &Bytes,
        deadline: Instant,
    ) -> Option<ControllerResponse> {
        let leader_id = metrics::role_state(&self.parts.raft).leader.filter(|id| !self.parts.identity.refuses(*id))?;
        let mut leader = self.parts.leader.clone();
        tokio::select! {
            biased;
            response = self.ask(leader_id, request, encoded, deadline) => response,
            // An unreachable leader never responds, so give up when the leader changes. An error means that the member
            // has stopped.
            _ = leader.wait_for(|leader| *leader != Some(broker_id(leader_id))) => None,
        }
    }

    async fn ask(
        &self,
        leader_id: u64,
        request: &ControllerRequest,
        encoded: &Bytes,
        deadline: Instant,
    ) -> Option<ControllerResponse> {
        if leader_id == self.parts.identity.node_id {
            let (reply, answer) = oneshot::channel();
            let request = Request { request: request.clone(), reply };
            self.parts.requests.send(request).await.ok()?;
            return answer.await.ok().flatten();
        }
        let reply = if matches!(request, ControllerRequest::Heartbeat(_)) {
            let (reply, answer) = oneshot::channel();
            self.parts.session.send(SessionCall { request: encoded.clone(), reply }).await.ok()?;
            answer.await.ok()?
        } else {
            let call = self.parts.identity.controller_call(encoded.clone());
            let client = self.parts.identity.peers.known(leader_id)?.controller();
            client.call(call, deadline.saturating_duration_since(Instant::now())).await
        };
        match reply {
            Ok(ControllerReply::Response(response)) => match codec::decode_response(&response) {
                Ok(response) => Some(response),
                Err(error) => {
                    tracing::warn!(leader_id, %error, "cannot decode the controller's response");
                    None
                }
            },
            Ok(ControllerReply::NotController { .. }) => None,
            Err(error) => {
                tracing::debug!(leader_id, %error, "the controller did not answer");
                None
            }
        }
    }

    /// The presumed leader's status, if that node confirms that it is the leader.
    async fn leader_status(&self, deadline: Instant) -> Option<QuorumStatus> {
        let metrics = metrics::current(&self.parts.raft);
        let leader_id = metrics.current_leader.filter(|id| !self.parts.identity.refuses(*id))?;
        let status = if leader_id == self.parts.identity.node_id {
            status::current(leader_id, &metrics)
        } else {
            let client = self.parts.identity.peers.known(leader_id)?;
            let answer = client.status(deadline.saturating_duration_since(Instant::now())).await.ok()?;
            self.parts.identity.check_cluster("", &answer.formation_id).ok()?;
            status::from_wire(answer).ok()?
        };
        (status.leader == Some(broker_id(leader_id))).then_some(status)
    }

    /// Transfers the leadership to the most up-to-date voter, which saves the cluster an election timeout.
    async fn hand_over(&self) {
        let metrics = metrics::current(&self.parts.raft);
        // Without a majority, no successor can be elected.
        let lacks_majority =
            metrics::majority_silence(&self.parts.raft).is_some_and(|silence| silence > HANDOVER_DEADLINE);
        if metrics.state != ServerState::Leader || lacks_majority {
            return;
        }
        let Some(successor) = successor(&metrics) else {
            return;
        };
        if self.parts.raft.trigger().transfer_leader(successor).await.is_err() {
            return;
        }
        let mut leader = self.parts.leader.clone();
        let own_id = broker_id(self.parts.identity.node_id);
        let changed = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own_id));
        if timeout(HANDOVER_DEADLINE, changed).await.is_err() {
            tracing::info!("no other voter took over the quorum's leadership in time");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Stops the runtime, and with it any task that is still running.
        self.stop.send_replace(true);
    }
}

/// What a started member hands to its [`Handle`].
struct Parts {
    identity: Arc<Identity>,
    raft: Raft,
    control_plane: Mutex<Option<Arc<PlaneServer>>>,
    images: watch::Receiver<Arc<ClusterImage>>,
    role_state: watch::Receiver<RoleState>,
    leader: watch::Receiver<Option<BrokerId>>,
    requests: mpsc::Sender<Request>,
    session: mpsc::Sender<SessionCall>,
    features: Arc<FeatureService>,
    stop_reason: watch::Receiver<Option<String>>,
    scheduler: Scheduler,
}

/// The member's main task, on its own runtime.
async fn run(
    config: QuorumConfig,
    controller: Controller,
    has_data: bool,
    started: oneshot::Sender<Result<Parts, StartError>>,
    mut stopped: watch::Receiver<bool>,
) {
    // Aborts all tasks when dropped.
    let mut tasks = JoinSet::new();
    let result = tokio::select! {
        biased;
        result = start(config, controller, has_data, &mut tasks) => result,
        // The caller has given up, as while a damaged log waits for a leader.
        _ = stopped.changed() => return,
    };
    let raft = result.as_ref().ok().map(|parts| parts.raft.clone());
    let (Some(raft), Ok(())) = (raft, started.send(result)) else { return };
    // The tasks end when Raft stops. If one ends first, stop Raft too, which [`Handle::failed`] reports.
    let end_together = async {
        tasks.join_next().await;
        let _ = raft.shutdown().await;
        std::future::pending::<()>().await
    };
    tokio::select! {
        biased;
        // An error means that the handle is gone, which stops the member too.
        _ = stopped.wait_for(|stopped| *stopped) => {}
        () = end_together => {}
    }
}

async fn start(
    config: QuorumConfig,
    controller: Controller,
    has_data: bool,
    tasks: &mut JoinSet<()>,
) -> Result<Parts, StartError> {
    let node_id = node_id(config.node_id)?;
    let log_store = damage::open_or_replace(&config, node_id).await?.with_partition_data(has_data);
    let identity = Arc::new(identity(&config, node_id, &log_store)?);
    let (image_sender, images) = watch::channel(Arc::new(ClusterImage::default()));
    identity.set_images(images.clone());
    let state_machine = StateMachine::open(&config.metadata_log_dir, image_sender, log_store.clone()).await?;
    let raft_config = Arc::new(raft_config(&config)?);
    // Longer than the longest supported round trip, but often over before the same candidate asks again.
    let hold_time = config.election_timeout * 2 / 3;
    let election_delay = Arc::new(Mutex::new(ElectionDelay::new(config.election_timeout, Instant::now())));
    let pre_vote_lock = Arc::new(Mutex::new(PreVoteLock::new(node_id, hold_time)));
    let leader_contact = Arc::<LeaderContact>::default();
    let network = Network {
        identity: identity.clone(),
        pre_vote_lock: pre_vote_lock.clone(),
        election_delay: Arc::clone(&election_delay),
        leader_contact: Arc::clone(&leader_contact),
    };
    let raft = Raft::new(node_id, raft_config, network, log_store.clone(), state_machine)
        .await
        .map_err(|error| StartError::Consensus(error.to_string()))?;
    identity.set_raft(raft.clone());

    let (requests, request_queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let (events, event_queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let (joins, join_queue) = mpsc::channel(MAX_QUEUED_JOINS);
    let (session, session_queue) = mpsc::channel(MAX_QUEUED_HEARTBEATS);
    let (role_state_sender, role_state) = watch::channel(metrics::role_state(&raft));
    let (leader_sender, leader) = watch::channel(None);
    let features =
        Arc::new(FeatureService { identity: identity.clone(), images: images.clone(), events: events.clone() });
    let (stop_reason_sender, stop_reason) = watch::channel(None);
    let service = Arc::new(Service {
        identity: identity.clone(),
        admission: Admission::new(identity.clone(), raft.clone(), images.clone(), stop_reason_sender.clone()),
        raft: raft.clone(),
        joins,
        requests: requests.clone(),
        events: events.clone(),
        leader_contact: Arc::clone(&leader_contact),
        pre_vote_lock,
        election_delay,
        features: Arc::clone(&features),
    });
    let routes = controller::add_routes(raft::add_routes(Routes::of_node(config.node_id), service.clone()), service);
    let routes = vltava_peer::features::add_routes(routes, Arc::clone(&features));
    let control_plane = Arc::new(server::serve(Plane::Control, vltava_peer::clock::add_routes(routes)));
    let active_controller = ActiveController {
        identity: identity.clone(),
        leader_contact: Arc::clone(&leader_contact),
        raft: raft.clone(),
        role_state: role_state.clone(),
        controller,
        images: images.clone(),
        requests: request_queue,
        events: event_queue,
        event_sender: events,
        election_timeout: config.election_timeout,
        leadership: Leadership::default(),
        started_at: Instant::now(),
    };
    let forming = formation::run(identity.clone(), raft.clone(), leader_contact, stop_reason_sender.clone());
    tasks.spawn(critical("active controller", active_controller.run()));
    let duplicates = duplicate::run(identity.clone(), images.clone(), stop_reason_sender.clone());
    tasks.spawn(critical("duplicate recovery", duplicates));
    tasks.spawn(critical("connections", peers::keep_connected(identity.clone(), stop_reason_sender)));
    tasks.spawn(critical("membership", membership::run(identity.clone(), raft.clone(), images.clone(), join_queue)));
    tasks.spawn(critical("voter-logs", voter_logs::run(identity.clone(), images.clone())));
    tasks.spawn(critical("session", session::run(identity.clone(), raft.clone(), role_state.clone(), session_queue)));
    tasks.spawn(critical("role state", metrics::publish_role_state(raft.clone(), role_state_sender, leader_sender)));
    tasks.spawn(critical("elections", enable_elections(identity.clone(), raft.clone(), role_state.clone())));
    tasks.spawn(critical("step down", step_down::run(raft.clone(), role_state.clone(), config.election_timeout)));
    let limit = LogSize::limit(config.snapshot_every);
    tasks.spawn(critical("retained entries", retained::run(raft.clone(), log_store.clone(), limit)));
    let scheduler = Scheduler::default();
    tasks.spawn(critical("trimming", retained::trim(raft.clone(), log_store, scheduler.job("metadata-trimming"))));
    tasks.spawn(critical("formation", forming));
    Ok(Parts {
        identity,
        raft,
        control_plane: Mutex::new(Some(control_plane)),
        images,
        role_state,
        leader,
        requests,
        session,
        features,
        stop_reason,
        scheduler,
    })
}

fn identity(config: &QuorumConfig, node_id: u64, log_store: &LogStore) -> Result<Identity, StartError> {
    let state = log_store.state();
    if state.node_id != node_id {
        return Err(StartError::OtherNode { found: broker_id(state.node_id), configured: config.node_id });
    }
    if let Some(configured) = &config.cluster_id
        && !state.cluster_id.is_empty()
        && state.cluster_id != *configured
    {
        return Err(StartError::OtherCluster { found: state.cluster_id, configured: configured.clone() });
    }
    let mut voters = BTreeMap::new();
    for (voter, endpoint) in &config.voters {
        voters.insert(self::node_id(*voter)?, endpoint.clone());
    }
    if voters.is_empty() && config.bootstrap_servers.is_empty() {
        voters.insert(node_id, config.peer.clone());
    }
    let bootstrap_servers = config.bootstrap_servers.clone();
    let cluster_id = config.cluster_id.clone();
    Ok(Identity::new(
        log_store.clone(),
        config.incarnation_id,
        config.peer.clone(),
        voters,
        bootstrap_servers,
        cluster_id,
    ))
}

fn raft_config(config: &QuorumConfig) -> Result<openraft::Config, StartError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let election_timeout = millis(config.election_timeout);
    let raft_config = openraft::Config {
        cluster_name: "vltava".to_owned(),
        heartbeat_interval: (election_timeout / HEARTBEATS_PER_TIMEOUT).max(1),
        // OpenRaft uses the maximum as the leader lease. A follower waits for the lease to expire, and then for a
        // random time between the two values.
        election_timeout_min: election_timeout / 2,
        election_timeout_max: election_timeout,
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        max_in_snapshot_log_to_keep: config.snapshot_every / 5,
        enable_pre_vote: Some(true),
        // A restarted leader has lost its sessions and queues, so it must win a new election.
        enable_leader_restore: Some(false),
        // Replicate again to a follower whose disk has lost the tail of its log. Committed entries remain committed.
        allow_log_reversion: Some(true),
        // Enabled once this node's own log records it as a voter.
        enable_elect: false,
        backoff: Some("50ms".to_owned()),
        api_channel_size: Some(MAX_QUEUED_RAFT_MESSAGES),
        ..openraft::Config::default()
    };
    raft_config.validate().map_err(|error| StartError::Consensus(error.to_string()))
}

/// Enables Raft elections only while this node's own log records its directory as a voter.
async fn enable_elections(identity: Arc<Identity>, raft: Raft, mut role_state: watch::Receiver<RoleState>) {
    let mut is_enabled = false;
    loop {
        let is_electable = identity.may_start_election();
        if is_electable != is_enabled {
            is_enabled = is_electable;
            raft.runtime_config().elect(is_electable);
            let is_alone = metrics::membership(&raft).voter_ids().count() == 1;
            if is_electable && is_alone && raft.trigger().elect(false).await.is_err() {
                return;
            }
        }
        if role_state.changed().await.is_err() {
            return;
        }
    }
}

fn node_id(broker_id: BrokerId) -> Result<u64, StartError> {
    u64::try_from(broker_id.value()).map_err(|_| StartError::InvalidNodeId(broker_id))
}
