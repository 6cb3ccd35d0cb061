//! Forms one cluster from brokers that share a `zookeeper.connect` and name no quorum (ADR 22).
//!
//! ZooKeeper holds only a list of brokers ([`roster`]). An empty broker reads it to find the cluster ([`search`]), and
//! the members keep it current ([`publisher`]). A member needs no ZooKeeper to start or to serve ([`stored`]).
//!
//! Invariant: no other module uses ZooKeeper.

mod copies;
mod ensemble;
mod growth;
mod publisher;
mod roster;
mod search;
mod session;
mod stored;

use crate::settings::setting;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Context as _;
use tokio::sync::watch;
use tracing::{info, warn};
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_host::task;
use vltava_quorum::Handle;
use vltava_types::BrokerId;

use copies::HostLock;
use ensemble::Ensemble;
use publisher::{ClusterView, Publisher};
use session::Session;
use stored::Stored;

const CONNECT: &str = "zookeeper.connect";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// What remains to be done once the node has started.
pub struct Discovery {
    node_id: BrokerId,
    directories: BTreeSet<PathBuf>,
    view: watch::Sender<ClusterView>,
    /// The brokers that had a ZooKeeper session at the last contact.
    running: watch::Receiver<BTreeSet<BrokerId>>,
}

impl Discovery {
    /// Fills in the node id and the quorum. An empty broker may wait here. `None` if the node does not use discovery.
    pub async fn start(config: &mut BrokerConfig) -> anyhow::Result<Option<Self>> {
        let Some(connect) = setting(config, CONNECT) else { return Ok(None) };
        let ensemble = Ensemble::parse(connect);
        let mut host_lock = HostLock::new(connect, config);
        let is_first_on_host = host_lock.acquire().await;
        if !uses_discovery(config) {
            return Ok(None);
        }
        let Some(mut stored) = task::block_in_place(|| Stored::read(config)) else { return Ok(None) };
        let known_id = configured_id(config).or(stored.node_id);
        if let Some(cluster_id) = stored.cluster_id.as_ref().filter(|_| stored.peers.is_empty() && !stored.has_metadata)
        {
            stored.peers = search::listed_members(&ensemble, cluster_id).await;
            stored.peers.retain(|peer| *peer != config.peer.advertised);
        }
        let mut session = None;
        if !stored.peers.is_empty() {
            *config = with_peers(config, stored)?;
        } else if stored.is_empty {
            session = search::run(config, known_id, &ensemble, &mut host_lock).await?;
        } else if !is_first_on_host && Session::open(&ensemble).await.is_err() {
            return Err(host_lock.refusal(config).await);
        }
        let node_id = config.node_id;
        let address = config.peer.advertised.clone();
        let (view, views) = watch::channel(ClusterView::default());
        let (running_sender, running) = watch::channel(BTreeSet::new());
        task::spawn(Publisher { node_id, address, ensemble, host_lock, views, running: running_sender }.run(session));
        let directories = config.log_dirs.iter().chain([&config.metadata_log_dir]).cloned().collect();
        Ok(Some(Self { node_id, directories, view, running }))
    }

    /// Adds voters, and records the cluster's brokers on disk and in ZooKeeper, until the future is dropped.
    pub async fn maintain(self, quorum: Handle) {
        tokio::join!(growth::run(self.node_id, &quorum, &self.running), self.follow_brokers(&quorum));
    }

    async fn follow_brokers(&self, quorum: &Handle) {
        let mut images = quorum.images();
        loop {
            let view = ClusterView::of(&images.borrow_and_update());
            if self.view.borrow().ne(&view) {
                let paths = self.directories.clone();
                let node_id = self.node_id;
                let brokers = view.brokers.clone();
                self.view.send_replace(view);
                if let Err(error) = task::blocking(move || stored::write_peers(&paths, node_id, brokers)).await {
                    warn!(%error, "cannot store the addresses of the other brokers");
                }
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Gives a broker without a configured id the one that discovery assigned to its directories.
pub fn restore_node_id(config: &mut BrokerConfig) {
    if uses_discovery(config)
        && configured_id(config).is_none()
        && let Some(node_id) = Stored::read(config).and_then(|stored| stored.node_id)
    {
        set_node_id(config, node_id);
    }
}

/// The settings with the quorum that discovery has stored in the directories, for a command that does not start the node.
pub fn with_stored_quorum(config: BrokerConfig) -> anyhow::Result<BrokerConfig> {
    match Stored::read(&config) {
        Some(stored) if uses_discovery(&config) && !stored.peers.is_empty() => with_peers(&config, stored),
        _ => Ok(config),
    }
}

/// Whether ZooKeeper takes the place of a named quorum in these settings.
pub fn uses_discovery(config: &BrokerConfig) -> bool {
    setting(config, CONNECT).is_some() && named_quorum(config).is_none() && config.roles.broker
}

/// Whether brokers on other hosts may find this one through ZooKeeper.
pub fn may_span_hosts(properties: &BTreeMap<String, String>) -> bool {
    properties.get(CONNECT).is_some_and(|connect| !Ensemble::parse(connect).is_local())
}

/// The setting that names a quorum, as `name=value`.
fn named_quorum(config: &BrokerConfig) -> Option<String> {
    let names = ["controller.quorum.voters", BOOTSTRAP_SERVERS];
    names.into_iter().find_map(|name| Some(format!("{name}={}", setting(config, name)?)))
}

fn configured_id(config: &BrokerConfig) -> Option<BrokerId> {
    let is_set = |name| setting(config, name).is_some_and(|id| id != "-1");
    (is_set("node.id") || is_set("broker.id")).then_some(config.node_id)
}

/// Renames a node that is still configured as its own only voter.
fn set_node_id(config: &mut BrokerConfig, node_id: BrokerId) {
    if config.node_id != node_id {
        info!("broker.id is not set; this broker is node {node_id}");
        config.node_id = node_id;
        config.quorum.voters = BTreeMap::from([(node_id, config.peer.advertised.clone())]);
        config.properties.extend(["node.id", "broker.id"].map(|name| (name.to_owned(), node_id.to_string())));
    }
}

fn with_peers(config: &BrokerConfig, stored: Stored) -> anyhow::Result<BrokerConfig> {
    // A sole voter starts only if it is among its bootstrap servers.
    with_bootstrap_servers(config, stored.peers.into_iter().chain([config.peer.advertised.clone()]).collect())
}

/// Fails if the settings suit only a lone broker, such as a TLS listener that cannot tell nodes from clients.
fn with_bootstrap_servers(config: &BrokerConfig, servers: Vec<HostPort>) -> anyhow::Result<BrokerConfig> {
    let mut properties = config.properties.clone();
    properties.insert(BOOTSTRAP_SERVERS.to_owned(), format_addresses(&servers));
    BrokerConfig::from_properties(&properties, &config.peer.advertised.host)
        .context("other brokers have the same zookeeper.connect, but these settings allow no cluster")?;
    let mut config = config.clone();
    config.quorum.voters.clear();
    config.quorum.bootstrap_servers = servers;
    Ok(config)
}

fn format_addresses<'a>(addresses: impl IntoIterator<Item = &'a HostPort>) -> String {
    addresses.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
