//! When logs are flushed in `page-cache` mode.

use std::sync::Arc;
use std::time::Duration;

use vltava_replication::EpochEndOffset;
use vltava_storage::{Flushable, PartitionName, StorageError};
use vltava_types::Offset;

use super::cluster::{Cluster, append, batch, partition_of, produce, until};
use super::disks::hang_disk_of;
use super::follower_with_uncommitted_record;
use crate::partition::{Acks, Partition};

const PAGE_CACHE: (&str, &str) = ("vltava.durability", "page-cache");

/// Produces one record per entry of `flushed`, and checks that the recovery point then equals that entry.
async fn check(configs: &[(&str, &str)], flushed: &[i64]) {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], configs));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for flushed in flushed.iter().copied().map(Offset) {
        produce(&leader, &["a"]).await.expect("the replica is the leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
        until("the log is flushed", || flushed <= leader.recovery_point()).await;
        assert_eq!(leader.recovery_point(), flushed, "with {configs:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_messages_counts_records() {
    check(&[PAGE_CACHE], &[0, 0, 0, 0]).await;
    check(&[PAGE_CACHE, ("flush.messages", "2")], &[0, 2, 2, 4]).await;
    check(&[PAGE_CACHE, ("flush.messages", "1")], &[1, 2, 3, 4]).await;
}

/// Otherwise the next start would find records beyond the recovery point, and scan the whole last segment.
#[tokio::test(flavor = "multi_thread")]
async fn a_clean_shutdown_leaves_each_recovery_point_at_the_end_of_the_log() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    assert_eq!(leader.recovery_point(), Offset(0));
    let path = leader.disk().log_dir.path().join("recovery-point-offset-checkpoint");
    drop(leader);
    assert!(cluster.shut_down(1).await);
    assert_eq!(vltava_host::fs::read_to_string(path).expect("the file"), "0\n1\nt 0 1\n");
}

/// A new leader lacks the records that a follower is flushing. The truncation invalidates that flush, and no later
/// append may trigger another.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_is_flushed_again_when_a_truncation_overtakes_its_flush() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let follower = follower_with_uncommitted_record(&cluster, id, epoch).await;
    let flush = follower.begin_flush(follower.disk().log_dir.path()).expect("nothing is on disk");
    let diverging = EpochEndOffset { epoch, end_offset: Offset(1) };
    follower.on_leader_diverging(epoch, diverging, Offset(0)).expect("the replica is a follower");
    flush.run().expect("the disk works");
    follower.end_flush(&flush);
    until("the remaining record is flushed", || follower.recovery_point() == Offset(1)).await;
}

/// Flushes were skipped while the log counted as corrupt, and no later append may trigger another.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_log_is_flushed_when_it_is_served_again() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    assert_eq!(follower.recovery_point(), Offset(0));
    follower.on_corrupt(&StorageError::Corrupt { path: "t-0".into(), position: 0, reason: "on purpose".to_owned() });
    until("the log is flushed", || {
        // Repeated, because the leader has an intact copy and so the follower goes offline again.
        follower.serve_as_last_copy();
        follower.recovery_point() == Offset(1)
    })
    .await;
}

/// Recovery leaves a log unflushed if the disk has no space for the flush.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_recovery_could_not_flush_is_flushed_later() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[PAGE_CACHE]));
    let disk = cluster.leader(id).await.disk();
    let manager = &cluster.broker(1).manager;
    let config = manager.broker.partition_config(&cluster.quorum.image(), id.topic_id);
    let name = PartitionName::new("found", id.partition);
    let mut log = disk.log_dir.create(&name, id.topic_id, Arc::clone(&config.log)).expect("created");
    log.append_as_leader(&batch(&["a"])).expect("appended");
    let found = Partition::new(id, name, log, Offset(0), config, disk, Arc::clone(&manager.context));
    until("the log is flushed", || found.recovery_point() == Offset(1)).await;
}

/// The modes differ during a rolling change of settings. If the leader counted unflushed records, a power loss would
/// remove them from the follower, which would still report its log as complete.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_in_flush_mode_acknowledges_only_flushed_records_to_a_page_cache_leader() {
    let cluster = Cluster::start(2, &[]).await;
    cluster.alter_broker(1, PAGE_CACHE);
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    let hangs = hang_disk_of(&follower).await;
    let appended = append(&leader, Acks::All, &batch(&["b"])).expect("the replica is the leader");
    until("the follower has appended the record", || follower.log_end_offset() == Offset(2)).await;
    // The new settings make the follower report its offsets.
    cluster.alter_topic(id.topic_id, ("flush.ms", "3600000"));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(leader.high_watermark(), Offset(1));
    drop(hangs);
    assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Ok(()));
}

/// Otherwise the leader would wait until the followers leave the ISR.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_in_flush_mode_makes_page_cache_followers_flush() {
    let cluster = Cluster::start(2, &[]).await;
    cluster.alter_broker(2, PAGE_CACHE);
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for offset in [0, 1] {
        assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(offset)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_ms_flushes_leader_and_follower_without_further_appends() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE, ("flush.ms", "60000")]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.broker(2).manager.partition(id).expect("the replica is hosted");
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!((leader.recovery_point(), follower.recovery_point()), (Offset(0), Offset(0)));

    let id = partition_of(cluster.create_topic("u", &[&[1, 2]], &[PAGE_CACHE, ("flush.ms", "300")]));
    let leader = cluster.leader(id).await;
    for end in 1..=3 {
        produce(&leader, &["a"]).await.expect("both are in sync");
        let follower = cluster.broker(2).manager.partition(id).expect("the replica is hosted");
        until("both have flushed", || {
            (leader.recovery_point(), follower.recovery_point()) == (Offset(end), Offset(end))
        })
        .await;
    }
}
