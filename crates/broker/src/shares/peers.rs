//! Carries the calls of share groups to the leader of a partition, which may be this broker.

use std::sync::Arc;
use std::time::Duration;

use vltava_peer::shares::{SharesClient, SharesHandler};
use vltava_types::{BrokerId, LeaderEpoch, TopicPartition};

use super::service::Local;
use crate::Broker;

/// Longer than a broker waits for replication by default.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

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
        .client(&image, id, |node| Arc::new(SharesClient::new(node, image.cluster_id.clone(), CALL_TIMEOUT)));
    Some(client?)
}
