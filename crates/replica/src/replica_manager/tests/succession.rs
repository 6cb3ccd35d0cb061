//! A leader that is to be replaced while its followers lack records that it has acknowledged with `acks=1`.

use std::sync::Arc;
use std::time::Duration;

use vltava_replication::Succession;
use vltava_types::{BrokerId, TopicPartition};

use super::cluster::{Cluster, append, batch, partition_of, until};
use crate::partition::{Acks, Partition};

/// Broker 1 leads, and the `stalled` followers lack its one record.
async fn with_acknowledged_record(stalled: &[i32]) -> (Cluster, TopicPartition, Arc<Partition>) {
    let cluster = Cluster::start(3, &["replica.lag.time.max.ms=600000"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[]));
    let leader = cluster.leader(id).await;
    cluster.until_isr(id, &[1, 2, 3]).await;
    for &follower in stalled {
        cluster.broker(follower).link.delay_images();
        // It takes no record of a leader in another epoch.
        let replica = cluster.replica(follower, id).await;
        until("the replica follows", || replica.leadership().leader.is_some()).await;
        replica.follow(None, replica.leadership().leader_epoch);
        cluster.broker(follower).manager.fetchers.stop();
    }
    let appended = append(&leader, Acks::Leader, &batch(&["alone"])).expect("broker 1 leads");
    leader.wait_for_acks(Acks::Leader, &appended).await.expect("broker 1 leads");
    (cluster, id, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preferred_election_waits_for_its_successor() {
    let (cluster, id, leader) = with_acknowledged_record(&[2]).await;
    cluster.reassign(id, &[2, 1, 3]);
    cluster.plan_preferred_election(id);
    let planned_at = cluster.quorum.image().offset;
    until("the leader knows", || cluster.broker(1).manager.assigned_images().borrow().offset >= planned_at).await;
    let appended = append(&leader, Acks::Leader, &batch(&["waits"])).expect("broker 1 leads");
    let waited = tokio::time::timeout(Duration::from_millis(200), leader.wait_for_acks(Acks::Leader, &appended)).await;
    assert!(waited.is_err() && cluster.image_of(id).leader == Some(BrokerId(1)));

    cluster.broker(2).link.reconnect();
    until("broker 2 is elected", || cluster.image_of(id).leader == Some(BrokerId(2))).await;
    assert!(cluster.leader(id).await.log_end_offset().value() >= 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_reports_the_follower_that_has_caught_up() {
    let (cluster, id, leader) = with_acknowledged_record(&[2]).await;
    until("broker 3 has the record", || leader.on_stopping() == Some(Succession::Only(BrokerId(3)))).await;
    let manager = &cluster.broker(1).manager;
    manager.wait_for_followers(Duration::from_millis(100)).await;
    assert_eq!(manager.report_logs().1.successors, [(id, BrokerId(3))]);
}
