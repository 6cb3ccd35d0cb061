//! A corrupt last copy between the start of its broker and its election.

use std::sync::Arc;

use vltava_storage::StorageError;
use vltava_types::BrokerId;

use super::cluster::{Cluster, partition_of, produce, until};
use crate::partition::Partition;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_recovers_while_a_heartbeat_is_assembled_is_elected() {
    let (cluster, replica) = leaderless_last_copy().await;
    // The offline partitions were read before the recovery, and the log ends after it.
    cluster.heartbeat(1, vec![replica.id()]);
    assert_eq!(cluster.image_of(replica.id()).leader, None);
    // A heartbeat omits the log end of a partition that is locked.
    until("the replica is elected", || {
        cluster.report_offline(1);
        cluster.image_of(replica.id()).leader == Some(BrokerId(1))
    })
    .await;
}

/// A heartbeat that reported the replica as offline, even briefly, would prevent its election.
#[tokio::test(flavor = "multi_thread")]
async fn a_last_copy_stays_online_while_it_waits_for_its_election() {
    let (cluster, replica) = leaderless_last_copy().await;
    cluster.broker(1).repairer().recheck_last_copy(&cluster.quorum.image(), &replica);
    assert!(replica.is_online());
}

/// The only replica of a partition is corrupt and back online. The controller knows only that it was offline.
async fn leaderless_last_copy() -> (Cluster, Arc<Partition>) {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let replica = cluster.leader(id).await;
    produce(&replica, &["a"]).await.expect("the replica is the leader");
    cluster.heartbeat(1, vec![id]);
    let manager = &cluster.broker(1).manager;
    let offset = cluster.quorum.image().offset;
    until("the broker knows that the partition has no leader", || manager.applied_images().borrow().offset >= offset)
        .await;
    replica.on_corrupt(&StorageError::Corrupt { path: "t-0".into(), position: 0, reason: "on purpose".to_owned() });
    until("the replica is online as the last copy", || replica.is_last_copy()).await;
    (cluster, replica)
}
