//! Writes transaction markers to the partitions that this broker leads.

use std::time::Duration;

use futures::future::join_all;
use vltava_peer::transactions::{Results, WriteMarkers};
use vltava_types::{EndTxnMarker, ErrorCode, LeaderEpoch, TopicPartition};

use crate::Broker;
use crate::partition::Acks;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

/// How long a marker may take to be replicated. After that the coordinator writes another.
pub(super) const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn answer(broker: &Broker, request: &WriteMarkers) -> Results {
    join_all(request.partitions.iter().map(|(id, epoch)| write_marker(broker, *id, *epoch, request.marker))).await
}

/// Appends a marker under `leader_epoch`, and waits until it is below the high watermark.
pub(crate) async fn write_marker(
    broker: &Broker,
    id: TopicPartition,
    leader_epoch: LeaderEpoch,
    marker: EndTxnMarker,
) -> Result<(), ErrorCode> {
    let partition = broker.replicas.partition(id).ok_or(ErrorCode::NotLeaderOrFollower)?;
    if broker.image().mirrors.topics.contains_key(&id.topic_id) {
        // The transaction could write nothing here, and its marker would take one of the source's offsets.
        return Ok(());
    }
    if &*partition.name().topic == CONSUMER_OFFSETS_TOPIC {
        // The group coordinator applies the marker to its pending offsets, in log order.
        let append = move |shard_epoch| {
            if shard_epoch != leader_epoch {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            partition.append_marker(&marker, leader_epoch).map(|appended| appended.last_offset)
        };
        return broker.groups.write_marker(id.partition, marker.producer.id, marker.is_commit, append).await;
    }
    let appended = partition.append_marker(&marker, leader_epoch)?;
    let replicated = tokio::time::timeout(REPLICATION_TIMEOUT, partition.wait_for_acks(Acks::All, &appended));
    replicated.await.unwrap_or(Err(ErrorCode::RequestTimedOut))
}
