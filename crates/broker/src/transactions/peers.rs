//! Carries verifications and markers to the leader of a partition, which may be this broker.

use std::time::Duration;

use vltava_peer::CallError;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_peer::failures::Transfer;
use vltava_peer::transactions::{Results, TransactionsClient, TransactionsHandler, Verify, WriteMarkers};
use vltava_types::{BrokerId, TopicPartition};

use super::{markers, verification};
use crate::Broker;
use crate::peer_calls::{check_cluster, unless_replaced};

/// The time to connect, and longer than the other broker holds a request.
const VERIFY_TIMEOUT: Duration = FIRST_CALL_TIMEOUT.saturating_add(Duration::from_secs(3));
const MARKERS_TIMEOUT: Duration = markers::REPLICATION_TIMEOUT.saturating_add(FIRST_CALL_TIMEOUT);

/// Asks the leader of `state_partition`. `None` if there is no answer.
pub(super) async fn verify(broker: &Broker, state_partition: TopicPartition, request: Verify) -> Option<Results> {
    let image = broker.image();
    let partition = image.partition(state_partition.topic_id, state_partition.partition)?;
    if partition.leader == Some(broker.node_id) {
        return Some(verification::answer(broker, request).await);
    }
    let call = broker
        .transactions
        .peers
        .client(&image, partition.leader?, TransactionsClient::new)?
        .verify(request, VERIFY_TIMEOUT);
    unless_replaced(broker, Transfer::Transactions, &[(state_partition, partition.leader_epoch)], call).await
}

/// `None` if there is no answer; some markers may have been written.
pub(super) async fn write_markers(broker: &Broker, leader: BrokerId, request: &WriteMarkers) -> Option<Results> {
    if leader == broker.node_id {
        return Some(markers::answer(broker, request).await);
    }
    let client = broker.transactions.peers.client(&broker.image(), leader, TransactionsClient::new)?;
    unless_replaced(
        broker,
        Transfer::Transactions,
        &request.partitions,
        client.write_markers(request.clone(), MARKERS_TIMEOUT),
    )
    .await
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
