//! A log directory or a partition that stalls does not stall the others.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use vltava_host::task;
use vltava_protocol::batch::{BatchBuilder, Origin};
use vltava_storage::{LogCheckpoint, PartitionName};
use vltava_types::{BrokerId, Offset, TimestampMs};

use super::cluster::{Cluster, append, batch, partition_of, produce, read_all, until};
use super::disks::hang_disk_of;
use super::shutdown::hold;
use crate::partition::{Acks, AppendOptions, FlushGroup};

/// More than the runtime has workers.
const WAITING_PRODUCERS: usize = 8;

/// Ends the stall if all workers are blocked and the test cannot end it.
const LONGEST_STALL: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_and_fetch_continue_while_another_directory_stalls() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let stalled = cluster.leader(partition_of(cluster.create_topic("stalled", &[&[1]], &[]))).await;
    let healthy = cluster.leader(partition_of(cluster.create_topic("healthy", &[&[1]], &[]))).await;
    assert!(!Arc::ptr_eq(&stalled.disk(), &healthy.disk()));

    // Flushes hang, and a thread holds the partition lock, like a truncation that waits for the disk.
    let flushes_hang = hang_disk_of(&stalled).await;
    let (lock_is_held, end) = mpsc::channel::<()>();
    let is_locked = Arc::new(AtomicBool::new(false));
    let partition = Arc::clone(&stalled);
    let locked = Arc::clone(&is_locked);
    let holder = task::spawn(task::blocking(move || {
        partition.with_log(|_, _| {
            locked.store(true, Ordering::Release);
            end.recv_timeout(LONGEST_STALL)
        })
    }));
    until("the lock is taken", || is_locked.load(Ordering::Acquire)).await;
    let started = Arc::new(AtomicUsize::new(0));
    let start_producer = |_| {
        let partition = Arc::clone(&stalled);
        let started = Arc::clone(&started);
        task::spawn(async move {
            started.fetch_add(1, Ordering::AcqRel);
            produce(&partition, &["late"]).await
        })
    };
    let producers: Vec<_> = (0..WAITING_PRODUCERS).map(start_producer).collect();
    until("all producers wait", || started.load(Ordering::Acquire) == WAITING_PRODUCERS).await;

    let client = task::spawn(async move {
        for offset in 0..20 {
            assert_eq!(produce(&healthy, &["a"]).await, Ok(Offset(offset)));
        }
        read_all(&healthy)
    });
    assert_eq!(client.await.expect("the client is served"), ["a"; 20]);

    drop((lock_is_held, flushes_hang));
    let stall = holder.await.expect("the task ends");
    assert_eq!(stall, Some(Err(mpsc::RecvTimeoutError::Disconnected)), "the stall outlasted the client");
    for producer in producers {
        assert!(producer.await.expect("the task ends").is_ok());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_does_not_hold_up_the_other_partitions_of_its_stream() {
    let mut cluster = Cluster::start(3, &["vltava.durability=page-cache", "num.replica.fetchers=1"]).await;
    let diverged = partition_of(cluster.create_topic("diverged", &[&[1, 2, 3]], &[]));
    let other = partition_of(cluster.create_topic("other", &[&[2, 3]], &[]));
    for id in [diverged, other] {
        produce(&cluster.leader(id).await, &["a"]).await.expect("all are in sync");
    }
    // Only broker 3 has this record, as if the leader had failed before sending it to broker 2.
    let ahead = cluster.replica(3, diverged).await;
    let epoch = cluster.image_of(diverged).leader_epoch;
    cluster.kill(1).await;
    let mut lost = BatchBuilder::new().base_offset(Offset(1)).leader_epoch(epoch);
    lost.append(TimestampMs(1), None, Some(b"lost"), &[]);
    ahead.on_leader_records(epoch, &lost.build(), Offset(1), Offset(0), false).expect("appended");

    // A truncation waits for the lock of this checkpoint file.
    let disk = ahead.disk();
    let (before, _) = ahead.offsets_to_checkpoint(&disk).expect("the replica has a log");
    let lock = hold(move |wait| {
        let offsets = std::iter::once_with(wait).filter_map(|()| None::<(PartitionName, LogCheckpoint)>);
        disk.log_dir.checkpoint_high_watermarks(offsets).expect("nothing is written");
    })
    .await;
    cluster.quorum.fence(BrokerId(1));
    until("the truncation has begun", || before.is_stale()).await;

    let follower = cluster.replica(3, other).await;
    append(&cluster.leader(other).await, Acks::Leader, &batch(&["b"])).expect("this broker leads");
    until("the other partition is replicated", || follower.log_end_offset() == Offset(2)).await;
    drop(lock);
    produce(&cluster.leader(diverged).await, &["c"]).await.expect("both are in sync");
    cluster.until_equal(diverged, &["a", "c"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_do_not_wait_for_the_lock_of_a_dirty_partition() {
    let cluster = Cluster::start(1, &[]).await;
    let locked = cluster.leader(partition_of(cluster.create_topic("locked", &[&[1]], &[]))).await;
    let other = cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: None };
    let mut group = FlushGroup::default();
    let mut appends = Vec::new();
    for partition in [&locked, &other] {
        let batch = partition.validate_from_client(&batch(&["a"]), &options, None).await.expect("valid");
        appends.push(partition.append_in_group(batch, &options, None, &mut group).expect("appended"));
    }
    let partition = Arc::clone(&locked);
    let lock = hold(move |wait| _ = partition.with_log(|_, _| wait())).await;
    drop(group);
    let acknowledged = tokio::time::timeout(LONGEST_STALL, other.wait_for_acks(Acks::All, &appends[1]));
    assert_eq!(acknowledged.await, Ok(Ok(())));
    drop(lock);
    assert_eq!(locked.wait_for_acks(Acks::All, &appends[0]).await, Ok(()));
}
