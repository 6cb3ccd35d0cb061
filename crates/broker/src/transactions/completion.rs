//! Drives the prepared transactions of one shard to completion: a marker in every partition, then the final record.
//!
//! Markers are retried for as long as the shard lives. The next coordinator finds the unfinished transactions in the log.

use std::collections::BTreeMap;
use std::sync::Weak;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use vltava_coordinator::transaction::{
    Partitions, PreparedTransaction, TransactionCoordinator, TransactionEvent, TransactionResponse,
};
use vltava_metadata::ClusterImage;
use vltava_peer::transactions::WriteMarkers;
use vltava_types::{BrokerId, EndTxnMarker, ErrorCode, LeaderEpoch, TopicPartition, mutation};

use super::peers;
use crate::Broker;
use crate::peer_calls::BACKOFF;
use crate::shards::shard::ShardHandle;

type Shard = ShardHandle<TransactionCoordinator>;

/// Runs until the shard ends. A transactional id has at most one prepared transaction, which bounds the concurrency.
pub(super) async fn run(broker: Weak<Broker>, shard: Shard) {
    let prepared = stream::repeat(()).then(|()| take_prepared(&shard)).flat_map(stream::iter);
    tokio::select! {
        biased;
        () = shard.closed() => {}
        () = prepared.for_each_concurrent(None, |transaction| complete(&broker, &shard, transaction)) => {}
    }
}

async fn take_prepared(shard: &Shard) -> Vec<PreparedTransaction> {
    let mut backoff = BACKOFF;
    loop {
        match shard.clone().ask_even_if_replaced(|token| TransactionEvent::TakePrepared { token }).await {
            Ok(TransactionResponse::Prepared(prepared)) => return prepared,
            Ok(other) => super::mismatched(&other),
            // The shard is loading.
            Err(_) => tokio::time::sleep(backoff.on_failure()).await,
        }
    }
}

async fn complete(broker: &Weak<Broker>, shard: &Shard, mut transaction: PreparedTransaction) {
    let mut backoff = BACKOFF;
    loop {
        match try_complete(broker, shard, &mut transaction).await {
            Ok(()) => return,
            Err(ErrorCode::TransactionCoordinatorFenced) => {
                tracing::info!(transaction.transactional_id, "a newer coordinator completes the transaction");
                return;
            }
            Err(error) => tracing::debug!(transaction.transactional_id, %error, "cannot complete the transaction yet"),
        }
        tokio::time::sleep(backoff.on_failure()).await;
    }
}

async fn try_complete(
    broker: &Weak<Broker>,
    shard: &Shard,
    transaction: &mut PreparedTransaction,
) -> Result<(), ErrorCode> {
    let broker = broker.upgrade().ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let transactional_id = transaction.transactional_id.clone();
    let marker = transaction.marker;
    match write_markers(&broker, marker, &mut transaction.partitions).await {
        Err(_) if mutation::is_off("txn-marker-retry") => {}
        written => written?,
    }
    let new_id =
        if transaction.needs_producer_id { Some(broker.producer_ids.next(&broker.image()).await?) } else { None };
    let event = move |token| TransactionEvent::MarkersWritten { token, transactional_id, marker, new_id };
    shard.clone().ask(event).await.map(drop)
}

/// Calls each leader once, and removes from `remaining` the partitions that are done. Fails if any are left.
async fn write_markers(broker: &Broker, marker: EndTxnMarker, remaining: &mut Partitions) -> Result<(), ErrorCode> {
    let image = broker.image();
    let calls = route(&image, remaining).into_iter().map(|(leader, partitions)| {
        let request = WriteMarkers { cluster_id: image.cluster_id.clone(), marker, partitions };
        async move {
            let results = peers::write_markers(broker, leader, &request).await;
            request.partitions.into_iter().zip(results.unwrap_or_default())
        }
    });
    let mut last_error = ErrorCode::LeaderNotAvailable;
    for ((id, _), result) in join_all(calls).await.into_iter().flatten() {
        match result {
            // A partition that knows a later epoch or transaction of the producer has nothing left to end.
            Ok(()) | Err(ErrorCode::InvalidProducerEpoch) => {
                let indexes = image.topic(id.topic_id).and_then(|topic| remaining.get_mut(&*topic.name));
                indexes.expect("the partition was routed by this image").remove(&id.partition);
            }
            Err(ErrorCode::TransactionCoordinatorFenced) => return result,
            Err(error) => last_error = error,
        }
    }
    remaining.retain(|_, indexes| !indexes.is_empty());
    if remaining.is_empty() { Ok(()) } else { Err(last_error) }
}

/// Groups partitions by leader, and removes the deleted ones from `remaining`.
fn route(image: &ClusterImage, remaining: &mut Partitions) -> BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> {
    let mut routes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    remaining.retain(|topic, indexes| {
        let Some(topic_id) = image.topic_id(topic) else { return false };
        indexes.retain(|&partition| {
            let Some(state) = image.partition(topic_id, partition) else { return false };
            if let Some(leader) = state.leader {
                routes.entry(leader).or_default().push((TopicPartition { topic_id, partition }, state.leader_epoch));
            }
            true
        });
        true
    });
    routes
}
