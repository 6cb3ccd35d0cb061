//! Before a transaction's first append to a partition, its leader asks the coordinator (KIP-890). Under V1 the coordinator
//! checks that the producer has added the partition; under V2 it adds the partition.

use std::sync::Arc;

use tokio::time::{Duration, Instant};
use vltava_coordinator::partition_for;
use vltava_coordinator::transaction::Partitions;
use vltava_metadata::ClusterImage;
use vltava_peer::transactions::{Results, Verify};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerId, ProducerIdAndEpoch, Sequence, TopicPartition};

use super::peers;
use super::{check_enabled, downgrade_fenced};
use crate::Broker;
use crate::partition::Partition;
use crate::peer_calls::BACKOFF;
use crate::topic_creation::TRANSACTION_STATE_TOPIC;

/// How long an unavailable coordinator is retried before the client gets the error. A failover usually takes less.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a verification failed without the coordinator's verdict.
pub(crate) const fn is_coordinator_unavailable(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator
    )
}

/// [`verify_all`] for a group coordinator's batch, which has no sequence.
pub(crate) async fn verify(
    broker: &Broker,
    partition: &Arc<Partition>,
    transactional_id: &str,
    id: ProducerId,
    epoch: ProducerEpoch,
    is_v2: bool,
) -> Result<(), ErrorCode> {
    let batches = [(Arc::clone(partition), Sequence::NONE)];
    verify_all(broker, transactional_id, ProducerIdAndEpoch { id, epoch }, is_v2, &batches).await[0]
}

/// Prepares partitions for transactional batches with these base sequences, in at most one call to the coordinator.
/// A partition that the producer has not added is TRANSACTION_ABORTABLE.
pub(crate) async fn verify_all(
    broker: &Broker,
    transactional_id: &str,
    producer: ProducerIdAndEpoch,
    is_v2: bool,
    batches: &[(Arc<Partition>, Sequence)],
) -> Results {
    let image = broker.image();
    let mut results = Vec::with_capacity(batches.len());
    let mut pending = Vec::new();
    for (index, (partition, sequence)) in batches.iter().enumerate() {
        let begun = check_enabled(&image).and_then(|()| partition.begin_verification(producer, *sequence, is_v2));
        results.push(begun.map(|guard| pending.extend(guard.map(|guard| (index, partition, guard)))));
    }
    if pending.is_empty() {
        return results;
    }
    let request = Verify {
        cluster_id: image.cluster_id.clone(),
        transactional_id: transactional_id.to_owned(),
        producer,
        is_v2,
        partitions: pending.iter().map(|(_, partition, _)| partition.id()).collect(),
    };
    let verdicts = ask_coordinator(broker, &request).await;
    for ((index, partition, guard), verdict) in pending.into_iter().zip(verdicts) {
        partition.end_verification(guard, verdict.is_ok());
        results[index] = verdict.map_err(|error| downgrade_fenced(error, true));
    }
    results
}

async fn ask_coordinator(broker: &Broker, request: &Verify) -> Results {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = BACKOFF;
    loop {
        let results = match state_partition(&broker.image(), &request.transactional_id) {
            Some(partition) => peers::verify(broker, partition, request.clone()).await,
            None => None,
        };
        let results =
            results.unwrap_or_else(|| vec![Err(ErrorCode::CoordinatorNotAvailable); request.partitions.len()]);
        if deadline <= Instant::now() || !results.iter().any(|result| result.is_err_and(is_coordinator_unavailable)) {
            return results;
        }
        tokio::time::sleep(backoff.on_failure()).await;
    }
}

fn state_partition(image: &ClusterImage, transactional_id: &str) -> Option<TopicPartition> {
    let topic = image.topic_by_name(TRANSACTION_STATE_TOPIC)?;
    let partition = partition_for(transactional_id, topic.partitions.len().try_into().ok()?);
    Some(TopicPartition { topic_id: topic.topic_id, partition })
}

/// The coordinator's side.
pub(super) async fn answer(broker: &Broker, request: Verify) -> Results {
    try_answer(broker, &request).await.unwrap_or_else(|error| vec![Err(error); request.partitions.len()])
}

async fn try_answer(broker: &Broker, request: &Verify) -> Result<Results, ErrorCode> {
    let image = broker.image();
    let mut named = Vec::with_capacity(request.partitions.len());
    let mut partitions = Partitions::new();
    for id in &request.partitions {
        // One of the two brokers has an old image. The markers would skip a partition that is unknown here.
        let topic = image.partition(id.topic_id, id.partition).and(image.topic(id.topic_id));
        let name = &topic.ok_or(ErrorCode::CoordinatorLoadInProgress)?.name;
        partitions.entry(name.clone()).or_default().insert(id.partition);
        named.push((name, id.partition));
    }
    let id = &request.transactional_id;
    let producer = request.producer;
    let missing = if request.is_v2 {
        broker.transactions.add(id, producer, partitions, true).await.map(|()| Partitions::new())?
    } else {
        broker.transactions.missing(id, producer, partitions).await?
    };
    let verdicts = named.into_iter().map(|(name, index)| match missing.get(name) {
        Some(missing) if missing.contains(&index) => Err(ErrorCode::TransactionAbortable),
        _ => Ok(()),
    });
    Ok(verdicts.collect())
}
