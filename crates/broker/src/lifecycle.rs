//! This broker's standing with the controller: registration, heartbeats, fencing, controlled shutdown.
//!
//! A broker registers once its logs are open, and is fenced until the controller knows that it has applied its own
//! registration. From then on heartbeats keep its session: each one that is answered lets it last a session's length
//! from when the heartbeat was sent, since the controller's clock for it started no earlier. When the session runs out,
//! the controller may have given the partitions to others, so that the broker stops serving by itself (trap 15). When the
//! controller does not know it any more, it registers again.

pub(crate) mod fenced_lately;
mod full_disks;
#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::controller::{
    ControllerError, ControllerRequest, ControllerResponse, Heartbeat, HeartbeatReply, LogEnd, RegisterBroker,
};
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_types::{BrokerEpoch, DirectoryId, ErrorCode, IncarnationId, MetadataOffset, TopicPartition};

use crate::config::{BrokerConfig, LifecycleSettings, Listener};
use crate::controller::Controller;
use crate::replica_manager::ReplicaManager;

/// The pause before a refused registration is repeated: an earlier run of this broker may still count as alive.
const REGISTRATION_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long one attempt to register may take.
const REGISTRATION_DEADLINE: Duration = Duration::from_secs(5);

/// Heartbeats come faster while something is waited for: to be unfenced, or to be allowed to go.
const IMPATIENT_INTERVAL: Duration = Duration::from_millis(50);

/// Where a broker stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// Not registered yet.
    Starting,
    /// Registered; clients are not sent here.
    Fenced,
    Running,
    /// Leadership is moving away.
    ShuttingDown,
    /// The controller expects nothing more of this broker.
    Stopped,
}

/// Keeps this broker's standing until it is dropped.
pub struct Lifecycle {
    settings: LifecycleSettings,
    wants_shutdown: watch::Sender<bool>,
    state: watch::Receiver<BrokerState>,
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
    ) -> Self {
        let registration = RegisterBroker {
            broker_id: config.node_id,
            cluster_id: String::new(),
            incarnation_id,
            listeners: config.listeners.iter().map(|listener| (listener.name.clone(), endpoint(listener))).collect(),
            peer: endpoint(&config.peer),
            rack: config.rack.clone(),
            log_dirs: working_log_dirs(replicas),
            is_broker: true,
            previous_broker_epoch: replicas.previous_broker_epoch(),
        };
        let mut lifecycle =
            Self::start_with(config.lifecycle.clone(), Arc::clone(controller), Arc::clone(replicas), registration);
        let reports = full_disks::report(config.node_id, Arc::clone(controller), Arc::clone(replicas));
        lifecycle.tasks.push(task::spawn(task::vital("full disk reports", reports)));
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
            heard_at: Instant::now(),
            unproven: None,
        };
        Self { settings, wants_shutdown, state, tasks: vec![task::spawn(task::vital("lifecycle", session.run()))] }
    }

    /// Where this broker stands, and every change of it.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<BrokerState> {
        self.state.clone()
    }

    /// Moves leadership away and waits until the controller lets this broker go (trap 30), as long as the settings
    /// allow. Returns whether it did.
    pub async fn shut_down(&self) -> bool {
        if !self.settings.controlled_shutdown {
            return false;
        }
        let mut state = self.state.clone();
        if *state.borrow() == BrokerState::Starting {
            return false;
        }
        self.wants_shutdown.send_replace(true);
        let stopped = state.wait_for(|state| *state == BrokerState::Stopped);
        let is_released = matches!(timeout(self.settings.controlled_shutdown_timeout, stopped).await, Ok(Ok(_)));
        if !is_released {
            tracing::warn!("leadership has not moved away in time; the broker leaves without waiting any longer");
        }
        is_released
    }
}

impl Drop for Lifecycle {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// What the lifecycle has to know of and tell to the broker's replicas.
trait Replicas: Send + Sync + 'static {
    fn on_registered(&self, broker_epoch: BrokerEpoch);
    fn set_fenced(&self, fenced: bool);
    fn extend_lease(&self, end: Instant);
    /// Images, each after it is in force who leads and who follows.
    fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>>;
    /// Up to where all that the metadata says is in force, with the logs that it takes.
    fn applied(&self) -> MetadataOffset;
    fn offline_log_dirs(&self) -> Vec<DirectoryId>;
    /// Rung when a replica stops working or works again, or an election waits for how far its log reaches.
    fn offline_changed(&self) -> Arc<Notify>;
    /// Partitions of the applied image that have no working log here.
    fn offline_partitions(&self) -> Vec<TopicPartition>;
    /// The controller knows of these, by a heartbeat that it has answered.
    fn on_offline_known(&self, partitions: &[TopicPartition], decided: MetadataOffset);
    /// How far logs reach that an election waits for.
    fn log_ends(&self) -> Vec<LogEnd>;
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

    fn log_ends(&self) -> Vec<LogEnd> {
        ReplicaManager::log_ends(self)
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
    /// The last answer said that clients may be served, and the session has not run out since.
    is_serving: bool,
    /// How many heartbeats were sent.
    heartbeats: i64,
    /// When the last answered heartbeat was sent. The controller's clock for this session started no earlier.
    heard_at: Instant,
    /// How long clients may be served once so much of the metadata is in force.
    unproven: Option<(MetadataOffset, Instant)>,
}

/// Why heartbeats ended.
enum Ended {
    /// The controller does not know this registration.
    Unknown,
    /// Controlled shutdown is complete.
    Released,
}

impl<R: Replicas> Session<R> {
    async fn run(mut self) {
        loop {
            let broker_epoch = self.register().await;
            self.replicas.on_registered(broker_epoch);
            // Within this process nothing is lost, so a later registration continues this one.
            self.registration.previous_broker_epoch = broker_epoch;
            self.set_state(BrokerState::Fenced);
            match self.keep(broker_epoch).await {
                Ended::Unknown => tracing::warn!(%broker_epoch, "the controller does not know this broker any more"),
                Ended::Released => {
                    self.set_state(BrokerState::Stopped);
                    return;
                }
            }
        }
    }

    async fn register(&mut self) -> BrokerEpoch {
        let mut last_refusal = None;
        loop {
            let cluster_id = self.controller.images().borrow().cluster_id.clone();
            let request = RegisterBroker { cluster_id, ..self.registration.clone() };
            let sent_at = Instant::now();
            let request = ControllerRequest::RegisterBroker(request);
            match self.controller.call(request, sent_at + REGISTRATION_DEADLINE).await {
                Ok(ControllerResponse::RegisterBroker(Ok(broker_epoch))) => {
                    tracing::info!(%broker_epoch, "registered with the controller");
                    // A registration begins fenced.
                    self.heard(sent_at, true, MetadataOffset::default());
                    return broker_epoch;
                }
                Ok(ControllerResponse::RegisterBroker(Err(refusal))) => {
                    if last_refusal.as_ref() != Some(&refusal) {
                        let ControllerError { code, message } = &refusal;
                        tracing::warn!(%code, message, "the controller refuses the registration for now");
                    }
                    last_refusal = Some(refusal);
                }
                Ok(other) => tracing::error!(?other, "the controller answered another question"),
                Err(unavailable) => tracing::info!(%unavailable, "not registered yet"),
            }
            sleep(REGISTRATION_RETRY_INTERVAL).await;
        }
    }

    /// Sends heartbeats as long as this registration stands.
    async fn keep(&mut self, broker_epoch: BrokerEpoch) -> Ended {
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
                        return Ended::Released;
                    }
                    if !wants_shutdown {
                        self.set_state(if reply.is_fenced { BrokerState::Fenced } else { BrokerState::Running });
                    }
                }
                Some(Err(ControllerError {
                    code: ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered,
                    ..
                })) => {
                    return if wants_shutdown { Ended::Released } else { Ended::Unknown };
                }
                Some(Err(ControllerError { code, message })) => {
                    tracing::warn!(%code, message, "a heartbeat was refused");
                }
                None => {}
            }
            let is_impatient = *self.state.borrow() != BrokerState::Running;
            let pause = if is_impatient { IMPATIENT_INTERVAL } else { self.settings.heartbeat_interval };
            let mut pause = pin!(sleep_until(sent_at + pause));
            // Leadership has to move. Others may fail with it: they are told together.
            let mut has_offline = pin!(async {
                offline_changed.notified().await;
                sleep(IMPATIENT_INTERVAL).await;
            });
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = assigned.changed(), if self.unproven.is_some() => {
                        let offset = assigned.borrow_and_update().offset;
                        self.on_assigned(offset);
                        continue;
                    }
                    // An error means that this broker is being dropped.
                    _ = self.shutdown_wanted.changed() => {}
                    () = &mut has_offline => {}
                    // A new controller knows nothing of this broker yet, and may have given it little time.
                    Ok(()) = leader.changed() => {}
                    () = &mut pause => {}
                }
                break;
            }
        }
    }

    fn heartbeat(&mut self, broker_epoch: BrokerEpoch, want_shutdown: bool) -> Heartbeat {
        let broker_id = self.registration.broker_id;
        let want_fence = self.is_stuck();
        if want_fence && self.is_serving {
            tracing::warn!("what the controller has decided does not come into force here: others are to lead");
        }
        self.heartbeats += 1;
        Heartbeat {
            broker_id,
            broker_epoch,
            applied: self.replicas.applied(),
            want_fence,
            want_shutdown,
            offline_log_dirs: self.replicas.offline_log_dirs(),
            offline_partitions: self.replicas.offline_partitions(),
            log_ends: self.replicas.log_ends(),
            sequence: self.heartbeats,
        }
    }

    /// Sends a heartbeat and waits for its answer, not without noticing that the session has run out. `None` if there
    /// was no answer. A late one is worth waiting for as long as it extends the session: where the quorum's disks are slow, all
    /// may be late.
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
            let runs_out_at = self.heard_at + self.settings.session_timeout;
            tokio::select! {
                biased;
                response = &mut call => break response,
                Ok(()) = assigned.changed(), if self.unproven.is_some() => {
                    let offset = assigned.borrow_and_update().offset;
                    self.on_assigned(offset);
                }
                () = sleep_until(runs_out_at), if self.is_serving => self.lose_session(),
            }
        };
        match response {
            Ok(ControllerResponse::Heartbeat(reply)) => {
                if let Ok(reply) = &reply {
                    self.heard(sent_at, reply.is_fenced, reply.decided);
                    self.replicas.on_offline_known(&offline, reply.decided);
                }
                Some(reply)
            }
            Ok(other) => {
                tracing::error!(?other, "the controller answered another question");
                None
            }
            Err(_unavailable) => {
                if self.is_serving && self.heard_at.elapsed() >= self.settings.session_timeout {
                    self.lose_session();
                }
                None
            }
        }
    }

    /// The controller answered what was sent at `sent_at`: the session lasts from there, here and, as soon as what was
    /// `decided` until then is in force here, for whoever serves. Who hears late of an election is a leader no longer than from the
    /// last heartbeat before it (trap 15).
    fn heard(&mut self, sent_at: Instant, is_fenced: bool, decided: MetadataOffset) {
        // Whom the controller has fenced leads nothing any more, whatever the last image said (trap 15). Said first, so
        // that a session which had run out does not serve for a moment.
        self.replicas.set_fenced(is_fenced);
        self.is_serving = !is_fenced;
        self.heard_at = sent_at;
        let assigned = self.replicas.assigned_images().borrow().offset;
        self.on_assigned(assigned);
        // One that waits already is nearer to being proven.
        self.unproven.get_or_insert((decided, sent_at + self.settings.session_timeout));
        self.on_assigned(assigned);
    }

    fn on_assigned(&mut self, offset: MetadataOffset) {
        if let Some((_, end)) = self.unproven.take_if(|(decided, _)| *decided <= offset) {
            self.replicas.extend_lease(end);
        }
    }

    /// Whether this broker serves nobody though the controller hears it: a disk hangs, say, while a new log is created there.
    /// After the lease has run out it has the time of one more answered heartbeat: a process that was stopped, or has just found
    /// the next controller, may be about to catch up.
    fn is_stuck(&self) -> bool {
        self.unproven.is_some_and(|(_, end)| end <= self.heard_at)
    }

    /// Those who serve know by the end of the lease.
    fn lose_session(&mut self) {
        tracing::warn!("no heartbeat was answered for the length of the session: clients are not served");
        self.is_serving = false;
        if *self.state.borrow() == BrokerState::Running {
            self.set_state(BrokerState::Fenced);
        }
    }

    fn set_state(&self, state: BrokerState) {
        let changed = self.state.send_if_modified(|current| std::mem::replace(current, state) != state);
        if changed {
            tracing::info!(?state, "the broker's standing changed");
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
