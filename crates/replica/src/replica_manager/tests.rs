//! Tests of replication over real logs and real replica streams. Many check a rule of docs/internals/replication-rules.md.

mod catching_up;
mod cluster;
mod compaction;
mod damage;
mod disks;
mod flushing;
mod former_leaders;
mod last_copy;
mod promises;
mod shutdown;
mod stalls;
mod succession;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use vltava_peer::replica::Acknowledge;
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId, Sequence,
    TimestampMs,
};

use vltava_replication::{FetchPosition, FollowerSubscription};

use crate::coordinator_log::CoordinatorLog;
use crate::dirty_set::DirtySet;
use crate::partition::{
    Acks, AppendError, Isolation, Partition, ReadMode, ReadRequest, ReadResult, ReadSource, Watcher,
};
use cluster::{Cluster, append, batch, checkpointed_log_starts, partition_of, produce, read_all, until};

const MIN_ISR_2: (&str, &str) = ("min.insync.replicas", "2");

#[tokio::test(flavor = "multi_thread")]
async fn all_replicas_learn_that_the_last_record_is_committed() {
    for durability in ["flush", "page-cache"] {
        let cluster = Cluster::start(3, &[]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[("vltava.durability", durability)]));
        let leader = cluster.leader(id).await;
        assert_eq!(produce(&leader, &["a", "b"]).await, Ok(Offset(0)));
        assert_eq!(produce(&leader, &["c"]).await, Ok(Offset(2)));
        cluster.until_equal(id, &["a", "b", "c"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_replica_commits_by_itself() {
    for durability in ["flush", "page-cache"] {
        let cluster = Cluster::start(1, &[]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", durability)]));
        let leader = cluster.leader(id).await;
        assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
        cluster.until_equal(id, &["a"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_accepts_writes_while_a_reassignment_adds_a_replica_that_is_down() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    cluster.kill_and_fence(2).await;
    cluster.reassign(id, &[1, 2]);
    let applied = cluster.broker(1).manager.applied_images();
    until("broker 1 has applied the reassignment", || {
        applied.borrow().partition(id.topic_id, id.partition).is_some_and(|partition| partition.is_reassigning())
    })
    .await;
    assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
    cluster.start_broker(2).await;
    cluster.until_isr(id, &[1, 2]).await;
    assert_eq!(produce(&leader, &["b"]).await, Ok(Offset(1)));
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_partitions_share_a_stream() {
    let cluster = Cluster::start(2, &[]).await;
    let replicas: Vec<&[i32]> = (0..50).map(|i| if i % 2 == 0 { &[1, 2][..] } else { &[2, 1][..] }).collect();
    let topic_id = cluster.create_topic("t", &replicas, &[]);
    for index in 0..50 {
        let id = vltava_types::TopicPartition { topic_id, partition: vltava_types::PartitionIndex(index) };
        let leader = cluster.leader(id).await;
        assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
        assert_eq!(produce(&leader, &["b"]).await, Ok(Offset(1)));
        cluster.until_equal(id, &["a", "b"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_follower_catches_up_on_more_bytes_than_its_stream_credit() {
    let mut cluster = Cluster::start(2, &["replica.fetch.response.max.bytes=300000"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    cluster.kill_and_fence(2).await;
    let value = "x".repeat(100_000);
    let values = vec![value.as_str(); 40];
    until("the isr shrinks", || cluster.image_of(id).isr == [BrokerId(1)]).await;
    for value in &values {
        produce(&leader, &[value]).await.expect("one replica is enough");
    }
    cluster.start_broker(2).await;
    cluster.until_equal(id, &values).await;
    cluster.until_isr(id, &[1, 2]).await;
}

/// A batch is never split, and a batch that cannot be sent would block all partitions of the stream.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_as_large_as_its_topic_allows_reaches_the_followers() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[("max.message.bytes", "80000000")]));
    let leader = cluster.leader(id).await;
    assert_eq!(produce(&leader, &["x".repeat(70_000_000).as_str()]).await, Ok(Offset(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_keeps_committed_records_and_truncates_the_old_leaders_tail() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a", "b"]).await.expect("all are in sync");
    // No follower gets this record, because their streams are closed before the append.
    for follower in [2, 3] {
        let replica = cluster.replica(follower, id).await;
        replica.follow(None, replica.leadership().leader_epoch);
        cluster.broker(follower).manager.fetchers.stop();
    }
    append(&leader, Acks::Leader, &batch(&["lost"])).expect("this broker leads");
    drop(leader);
    cluster.kill_and_fence(1).await;

    let leader = cluster.leader(id).await;
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    // The new epoch is recorded before its first record, so that the old leader's tail can be recognized as divergent.
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let end = leader.end_offset_for_epoch(epoch, None).map(|end| end.map(|end| (end.epoch, end.end_offset)));
    assert_eq!(end, Ok(Some((epoch, Offset(2)))));
    assert_eq!(produce(&leader, &["c"]).await, Ok(Offset(2)));
    cluster.start_broker(1).await;
    cluster.until_equal(id, &["a", "b", "c"]).await;
    cluster.until_isr(id, &[1, 2, 3]).await;
}

/// The subscription of a follower that has all records below `fetch_offset`, all from the leader's epoch.
fn subscription(
    follower: i32,
    broker_epoch: i64,
    leader_epoch: LeaderEpoch,
    fetch_offset: i64,
) -> FollowerSubscription {
    FollowerSubscription {
        follower: BrokerId(follower),
        broker_epoch: BrokerEpoch(broker_epoch),
        // Higher than the numbers of the streams that the broker has opened itself.
        stream: 1000,
        leader_epoch,
        fetch_offset: Offset(fetch_offset),
        last_fetched_epoch: if fetch_offset == 0 { LeaderEpoch::NONE } else { leader_epoch },
        durable_offset: Offset(fetch_offset),
        log_start_offset: Offset(0),
        missing_below: Offset(0),
        last_checksum: None,
    }
}

/// The acknowledgement, in subscription `id`, of a follower that has stored all records below `end`.
fn stored_to(end: i64, id: u32) -> Acknowledge {
    Acknowledge { id, log_end_offset: Offset(end), durable_offset: Offset(end), log_start_offset: Offset(0) }
}

impl Partition {
    fn consume(&self, request: &ReadRequest) -> Result<ReadResult, ErrorCode> {
        Ok(self.read_records(request, ReadMode::ColdCopy)?.read)
    }
}

fn from_offset(offset: i64) -> ReadRequest {
    ReadRequest {
        offset: Offset(offset),
        max_bytes: 1000,
        max_copied_bytes: usize::MAX,
        at_least_one_batch: true,
        isolation: Isolation::ReadUncommitted,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        allow_follower: false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_wrote_nothing_can_follow_the_next_leader() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    // Broker 2 leads for an epoch without records.
    cluster.quorum.fence(BrokerId(1));
    assert_eq!(cluster.leader(id).await.leadership().leader, Some(BrokerId(2)));
    cluster.report_offline(1);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.elect_preferred(id);
    let leader = cluster.leader(id).await;
    assert_eq!(leader.leadership().leader, Some(BrokerId(1)));
    assert_eq!(produce(&leader, &["b"]).await, Ok(Offset(1)));
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_with_an_older_or_newer_leader_epoch_are_rejected() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    let current = leader.leader_epoch().expect("the replica is the leader");
    let dirty = Arc::<DirtySet>::default();
    let subscribed = FollowerSubscription { last_fetched_epoch: LeaderEpoch(0), ..subscription(1, 9, current, 1) };
    assert_eq!(leader.on_follower_subscribed(&subscribed, &dirty, 1), Ok(FetchPosition::Matches));
    let others = [(-1, ErrorCode::FencedLeaderEpoch), (1, ErrorCode::UnknownLeaderEpoch)];
    for (difference, code) in others {
        let asked = LeaderEpoch(current.value() + difference);
        let read = ReadRequest { current_leader_epoch: Some(asked), ..from_offset(0) };
        assert_eq!(leader.consume(&read).map(|read| read.records), Err(code));
        assert_eq!(leader.earliest_offset(Some(asked)), Err(code));
        assert_eq!(leader.latest_offset(Isolation::ReadUncommitted, Some(asked)), Err(code));
        assert_eq!(leader.offset_for_timestamp(TimestampMs(0), Isolation::ReadUncommitted, Some(asked)), Err(code));
        assert_eq!(leader.max_timestamp(Some(asked)), Err(code));
        assert_eq!(leader.end_offset_for_epoch(current, Some(asked)), Err(code));
        let mismatched = FollowerSubscription { leader_epoch: asked, ..subscribed };
        assert_eq!(leader.on_follower_subscribed(&mismatched, &dirty, 2), Err(code));
        let stored = leader.on_follower_acknowledged(BrokerId(1), asked, &stored_to(1, 1), &dirty);
        assert_eq!(stored, Err(code));
        assert!(leader.read_for_follower(asked, Offset(0), 1000, ReadSource::Disk).is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_fetcher_gets_the_diverging_epoch_and_no_records() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a", "b"]).await.expect("both are in sync");
    let old = cluster.leader(id).await.leader_epoch();
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    produce(&leader, &["c", "d"]).await.expect("one replica is enough");
    // A consumer read up to offset 3 in the old epoch, which ended at offset 2.
    let read = leader.consume(&ReadRequest { last_fetched_epoch: old, ..from_offset(3) }).expect("the log is readable");
    assert!(read.records.is_empty());
    assert_eq!(read.diverging.map(|end| (Some(end.epoch), end.end_offset)), Some((old, Offset(2))));
    let current = leader.leader_epoch().expect("the replica is the leader");
    let mismatched = FollowerSubscription {
        last_fetched_epoch: old.expect("the replica was the leader"),
        ..subscription(1, 9, current, 3)
    };
    let dirty = Arc::<DirtySet>::default();
    let position = leader.on_follower_subscribed(&mismatched, &dirty, 1).expect("the epoch is right");
    assert!(matches!(position, FetchPosition::Diverging(end) if end.end_offset == Offset(2)), "{position:?}");
    // The leader ignores the diverged follower's acknowledgements.
    let acknowledged = leader.on_follower_acknowledged(BrokerId(1), current, &stored_to(4, 1), &dirty);
    assert_eq!(acknowledged, Err(ErrorCode::InvalidRequest));
}

/// The controller uses the new minimum when the ISR shrinks and keeps broker 2 eligible. So a record that broker 2
/// lacks must not be committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_applies_a_smaller_isr_and_a_larger_min_isr_together() {
    for is_removed_by_leader in [true, false] {
        let mut cluster = Cluster::start(2, &[]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
        let leader = cluster.leader(id).await;
        produce(&leader, &["a"]).await.expect("both are in sync");
        cluster.broker(1).link.delay_images();
        cluster.alter_topic(id.topic_id, MIN_ISR_2);
        cluster.kill(2).await;
        let appended = append(&leader, Acks::All, &batch(&["b"])).expect("the leader has not seen the new minimum");
        if is_removed_by_leader {
            cluster.shorten_lag_time(&leader);
            until("the change is accepted", || cluster.broker(1).manager.isr_changes().shrinks == 1).await;
        } else {
            cluster.quorum.fence(BrokerId(2));
        }
        assert_eq!(cluster.image_of(id).eligible_leader_replicas, [BrokerId(2)]);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(leader.high_watermark(), Offset(1), "before the image arrives");
        cluster.broker(1).link.reconnect();
        let refused = || matches!(append(&leader, Acks::All, &batch(&["c"])), Err(AppendError::NotEnoughReplicas(_)));
        until("the image is applied", refused).await;
        assert_eq!(leader.high_watermark(), Offset(1), "after the image is applied");

        cluster.start_broker(2).await;
        assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unanswered_isr_change_is_retried() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.broker(1).link.disconnect();
    cluster.kill(2).await;
    let appended = append(&leader, Acks::All, &batch(&["b"])).expect("the replica is the leader");
    let mut wait = std::pin::pin!(leader.wait_for_acks(Acks::All, &appended));
    cluster.shorten_lag_time(&leader);
    // The leader wants to remove broker 2 from the ISR, but the controller has not accepted that.
    assert!(tokio::time::timeout(Duration::from_millis(1200), &mut wait).await.is_err());
    cluster.broker(1).link.reconnect();
    assert_eq!(wait.await, Ok(()));
    assert_eq!(cluster.image_of(id).isr, [BrokerId(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_stream_broke_does_not_join_the_isr() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    cluster.kill_and_fence(2).await;
    let leader = cluster.leader(id).await;
    until("the leader accepts an append", || append(&leader, Acks::Leader, &batch(&["b"])).is_ok()).await;
    cluster.until_isr(id, &[1]).await;
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let image = cluster.quorum.image();
    let registered = image.broker(BrokerId(2)).expect("the broker is registered").broker_epoch.value();
    let dirty = Arc::<DirtySet>::default();
    // The follower catches up while it is fenced. Then its stream breaks, and then it is unfenced.
    let end = leader.log_end_offset().value();
    let subscribed = leader.on_follower_subscribed(&subscription(2, registered, epoch, end), &dirty, 1);
    assert_eq!(subscribed, Ok(FetchPosition::Matches));
    leader.on_follower_unsubscribed(BrokerId(2), &dirty, 1);
    cluster.unfence(2);
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(cluster.image_of(id).isr, [BrokerId(1)]);
    let subscribed = leader.on_follower_subscribed(&subscription(2, registered, epoch, end), &dirty, 2);
    assert_eq!(subscribed, Ok(FetchPosition::Matches));
    cluster.until_isr(id, &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_acknowledgements_of_the_latest_subscription_count() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    let registered = cluster.broker(2).manager.broker_epoch().value();
    cluster.kill(2).await;
    let leader = cluster.leader(id).await;
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let before = Arc::<DirtySet>::default();
    let after = Arc::<DirtySet>::default();
    assert_eq!(
        leader.on_follower_subscribed(&subscription(2, registered, epoch, 1), &before, 1),
        Ok(FetchPosition::Matches)
    );
    let appended = append(&leader, Acks::All, &batch(&["b"])).expect("the replica is the leader");
    // The follower restarts with an empty disk, and an acknowledgement from before the restart arrives late.
    let restarted = subscription(2, registered + 1, epoch, 0);
    assert_eq!(leader.on_follower_subscribed(&restarted, &after, 1), Ok(FetchPosition::Matches));
    let stored = stored_to(2, 1);
    assert_eq!(leader.on_follower_acknowledged(BrokerId(2), epoch, &stored, &before), Ok(()));
    let wait = leader.wait_for_acks(Acks::All, &appended);
    assert!(tokio::time::timeout(Duration::from_millis(300), wait).await.is_err(), "no follower has the record");
    assert_eq!(leader.on_follower_acknowledged(BrokerId(2), epoch, &stored, &after), Ok(()));
    assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Ok(()));
}

/// The follower's first stream stalls, and its subscription arrives after that of the second stream.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_subscription_from_an_older_stream_does_not_replace_the_current_one() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    let registered = cluster.broker(2).manager.broker_epoch().value();
    cluster.kill(2).await;
    let leader = cluster.leader(id).await;
    let in_last = subscription(2, registered, leader.leader_epoch().expect("the replica is the leader"), 1);
    let in_earlier = FollowerSubscription { stream: in_last.stream - 1, ..in_last };
    let earlier = Arc::<DirtySet>::default();
    let last = Arc::<DirtySet>::default();
    assert_eq!(leader.on_follower_subscribed(&in_last, &last, 1), Ok(FetchPosition::Matches));
    let refused = leader.on_follower_subscribed(&in_earlier, &earlier, 1);
    assert_eq!(refused, Err(ErrorCode::InvalidFetchSessionEpoch));
    leader.on_follower_unsubscribed(BrokerId(2), &earlier, 1);
    last.take();
    append(&leader, Acks::Leader, &batch(&["b"])).expect("the replica is the leader");
    assert!(last.take().any(|id| id == 1), "the current stream is notified of the record");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_offset_never_decreases_across_an_election() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a", "b"]).await.expect("all are in sync");
    drop(leader);
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    let mut answers = vec![];
    until("the latest offset is known", || {
        answers.push(leader.latest_offset(Isolation::ReadUncommitted, None));
        answers.last().is_some_and(Result::is_ok)
    })
    .await;
    let (latest, epoch) = answers.pop().flatten_ok();
    assert_eq!((latest, Some(epoch)), (Offset(2), leader.leader_epoch()));
    assert!(answers.iter().all(|answer| *answer == Err(ErrorCode::OffsetNotAvailable)), "{answers:?}");
}

/// A follower becomes the leader while it has a record that it does not know to be committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_keeps_its_log_and_its_high_watermark() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let follower = follower_with_uncommitted_record(&cluster, id, epoch).await;
    drop(leader);
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    assert!(Arc::ptr_eq(&leader, &follower));
    // Alone, the new leader can commit nothing, and must not report a latest offset.
    assert_eq!((leader.high_watermark(), leader.log_end_offset()), (Offset(1), Offset(2)));
    assert_eq!(leader.latest_offset(Isolation::ReadUncommitted, None), Err(ErrorCode::OffsetNotAvailable));
    drop((leader, follower));
    cluster.start_broker(1).await;
    let leader = cluster.leader(id).await;
    until("the latest offset is known", || {
        leader.latest_offset(Isolation::ReadUncommitted, None).map(|(offset, _)| offset) == Ok(Offset(2))
    })
    .await;
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_does_not_truncate_to_its_own_high_watermark() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let follower = follower_with_uncommitted_record(&cluster, id, epoch).await;
    follower.follow(Some(BrokerId(1)), LeaderEpoch(epoch.value() + 1));
    follower.follow(None, LeaderEpoch(epoch.value() + 2));
    assert_eq!((follower.high_watermark(), follower.log_end_offset()), (Offset(1), Offset(2)));
}

/// Stops the fetchers of broker 2 and gives its replica a second record, above its high watermark.
async fn follower_with_uncommitted_record(
    cluster: &Cluster,
    id: vltava_types::TopicPartition,
    epoch: LeaderEpoch,
) -> Arc<crate::partition::Partition> {
    let follower = cluster.replica(2, id).await;
    until("the first record is committed", || follower.high_watermark() == Offset(1)).await;
    cluster.broker(2).manager.fetchers.stop();
    let mut builder = BatchBuilder::new().base_offset(Offset(1)).leader_epoch(epoch);
    builder.append(TimestampMs(1), None, Some(b"b"), &[]);
    follower
        .on_leader_records(epoch, &builder.build(), Offset(1), Offset(0), false)
        .expect("the replica is a follower");
    follower
}

trait FlattenOk<T> {
    fn flatten_ok(self) -> T;
}

impl<T> FlattenOk<T> for Option<Result<T, ErrorCode>> {
    fn flatten_ok(self) -> T {
        self.expect("there is an answer").expect("the answer is an offset")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_followers_leave_the_isr_and_rejoin_after_a_restart() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("all are in sync");
    cluster.kill(3).await;
    // The controller has not fenced broker 3, so the leader must detect its lag.
    cluster.shorten_lag_time(&leader);
    produce(&leader, &["b"]).await.expect("two replicas are enough once the third has left the isr");
    cluster.until_isr(id, &[1, 2]).await;
    cluster.start_broker(3).await;
    cluster.until_isr(id, &[1, 2, 3]).await;
    cluster.until_equal(id, &["a", "b"]).await;
}

/// A reassignment that removes a replica starts a new leader epoch. A producer that gets NOT_LEADER_OR_FOLLOWER for one
/// batch and success for the next may treat the first as stored without learning its offset, as librdkafka does.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_keeps_leading_in_a_new_epoch_acknowledges_earlier_appends() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.kill(2).await;
    let appended = append(&leader, Acks::All, &batch(&["b"])).expect("the replica is the leader");
    let mut wait = std::pin::pin!(leader.wait_for_acks(Acks::All, &appended));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut wait).await.is_err(), "broker 2 lacks the record");
    cluster.reassign(id, &[1]);
    assert_eq!(wait.await, Ok(()));
    assert!(leader.leader_epoch() > Some(appended.leader_epoch));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_commits_nothing_and_becomes_a_follower() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let zombie = cluster.leader(id).await;
    produce(&zombie, &["a"]).await.expect("all are in sync");
    cluster.broker(1).link.disconnect();
    cluster.quorum.fence(BrokerId(1));
    let leader = cluster.leader(id).await;
    // From here on neither follower fetches from the old leader.
    until("broker 3 follows the new leader", || {
        let replica = cluster.broker(3).manager.partition(id);
        replica.is_some_and(|replica| replica.leadership().leader == Some(BrokerId(2)))
    })
    .await;
    let appended = append(&zombie, Acks::All, &batch(&["zombie"])).expect("the old leader is unaware of the election");
    produce(&leader, &["b"]).await.expect("two are in sync");
    let wait = zombie.wait_for_acks(Acks::All, &appended);
    assert!(
        tokio::time::timeout(Duration::from_millis(300), wait).await.is_err(),
        "the old leader must not acknowledge the record"
    );

    // The old leader stops serving when its session expires, and learns of the new leader later.
    cluster.broker(1).manager.set_fenced(true);
    assert!(matches!(append(&zombie, Acks::Leader, &batch(&["late"])), Err(AppendError::NotLeader)));
    assert_eq!(zombie.consume(&from_offset(0)).map(drop), Err(ErrorCode::NotLeaderOrFollower));
    cluster.broker(1).manager.set_fenced(false);
    cluster.broker(1).link.reconnect();
    let outcome = zombie.wait_for_acks(Acks::All, &appended).await;
    assert_eq!(outcome, Err(ErrorCode::NotLeaderOrFollower));
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_learns_of_a_newer_epoch_stops_serving_until_its_next_role() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[]));
    let former = cluster.leader(id).await;
    produce(&former, &["a"]).await.expect("all are in sync");
    let epoch = former.leader_epoch().expect("the replica is the leader");
    for code in [None, Some(ErrorCode::InvalidUpdateVersion), Some(ErrorCode::NotController)] {
        former.on_isr_rejected(epoch, PartitionEpoch(0), code);
        assert!(former.consume(&from_offset(0)).is_ok(), "{code:?} does not imply a new leader");
    }
    former.on_isr_rejected(LeaderEpoch(epoch.value() - 1), PartitionEpoch(0), Some(ErrorCode::FencedLeaderEpoch));
    assert!(former.consume(&from_offset(0)).is_ok(), "the rejection concerned an earlier epoch");

    // The session is still valid, and the new image has not arrived.
    former.on_isr_rejected(epoch, PartitionEpoch(0), Some(ErrorCode::FencedLeaderEpoch));
    assert_eq!(former.consume(&from_offset(0)).map(drop), Err(ErrorCode::NotLeaderOrFollower));
    let latest = former.latest_offset(Isolation::ReadUncommitted, None);
    assert_eq!(latest.map(drop), Err(ErrorCode::NotLeaderOrFollower));
    assert!(matches!(append(&former, Acks::Leader, &batch(&["late"])), Err(AppendError::NotLeader)));

    cluster.broker(1).link.disconnect();
    cluster.quorum.fence(BrokerId(1));
    cluster.leader(id).await;
    cluster.broker(1).link.reconnect();
    cluster.unfence(1);
    cluster.until_isr(id, &[1, 2, 3]).await;
    cluster.elect_preferred(id);
    until("broker 1 leads and serves again", || former.consume(&from_offset(0)).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_live_broker_answers_acks_all_with_not_enough_replicas_and_serves_committed_records() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let survivor = cluster.leader(id).await;
    produce(&survivor, &["a"]).await.expect("all are in sync");
    cluster.kill(2).await;
    cluster.kill(3).await;
    let waiting = append(&survivor, Acks::All, &batch(&["b"])).expect("the leader is unaware of the failures");
    cluster.end_session(1);
    until("the others are known to be dead", || {
        matches!(append(&survivor, Acks::All, &batch(&["refused"])), Err(AppendError::NotEnoughReplicas(_)))
    })
    .await;
    let wait = survivor.wait_for_acks(Acks::All, &waiting);
    let outcome = tokio::time::timeout(Duration::from_secs(20), wait).await;
    assert_eq!(outcome, Ok(Err(ErrorCode::NotEnoughReplicasAfterAppend)));
    // Another broker may have led between the end of the session and the death of the others.
    assert!(matches!(append(&survivor, Acks::Leader, &batch(&["refused"])), Err(AppendError::NotLeader)));
    // This session ended without late heartbeats, during which a broker prepares to serve without one.
    until("the leader serves reads", || survivor.consume(&from_offset(0)).is_ok()).await;
    assert_eq!(read_all(&survivor), ["a"]);

    cluster.start_broker(2).await;
    cluster.quorum.fence(BrokerId(3));
    cluster.resume_session(1);
    cluster.until_isr(id, &[1, 2]).await;
    assert_eq!(produce(&survivor, &["c"]).await, Ok(Offset(2)));
    cluster.until_equal(id, &["a", "b", "c"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_answers_not_leader_while_other_brokers_may_be_alive() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    let rejection = |acks| append(&leader, acks, &batch(&["refused"])).map(|_| ()).map_err(|error| error.code());
    // Broker 3 cannot elect a leader alone, but together with broker 1 there are still two in-sync replicas.
    cluster.kill(2).await;
    cluster.end_session(1);
    cluster.until_probed(1).await;
    assert_eq!(rejection(Acks::All), Err(ErrorCode::NotLeaderOrFollower));
    // Both followers are now dead. Fencing still takes precedence, because the controller may have elected another
    // leader.
    cluster.kill(3).await;
    until("both are known to be dead", || rejection(Acks::All) == Err(ErrorCode::NotEnoughReplicas)).await;
    cluster.broker(1).manager.set_fenced(true);
    assert_eq!(rejection(Acks::All), Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_fails_waiting_producers_with_not_leader() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let former = cluster.leader(id).await;
    cluster.broker(1).link.disconnect();
    cluster.quorum.fence(BrokerId(1));
    cluster.leader(id).await;
    let appended = append(&former, Acks::All, &batch(&["a"])).expect("the old leader is unaware of the election");
    cluster.end_session(1);
    let outcome = tokio::time::timeout(Duration::from_secs(20), former.wait_for_acks(Acks::All, &appended)).await;
    assert_eq!(outcome, Ok(Err(ErrorCode::NotLeaderOrFollower)));
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_is_rejected_before_the_append_below_min_isr() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    let appended = append(&leader, Acks::All, &batch(&["a"])).expect("both are in sync");
    assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Ok(()));
    cluster.kill_and_fence(2).await;
    until("the leader knows the smaller isr", || {
        matches!(append(&leader, Acks::All, &batch(&["b"])), Err(AppendError::NotEnoughReplicas(_)))
    })
    .await;
    assert_eq!(read_all(&leader), ["a"]);
    // The check is repeated before the response, so the same append now gets an error.
    let outcome = leader.wait_for_acks(Acks::All, &appended).await;
    assert_eq!(outcome, Err(ErrorCode::NotEnoughReplicasAfterAppend));
    cluster.start_broker(2).await;
    cluster.until_isr(id, &[1, 2]).await;
    until("appends succeed again", || append(&leader, Acks::All, &batch(&["c"])).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_answers_a_retriable_error_for_offsets_above_its_log_end() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    produce(&leader, &["b"]).await.expect("both are in sync");
    assert_eq!(leader.delete_records_before(Some(Offset(1))), Ok(Offset(1)));
    let follower = cluster.replica(2, id).await;
    until("the follower has the new offsets", || {
        follower.log_start_offset() == Offset(1) && follower.high_watermark() == Offset(2)
    })
    .await;
    let read = |replica: &Arc<crate::partition::Partition>, offset, allow_follower| {
        let read = replica.consume(&ReadRequest { allow_follower, ..from_offset(offset) });
        read.map(|read| !read.records.is_empty())
    };
    assert_eq!(read(&follower, 1, true), Ok(true));
    assert_eq!(read(&follower, 2, true), Ok(false));
    assert_eq!(read(&follower, 3, true), Err(ErrorCode::OffsetNotAvailable));
    assert_eq!(read(&leader, 3, true), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(read(&follower, 0, true), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(read(&follower, 1, false), Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_learns_of_a_followers_offsets_as_soon_as_they_are_visible() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let follower = cluster.replica(2, id).await;
    let watcher = Watcher::default();
    watcher.watch(&follower);
    produce(&leader, &["a"]).await.expect("both are in sync");
    until("the high watermark moves", || follower.high_watermark() == Offset(1)).await;
    assert!(watcher.take_changed().eq([id]));
    watcher.watch(&follower);
    assert_eq!(leader.delete_records_before(None), Ok(Offset(1)));
    until("the log start moves", || follower.log_start_offset() == Offset(1)).await;
    assert!(watcher.take_changed().eq([id]));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_stay_deleted_after_an_election() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("both are in sync");
    }
    assert_eq!(leader.delete_records_before(Some(Offset(2))), Ok(Offset(2)));
    assert_eq!(leader.delete_records_before(Some(Offset(4))), Err(ErrorCode::OffsetOutOfRange));
    let follower = cluster.replica(2, id).await;
    until("the follower has the new log start", || follower.log_start_offset() == Offset(2)).await;
    drop((leader, follower));
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    assert_eq!(leader.earliest_offset(None).map(|(offset, _)| offset), Ok(Offset(2)));
    assert_eq!(leader.delete_records_before(Some(Offset(1))), Ok(Offset(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_low_watermark_advances_once_every_live_replica_has_checkpointed_the_log_start() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("all are in sync");
    produce(&leader, &["b"]).await.expect("all are in sync");
    cluster.until_equal(id, &["a", "b"]).await;
    cluster.broker(3).manager.fetchers.stop();
    assert_eq!(leader.delete_records_before(None), Ok(Offset(2)));
    until("two replicas have checkpointed the log start", || {
        [1, 2].iter().all(|broker| checkpointed_log_starts(&cluster.broker(*broker).manager) == "0\n1\nt 0 2\n")
    })
    .await;
    // Broker 3 is alive, and would serve the deleted records if it were elected.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(leader.low_watermark(), Ok(Some(Offset(0))));
    cluster.quorum.fence(BrokerId(3));
    until("the leader stops waiting for the fenced broker", || leader.low_watermark() == Ok(Some(Offset(2)))).await;
}

/// The leader removes the replica from the ISR, and gets the controller's response before the image that shows the
/// replica in the ELR.
#[tokio::test(flavor = "multi_thread")]
async fn the_low_watermark_waits_for_an_eligible_replica_that_the_leader_removed_from_the_isr() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.broker(1).link.delay_images();
    cluster.kill(2).await;
    append(&leader, Acks::Leader, &batch(&["b"])).expect("the replica is the leader");
    cluster.shorten_lag_time(&leader);
    until("the change is accepted", || cluster.broker(1).manager.isr_changes().shrinks == 1).await;
    assert_eq!(cluster.image_of(id).eligible_leader_replicas, [BrokerId(2)]);
    cluster.broker(1).link.reconnect();
    cluster.quorum.fence(BrokerId(2));
    assert_eq!(leader.delete_records_before(Some(Offset(1))), Ok(Offset(1)));
    until("the log start is checkpointed", || checkpointed_log_starts(&cluster.broker(1).manager) == "0\n1\nt 0 1\n")
        .await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(leader.low_watermark(), Ok(Some(Offset(0))));
}

/// The replica restarts after an unclean shutdown and then dies. It is in the last known ELR, and may be elected.
#[tokio::test(flavor = "multi_thread")]
async fn the_low_watermark_waits_for_a_last_known_eligible_replica() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    // This keeps the leader from expanding the ISR.
    cluster.broker(1).link.disconnect();
    cluster.kill_and_fence(2).await;
    cluster.start_broker(2).await;
    cluster.kill_and_fence(2).await;
    assert_eq!(cluster.image_of(id).last_known_eligible_replicas, [BrokerId(2)]);
    cluster.broker(1).link.reconnect();
    assert_eq!(leader.delete_records_before(None), Ok(Offset(1)));
    until("the log start is checkpointed", || checkpointed_log_starts(&cluster.broker(1).manager) == "0\n1\nt 0 1\n")
        .await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(leader.low_watermark(), Ok(Some(Offset(0))));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_stay_deleted_after_a_crash() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    produce(&leader, &["b"]).await.expect("the replica is the leader");
    assert_eq!(leader.delete_records_before(Some(Offset(1))), Ok(Offset(1)));
    until("the log start is checkpointed", || leader.low_watermark() == Ok(Some(Offset(1)))).await;
    drop(leader);
    cluster.kill(1).await;
    cluster.start_broker(1).await;
    let leader = cluster.leader(id).await;
    assert_eq!(leader.earliest_offset(None).map(|(offset, _)| offset), Ok(Offset(1)));
}

/// The leader's log starts in the middle of a batch. The follower restarts its log at that offset, receives the batch
/// with its lower base offset, and must reset the log again.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_log_checkpoints_its_log_start_again() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    until("the follower has caught up", || follower.high_watermark() == Offset(1)).await;
    cluster.broker(2).manager.fetchers.stop();
    let is_checkpointed = || checkpointed_log_starts(&cluster.broker(2).manager) == "0\n1\nt 0 2\n";
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    follower.on_leader_out_of_range(epoch, Offset(2), Offset(3), Offset(3)).expect("the replica is a follower");
    until("the log start is checkpointed", is_checkpointed).await;
    follower
        .on_leader_records(epoch, &batch(&["a", "b", "c"]), Offset(3), Offset(2), false)
        .expect("the replica is a follower");
    assert_eq!(follower.log_start_offset(), Offset(2));
    until("the log start is checkpointed again", is_checkpointed).await;
}

/// Without the checkpoint, the next start could not distinguish the deletion from lost segments.
#[tokio::test(flavor = "multi_thread")]
async fn the_log_start_is_checkpointed_at_once_after_retention() {
    let cluster = Cluster::start(1, &["log.flush.start.offset.checkpoint.interval.ms=60000"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000")]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let later = TimestampMs(vltava_host::clock::now().value() + 10_000);
    leader.clean_up(later, i64::MAX).expect("the disk works");
    assert_eq!(leader.log_start_offset(), Offset(1));
    until("the log start is checkpointed", || checkpointed_log_starts(&cluster.broker(1).manager) == "0\n1\nt 0 1\n")
        .await;
}

/// One record of an idempotent producer.
fn idempotent_batch(sequence: i32) -> bytes::Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
    builder.append(TimestampMs(vltava_host::clock::now().value()), None, Some(b"v"), &[]);
    builder.build()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_retried_on_the_next_leader_is_still_a_duplicate() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    for sequence in 0..3 {
        let appended = append(&leader, Acks::All, &idempotent_batch(sequence)).expect("in sequence");
        leader.wait_for_acks(Acks::All, &appended).await.expect("all are in sync");
    }
    drop(leader);
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    let again = append(&leader, Acks::All, &idempotent_batch(1)).expect("the batch is a retry");
    assert!(again.duplicate);
    assert_eq!(again.base_offset, Offset(1));
    assert_eq!(leader.wait_for_acks(Acks::All, &again).await, Ok(()));
    assert_eq!(append(&leader, Acks::All, &idempotent_batch(3)).expect("in sequence").base_offset, Offset(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_overtakes_a_retry_gets_a_retriable_error() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    append(&cluster.leader(id).await, Acks::All, &idempotent_batch(0)).expect("the first batch is accepted");
    cluster.until_equal(id, &["v"]).await;
    cluster.kill_and_fence(1).await;
    let leader = cluster.leader(id).await;
    let send =
        |sequence| append(&leader, Acks::All, &idempotent_batch(sequence)).map(drop).map_err(|error| error.code());
    assert_eq!(send(2), Err(ErrorCode::NotEnoughReplicas), "sequence 1 may have gone to the previous leader");
    assert_eq!(send(1), Ok(()));
    assert_eq!(send(3), Err(ErrorCode::OutOfOrderSequenceNumber), "no retry of sequence 2 is expected");

    cluster.broker(2).manager.set_fenced(true);
    assert_eq!(send(2), Err(ErrorCode::NotLeaderOrFollower));
    cluster.broker(2).manager.set_fenced(false);
    assert_eq!(send(3), Err(ErrorCode::NotEnoughReplicas));
    assert_eq!([send(2), send(3)], [Ok(()); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_of_another_leader_epoch_cannot_append() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let append = |leader_epoch| CoordinatorLog::append(&leader, &batch(&["a"]), leader_epoch);
    assert_eq!(append(epoch), Ok(Offset(0)));
    assert_eq!(append(LeaderEpoch(epoch.value() + 1)), Err(ErrorCode::UnknownLeaderEpoch));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_rejects_corrupt_records_from_its_leader() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let intact = {
        let mut builder = BatchBuilder::new().base_offset(Offset(1)).leader_epoch(epoch);
        builder.append(TimestampMs(1), None, Some(b"b"), &[]);
        builder.build()
    };
    let mut corrupted = intact.to_vec();
    *corrupted.last_mut().expect("the batch is not empty") ^= 1;
    let refused = follower.on_leader_records(epoch, &corrupted.into(), Offset(1), Offset(0), false);
    assert!(matches!(refused, Err(crate::partition::LeaderUpdateError::Damaged(_))), "{refused:?}");
    let torn = intact.slice(..intact.len() - 1);
    assert!(follower.on_leader_records(epoch, &torn, Offset(1), Offset(0), false).is_err());
    let stale = LeaderEpoch(epoch.value() - 1);
    assert!(follower.on_leader_records(stale, &intact, Offset(1), Offset(0), false).is_err());
    assert_eq!(follower.log_end_offset(), Offset(1));
}

/// A bit flips in the flushed part of the leader's log, as on a failing drive.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_replica_is_replaced_and_never_served() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a", "b"]).await.expect("all are in sync");
    produce(&leader, &["c"]).await.expect("all are in sync");
    corrupt(&leader, 70);
    assert_eq!(leader.consume(&from_offset(0)).map(drop), Err(ErrorCode::KafkaStorageError));
    assert!(!CoordinatorLog::is_serving(&*leader), "a coordinator would otherwise answer from memory");
    assert_eq!(cluster.broker(1).manager.offline_partitions(), [id]);

    cluster.report_offline(1);
    let next = cluster.leader(id).await;
    assert_ne!(cluster.image_of(id).leader, Some(BrokerId(1)));
    until("the replica is reset and online", || cluster.broker(1).manager.offline_partitions().is_empty()).await;
    cluster.report_offline(1);
    produce(&next, &["d"]).await.expect("two are in sync");
    cluster.until_isr(id, &[1, 2, 3]).await;
    cluster.until_equal(id, &["a", "b", "c", "d"]).await;
    drop((leader, next));
    cluster.kill_and_fence(2).await;
    produce(&cluster.leader(id).await, &["e"]).await.expect("two are in sync");
    cluster.until_equal(id, &["a", "b", "c", "d", "e"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_replica_keeps_its_log_while_it_can_be_elected() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    let follower = cluster.replica(2, id).await;
    corrupt(&follower, 66);
    let read = ReadRequest { allow_follower: true, ..from_offset(0) };
    assert_eq!(follower.consume(&read).map(drop), Err(ErrorCode::KafkaStorageError));
    // The controller may still elect this replica, and an empty leader would make the other replica truncate its log.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!((follower.log_end_offset(), cluster.broker(2).manager.offline_partitions()), (Offset(1), vec![id]));
    cluster.report_offline(2);
    cluster.until_isr(id, &[1]).await;
    until("the replica is reset and online", || cluster.broker(2).manager.offline_partitions().is_empty()).await;
    cluster.report_offline(2);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a"]).await;
}

/// The leader has added the replica to the ISR, and the replica's broker cannot learn of that.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_corrupt_replica_does_not_reset_its_log_on_a_stale_image() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    let follower = cluster.replica(2, id).await;
    cluster.quorum.fence(BrokerId(2));
    cluster.until_isr(id, &[1]).await;
    let offset = cluster.quorum.image().offset;
    until("broker 2 has applied the smaller isr", || {
        cluster.broker(2).manager.applied_images().borrow().offset == offset
    })
    .await;
    cluster.broker(2).link.disconnect();
    cluster.unfence(2);
    cluster.until_isr(id, &[1, 2]).await;

    corrupt(&follower, 66);
    let read = ReadRequest { allow_follower: true, ..from_offset(0) };
    assert_eq!(follower.consume(&read).map(drop), Err(ErrorCode::KafkaStorageError));
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!(cluster.broker(2).manager.offline_partitions(), [id], "the log was not reset");
    cluster.broker(2).link.reconnect();
    cluster.report_offline(2);
    until("the replica is reset and online", || cluster.broker(2).manager.offline_partitions().is_empty()).await;
}

/// The repair runs with an image that still names the previous leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_replica_fetches_from_the_current_leader() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[2, 3, 1]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("all are in sync");
    cluster.until_equal(id, &["a"]).await;
    let follower = cluster.replica(1, id).await;
    cluster.broker(1).link.delay_images();
    corrupt(&follower, 66);
    let read = ReadRequest { allow_follower: true, ..from_offset(0) };
    assert_eq!(follower.consume(&read).map(drop), Err(ErrorCode::KafkaStorageError));
    cluster.report_offline(1);
    let earlier = cluster.quorum.image();
    cluster.reassign(id, &[3, 2, 1]);
    cluster.elect_preferred(id);
    let epoch = cluster.leader(id).await.leader_epoch().expect("the replica is the leader");

    follower.follow(Some(BrokerId(3)), epoch);
    cluster.broker(1).manager.fetchers.follow(BrokerId(3), &follower);
    cluster.broker(1).repairer().repair(&earlier, &follower);
    until("the replica has fetched the log again", || follower.high_watermark() == Offset(1)).await;
    assert_eq!(read_all(&follower), ["a"]);
}

/// Flips a bit in the partition's first segment.
fn corrupt(partition: &crate::partition::Partition, position: usize) {
    let path = disks::directory_of(partition).join("00000000000000000000.log");
    let mut bytes = vltava_host::fs::read(&path).expect("the segment");
    bytes[position] ^= 1;
    vltava_host::fs::write(&path, bytes).expect("the segment");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_disk_is_taken_offline() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let appended = append(&leader, Acks::Leader, &batch(&["a"])).expect("the replica is the leader");
    let error = std::io::Error::other("flush failed");
    leader.disk().on_error(&vltava_storage::StorageError::Io { path: "disk".into(), source: error });
    let refused = append(&leader, Acks::Leader, &batch(&["b"])).expect_err("the disk has failed");
    assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!(leader.latest_offset(Isolation::ReadUncommitted, None), Err(ErrorCode::KafkaStorageError));
    let manager = Arc::clone(&cluster.broker(1).manager);
    until("the directory is reported as offline", || manager.offline_log_dirs().len() == 1).await;
    tokio::time::timeout(Duration::from_secs(60), manager.failed()).await.expect("the only directory has failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_inherits_no_records() {
    let mut cluster = Cluster::start(3, &[]).await;
    let old = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    produce(&cluster.leader(partition_of(old)).await, &["old", "older"]).await.expect("all are in sync");
    // Broker 3 is down while the topic is deleted and created again.
    cluster.kill_and_fence(3).await;
    cluster.delete_topic(old);
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    produce(&cluster.leader(id).await, &["new"]).await.expect("both are in sync");
    cluster.until_equal(id, &["new"]).await;
    cluster.start_broker(3).await;
    let other = partition_of(cluster.create_topic("u", &[&[3, 1]], &[]));
    produce(&cluster.leader(other).await, &["u"]).await.expect("both are in sync");
    assert!(cluster.broker(3).manager.partition(partition_of(old)).is_none());

    // Once more, while the directory of an earlier topic still has the name.
    cluster.delete_topic(id.topic_id);
    let third = partition_of(cluster.create_topic("t", &[&[3, 2, 1]], &[]));
    produce(&cluster.leader(third).await, &["third"]).await.expect("all are in sync");
    cluster.until_equal(third, &["third"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_clean_shutdown_preserves_the_broker_epoch() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    produce(&cluster.leader(id).await, &["a", "b"]).await.expect("the replica is the leader");
    let epoch = cluster.broker(1).manager.broker_epoch();
    assert!(cluster.shut_down(1).await);
    assert_eq!(cluster.start_broker(1).await, epoch);
    let leader = cluster.leader(id).await;
    cluster.until_equal(id, &["a", "b"]).await;
    produce(&leader, &["c"]).await.expect("the replica is the leader");
    drop(leader);
    cluster.kill(1).await;
    assert_eq!(cluster.start_broker(1).await, BrokerEpoch::NONE);
    let leader = cluster.leader(id).await;
    produce(&leader, &["d"]).await.expect("the replica is the leader");
    cluster.until_equal(id, &["a", "b", "c", "d"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clean_shutdown_marker_is_ignored_if_the_disk_lost_records() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("the replica is the leader");
    produce(&cluster.leader(id).await, &["b"]).await.expect("the replica is the leader");
    let log_dir = cluster.broker(1).manager.log_dirs.disks()[0].log_dir.path().to_owned();
    assert!(cluster.shut_down(1).await);
    let path = log_dir.join("t-0/00000000000000000000.log");
    let bytes = vltava_host::fs::read(&path).expect("the segment");
    vltava_host::fs::write(&path, &bytes[..bytes.len() - 1]).expect("the segment");
    assert_eq!(cluster.start_broker(1).await, BrokerEpoch::NONE);
    cluster.until_equal(id, &["a"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_back_and_forth_without_loss() {
    let cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let mut values = vec![];
    for round in 0..6 {
        let leader = cluster.leader(id).await;
        for i in 0..5 {
            let value = format!("{round}-{i}");
            produce(&leader, &[&value]).await.expect("two are in sync");
            values.push(value);
        }
        // Fencing a live broker moves its leadership, and it returns as a follower.
        if round % 2 == 0 {
            cluster.quorum.fence(BrokerId(1));
        } else {
            cluster.unfence(1);
            cluster.until_isr(id, &[1, 2, 3]).await;
            cluster.elect_preferred(id);
        }
        assert_eq!(cluster.image_of(id).leader == Some(BrokerId(1)), round % 2 == 1, "round {round}");
    }
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    cluster.until_equal(id, &values).await;
}

/// Otherwise a broker with many logs to create or delete could not apply a leader change in time, and would have to
/// stop serving.
#[tokio::test(flavor = "multi_thread")]
async fn leader_changes_apply_while_the_disk_is_busy_with_new_partitions() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    cluster.leader(id).await;
    let mut assigned = cluster.broker(1).manager.assigned_images();
    let applied = cluster.broker(1).manager.applied_images();
    cluster.create_topic("many", &[&[1][..]; 1000], &[]);
    let created_at = cluster.quorum.image().offset;
    cluster.reassign(id, &[2, 1]);
    cluster.elect_preferred(id);
    let elected_at = cluster.quorum.image().offset;
    assigned.wait_for(|image| image.offset >= elected_at).await.expect("the broker is running");
    assert!(applied.borrow().offset < created_at, "creating a thousand logs takes longer");
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    assert_eq!(cluster.replica(1, id).await.leader_epoch(), None);
}

/// Otherwise a client that waits for its topic, or a broker that waits to stop, would wait forever.
#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_applied_while_newer_images_add_partitions_faster_than_they_are_created() {
    let cluster = Cluster::start(1, &[]).await;
    let manager = &cluster.broker(1).manager;
    let applied = manager.applied_images();
    let mut topics = 0;
    let mut create = || {
        cluster.create_topic(&format!("t{topics}"), &[&[1][..]; 300], &[]);
        topics += 1;
        topics
    };
    let mut wanted = 300 * create();
    let created_at = cluster.quorum.image().offset;
    while applied.borrow().offset < created_at {
        if wanted - manager.partitions().len() < 200 {
            assert!(wanted < 6000, "the first image should have been applied long ago");
            wanted = 300 * create();
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The first consumer group creates that many partitions, and each drive flush takes milliseconds on macOS.
#[tokio::test(flavor = "multi_thread")]
async fn new_logs_share_a_sync() {
    let cluster = Cluster::start(1, &[]).await;
    cluster.leader(partition_of(cluster.create_topic("single", &[&[1]], &[]))).await;
    cluster.create_topic("many", &[&[1][..]; 50], &[]);
    let manager = &cluster.broker(1).manager;
    until("all replicas are hosted", || manager.partitions().len() == 51).await;
    // Only a log with syncs of its own starts with indexes.
    let log_dir = manager.log_dirs.disks()[0].log_dir.path();
    let single = vltava_host::fs::SyncBatch::SAVES_FLUSHES.then(|| "single-0".to_owned());
    for log in (0..50).map(|index| format!("many-{index}")).chain(single) {
        let has = |extension| log_dir.join(&log).join("00000000000000000000").with_extension(extension).exists();
        assert!(has("log") && !has("index"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_do_not_wait_until_old_ones_are_removed() {
    let cluster = Cluster::start(1, &[]).await;
    let old = cluster.create_topic("old", &[&[1][..]; 500], &[]);
    until("all replicas are hosted", || cluster.broker(1).manager.partitions().len() == 500).await;
    let manager = &cluster.broker(1).manager;
    let log_dir = manager.log_dirs.disks()[0].log_dir.path().to_owned();
    let opener = Arc::clone(manager.jobs.applier.opener());
    let first = cluster.leader(partition_of(old)).await;
    let deletion = shutdown::hold(move |wait| first.with_log(|_, _| wait()).expect("the replica has a log")).await;
    let creation = shutdown::hold(move |wait| opener.block_creations(wait)).await;

    cluster.delete_topic(old);
    until("the deletion has begun", || manager.partitions().is_empty()).await;
    let new = partition_of(cluster.create_topic("new", &[&[1]], &[]));
    drop(deletion);
    until("the creation has begun", || manager.assigned_images().borrow().topic(new.topic_id).is_some()).await;
    assert!((0..500).any(|index| log_dir.join(format!("old-{index}")).exists()));
    drop(creation);
    cluster.leader(new).await;
    for index in 0..500 {
        until("the log is removed", || !log_dir.join(format!("old-{index}")).exists()).await;
    }
}
