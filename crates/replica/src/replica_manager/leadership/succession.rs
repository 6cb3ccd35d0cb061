//! Waits, before a controlled shutdown, until the followers have the records that were acknowledged with `acks=1`.

use std::collections::BTreeMap;

use tokio::time::{Duration, Instant, sleep};
use tracing::warn;
use vltava_replication::Succession;
use vltava_types::{BrokerId, TopicPartition};

use crate::replica_manager::hosted_partitions::HostedPartitions;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits for at most `limit`. Returns the best follower of each partition in which one still lags.
///
/// Every round visits all partitions, because this broker may be elected meanwhile.
pub(crate) async fn wait_for_followers(hosted: &HostedPartitions, limit: Duration) -> Vec<(TopicPartition, BrokerId)> {
    let deadline = Instant::now() + limit;
    // A partition that is locked keeps its last result.
    let mut known: BTreeMap<TopicPartition, Succession> = BTreeMap::new();
    let waiting = loop {
        let mut waiting = hosted.all();
        waiting.retain(|partition| {
            known.extend(partition.on_stopping().map(|succession| (partition.id(), succession)));
            known.get(&partition.id()) != Some(&Succession::Any)
        });
        if waiting.is_empty() || deadline <= Instant::now() {
            break waiting;
        }
        sleep(POLL_INTERVAL).await;
    };
    let successors = waiting.iter().filter_map(|partition| match *known.get(&partition.id())? {
        Succession::Any => None,
        Succession::Only(follower) => Some((partition.id(), follower)),
        Succession::Incomplete(follower) => {
            warn!(
                partition = %partition.name(),
                "no follower has caught up within {limit:?}; this broker will set aside the acks=1 records that they lack"
            );
            Some((partition.id(), follower))
        }
    });
    successors.collect()
}
