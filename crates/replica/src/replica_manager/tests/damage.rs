//! A damaged replica that becomes the leader.

use std::time::Duration;

use vltava_host::fs;
use vltava_types::{BrokerId, ErrorCode, Offset};

use super::cluster::{Cluster, partition_of, produce, until};
use super::disks::directory_of;
use super::from_offset;

/// Neither log has all records, so the result must come from both.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lost_its_first_segment_hands_over_to_a_follower_that_has_it() {
    let mut cluster = Cluster::start(2, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b"] {
        produce(&leader, &[value]).await.expect("both are in sync");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.kill_and_fence(2).await;
    produce(&leader, &["c"]).await.expect("one replica is enough");
    let directory = directory_of(&leader);
    drop(leader);
    assert!(cluster.shut_down(1).await);
    fs::remove_file(directory.join(format!("{:020}.log", 0))).expect("a segment for each record");

    cluster.start_broker(1).await;
    cluster.elect_unclean(id);
    let read = cluster.leader(id).await.consume(&from_offset(0));
    assert_eq!(read.map(drop), Err(ErrorCode::NotLeaderOrFollower), "no consumer may skip the missing records");
    cluster.start_broker(2).await;
    cluster.until_reset(1, id).await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b", "c"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_log_of_the_last_in_sync_replica_is_fetched_from_an_equal_replica() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    until("the log is marked as complete", || !follower.disk().log_dir.is_marked_reset(follower.name())).await;
    drop(follower);
    let directory = directory_of(&*cluster.leader(id).await);
    cluster.kill_and_fence(2).await;
    cluster.until_isr(id, &[1]).await;
    cluster.heartbeat(1, vec![id]);
    assert!(cluster.shut_down(1).await);
    fs::remove_dir_all(directory).expect("removed");

    cluster.start_broker(1).await;
    cluster.start_broker(2).await;
    until("both are in sync", || {
        cluster.report_offline(1);
        cluster.report_offline(2);
        cluster.image_of(id).isr.len() == 2
    })
    .await;
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    assert_eq!(produce(&cluster.leader(id).await, &["b"]).await, Ok(Offset(1)));
    cluster.until_equal(id, &["a", "b"]).await;
}
