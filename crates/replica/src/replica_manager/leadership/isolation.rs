//! Probes the other nodes while this broker's heartbeats are late, to learn whether they are down or only unreachable.
//!
//! The probes never confirm a leader. They decide whether clients are sent elsewhere, and which error they get.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::client::{NodeAddress, Probe, probe_process};
use vltava_peer::raft::RaftClient;
use vltava_replication::{IsolatedBroker, Liveness, LivenessProbe, MAX_PROBE_AGE_MS};
use vltava_types::BrokerId;

use crate::partition::PartitionContext;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

/// The pause between rounds of probes. Together with two [`PROBE_TIMEOUT`]s it is below the age at which a probe's
/// result expires.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);

/// How long a machine may take to accept or refuse a connection. After that its state is unknown.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// How long after the end of the session the first probes have answered or timed out.
const FIRST_PROBES: Duration = Duration::from_millis(400);

/// At most this long before the end of its session, a broker begins to probe and to ask for promises.
const LEAD_TIME: Duration = Duration::from_secs(1);

/// How many nodes are probed concurrently.
const MAX_PROBES: usize = 64;

/// The longest sleep during a session. The initial lease ends far in the future, and the first heartbeat shortens it.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// The time until this broker must prepare for the end of its session.
pub(crate) fn until_heartbeats_are_late(broker: &LocalBroker, context: &PartitionContext) -> Duration {
    if context.is_fenced.load(Ordering::Acquire) {
        return PROBE_INTERVAL;
    }
    let settings = &broker.config.lifecycle;
    let slack = settings.session_timeout.saturating_sub(settings.heartbeat_interval);
    context.lease_remaining().saturating_sub(LEAD_TIME.min(slack * 2 / 3))
}

/// The nodes that are being probed. Their connections last, so that each round does not cost them a handshake.
type Clients = BTreeMap<BrokerId, (Endpoint, RaftClient)>;

pub(crate) struct IsolationDetector {
    broker: Arc<LocalBroker>,
    context: Arc<PartitionContext>,
    partitions: Arc<HostedPartitions>,
    applied: watch::Receiver<Arc<ClusterImage>>,
}

impl IsolationDetector {
    pub fn new(
        broker: &Arc<LocalBroker>,
        context: &Arc<PartitionContext>,
        partitions: &Arc<HostedPartitions>,
        applied: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            context: Arc::clone(context),
            partitions: Arc::clone(partitions),
            applied: applied.clone(),
        })
    }

    /// Probes whenever the heartbeats are late, until the detector is dropped.
    pub async fn run(detector: Weak<Self>) {
        let mut clients = Clients::new();
        loop {
            let pause = match detector.upgrade() {
                None => return,
                Some(detector) => match until_heartbeats_are_late(&detector.broker, &detector.context) {
                    Duration::ZERO => {
                        detector.probe_cluster(&mut clients).await;
                        PROBE_INTERVAL
                    }
                    remaining => {
                        clients.clear();
                        remaining.min(MAX_SLEEP)
                    }
                },
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// How long ago the session expired, if another node is unreachable.
    pub fn isolated_for(&self) -> Option<Duration> {
        self.unreachable_for(|_| true)
    }

    /// How long ago the session expired, if an unreachable broker may know of later elections.
    pub fn split_for(&self) -> Option<Duration> {
        let silent = self.context.may_miss_elections().then(|| self.silent_brokers())?;
        self.unreachable_for(|id| silent.contains(id))
    }

    fn unreachable_for(&self, counts: impl Fn(&BrokerId) -> bool) -> Option<Duration> {
        let oldest_ms = self.context.now_ms() - MAX_PROBE_AGE_MS;
        let is_unreachable = |result: &LivenessProbe| result.sign == Liveness::Unknown && oldest_ms <= result.at_ms;
        let view = self.context.isolated()?;
        self.session_expired_for()
            .filter(|_| view.sightings.iter().any(|(id, result)| counts(id) && is_unreachable(result)))
    }

    pub async fn wait_for_first_probes(&self) {
        if self.context.serves_without_session() {
            return;
        }
        if let Some(remaining) = self.session_expired_for().and_then(|elapsed| FIRST_PROBES.checked_sub(elapsed)) {
            tokio::time::sleep(remaining).await;
        }
    }

    fn session_expired_for(&self) -> Option<Duration> {
        let lease_end_ms = self.context.lease_end_ms.load(Ordering::Acquire);
        u64::try_from(self.context.now_ms().saturating_sub(lease_end_ms)).ok().map(Duration::from_millis)
    }

    /// Probes the voters, and the brokers that give no promises.
    async fn probe_cluster(&self, clients: &mut Clients) {
        let voters = self.broker.controller.voters();
        let image = self.applied.borrow().clone();
        let mut nodes: BTreeMap<_, _> =
            image.live_brokers().map(|broker| (broker.broker_id, broker.peer.clone())).collect();
        let mut needed = self.silent_brokers();
        needed.extend(voters.endpoints.keys());
        nodes.extend(voters.endpoints);
        nodes.remove(&self.broker.id());
        clients.retain(|id, (endpoint, _)| nodes.get(id) == Some(endpoint));
        for (id, endpoint) in nodes {
            clients.entry(id).or_insert_with(|| (endpoint.clone(), RaftClient::new(&NodeAddress::new(id, &endpoint))));
        }
        // Any other broker is asked once for its address, without which its later death could not be proved.
        let mut probed = clients.clone();
        probed.retain(|id, (_, client)| needed.contains(id) || client.last_address().is_none());
        let mut sightings = self.probe_nodes(probed).await;
        sightings.retain(|id, _| needed.contains(id));
        let view = IsolatedBroker { broker_id: self.broker.id(), voter_sets: voters.sets, sightings };
        *self.context.cut_off.lock() = Some(Arc::new(view));
    }

    /// Wakes the waiting requests of a broker without a session, whose outcome changes as promises and probes expire.
    pub fn wake_unconfirmed_partitions(&self) {
        if self.context.lease_remaining().is_zero() {
            let partitions = self.partitions.all();
            partitions.iter().filter(|it| !it.is_serving()).for_each(|partition| partition.on_unconfirmed());
        }
    }

    /// The live brokers whose promise this one lacks.
    fn silent_brokers(&self) -> BTreeSet<BrokerId> {
        let image = self.applied.borrow().clone();
        let now_ms = self.context.now_ms();
        let held = self.context.held_promises.read();
        let silent = image.live_brokers().filter(|broker| !held.is_answering(broker.broker_id, now_ms));
        silent.map(|broker| broker.broker_id).collect()
    }

    async fn probe_nodes(&self, clients: Clients) -> BTreeMap<BrokerId, LivenessProbe> {
        let pending = clients.into_iter().map(|(id, (endpoint, client))| async move {
            let at_ms = self.context.now_ms();
            let last_address = client.last_address().or_else(|| self.broker.controller.last_address(id));
            (id, LivenessProbe { sign: liveness(&endpoint, last_address, &client).await, at_ms })
        });
        stream::iter(pending).buffer_unordered(MAX_PROBES).collect().await
    }
}

/// A process that accepts a connection counts as reachable even if it is too slow to answer, unless it is another node.
async fn liveness(endpoint: &Endpoint, last_address: Option<SocketAddr>, client: &RaftClient) -> Liveness {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    match timeout_at(deadline, probe_process(endpoint, last_address)).await {
        Ok(Probe::Listening) => {
            let _ = client.describe(deadline.saturating_duration_since(Instant::now())).await;
            if client.is_misdirected() { Liveness::Unknown } else { Liveness::Reachable }
        }
        Ok(Probe::Refused) => Liveness::Refused,
        Ok(Probe::Unknown) | Err(_) => Liveness::Unknown,
    }
}
