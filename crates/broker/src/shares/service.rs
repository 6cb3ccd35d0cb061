//! Serves the calls of share groups on the broker that they are addressed to.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_peer::CallError;
use vltava_peer::positions::{Position, PositionsHandler as _, PositionsRequest};
use vltava_peer::shares::{Results, SharesHandler, async_trait};
use vltava_protocol::batch::Origin;
use vltava_types::share::{LeaderQuery, LeaderReport, StateWrite};
use vltava_types::{ErrorCode, TopicPartition};

use super::with_partition;
use crate::Broker;
use crate::partition::{Acks, AppendOptions};
use crate::peer_calls::check_cluster;

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers the calls of the other brokers of this cluster.
pub fn handler(broker: Arc<Broker>, cluster_id: &str) -> Result<Arc<dyn SharesHandler>, CallError> {
    check_cluster(&broker, cluster_id)?;
    Ok(Arc::new(Local(broker)))
}

pub(super) struct Local(pub Arc<Broker>);

#[async_trait]
impl SharesHandler for Local {
    async fn write_states(&self, group_id: String, writes: Vec<StateWrite>) -> Result<Results<Vec<u8>>, CallError> {
        let outcome = self.0.groups.write_share_states(&group_id, writes).await;
        outcome.map_err(|error| CallError::Unreachable(error.to_string()))
    }

    async fn query(&self, queries: Vec<LeaderQuery>) -> Result<Results<LeaderReport>, CallError> {
        answer(&self.0, queries).await
    }

    async fn append_dead_letters(&self, partition: TopicPartition, batch: Bytes) -> Result<(), String> {
        append(&self.0, partition, &batch).await
    }
}

/// Reports the log ends and locks from which a coordinator computes the lag.
async fn answer(broker: &Arc<Broker>, queries: Vec<LeaderQuery>) -> Result<Results<LeaderReport>, CallError> {
    let positions = queries.iter().map(|query| Position {
        partition: query.partition,
        offset: query.start_offset,
        with_timestamp: query.with_timestamp,
    });
    let cluster_id = broker.image().cluster_id.clone();
    let request = PositionsRequest { cluster_id, leader: broker.node_id, positions: positions.collect() };
    let reports = queries.iter().zip(broker.replicas.find(request).await?).map(|(query, found)| {
        let found = found?;
        let log = broker.replicas.partition(query.partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let log_start_offset = log.log_start_offset();
        let end_offset = found.high_watermark;
        Ok(LeaderReport { log_start_offset, end_offset, timestamp: found.timestamp, ..inspect(broker, query)? })
    });
    Ok(reports.collect())
}

/// Reports what only a loaded share partition knows.
fn inspect(broker: &Arc<Broker>, query: &LeaderQuery) -> Result<LeaderReport, ErrorCode> {
    let key = (query.group_id.as_str().into(), query.partition);
    let mut report = LeaderReport::default();
    match broker.shares.get(&key) {
        Some(hosted) if hosted.owner == query.owner => {
            hosted.read(|machine| (report.in_flight, report.delayed) = (machine.in_flight(), machine.delayed()));
            report.problem = hosted.problem.lock().clone();
        }
        Some(hosted) => _ = hosted.update_quietly(|machine, _| machine.raise_version()),
        None if query.has_pending_dead_letters => with_partition(broker, key, |_| ())?,
        None => {}
    }
    Ok(report)
}

/// On the leader of a dead-letter partition: appends a batch and waits until it is below the high watermark.
async fn append(broker: &Broker, id: TopicPartition, batch: &Bytes) -> Result<(), String> {
    broker.image().mirrors.check_writable(id.topic_id).map_err(|error| error.message)?;
    let partition = broker.replicas.partition(id).ok_or("its leader has not opened it yet")?;
    let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: None };
    let appended = partition.append_copies(batch, &options).await.map_err(|error| error.to_string())?;
    let replicated = tokio::time::timeout(REPLICATION_TIMEOUT, partition.wait_for_acks(Acks::All, &appended)).await;
    replicated.unwrap_or(Err(ErrorCode::RequestTimedOut)).map_err(|error| error.to_string())
}
