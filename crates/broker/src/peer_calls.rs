//! What the coordinators' calls to other brokers have in common: connections, failovers and retries.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::CallError;
use vltava_peer::client::NodeAddress;
use vltava_peer::failures::Transfer;
use vltava_types::{Backoff, BrokerId, LeaderEpoch, TopicPartition};

use crate::Broker;

/// Between the attempts of a call.
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));

/// Cached clients of the other brokers.
pub(crate) struct Peers<C>(Mutex<BTreeMap<BrokerId, (Endpoint, C)>>);

impl<C> Default for Peers<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: Clone> Peers<C> {
    /// `None` if the broker is not registered.
    pub fn client(&self, image: &ClusterImage, id: BrokerId, connect: impl FnOnce(&NodeAddress) -> C) -> Option<C> {
        let endpoint = &image.broker(id)?.peer;
        let mut clients = self.0.lock();
        if clients.get(&id).is_none_or(|(known, _)| known != endpoint) {
            clients.retain(|id, _| image.broker(*id).is_some());
            clients.insert(id, (endpoint.clone(), connect(&NodeAddress::new(id, endpoint))));
        }
        Some(clients[&id].1.clone())
    }
}

/// Abandons a call as soon as one of its partitions has a new leader epoch, so that a failover does not wait for the
/// timeout. The partitions have one leader, against which a failure is recorded.
pub(crate) async fn unless_replaced<T>(
    broker: &Broker,
    transfer: Transfer,
    partitions: &[(TopicPartition, LeaderEpoch)],
    call: impl Future<Output = Result<T, CallError>>,
) -> Option<T> {
    let mut images = broker.images.clone();
    let replaced = images.wait_for(|image| {
        partitions.iter().any(|(id, epoch)| {
            image.partition(id.topic_id, id.partition).is_none_or(|partition| partition.leader_epoch != *epoch)
        })
    });
    let record = |error: &CallError| {
        let leader = partitions.first().and_then(|(id, _)| broker.image().partition(id.topic_id, id.partition)?.leader);
        if let Some(leader) = leader.filter(|leader| *leader != broker.node_id) {
            broker.replicas.transfer_failures().record(transfer, leader, error);
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = call => outcome,
        _ = replaced => return None,
    };
    outcome.inspect_err(record).ok()
}

pub(crate) fn check_cluster(broker: &Broker, cluster_id: &str) -> Result<(), CallError> {
    let is_ours = broker.image().cluster_id == cluster_id;
    if is_ours { Ok(()) } else { Err(CallError::Refused("the call is meant for another cluster".to_owned())) }
}
