//! Leaders without a session with the controller.

use vltava_types::{BrokerId, ErrorCode, Offset};

use super::cluster::{Cluster, partition_of, produce, until};
use super::from_offset;
use crate::partition::Isolation;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_serves_without_a_session_while_its_isr_follows_it() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[]));
    let pair = partition_of(cluster.create_topic("pair", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let pair = cluster.leader(pair).await;
    (1..=3).for_each(|broker| cluster.end_session(broker));
    until("the followers have promised", || leader.is_serving()).await;
    assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));

    cluster.kill(3).await;
    until("only the promise of broker 3 has expired", || !leader.is_serving() && pair.is_serving()).await;
    assert_eq!(produce(&pair, &["a"]).await, Ok(Offset(0)));
    assert_eq!(leader.consume(&from_offset(0)).map(|read| read.next_offset()), Ok(Some(Offset(1))));
    assert_eq!(leader.consume(&from_offset(2)).map(drop), Err(ErrorCode::NotLeaderOrFollower), "not out of range");
    assert_eq!(leader.latest_offset(Isolation::ReadUncommitted, None), Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_commits_nothing_while_its_predecessor_serves() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[]));
    let former = cluster.leader(id).await;
    cluster.end_session(1);
    until("the followers have promised", || former.is_serving()).await;
    // The former leader asks no more, so it does not learn of the election.
    cluster.broker(1).manager.tasks.abort_all();
    cluster.quorum.fence(BrokerId(1));
    let leader = cluster.leader(id).await;
    assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
    assert!(!former.is_serving());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_learns_from_the_others_that_it_is_fenced() {
    let cluster = Cluster::start(3, &[]).await;
    let alone = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    cluster.end_session(1);
    until("the other brokers answer", || alone.is_serving()).await;
    assert_eq!(produce(&alone, &["a"]).await, Ok(Offset(0)));
    cluster.quorum.fence(BrokerId(1));
    until("reads end", || alone.consume(&from_offset(0)).map(drop) == Err(ErrorCode::NotLeaderOrFollower)).await;
    assert!(!alone.is_serving() && cluster.broker(1).manager.may_be_replaced());
}
