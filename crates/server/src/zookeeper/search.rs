//! An empty broker's search for its cluster. It ends when the broker may join one, form one, or run alone.

use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_broker::security::Security;
use vltava_host::task;
use vltava_metadata::Endpoint;
use vltava_peer::raft::{DescribeResponse, RaftClient};
use vltava_types::BrokerId;

use super::copies::HostLock;
use super::ensemble::Ensemble;
use super::publisher::REFRESH_INTERVAL;
use super::roster::{Entry, State};
use super::session::{Listing, MalformedRoster, Session};
use super::{format_addresses, set_node_id, setting, with_bootstrap_servers};

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Kafka's default for `zookeeper.connection.timeout.ms`.
const DEFAULT_CONNECTION_TIMEOUT: Duration = Duration::from_secs(18);
const MAX_CONNECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long ZooKeeper's name may take to resolve. A container has no name until it starts.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Lets the members of a running cluster list themselves in a ZooKeeper that has only just started.
const FORMATION_DELAY: Duration = REFRESH_INTERVAL.saturating_mul(3);

/// A conflict with another broker that lasts this long is not due to the session of a dead process.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the outcome to `config`. Returns the session that reserves the broker's id, unless the broker runs alone.
pub async fn run(
    config: &mut BrokerConfig,
    known_id: Option<BrokerId>,
    ensemble: &Ensemble,
    host_lock: &mut HostLock,
) -> anyhow::Result<Option<Session>> {
    task::block_in_place(|| Security::load(config))?.install();
    let connection_timeout = connection_timeout(config);
    let needs_others = asks_for_replicas(config);
    let started_at = Instant::now();
    let mut expects_zookeeper = false;
    let mut search = Search { config, known_id, ensemble, session: None, has_seen_others: false };
    // The current reason to wait, since when it applies, and when it was last logged.
    let mut waiting: Option<(Wait, Instant, Instant)> = None;
    let (node_id, members) = loop {
        let is_first_on_host = host_lock.acquire().await;
        let wait = match search.attempt(is_first_on_host).await {
            Ok(Step::Start(node_id, members)) => break (node_id, members),
            Ok(Step::Fail(error)) => return Err(error),
            Ok(Step::Wait(wait)) => wait,
            Err(error) if error.is::<MalformedRoster>() => return Err(error),
            Err(error) if needs_others => Wait::ZooKeeperForReplicas(error),
            Err(error) => Wait::ZooKeeper(error),
        };
        let now = Instant::now();
        let previous = waiting.filter(|(last, ..)| std::mem::discriminant(last) == std::mem::discriminant(&wait));
        let (since, reported_at) = previous.map_or((now, None), |(_, since, at)| (since, Some(at)));
        let has_timed_out = now - since >= connection_timeout;
        expects_zookeeper = expects_zookeeper || search.session.is_some() || resolves(ensemble).await;
        let is_removed = !expects_zookeeper && started_at.elapsed() >= NAME_TIMEOUT;
        match &wait {
            Wait::ZooKeeper(_) if search.has_seen_others => {}
            // The host lock keeps the other brokers of a local ZooKeeper from running alone too.
            Wait::ZooKeeper(error) if is_first_on_host && (has_timed_out || is_removed || ensemble.is_local()) => {
                warn!(
                    "{error:#}; this broker runs alone. For one cluster of several brokers, start ZooKeeper before \
                     the others, or give all of them the same controller.quorum.voters"
                );
                return Ok(None);
            }
            Wait::ZooKeeper(_) | Wait::BrokerOnHost if has_timed_out => return Err(host_lock.refusal(config).await),
            Wait::Duplicate(_) if now - since >= CONFLICT_TIMEOUT => bail!(wait),
            Wait::Predecessor { .. } if has_timed_out => bail!(wait),
            _ => {}
        }
        let reported_at = reported_at.filter(|at| now - *at < REPORT_INTERVAL).unwrap_or_else(|| {
            if reported_at.is_some() || matches!(wait, Wait::Predecessor { .. }) {
                warn!(name: "every-30-seconds", "looking for the cluster: {wait}");
            } else {
                info!("looking for the cluster: {wait}");
            }
            now
        });
        waiting = Some((wait, since, reported_at));
        sleep(ATTEMPT_INTERVAL).await;
    };
    let session = search.session.expect("a successful attempt keeps its session");
    if session.has_kafka_brokers(ensemble).await {
        warn!("Apache Kafka brokers use the same ZooKeeper; this broker does not join their cluster");
    }
    set_node_id(config, node_id);
    if members.is_empty() {
        info!("ZooKeeper lists no broker with data, so this broker forms the cluster");
    } else {
        info!("joining the brokers that ZooKeeper lists: {}", format_addresses(&members));
        *config = with_bootstrap_servers(config, members)?;
    }
    Ok(Some(session))
}

/// The brokers of this cluster, for one that has lost its metadata log. Empty if ZooKeeper cannot be used.
pub async fn listed_members(ensemble: &Ensemble, cluster_id: &str) -> Vec<HostPort> {
    let listing = async { Session::open(ensemble).await?.read().await }.await;
    let listing = listing.inspect_err(|error| warn!("cannot look for other brokers: {error:#}"));
    listing.map(|listing| listing.roster.members_of(cluster_id)).unwrap_or_default()
}

struct Search<'a> {
    config: &'a BrokerConfig,
    known_id: Option<BrokerId>,
    ensemble: &'a Ensemble,
    session: Option<Session>,
    /// Once true, the broker does not run alone, however long ZooKeeper is down.
    has_seen_others: bool,
}

enum Step {
    /// Join these members under this id, or form the cluster if there are none.
    Start(BrokerId, Vec<HostPort>),
    Wait(Wait),
    Fail(anyhow::Error),
}

#[derive(Debug, thiserror::Error)]
enum Wait {
    #[error("{0:#}")]
    ZooKeeper(anyhow::Error),
    #[error(
        "{0:#}. This broker does not run alone, because its settings name a replication factor above 1. Start \
         ZooKeeper, or set controller.quorum.voters"
    )]
    ZooKeeperForReplicas(anyhow::Error),
    #[error("other brokers may still be registering in ZooKeeper")]
    Registration,
    #[error("another broker on this host has not registered in ZooKeeper yet")]
    BrokerOnHost,
    #[error(
        "a running broker is registered in ZooKeeper as broker {0}; give each broker its own broker.id and \
         advertised listeners"
    )]
    Duplicate(BrokerId),
    #[error(
        "ZooKeeper lists brokers that may hold data at {members}, but none reports a controller. Start them, and \
         check that this broker can reach those addresses. If their data is gone for good, run {reset}"
    )]
    Members { members: String, reset: String },
    #[error(
        "ZooKeeper lists only broker {id} at {address}, which may hold data and is not running. Start it first. If this \
         broker replaces it, set broker.id={id} (KAFKA_BROKER_ID={id}), or run {reset}"
    )]
    Predecessor { id: BrokerId, address: HostPort, reset: String },
}

impl Search<'_> {
    /// An error means that ZooKeeper could not be used.
    async fn attempt(&mut self, may_form: bool) -> anyhow::Result<Step> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Session::open(self.ensemble).await?,
        };
        let listing = session.read().await?;
        let address = &self.config.peer.advertised;
        let node_id = self.known_id.unwrap_or_else(|| listing.roster.generate_id(address));
        self.has_seen_others |= listing.running.iter().any(|id| *id != node_id)
            || listing.roster.members().iter().any(|member| member != address);
        let same_address = listing.roster.id_at(address).filter(|id| *id != node_id && listing.running.contains(id));
        let step = if let Some(other) = same_address {
            Step::Wait(Wait::Duplicate(other))
        } else if session.reserve(node_id, &listing).await? {
            self.register(&session, &listing, node_id, may_form).await?
        } else {
            let answers = self.describe(&listing.roster.members()).await;
            let is_alive = answers.iter().any(|answer| i32::try_from(answer.node_id) == Ok(node_id.value()));
            if is_alive { Step::Fail(Wait::Duplicate(node_id).into()) } else { Step::Wait(Wait::Duplicate(node_id)) }
        };
        self.session = Some(session);
        Ok(step)
    }

    /// Lists this broker as a member if it can start, and as empty otherwise.
    async fn register(
        &self,
        session: &Session,
        listing: &Listing,
        node_id: BrokerId,
        may_form: bool,
    ) -> anyhow::Result<Step> {
        let address = self.config.peer.advertised.clone();
        let mut roster = listing.roster.clone();
        roster.reset(node_id, &address);
        let members = roster.members();
        let wait = if !members.is_empty() {
            if let Err(error) = self.check_settings(&members) {
                return Ok(Step::Fail(error));
            }
            let has_leader = self.describe(&members).await.iter().any(|answer| answer.leader_id.is_some());
            (!has_leader).then(|| self.wait_for_members(&members, listing, &session.path))
        } else if session.opened_at.elapsed() < FORMATION_DELAY {
            Some(Wait::Registration)
        } else {
            (!may_form).then_some(Wait::BrokerOnHost)
        };
        if let Some(wait) = wait {
            if roster != listing.roster {
                session.write(listing, &roster).await?;
            }
            return Ok(Step::Wait(wait));
        }
        // This is written even if it changes nothing, because only a write proves that the listing is current.
        roster.set(node_id, Entry { address, state: State::Member(None) });
        let is_written = session.write(listing, &roster).await?;
        Ok(if is_written { Step::Start(node_id, members) } else { Step::Wait(Wait::Registration) })
    }

    /// A broker without an id cannot tell whether a single stopped member is itself at an earlier address.
    fn wait_for_members(&self, members: &[HostPort], listing: &Listing, path: &str) -> Wait {
        let arguments = format!("{} deleteall {path}", format_addresses(&self.ensemble.servers));
        let reset = format!("ZooKeeper's `zkCli.sh -server {arguments}` or `zookeeper-shell {arguments}`");
        if let ([address], None) = (members, self.known_id)
            && let Some(id) = listing.roster.id_at(address).filter(|id| !listing.running.contains(id))
        {
            return Wait::Predecessor { id, address: address.clone(), reset };
        }
        Wait::Members { members: format_addresses(members), reset }
    }

    /// Fails if this broker could never connect to the members.
    fn check_settings(&self, members: &[HostPort]) -> anyhow::Result<()> {
        let config = with_bootstrap_servers(self.config, members.to_vec())?;
        task::block_in_place(|| Security::load(&config))?;
        Ok(())
    }

    async fn describe(&self, members: &[HostPort]) -> Vec<DescribeResponse> {
        let calls = members.iter().cloned().map(|HostPort { host, port }| async move {
            let security_protocol = self.config.peer.security_protocol.name().to_owned();
            RaftClient::new(&Endpoint { host, port, security_protocol }).describe(DESCRIBE_TIMEOUT).await.ok()
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}

/// Whether any server's name has an address.
async fn resolves(ensemble: &Ensemble) -> bool {
    let lookups = ensemble.servers.iter().cloned().map(|HostPort { host, port }| async move {
        matches!(timeout(NAME_TIMEOUT, tokio::net::lookup_host((host, port))).await, Ok(Ok(_)))
    });
    join_all(lookups).await.contains(&true)
}

/// Such settings were written for a cluster, so the broker waits for ZooKeeper without a time limit.
fn asks_for_replicas(config: &BrokerConfig) -> bool {
    let factors =
        ["default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor"];
    factors.into_iter().any(|name| number(config, name) > Some(1))
}

fn number(config: &BrokerConfig, name: &str) -> Option<u64> {
    setting(config, name)?.parse().ok()
}

/// How long to wait for ZooKeeper, or for another broker to register there.
fn connection_timeout(config: &BrokerConfig) -> Duration {
    match number(config, "zookeeper.connection.timeout.ms") {
        Some(millis) => Duration::from_millis(millis).min(MAX_CONNECTION_TIMEOUT),
        None if asks_for_replicas(config) => MAX_CONNECTION_TIMEOUT,
        None => DEFAULT_CONNECTION_TIMEOUT,
    }
}
