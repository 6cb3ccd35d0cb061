//! Probes the other nodes while this broker has no session, to learn whether they are down or only unreachable.
//!
//! A broker without a session serves no client either way. The probes decide which error its clients get.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::watch;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::client::{Probe, probe};
use vltava_replication::{IsolatedBroker, Liveness, LivenessProbe};
use vltava_types::BrokerId;

use super::hosted_partitions::HostedPartitions;
use super::local_broker::LocalBroker;
use crate::partition::PartitionContext;

/// The pause between rounds of probes. Together with two [`PROBE_TIMEOUT`]s it is well below the age at which a probe's
/// result expires.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);

/// How long a machine may take to accept or refuse a connection. After that its state is unknown.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// How long after the end of the session the first probes have answered or timed out.
const FIRST_PROBES: Duration = PROBE_TIMEOUT.saturating_add(Duration::from_millis(100));

/// How many nodes are probed concurrently.
const MAX_PROBES: usize = 16;

/// The longest sleep during a session. The initial lease ends far in the future, and the first heartbeat shortens it.
const MAX_SLEEP: Duration = Duration::from_secs(1);

pub(super) struct IsolationDetector {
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

    /// Probes whenever the session has expired, until the detector is dropped.
    pub async fn run(detector: Weak<Self>) {
        loop {
            let pause = match detector.upgrade() {
                None => return,
                Some(detector) => match detector.context.lease_remaining() {
                    Duration::ZERO => {
                        detector.probe_cluster().await;
                        PROBE_INTERVAL
                    }
                    remaining => remaining.min(MAX_SLEEP),
                },
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// How long ago the session expired, if another node has been unreachable since.
    pub fn isolated_for(&self) -> Option<Duration> {
        let lease_end_ms = self.context.lease_end_ms.load(Ordering::Acquire);
        let is_unreachable = |result: &LivenessProbe| result.sign == Liveness::Unknown && lease_end_ms <= result.at_ms;
        let view = self.context.isolated()?;
        self.session_expired_for().filter(|_| view.sightings.values().any(is_unreachable))
    }

    pub async fn wait_for_first_probes(&self) {
        if let Some(remaining) = self.session_expired_for().and_then(|elapsed| FIRST_PROBES.checked_sub(elapsed)) {
            tokio::time::sleep(remaining).await;
        }
    }

    fn session_expired_for(&self) -> Option<Duration> {
        let lease_end_ms = self.context.lease_end_ms.load(Ordering::Acquire);
        u64::try_from(self.context.now_ms().saturating_sub(lease_end_ms)).ok().map(Duration::from_millis)
    }

    /// Probes the voters first. The other in-sync replicas matter only if the voters cannot form a quorum.
    async fn probe_cluster(&self) {
        let voters = self.broker.controller.voters();
        let mut view = IsolatedBroker {
            broker_id: self.broker.id(),
            voter_sets: voters.sets,
            sightings: self.probe_nodes(voters.endpoints).await,
        };
        if view.precludes_other_quorum(self.context.now_ms()) {
            let unprobed = self.unprobed_in_sync_replicas(&view);
            view.sightings.extend(self.probe_nodes(unprobed).await);
        }
        *self.context.cut_off.lock() = Some(Arc::new(view));
        for partition in self.partitions.all() {
            partition.on_liveness_probed();
        }
    }

    /// The brokers in the ISR of any partition that this broker leads, except those that `view` covers.
    fn unprobed_in_sync_replicas(&self, view: &IsolatedBroker) -> BTreeMap<BrokerId, Endpoint> {
        let in_sync: BTreeSet<BrokerId> =
            self.partitions.all().iter().flat_map(|partition| partition.maximal_isr()).collect();
        let image = self.applied.borrow().clone();
        let unprobed = in_sync.into_iter().filter(|id| !view.sightings.contains_key(id));
        unprobed.filter_map(|id| Some((id, image.broker(id)?.peer.clone()))).collect()
    }

    async fn probe_nodes(&self, nodes: BTreeMap<BrokerId, Endpoint>) -> BTreeMap<BrokerId, LivenessProbe> {
        let others = nodes.into_iter().filter(|(id, _)| *id != self.broker.id());
        let pending = others.map(|(id, endpoint)| async move {
            let at_ms = self.context.now_ms();
            let outcome = match tokio::time::timeout(PROBE_TIMEOUT, probe(&endpoint)).await {
                Ok(Probe::Listening) => Liveness::Reachable,
                Ok(Probe::Refused) => Liveness::Refused,
                Ok(Probe::Unknown) | Err(_) => Liveness::Unknown,
            };
            (id, LivenessProbe { sign: outcome, at_ms })
        });
        stream::iter(pending).buffer_unordered(MAX_PROBES).collect().await
    }
}
