//! Carries the calls of share groups to the leader of a partition, which may be this broker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_peer::CallError;
use vltava_peer::shares::{Results, SharesClient, SharesHandler, async_trait};
use vltava_types::share::{LeaderQuery, LeaderReport, StateWrite};
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

use super::{dead_letters, progress};
use crate::Broker;
use crate::peer_calls::check_cluster;

/// Longer than a broker waits for replication by default.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// Answers the calls of the other brokers of this cluster.
pub fn handler(broker: Arc<Broker>, cluster_id: &str) -> Result<Arc<dyn SharesHandler>, CallError> {
    check_cluster(&broker, cluster_id)?;
    Ok(Arc::new(Local(broker)))
}

/// `None` if the partition has no leader.
pub(super) fn leader_of(broker: &Arc<Broker>, id: TopicPartition) -> Option<(Arc<dyn SharesHandler>, LeaderEpoch)> {
    let image = broker.image();
    let partition = image.partition(id.topic_id, id.partition)?;
    Some((peer(broker, partition.leader?)?, partition.leader_epoch))
}

pub(super) fn peer(broker: &Arc<Broker>, id: BrokerId) -> Option<Arc<dyn SharesHandler>> {
    if id == broker.node_id {
        return Some(Arc::new(Local(Arc::clone(broker))));
    }
    let image = broker.image();
    let client = broker
        .shares
        .peers
        .client(&image, id, |endpoint| Arc::new(SharesClient::new(endpoint, image.cluster_id.clone(), CALL_TIMEOUT)));
    Some(client?)
}

struct Local(Arc<Broker>);

#[async_trait]
impl SharesHandler for Local {
    async fn write_states(&self, group_id: String, writes: Vec<StateWrite>) -> Result<Results<Vec<u8>>, CallError> {
        let outcome = self.0.groups.write_share_states(&group_id, writes).await;
        outcome.map_err(|error| CallError::Unreachable(error.to_string()))
    }

    async fn query(&self, queries: Vec<LeaderQuery>) -> Result<Results<LeaderReport>, CallError> {
        progress::answer(&self.0, queries).await
    }

    async fn append_dead_letters(&self, partition: TopicPartition, batch: Bytes) -> Result<(), String> {
        dead_letters::append(&self.0, partition, &batch).await
    }
}
