//! This broker's session with the controller: registration, heartbeats, fencing and controlled shutdown.
//!
//! A broker registers once its logs are open. The controller keeps it fenced until a heartbeat shows that it has
//! applied its own registration. If the controller no longer knows the registration, the broker registers again.
//!
//! Once the session has expired, the controller may elect other leaders, so the broker's leaders need the promises
//! of their followers from then on (ADR 23). They need none while the broker holds a lease:
//! - A heartbeat response extends the lease to one session timeout after the heartbeat was *sent*. The controller
//!   started its own timer no earlier, so the lease never outlasts the session.
//! - The extension takes effect only after the replicas have taken their roles from all metadata that the controller
//!   had decided when it responded. A broker that is slow to learn of an election thus cannot keep leading.

mod full_disks;
pub(crate) mod recently_fenced;
#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use vltava_host::data_threads;
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::controller::{
    ControllerError, ControllerRequest, ControllerResponse, Heartbeat, HeartbeatReply, LogEnd, LogEvidence,
    RegisterBroker,
};
use vltava_metadata::record_access::RecordAccess;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_types::{BrokerEpoch, DirectoryId, ErrorCode, IncarnationId, MetadataOffset, TopicPartition};

use crate::config::{BrokerConfig, LifecycleSettings, Listener};
use crate::controller::Controller;
use crate::replica_manager::ReplicaManager;

/// The backoff after a rejected registration. The session of this broker's previous run may not have expired yet.
const REGISTRATION_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of one registration attempt.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a broker that is stopped during its start waits for the answer to its last registration attempt.
const LAST_REGISTRATION_WAIT: Duration = Duration::from_secs(1);

/// The heartbeat interval while the broker waits to be unfenced or to be allowed to shut down.
const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A broker that was fenced for applying metadata late gets more time for this long, because each fencing adds to its work.
const OVERLOAD_PERIOD: Duration = Duration::from_secs(120);

/// How long after the end of its lease such a broker asks to be fenced.
const OVERLOAD_GRACE: Duration = Duration::from_secs(20);

/// The longest wait for followers before a controlled shutdown. It takes at most half of that shutdown's timeout.
const MAX_FOLLOWER_WAIT: Duration = Duration::from_secs(5);

/// The lifecycle state of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// Not registered yet.
    Starting,
    /// Registered, but not advertised to clients.
    Fenced,
    Running,
    /// The controller is moving leadership to other brokers.
    ShuttingDown,
    /// Controlled shutdown is complete.
    Stopped,
}

/// Maintains this broker's registration and session until it is dropped.
pub struct Lifecycle {
    settings: LifecycleSettings,
    wants_shutdown: watch::Sender<bool>,
    state: watch::Receiver<BrokerState>,
    replicas: Weak<ReplicaManager>,
    tasks: Vec<JoinHandle<()>>,
}

impl Lifecycle {
    /// Registers the broker and keeps it registered, on the current runtime. Its logs must be open.
    #[must_use]
    pub fn start(
        config: &Arc<BrokerConfig>,
        controller: &Arc<dyn Controller>,
        replicas: &Arc<ReplicaManager>,
        incarnation_id: IncarnationId,
        record_access: Option<RecordAccess<'_>>,
    ) -> Self {
        let mut registration = RegisterBroker {
            broker_id: config.node_id,
            cluster_id: String::new(),
            incarnation_id,
            listeners: config.listeners.iter().map(|listener| (listener.name.clone(), endpoint(listener))).collect(),
            peer: endpoint(&config.peer),
            rack: config.rack.clone(),
            log_dirs: working_log_dirs(replicas),
            is_broker: true,
            previous_broker_epoch: replicas.previous_broker_epoch(),
            last_broker_epoch: replicas.last_broker_epoch(),
        };
        if let Some(access) = record_access {
            access.add_to(registration.listeners.get_mut(access.listener).expect("the inter-broker listener exists"));
        }
        let mut lifecycle =
            Self::start_with(config.lifecycle.clone(), Arc::clone(controller), Arc::clone(replicas), registration);
        lifecycle.replicas = Arc::downgrade(replicas);
        let reports = full_disks::report(config.node_id, Arc::clone(controller), Arc::clone(replicas));
        lifecycle.tasks.push(task::spawn(task::critical("full disk reports", reports)));
        lifecycle
    }

    fn start_with<R: Replicas>(
        settings: LifecycleSettings,
        controller: Arc<dyn Controller>,
        replicas: R,
        registration: RegisterBroker,
    ) -> Self {
        let (wants_shutdown, shutdown_wanted) = watch::channel(false);
        let (state_sender, state) = watch::channel(BrokerState::Starting);
        let session = Session {
            settings: settings.clone(),
            controller,
            replicas,
            registration,
            shutdown_wanted,
            state: state_sender,
            is_serving: false,
            heartbeats: 0,
            acknowledged_at: Instant::now(),
            pending_lease: None,
            applied_late_at: None,
        };
        let tasks = vec![task::spawn(task::critical("lifecycle", session.run()))];
        Self { settings, wants_shutdown, state, replicas: Weak::new(), tasks }
    }

    /// Watches the broker's state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<BrokerState> {
        self.state.clone()
    }

    /// Lets the followers catch up, and requests a controlled shutdown. Waits, up to the configured timeout, until the
    /// controller has moved leadership away and approved it. Returns whether the shutdown was approved.
    pub async fn shut_down(&self) -> bool {
        let mut state = self.state.clone();
        if *state.borrow() == BrokerState::Starting {
            // The controller may be accepting a registration. The clean-shutdown marker then needs its epoch.
            self.wants_shutdown.send_replace(true);
            let registered = state.wait_for(|state| *state != BrokerState::Starting);
            drop(timeout_at(Instant::now() + LAST_REGISTRATION_WAIT, registered).await);
            return false;
        }
        if !self.settings.controlled_shutdown {
            return false;
        }
        let began = Instant::now();
        let timeout = self.settings.controlled_shutdown_timeout;
        if let Some(replicas) = self.replicas.upgrade() {
            replicas.wait_for_followers(MAX_FOLLOWER_WAIT.min(timeout / 2)).await;
        }
        self.wants_shutdown.send_replace(true);
        let stopped = state.wait_for(|state| *state == BrokerState::Stopped);
        let is_approved = matches!(timeout_at(began + timeout, stopped).await, Ok(Ok(_)));
        if !is_approved {
            tracing::warn!("controlled shutdown timed out before leadership moved; shutting down anyway");
        }
        is_approved
    }
}

impl Drop for Lifecycle {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// The part of the replica manager that the lifecycle uses.
trait Replicas: Send + Sync + 'static {
    fn on_registered(&self, broker_epoch: BrokerEpoch);
    fn set_fenced(&self, fenced: bool);
    fn extend_lease(&self, end: Instant);
    /// Publishes each image once the replicas have taken their leader and follower roles from it.
    fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>>;
    /// The offset of the last image that is fully applied, including the creation of its logs.
    fn applied(&self) -> MetadataOffset;
    fn offline_log_dirs(&self) -> Vec<DirectoryId>;
    /// Notified when a replica goes offline or comes back, or when an election needs its log end offset.
    fn offline_changed(&self) -> Arc<Notify>;
    /// Partitions of the applied image that have no working log here.
    fn offline_partitions(&self) -> Vec<TopicPartition>;
    /// Called when the controller has acknowledged a heartbeat that reported `partitions` as offline.
    fn on_offline_known(&self, partitions: &[TopicPartition], decided: MetadataOffset);
    /// The log ends and the evidence that elections need.
    fn report_logs(&self) -> (Vec<LogEnd>, LogEvidence);
}

impl Replicas for Arc<ReplicaManager> {
    fn on_registered(&self, broker_epoch: BrokerEpoch) {
        ReplicaManager::on_registered(self, broker_epoch);
    }

    fn set_fenced(&self, fenced: bool) {
        ReplicaManager::set_fenced(self, fenced);
    }

    fn extend_lease(&self, end: Instant) {
        ReplicaManager::extend_lease(self, end);
    }

    fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        ReplicaManager::assigned_images(self)
    }

    fn applied(&self) -> MetadataOffset {
        self.applied_images().borrow().offset
    }

    fn offline_log_dirs(&self) -> Vec<DirectoryId> {
        ReplicaManager::offline_log_dirs(self)
    }

    fn offline_changed(&self) -> Arc<Notify> {
        ReplicaManager::offline_changed(self)
    }

    fn offline_partitions(&self) -> Vec<TopicPartition> {
        ReplicaManager::offline_partitions(self)
    }

    fn on_offline_known(&self, partitions: &[TopicPartition], decided: MetadataOffset) {
        ReplicaManager::on_offline_known(self, partitions, decided);
    }

    fn report_logs(&self) -> (Vec<LogEnd>, LogEvidence) {
        ReplicaManager::report_logs(self)
    }
}

/// The task of a [`Lifecycle`].
struct Session<R> {
    settings: LifecycleSettings,
    controller: Arc<dyn Controller>,
    replicas: R,
    registration: RegisterBroker,
    shutdown_wanted: watch::Receiver<bool>,
    state: watch::Sender<BrokerState>,
    /// The last response unfenced the broker, and the session has not expired since.
    is_serving: bool,
    /// How many heartbeats were sent.
    heartbeats: i64,
    /// When the last acknowledged request was sent. The controller's session timer started no earlier.
    acknowledged_at: Instant,
    /// A lease extension that takes effect once roles are assigned up to this metadata offset, and the new end of the
    /// lease.
    pending_lease: Option<(MetadataOffset, Instant)>,
    applied_late_at: Option<Instant>,
}

/// Why the heartbeat loop ended.
enum Ended {
    /// The controller does not know this registration.
    Unknown,
    /// Controlled shutdown is complete.
    ShutdownApproved,
}

impl<R: Replicas> Session<R> {
    async fn run(mut self) {
        loop {
            let broker_epoch = self.register().await;
            self.replicas.on_registered(broker_epoch);
            // No log data is lost while the process runs, so a later registration continues this broker epoch.
            self.registration.previous_broker_epoch = broker_epoch;
            self.set_state(BrokerState::Fenced);
            match self.send_heartbeats(broker_epoch).await {
                Ended::Unknown => {
                    tracing::warn!(%broker_epoch, "the controller no longer knows this broker; registering again")
                }
                Ended::ShutdownApproved => {
                    self.set_state(BrokerState::Stopped);
                    return;
                }
            }
        }
    }

    async fn register(&mut self) -> BrokerEpoch {
        let mut last_error = None;
        loop {
            let cluster_id = self.controller.images().borrow().cluster_id.clone();
            let request = RegisterBroker { cluster_id, ..self.registration.clone() };
            let sent_at = Instant::now();
            let request = ControllerRequest::RegisterBroker(request);
            match self.controller.call(request, sent_at + REGISTRATION_TIMEOUT).await {
                Ok(ControllerResponse::RegisterBroker(Ok(broker_epoch))) => {
                    tracing::info!(%broker_epoch, "registered with the controller");
                    // A newly registered broker is fenced.
                    self.on_acknowledged(sent_at, true, MetadataOffset::default());
                    return broker_epoch;
                }
                Ok(ControllerResponse::RegisterBroker(Err(error))) => {
                    if last_error.as_ref() != Some(&error) {
                        let ControllerError { code, message } = &error;
                        tracing::warn!(%code, message, "the controller rejected the registration; retrying");
                    }
                    last_error = Some(error);
                }
                Ok(other) => tracing::error!(?other, "the controller returned the wrong kind of response"),
                Err(unavailable) => tracing::info!(name: "every-30-seconds", %unavailable, "not registered yet"),
            }
            sleep(REGISTRATION_RETRY_INTERVAL).await;
            if *self.shutdown_wanted.borrow() && *self.state.borrow() == BrokerState::Starting {
                // The broker might end before it has learned the epoch of another attempt.
                return std::future::pending().await;
            }
        }
    }

    /// Sends heartbeats until the registration is lost or controlled shutdown completes.
    async fn send_heartbeats(&mut self, broker_epoch: BrokerEpoch) -> Ended {
        let mut assigned = self.replicas.assigned_images();
        let offline_changed = self.replicas.offline_changed();
        let mut leader = self.controller.leader();
        loop {
            leader.mark_unchanged();
            let wants_shutdown = *self.shutdown_wanted.borrow_and_update();
            if wants_shutdown {
                self.set_state(BrokerState::ShuttingDown);
            }
            let offset = assigned.borrow_and_update().offset;
            self.on_assigned(offset);
            let heartbeat = self.heartbeat(broker_epoch, wants_shutdown);
            let sent_at = Instant::now();
            match self.send(heartbeat, sent_at, &mut assigned).await {
                Some(Ok(reply)) => {
                    if wants_shutdown && reply.should_shut_down {
                        return Ended::ShutdownApproved;
                    }
                    if !wants_shutdown {
                        self.set_state(if reply.is_fenced { BrokerState::Fenced } else { BrokerState::Running });
                    }
                }
                Some(Err(ControllerError {
                    code: ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered,
                    ..
                })) => {
                    return if wants_shutdown { Ended::ShutdownApproved } else { Ended::Unknown };
                }
                Some(Err(ControllerError { code, message })) => {
                    tracing::warn!(name: "every-30-seconds", %code, error = message, "the controller rejected a heartbeat");
                }
                None => {}
            }
            let is_waiting = *self.state.borrow() != BrokerState::Running;
            let pause = if is_waiting { FAST_HEARTBEAT_INTERVAL } else { self.settings.heartbeat_interval };
            let mut pause = pin!(sleep_until(sent_at + pause));
            // Report an offline replica early, so that its leadership moves. The short delay batches replicas that fail
            // together.
            let mut has_offline = pin!(async {
                offline_changed.notified().await;
                sleep(FAST_HEARTBEAT_INTERVAL).await;
            });
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = assigned.changed(), if self.pending_lease.is_some() => {
                        let offset = assigned.borrow_and_update().offset;
                        self.on_assigned(offset);
                        continue;
                    }
                    // An error means that this broker is being dropped.
                    _ = self.shutdown_wanted.changed() => {}
                    () = &mut has_offline => {}
                    // A new controller has had no heartbeat from this broker yet, and may have given it a short
                    // session.
                    Ok(()) = leader.changed() => {}
                    () = &mut pause => {}
                }
                break;
            }
        }
    }

    fn heartbeat(&mut self, broker_epoch: BrokerEpoch, want_shutdown: bool) -> Heartbeat {
        let broker_id = self.registration.broker_id;
        let is_stuck = self.is_stuck();
        if is_stuck && self.is_serving {
            tracing::warn!("this broker has not applied the latest metadata within its lease; asking to be fenced");
        }
        let is_blocked = data_threads::stalled_for() > self.settings.session_timeout;
        if is_blocked && self.is_serving {
            tracing::warn!("a data thread is blocked, probably by a log directory's disk; asking to be fenced");
        }
        self.heartbeats += 1;
        let (log_ends, evidence) = self.replicas.report_logs();
        Heartbeat {
            broker_id,
            broker_epoch,
            applied: self.replicas.applied(),
            want_fence: is_stuck || is_blocked,
            want_shutdown,
            offline_log_dirs: self.replicas.offline_log_dirs(),
            offline_partitions: self.replicas.offline_partitions(),
            log_ends,
            evidence,
            sequence: self.heartbeats,
            min_insync_replicas: self.settings.min_insync_replicas,
        }
    }

    /// Sends a heartbeat and returns the response, or `None` if there was none. Handles session expiry while it waits.
    ///
    /// It waits a full session timeout, because a response within that time still extends the session. If the quorum's
    /// disks are slow, every response may be late.
    async fn send(
        &mut self,
        heartbeat: Heartbeat,
        sent_at: Instant,
        assigned: &mut watch::Receiver<Arc<ClusterImage>>,
    ) -> Option<Result<HeartbeatReply, ControllerError>> {
        let controller = Arc::clone(&self.controller);
        let offline = heartbeat.offline_partitions.clone();
        let deadline = sent_at + self.settings.session_timeout;
        let mut call = controller.call(ControllerRequest::Heartbeat(heartbeat), deadline);
        let response = loop {
            let expires_at = self.acknowledged_at + self.settings.session_timeout;
            tokio::select! {
                biased;
                response = &mut call => break response,
                Ok(()) = assigned.changed(), if self.pending_lease.is_some() => {
                    let offset = assigned.borrow_and_update().offset;
                    self.on_assigned(offset);
                }
                () = sleep_until(expires_at), if self.is_serving => self.on_session_expired(),
            }
        };
        match response {
            Ok(ControllerResponse::Heartbeat(reply)) => {
                if let Ok(reply) = &reply {
                    self.on_acknowledged(sent_at, reply.is_fenced, reply.decided);
                    self.replicas.on_offline_known(&offline, reply.decided);
                }
                Some(reply)
            }
            Ok(other) => {
                tracing::error!(?other, "the controller returned the wrong kind of response");
                None
            }
            Err(_unavailable) => {
                if self.is_serving && self.acknowledged_at.elapsed() >= self.settings.session_timeout {
                    self.on_session_expired();
                }
                None
            }
        }
    }

    /// Handles the controller's response to a request sent at `sent_at`, from which the session now runs.
    ///
    /// The lease is extended only once roles are assigned up to the `decided` offset. A deposed leader that is slow to
    /// apply an election thus keeps only the lease of its last heartbeat before that election.
    fn on_acknowledged(&mut self, sent_at: Instant, is_fenced: bool, decided: MetadataOffset) {
        // A fenced broker must not lead, whatever its last image says. Set this before extending the lease, or a broker
        // whose session had expired would serve briefly.
        self.replicas.set_fenced(is_fenced);
        self.is_serving = !is_fenced;
        self.acknowledged_at = sent_at;
        let assigned = self.replicas.assigned_images().borrow().offset;
        self.on_assigned(assigned);
        // Keep an older pending extension: its offset is reached sooner.
        self.pending_lease.get_or_insert((decided, sent_at + self.settings.session_timeout));
        self.on_assigned(assigned);
    }

    fn on_assigned(&mut self, offset: MetadataOffset) {
        if let Some((_, end)) = self.pending_lease.take_if(|(decided, _)| *decided <= offset) {
            self.replicas.extend_lease(end);
            if end <= self.acknowledged_at && !self.is_serving {
                self.applied_late_at = Some(Instant::now());
            }
        }
    }

    /// Whether the lease has expired although heartbeats succeed, for example because a disk hangs while a log is
    /// created.
    ///
    /// This becomes true only with the first acknowledged heartbeat after the lease ends. A process that was paused, or
    /// has just found the new controller, may be about to catch up.
    fn is_stuck(&self) -> bool {
        let is_overloaded = self.applied_late_at.is_some_and(|at| at.elapsed() < OVERLOAD_PERIOD);
        let grace = if is_overloaded { OVERLOAD_GRACE } else { Duration::ZERO };
        self.pending_lease.is_some_and(|(_, end)| end + grace <= self.acknowledged_at)
    }

    /// The replicas need no notification: they read the end of the lease themselves.
    fn on_session_expired(&mut self) {
        tracing::warn!(
            "no heartbeat was acknowledged within the session timeout; leaders serve only while their followers confirm them"
        );
        self.is_serving = false;
        if *self.state.borrow() == BrokerState::Running {
            self.set_state(BrokerState::Fenced);
        }
    }

    fn set_state(&self, state: BrokerState) {
        let changed = self.state.send_if_modified(|current| std::mem::replace(current, state) != state);
        if changed {
            tracing::info!(?state, "broker state changed");
        }
    }
}

fn working_log_dirs(replicas: &ReplicaManager) -> Vec<DirectoryId> {
    let log_dirs = replicas.log_dirs();
    log_dirs.iter().filter(|log_dir| log_dir.online).map(|log_dir| log_dir.directory_id).collect()
}

fn endpoint(listener: &Listener) -> Endpoint {
    Endpoint {
        host: listener.advertised.host.clone(),
        port: listener.advertised.port,
        security_protocol: listener.security_protocol.name().to_owned(),
    }
}
