//! A new leader that learns of several elections from one image.

use vltava_types::BrokerId;

use super::cluster::{Cluster, partition_of, until};

/// No lease ends, and no follower lags, during a test.
const LONG_TIMEOUTS: [&str; 2] = ["broker.session.timeout.ms=600000", "replica.lag.time.max.ms=600000"];

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_until_the_leader_between_follows_it() {
    let cluster = Cluster::start(3, &LONG_TIMEOUTS).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[]));
    cluster.until_isr(id, &[1, 2, 3]).await;
    cluster.replica(3, id).await;
    let elect = |replicas: [i32; 3]| {
        cluster.reassign(id, &replicas);
        cluster.elect_preferred(id);
        assert_eq!(cluster.image_of(id).leader, Some(BrokerId(replicas[0])));
    };
    cluster.broker(3).link.delay_images();
    elect([2, 1, 3]);
    let between = cluster.leader(id).await;
    cluster.broker(2).link.delay_images();
    elect([3, 1, 2]);
    cluster.broker(3).link.reconnect();
    let leader = cluster.leader(id).await;
    until("broker 1 follows", || !leader.may_former_leader_serve(|id| id == BrokerId(1))).await;
    assert!(between.is_serving() && between.leadership().leader == Some(BrokerId(2)));
    assert!(leader.may_former_leader_serve(|_| true));
    cluster.broker(2).link.reconnect();
    until("broker 2 follows", || !leader.may_former_leader_serve(|_| true)).await;
    assert_eq!(between.leadership().leader, Some(BrokerId(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_a_leader_that_was_a_replica_in_neither_image() {
    let cluster = Cluster::start(3, &LONG_TIMEOUTS).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    cluster.until_isr(id, &[1, 2]).await;
    cluster.replica(2, id).await;
    cluster.broker(2).link.delay_images();
    for leader in [3, 1] {
        cluster.reassign(id, &[leader, 2]);
        until("the reassignment is complete", || cluster.image_of(id).replicas == [leader, 2].map(BrokerId)).await;
        assert_eq!(cluster.image_of(id).leader, Some(BrokerId(leader)));
    }
    cluster.reassign(id, &[2, 1]);
    cluster.elect_preferred(id);
    cluster.broker(2).link.reconnect();
    let leader = cluster.leader(id).await;
    assert_eq!(leader.leadership().leader, Some(BrokerId(2)));
    until("broker 1 follows", || !leader.may_former_leader_serve(|id| id != BrokerId(3))).await;
    assert!(leader.may_former_leader_serve(|_| true));
}
