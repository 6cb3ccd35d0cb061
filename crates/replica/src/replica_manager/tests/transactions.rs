//! The last stable offset and aborted transactions on leaders and followers.

use vltava_protocol::batch::Origin;
use vltava_types::{EndTxnMarker, ProducerIdAndEpoch};

use super::*;
use crate::partition::{AppendOptions, Appended, Partition, ReadMode};

/// The records are decades older than their markers, which would roll the segment, and a fetch stops at the end of a
/// segment.
const ONE_SEGMENT: (&str, &str) = ("segment.ms", "9000000000000");

/// Opens a transaction with one replicated record.
async fn open(leader: &Arc<Partition>, producer_id: i64) {
    let producer = ProducerIdAndEpoch::new(producer_id, 0);
    let guard =
        leader.begin_verification(producer, Sequence(0), false).expect("the replica is the leader").expect("a guard");
    leader.end_verification(guard, true);
    let mut batch = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0)).transactional();
    batch.append(TimestampMs(producer_id), None, Some(b"v"), &[]);
    let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: None };
    let appended = leader.append_from_client(&batch.build(), &options).await.expect("verified");
    leader.wait_for_acks(Acks::All, &appended).await.expect("replicated");
}

fn append_abort(leader: &Arc<Partition>, producer_id: i64) -> Appended {
    let producer = ProducerIdAndEpoch::new(producer_id, 0);
    let marker = EndTxnMarker { producer, is_commit: false, bumps_epoch: false, coordinator_epoch: 0, serial: None };
    leader.append_marker(&marker, leader.leader_epoch().expect("the replica is the leader")).expect("appended")
}

async fn abort(leader: &Arc<Partition>, producer_id: i64) {
    leader.wait_for_acks(Acks::All, &append_abort(leader, producer_id)).await.expect("replicated");
}

/// The last stable offset, and the first offsets of the aborted transactions below it.
fn stable(replica: &Partition) -> Option<(i64, Vec<i64>)> {
    let request = ReadRequest {
        offset: replica.log_start_offset(),
        max_bytes: 1 << 20,
        max_copied_bytes: 1 << 20,
        at_least_one_batch: true,
        isolation: Isolation::ReadCommitted,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        allow_follower: true,
    };
    let fetched = replica.read_records(&request, ReadMode::ColdCopy).ok()?;
    Some((fetched.read.last_stable_offset.0, fetched.aborted.iter().map(|aborted| aborted.first_offset.0).collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_counts_once_replicated_and_not_after_its_truncation() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2, ONE_SEGMENT]));
    let leader = cluster.leader(id).await;
    open(&leader, 1).await;
    abort(&leader, 1).await;
    open(&leader, 2).await;
    cluster.kill(2).await;
    cluster.kill(3).await;
    append_abort(&leader, 2);
    assert_eq!(stable(&leader), Some((2, vec![0])));
    drop(leader);
    cluster.kill_and_fence(1).await;
    for broker in [2, 3] {
        cluster.quorum.fence(BrokerId(broker));
        cluster.start_broker(broker).await;
    }
    cluster.elect_unclean(id);
    let leader = cluster.leader(id).await;
    cluster.start_broker(1).await;
    cluster.until_isr(id, &[1, 2, 3]).await;

    let follower = cluster.replica(1, id).await;
    until("the transaction is open again", || stable(&follower) == Some((2, vec![0]))).await;
    assert_eq!([&leader, &follower].map(|replica| replica.open_transactions().map(|open| open.count)), [Some(1), None]);
    abort(&leader, 2).await;
    until("the follower has the abort", || stable(&follower) == Some((4, vec![0, 2]))).await;
    assert_eq!(leader.open_transactions(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_stable_offset_is_never_below_the_log_start() {
    let cluster = Cluster::start(1, &[]).await;
    // The limit is smaller than a marker.
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[("max.message.bytes", "70")]))).await;
    open(&leader, 1).await;
    assert_eq!(leader.delete_records_before(None), Ok(Offset(1)));
    assert_eq!(stable(&leader), Some((1, vec![])));
    abort(&leader, 1).await;
    assert_eq!(stable(&leader), Some((2, vec![0])));
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_counts_neither_trailing_markers_nor_their_age() {
    let cluster = Cluster::start(1, &[]).await;
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    let lag_info =
        |offset| leader.lag_info(Offset(offset), true).map(|found| (found.high_watermark.0, found.timestamp));
    open(&leader, 1).await;
    open(&leader, 2).await;
    abort(&leader, 1).await;
    abort(&leader, 2).await;
    assert_eq!([1, 2].map(lag_info), [Ok((2, Some(TimestampMs(2)))), Ok((2, None))]);
    open(&leader, 3).await;
    assert_eq!(lag_info(2), Ok((5, Some(TimestampMs(3)))));
}
