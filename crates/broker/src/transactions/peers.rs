//! Carries verifications and markers to the leader of a partition, which may be this broker.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::CallError;
use vltava_peer::transactions::{Results, TransactionsClient, TransactionsHandler, Verify, WriteMarkers};
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

use super::{markers, verification};
use crate::Broker;

/// Longer than a coordinator holds a request.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
const MARKERS_TIMEOUT: Duration = markers::REPLICATION_TIMEOUT.saturating_add(Duration::from_secs(1));

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(50);

/// Cached connections to the other brokers.
#[derive(Default)]
pub(super) struct Peers {
    clients: Mutex<BTreeMap<BrokerId, (Endpoint, TransactionsClient)>>,
}

impl Peers {
    fn client(&self, image: &ClusterImage, id: BrokerId) -> Option<TransactionsClient> {
        let endpoint = &image.broker(id)?.peer;
        let mut clients = self.clients.lock();
        if clients.get(&id).is_none_or(|(known, _)| known != endpoint) {
            clients.retain(|id, _| image.broker(*id).is_some());
            clients.insert(id, (endpoint.clone(), TransactionsClient::new(endpoint)));
        }
        Some(clients[&id].1.clone())
    }
}

/// Asks the leader of `state_partition`. `None` if there is no answer.
pub(super) async fn verify(broker: &Broker, state_partition: TopicPartition, request: Verify) -> Option<Results> {
    let image = broker.image();
    let partition = image.partition(state_partition.topic_id, state_partition.partition)?;
    if partition.leader == Some(broker.node_id) {
        return Some(verification::answer(broker, request).await);
    }
    let call = broker.transactions.peers.client(&image, partition.leader?)?.verify(request, VERIFY_TIMEOUT);
    unless_replaced(broker, &[(state_partition, partition.leader_epoch)], call).await
}

/// `None` if there is no answer; some markers may have been written.
pub(super) async fn write_markers(broker: &Broker, leader: BrokerId, request: &WriteMarkers) -> Option<Results> {
    if leader == broker.node_id {
        return Some(markers::answer(broker, request).await);
    }
    let client = broker.transactions.peers.client(&broker.image(), leader)?;
    unless_replaced(broker, &request.partitions, client.write_markers(request.clone(), MARKERS_TIMEOUT)).await
}

/// Abandons a call as soon as one of its partitions has a new leader epoch, so that a failover does not wait for the
/// timeout.
async fn unless_replaced(
    broker: &Broker,
    partitions: &[(TopicPartition, LeaderEpoch)],
    call: impl Future<Output = Result<Results, CallError>>,
) -> Option<Results> {
    let mut images = broker.images.clone();
    let replaced = images.wait_for(|image| {
        partitions.iter().any(|(id, epoch)| {
            image.partition(id.topic_id, id.partition).is_none_or(|partition| partition.leader_epoch != *epoch)
        })
    });
    tokio::select! {
        biased;
        results = call => results.inspect_err(|error| tracing::debug!(%error, "a transaction call failed")).ok(),
        _ = replaced => None,
    }
}

/// The growing pause between failed attempts.
#[derive(Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub async fn wait(&mut self) {
        self.0 = (self.0 * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        tokio::time::sleep(self.0).await;
    }
}

impl TransactionsHandler for Broker {
    async fn verify(&self, request: Verify) -> Result<Results, CallError> {
        check_cluster(self, &request.cluster_id)?;
        Ok(verification::answer(self, request).await)
    }

    async fn write_markers(&self, request: WriteMarkers) -> Result<Results, CallError> {
        check_cluster(self, &request.cluster_id)?;
        Ok(markers::answer(self, &request).await)
    }
}

fn check_cluster(broker: &Broker, cluster_id: &str) -> Result<(), CallError> {
    let is_ours = broker.image().cluster_id == cluster_id;
    if is_ours { Ok(()) } else { Err(CallError::Refused("the call is meant for another cluster".to_owned())) }
}
