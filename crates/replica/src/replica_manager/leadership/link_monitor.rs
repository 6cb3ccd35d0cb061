//! Probes the followers that writes wait for, and works around those that are cut off from this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_peer::client::NodeAddress;
use vltava_replication::FOLLOWER_PROBE_TIMEOUT_MS;
use vltava_types::BrokerId;

use super::handover::Handovers;
use crate::partition::PartitionContext;
use crate::replica_manager::jobs::tasks::Tasks;
use crate::replica_manager::local_broker::LocalBroker;

/// Short lags are read from this many of the active partitions. They share their links with the others.
const SAMPLED_PARTITIONS: usize = 128;

pub(crate) struct LinkMonitor {
    broker: Arc<LocalBroker>,
    context: Arc<PartitionContext>,
    handovers: Arc<Handovers>,
    probes: Tasks,
}

impl LinkMonitor {
    pub const INTERVAL: Duration = Duration::from_millis(250);

    pub fn new(broker: &Arc<LocalBroker>, context: &Arc<PartitionContext>, handovers: &Arc<Handovers>) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            context: Arc::clone(context),
            handovers: Arc::clone(handovers),
            probes: Tasks::default(),
        })
    }

    pub async fn check(self: Arc<Self>) {
        let mut waiting = self.context.active_partitions();
        let mut suspects = BTreeSet::new();
        let sampled = waiting.iter().step_by(waiting.len().div_ceil(SAMPLED_PARTITIONS).max(1));
        let sampled = Vec::from_iter(sampled.flat_map(|partition| partition.awaited_followers()));
        self.context.follower_links.on_sampled_lags(&sampled);
        waiting.retain(|partition| {
            let awaited = partition.suspects();
            suspects.extend(awaited.iter().copied());
            !awaited.is_empty()
        });
        for follower in self.context.follower_links.on_tick(suspects, self.context.now_ms()) {
            self.probe(follower);
        }
        let lags = Vec::from_iter(waiting.iter().flat_map(|partition| partition.awaited_followers()));
        self.context.follower_links.on_sampled_lags(&lags);
        self.context.follower_links.on_lags(lags.into_iter(), self.context.now_ms());
        let requests: BTreeMap<_, _> =
            waiting.into_iter().filter_map(|partition| Some((partition.id(), partition.work_around_cut()?))).collect();
        if !requests.is_empty() && self.handovers.are_enabled() {
            self.handovers.request(&requests, "this broker is cut off from its followers").await;
        }
    }

    /// Any call would do. This one is on the control plane, which answers however busy the data threads are.
    fn probe(&self, follower: BrokerId) {
        let Some(registration) = self.broker.committed_image().broker(follower).cloned() else { return };
        let context = Arc::clone(&self.context);
        self.probes.spawn(async move {
            let timeout = Duration::from_millis(FOLLOWER_PROBE_TIMEOUT_MS.unsigned_abs());
            let answer = vltava_peer::clock::read(&NodeAddress::new(follower, &registration.peer), timeout).await;
            context.follower_links.on_probed(follower, answer.is_ok(), context.now_ms());
        });
    }
}
