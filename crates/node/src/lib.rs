//! Starts and stops the components of one node, for the server and for the simulator.
//!
//! They start in this order, and stop in the reverse order:
//! 1. The directories are checked and locked, so that a second process on the same data fails before it changes
//!    anything.
//! 2. The quorum member and the listeners start. Other nodes need only these to form or find the cluster.
//! 3. Once the cluster id is known, the replica manager opens the logs.
//! 4. Once the controller has unfenced the broker, the listeners start to serve clients.

#[doc(hidden)]
pub mod build;
mod directories;
pub mod events;
#[cfg(feature = "import")]
mod exchange;
mod feature_levels;
mod histograms;
mod history;
mod idle;
#[cfg(feature = "import")]
pub mod import;
mod initial_users;
mod kafka_originals;
mod late_broker;
mod late_replicas;
mod logged_errors;
pub mod metrics;
mod open_directories;
mod preflight;
mod quorum_contact;
mod quorum_controller;
mod reporter;
#[cfg(feature = "import")]
pub mod returning;
mod setup;
mod spare_controller;
mod stopped;
mod stuck_replicas;
mod view;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::watch;
use tracing::{info, warn};
use vltava_broker::Broker;
use vltava_broker::config::{BrokerConfig, HostPort, NodeListener, SecurityProtocol};
use vltava_broker::controller::Controller;
use vltava_broker::controller_listener::ControllerClients;
use vltava_broker::lifecycle::{BrokerState, Lifecycle};
use vltava_broker::replica_manager::ReplicaManager;
use vltava_broker::security::Security;
use vltava_broker::server::Server;
use vltava_host::task::{JoinHandle, critical};
use vltava_host::{net, random, task};
use vltava_metadata::Endpoint;
use vltava_metadata::controller::{self, ControllerConfig};
use vltava_peer::gate::Gate;
use vltava_peer::server::{Acceptor, Routes};
use vltava_peer::{Plane, callback, disks, positions, promises, replica, reports, server, shares, transactions};
use vltava_quorum::{Handle, QuorumConfig};
use vltava_storage::{LoadProgress, LogDir};
use vltava_types::{BrokerId, IncarnationId};

use directories::Directories;
use history::History;
use kafka_originals::KafkaOriginals;
use late_broker::LateBroker;
use late_replicas::LateReplicas;
pub use logged_errors::ErrorRecorder;
use metrics::KafkaNames;
use quorum_contact::QuorumContact;
use quorum_controller::QuorumController;
use reporter::Reporter;
pub use stopped::{RecoveryPlan, StoppedNode};
use view::BrokerView;
pub use view::{Audience, Health, NodeView, Unready};

/// A broker gives up its controlled shutdown once the quorum has been silent for this long. The whole stop then still
/// ends well within the ten seconds of `docker stop`.
const MAX_QUORUM_SILENCE: Duration = Duration::from_secs(3);

/// Without a quorum, how long a broker that stops waits for its followers, and then for the requests in flight.
const WAIT_WITHOUT_QUORUM: Duration = Duration::from_millis(500);

/// A running node.
pub struct Node {
    node_id: BrokerId,
    quorum: Handle,
    quorum_contact: QuorumContact,
    listeners: Listeners,
    broker: Option<RunningBroker>,
    /// Holds the lock on the metadata directory, unless that is also a log directory.
    _metadata_directory: Option<Arc<LogDir>>,
    feature_levels: JoinHandle<()>,
    initial_users: JoinHandle<()>,
    /// Tasks that only observe the node.
    monitors: Vec<JoinHandle<()>>,
    history: Arc<History>,
    kafka_names: Option<Arc<KafkaNames>>,
    kafka_originals: KafkaOriginals,
    /// See [`Reporter::observe`].
    _reported_view: Option<Arc<NodeView>>,
}

/// The node's listeners for clients and for other nodes.
struct Listeners {
    clients: Arc<Server>,
    controller_clients: Arc<ControllerClients>,
    security: Arc<Security>,
    /// The listeners that only other nodes use, spare connections to the voters, and the reloading of certificates.
    tasks: Vec<JoinHandle<()>>,
}

/// The components of a node with the broker role, in addition to its quorum member.
struct RunningBroker {
    broker: Arc<Broker>,
    replicas: Arc<ReplicaManager>,
    lifecycle: Lifecycle,
    /// The task that opens the listeners to clients; see [`open_when_running`].
    opening: JoinHandle<()>,
    /// Ends before a shutdown closes the logs, which makes their replicas offline.
    warnings: JoinHandle<()>,
}

impl Node {
    /// Starts the node. A broker serves clients only later, when the controller has unfenced it.
    pub async fn start(config: BrokerConfig) -> anyhow::Result<Self> {
        Self::start_observed(config, LoadProgress::default()).await
    }

    /// Like [`Node::start`], and reports the loading of the logs in `progress`.
    pub async fn start_observed(config: BrokerConfig, progress: LoadProgress) -> anyhow::Result<Self> {
        Self::launch_boxed(config, progress).await
    }

    /// Boxed and not inlined, so that the node is compiled here instead of in every crate that starts one.
    #[inline(never)]
    fn launch_boxed(config: BrokerConfig, progress: LoadProgress) -> BoxFuture<'static, anyhow::Result<Self>> {
        Box::pin(Self::launch(config, progress))
    }

    async fn launch(config: BrokerConfig, progress: LoadProgress) -> anyhow::Result<Self> {
        let (security, layout, config) =
            task::blocking(move || (Security::load(&config), preflight::check(&config), config)).await;
        let security = Arc::new(security?);
        let users = initial_users::read(&config)?;
        vltava_broker::remote::store::open(&config).map_err(anyhow::Error::msg)?;
        security.install();
        security.warnings().iter().for_each(|warning| warn!("{warning}"));
        let preflight::Layout { metadata_log_dir, has_partitions, imported } = layout?;
        let config = Arc::new(BrokerConfig { metadata_log_dir, ..config });
        let incarnation_id = IncarnationId::from_random(random::bytes());
        let directories = Directories::open(Arc::clone(&config), progress).await?;
        events::load(config.metadata_log_dir.clone()).await;
        let history = History::load(config.metadata_log_dir.clone()).await;
        let paths = Vec::from_iter(config.log_dirs.iter().chain([&config.metadata_log_dir]).cloned());
        let mut decisions = controller::Controller::new(controller_config(&config, incarnation_id));
        if paths.iter().any(|path| preflight::ignores_case(path)) {
            decisions = decisions.with_case_insensitive_names();
        }
        let member = quorum_config(&config, incarnation_id);
        let quorum = if has_partitions {
            Handle::rejoin(member, decisions).await
        } else {
            Handle::start(member, decisions).await
        };
        let quorum = quorum.context("cannot start the metadata quorum member")?;
        let replicas = Arc::new(LateReplicas::default());
        let routes = replica::add_routes(Routes::of_node(config.node_id), Arc::clone(&replicas));
        let routes = positions::add_routes(routes, Arc::clone(&replicas));
        let routes = promises::add_routes(routes, replicas.clone());
        let routes = disks::add_routes(routes, replicas.clone());
        let late_broker = Arc::new(LateBroker::default());
        let routes = transactions::add_routes(routes, Arc::clone(&late_broker));
        let routes = shares::add_routes(routes, Arc::clone(&late_broker).shares_handler());
        let routes = vltava_peer::backup::add_routes(routes, Arc::clone(&late_broker).backup_handler());
        let routes = vltava_peer::readers::add_routes(routes, Arc::clone(&late_broker).readers_handler());
        let reporter = Reporter::new(incarnation_id, Arc::clone(&history));
        let routes = reports::add_routes(routes, reporter.clone());
        let data_plane = Arc::new(server::serve(Plane::Data, routes));
        let acceptor = Acceptor::new(quorum.control_plane(), Some(data_plane))
            .with_registry(Arc::clone(&late_broker).registry_handler());
        security.follow_metadata(quorum.images());
        let listeners = Listeners::bind(&config, security, acceptor).await?;
        let directories = tokio::select! {
            biased;
            reason = quorum.failed() => anyhow::bail!("the metadata quorum member failed: {reason}"),
            claimed = claim_directories(&config, &quorum, directories) => claimed?,
        };
        events::persist();
        let all = directories.all().iter().map(Arc::downgrade).collect();
        let feature_levels = task::spawn(feature_levels::follow(Arc::clone(&config), quorum.images(), all));
        let users_stored = (!users.is_empty()).then(|| initial_users::stored(quorum.images()));
        let initial_users = task::spawn(initial_users::store(users, quorum.clone()));
        let Directories { logs, metadata } = directories;
        let (quorum_contact, checks) = QuorumContact::new(quorum.clone(), config.quorum.election_timeout);
        let mut node = Self {
            node_id: config.node_id,
            quorum,
            quorum_contact,
            monitors: vec![task::spawn(checks)],
            history: Arc::clone(&history),
            kafka_names: KafkaNames::start(config.values()).map(Arc::new),
            kafka_originals: KafkaOriginals::default(),
            listeners,
            broker: None,
            feature_levels,
            initial_users,
            _metadata_directory: metadata,
            _reported_view: None,
        };
        if !imported.is_empty() {
            node.monitors.push(task::spawn(node.kafka_originals.clone().measure(imported)));
        }
        let controller: Arc<dyn Controller> =
            Arc::new(QuorumController::new(node.quorum.clone(), node.quorum_contact.clone()));
        node.listeners.controller_clients.open(Arc::clone(&controller));
        if config.roles.broker {
            let manager = ReplicaManager::open(Arc::clone(&config), Arc::clone(&controller), logs)
                .await
                .context("cannot open the logs")?;
            replicas.set(Arc::clone(&manager));
            let warnings = stuck_replicas::log_warnings(node.quorum.images(), node.node_id, Arc::downgrade(&manager));
            let warnings = task::spawn(warnings);
            let record_access = node.listeners.security.record_access();
            let lifecycle = Lifecycle::start(&config, &controller, &manager, incarnation_id, record_access);
            let broker = Broker::new(config, controller, Arc::clone(&manager));
            late_broker.set(&broker);
            broker.reporter.get_or_init(|| reporter.clone());
            let clients = Arc::clone(&node.listeners.clients);
            let opening = open_when_running(lifecycle.state(), clients, Arc::clone(&broker));
            let opening = task::spawn(critical("opening", OptionFuture::from(users_stored).then(|_| opening)));
            node.broker = Some(RunningBroker { broker, replicas: manager, lifecycle, opening, warnings });
        } else {
            node.monitors.push(task::spawn(spare_controller::offer(node.quorum.clone(), node.node_id)));
        }
        node.monitors.push(task::spawn(reporter.open_directories.clone().watch(paths.clone())));
        let view = reporter.observe(node.view());
        node.monitors.push(task::spawn(Arc::clone(&history).sample_periodically(Arc::downgrade(&view), paths)));
        node.monitors.push(task::spawn(history.save_periodically()));
        node._reported_view = Some(view);
        Ok(node)
    }

    /// Waits for a fatal failure of the quorum member or the replica manager.
    pub async fn failed(&mut self) -> anyhow::Error {
        let logs_failed = async {
            match &self.broker {
                None => std::future::pending().await,
                Some(broker) => broker.replicas.failed().await,
            }
        };
        tokio::select! {
            biased;
            reason = self.quorum.failed() => anyhow::anyhow!("the metadata quorum member failed: {reason}"),
            reason = logs_failed => anyhow::anyhow!("{reason}"),
        }
    }

    /// The broker and its state, for services that run beside it. `None` on a controller.
    #[must_use]
    pub fn broker(&self) -> Option<(&Arc<Broker>, watch::Receiver<BrokerState>)> {
        self.broker.as_ref().map(|running| (&running.broker, running.lifecycle.state()))
    }

    /// Completes when the broker begins to serve clients, or when the node has stopped.
    pub fn opened(&self) -> impl Future<Output = ()> + use<> {
        self.listeners.clients.opened()
    }

    /// This node's member of the metadata quorum.
    #[must_use]
    pub const fn quorum(&self) -> &Handle {
        &self.quorum
    }

    /// The certificates and logins of the listeners.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.listeners.security
    }

    /// What probes and metrics see of the node.
    #[must_use]
    pub fn view(&self) -> NodeView {
        let broker = self
            .broker
            .as_ref()
            .map(|running| BrokerView { broker: Arc::clone(&running.broker), state: running.lifecycle.state() });
        NodeView {
            node_id: self.node_id,
            quorum: self.quorum.clone(),
            quorum_contact: self.quorum_contact.clone(),
            broker,
            security: Arc::clone(&self.listeners.security),
            kafka_names: self.kafka_names.clone(),
            kafka_originals: self.kafka_originals.clone(),
        }
    }

    /// Returns a function whose value grows while [`Node::stop`] closes the logs.
    pub fn shutdown_steps(&self) -> impl Fn() -> u64 + use<> {
        let replicas = self.broker.as_ref().map(|broker| Arc::downgrade(&broker.replicas)).unwrap_or_default();
        move || replicas.upgrade().map_or(0, |replicas| replicas.shutdown_steps())
    }

    /// Performs a controlled shutdown: transfers leadership, then closes the listeners, the logs and the quorum member.
    pub async fn stop(self) {
        // It is logged.
        let _ = self.try_stop().await;
    }

    /// [`Node::stop`], with an error if a log directory fails meanwhile or is too full to be closed.
    pub async fn try_stop(mut self) -> anyhow::Result<()> {
        let failed_disks = |broker: &Option<RunningBroker>| {
            let disks = broker.iter().flat_map(|broker| broker.replicas.disks());
            disks.filter(|disk| disk.has_failed.load(Ordering::Acquire)).count()
        };
        let failed_before = failed_disks(&self.broker);
        let mut is_approved = false;
        if let Some(broker) = &mut self.broker {
            let quorum_lost = async {
                tokio::time::sleep(WAIT_WITHOUT_QUORUM).await;
                self.quorum_contact.silent_for(MAX_QUORUM_SILENCE).await;
            };
            is_approved = tokio::select! {
                biased;
                is_approved = broker.lifecycle.shut_down() => is_approved,
                () = quorum_lost => {
                    info!("there is no quorum to move this broker's leaderships; shutting down without that");
                    false
                }
            };
            broker.opening.abort();
            broker.warnings.abort();
            // Whether the task was cancelled or had finished, it has now dropped its reference to the listeners.
            let _ = (&mut broker.opening).await;
        }
        // Transfer the quorum's leadership first, because other nodes may reach this one on the client port that closes
        // next.
        self.quorum.hand_over().await;
        let clients = Arc::into_inner(self.listeners.clients).expect("no task holds the listeners any more");
        if is_approved {
            clients.stop().await;
        } else {
            // The broker may still lead, and then nothing ends the requests that wait.
            clients.stop_within(WAIT_WITHOUT_QUORUM).await;
        }
        if let Some(broker) = &self.broker
            && !broker.replicas.shut_down().await
        {
            warn!("the logs were not closed cleanly; the next start will recover them");
        }
        self.monitors.iter().for_each(JoinHandle::abort);
        self.feature_levels.abort();
        self.initial_users.abort();
        self.quorum.shutdown().await;
        self.history.save_at_stop().await;
        self.listeners.tasks.iter().for_each(JoinHandle::abort);
        anyhow::ensure!(failed_disks(&self.broker) == failed_before, "a log directory failed during the shutdown");
        let was_full = self.broker.is_some_and(|broker| broker.replicas.was_full_at_shutdown());
        anyhow::ensure!(!was_full, "a log directory lacked the space or the file descriptors for a clean shutdown");
        Ok(())
    }
}

impl Listeners {
    async fn bind(config: &BrokerConfig, security: Arc<Security>, acceptor: Acceptor) -> anyhow::Result<Self> {
        let controller_clients = Arc::new(ControllerClients::new(config));
        let mut tasks = listen_for_nodes(config, &security, &acceptor, &controller_clients).await?;
        let clients = Server::bind_secured(config, Arc::clone(&security), Some(acceptor.clone())).await?;
        if !config.is_voter()
            && config.peer_shares_client_port()
            && config.peer.security_protocol != SecurityProtocol::Plaintext
        {
            let voters: BTreeSet<_> = config.quorum.voters.values().chain(&config.quorum.bootstrap_servers).collect();
            for voter in voters {
                let offering = callback::offer(voter_endpoint(config, voter), own_endpoint(config), acceptor.clone());
                tasks.push(task::spawn(critical("spare connection to a voter", offering)));
            }
        }
        if security.needs_watching() {
            tasks.push(task::spawn(critical("certificate reload", Arc::clone(&security).watch())));
        }
        Ok(Self { clients: Arc::new(clients), controller_clients, security, tasks })
    }
}

/// Serves the controller listeners.
async fn listen_for_nodes(
    config: &BrokerConfig,
    security: &Security,
    acceptor: &Acceptor,
    clients: &Arc<ControllerClients>,
) -> anyhow::Result<Vec<JoinHandle<()>>> {
    let mut tasks = Vec::new();
    for NodeListener { name, bind, .. } in config.node_listeners() {
        let Some(bind) = bind.filter(|_| config.listener(&name).is_none()) else { continue };
        let (gate, socket) = bind_for_nodes(security, acceptor, &name, &bind).await?;
        let clients = Arc::clone(clients);
        let listener = Arc::clone(security.listener(&name).expect("it has a gate"));
        let accepting = gate.accept_nodes_and(socket, |connection, from| async move {
            clients.serve(&listener, connection, from).await
        });
        tasks.push(task::spawn(critical("listener for other nodes", accepting)));
    }
    Ok(tasks)
}

async fn bind_for_nodes(
    security: &Security,
    acceptor: &Acceptor,
    name: &str,
    address: &HostPort,
) -> anyhow::Result<(Gate, net::TcpListener)> {
    let host = if address.host.is_empty() { "0.0.0.0" } else { &address.host };
    let socket = net::bind(host, address.port)
        .await
        .with_context(|| format!("cannot bind listener {name} to {}", address.bind_address()))?;
    Ok((security.gate(name, acceptor.clone()).expect("a bound node listener has a gate"), socket))
}

/// Opens the listeners to clients once the controller has seen the broker catch up. Until then the broker has the
/// metadata from before its restart, which may be stale.
async fn open_when_running(mut state: watch::Receiver<BrokerState>, clients: Arc<Server>, broker: Arc<Broker>) {
    if state.wait_for(|state| *state == BrokerState::Running).await.is_ok() {
        let node_id = broker.config.node_id;
        // The response to a heartbeat can overtake the record that unfences this broker.
        drop(broker.controller.images().wait_for(|image| image.is_live(node_id)).await);
        clients.open(broker);
        // Testcontainers and start scripts wait for one of these phrases, depending on the version of Kafka they expect.
        info!(
            "ready for clients: Kafka Server started, [KafkaServer id={node_id}] started (kafka.server.KafkaServer), \
             Transitioning from RECOVERY to RUNNING"
        );
    }
}

/// Waits until the cluster id is known, and writes it to new log directories.
async fn claim_directories(
    config: &Arc<BrokerConfig>,
    quorum: &Handle,
    directories: Directories,
) -> anyhow::Result<Directories> {
    let mut images = quorum.images();
    let cluster_id = images
        .wait_for(|image| !image.cluster_id.is_empty())
        .await
        .context("the metadata quorum member has stopped")?
        .cluster_id
        .clone();
    quorum.confirm_voters().await?;
    info!(cluster_id, "this node is part of a cluster");
    directories.claim(Arc::clone(config), cluster_id, quorum.directory_id()).await
}

fn quorum_config(config: &BrokerConfig, incarnation_id: IncarnationId) -> QuorumConfig {
    QuorumConfig {
        node_id: config.node_id,
        incarnation_id,
        peer: own_endpoint(config),
        voters: config.quorum.voters.iter().map(|(id, address)| (*id, voter_endpoint(config, address))).collect(),
        bootstrap_servers: config
            .quorum
            .bootstrap_servers
            .iter()
            .map(|address| voter_endpoint(config, address))
            .collect(),
        metadata_log_dir: config.metadata_log_dir.clone(),
        reserve_bytes: config.quorum.metadata_reserve_bytes,
        cluster_id: config.cluster_id.clone(),
        election_timeout: config.quorum.election_timeout,
        snapshot_every: config.quorum.snapshot_every,
    }
}

fn own_endpoint(config: &BrokerConfig) -> Endpoint {
    endpoint(&config.peer.advertised, config.peer.security_protocol)
}

fn voter_endpoint(config: &BrokerConfig, address: &HostPort) -> Endpoint {
    endpoint(address, config.node_listeners()[0].security_protocol)
}

fn endpoint(address: &HostPort, protocol: SecurityProtocol) -> Endpoint {
    Endpoint { host: address.host.clone(), port: address.port, security_protocol: protocol.name().to_owned() }
}

fn controller_config(config: &BrokerConfig, incarnation_id: IncarnationId) -> ControllerConfig {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let with_prefix =
        |prefix| config.properties.clone().into_iter().filter(|(name, _)| name.starts_with(prefix)).collect();
    ControllerConfig {
        local_node: config.roles.broker.then_some((config.node_id, incarnation_id)),
        session_timeout_ms: millis(config.lifecycle.session_timeout),
        default_partition_count: config.topics.default_partitions,
        default_replication_factor: config.topics.default_replication_factor,
        min_insync_replicas: config.lifecycle.min_insync_replicas,
        unclean_leader_election_enable: config.replication.unclean_leader_election,
        auto_leader_rebalance_enable: config.replication.auto_leader_rebalance,
        leader_imbalance_check_interval_ms: millis(config.replication.leader_imbalance_check_interval),
        leader_imbalance_per_broker_percentage: config.replication.leader_imbalance_per_broker_percentage,
        has_remote_storage: config.values().boolean("remote.log.storage.system.enable"),
        log_properties: with_prefix("log."),
        balancer_properties: with_prefix("vltava.balancer."),
        ..ControllerConfig::default()
    }
}
