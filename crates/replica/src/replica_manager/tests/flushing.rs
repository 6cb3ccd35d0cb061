//! What is flushed when, in the page-cache mode.

use std::sync::Arc;
use std::time::Duration;

use vltava_replication::EpochEndOffset;
use vltava_storage::{Flushable, PartitionName, StorageError};
use vltava_types::Offset;

use super::cluster::{Cluster, append, batch, partition_of, produce, until};
use super::disks::hang_disk_of;
use super::follower_with_one_more;
use crate::partition::{Acks, Partition};

const PAGE_CACHE: (&str, &str) = ("vltava.durability", "page-cache");

/// Produces a record for each offset that has to be on disk afterwards.
async fn check(configs: &[(&str, &str)], flushed: &[i64]) {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], configs));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for flushed in flushed.iter().copied().map(Offset) {
        produce(&leader, &["a"]).await.expect("it leads");
        tokio::time::sleep(Duration::from_millis(50)).await;
        until("it is flushed", || flushed <= leader.recovery_point()).await;
        assert_eq!(leader.recovery_point(), flushed, "with {configs:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_messages_counts_records() {
    check(&[PAGE_CACHE], &[0, 0, 0, 0]).await;
    check(&[PAGE_CACHE, ("flush.messages", "2")], &[0, 2, 2, 4]).await;
    check(&[PAGE_CACHE, ("flush.messages", "1")], &[1, 2, 3, 4]).await;
}

/// Otherwise the next start would find that the last segment does not end there, and read all of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_clean_shutdown_leaves_each_recovery_point_at_the_end_of_the_log() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("it leads");
    assert_eq!(leader.recovery_point(), Offset(0));
    let path = leader.disk().log_dir.path().join("recovery-point-offset-checkpoint");
    drop(leader);
    assert!(cluster.shut_down(1).await);
    assert_eq!(vltava_host::fs::read_to_string(path).expect("the file"), "0\n1\nt 0 1\n");
}

/// A new leader lacks what a follower is flushing. The cut makes that flush void, and nothing more may ever be appended.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_truncation_leaves_is_flushed_when_it_overtakes_a_flush() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("it leads");
    let follower = follower_with_one_more(&cluster, id, epoch).await;
    let flush = follower.begin_flush(follower.disk().log_dir.path()).expect("nothing is on disk");
    let diverging = EpochEndOffset { epoch, end_offset: Offset(1) };
    follower.on_leader_diverging(epoch, diverging).expect("it follows");
    flush.run().expect("the disk works");
    follower.end_flush(&flush);
    until("the rest is on disk", || follower.recovery_point() == Offset(1)).await;
}

/// What was due while the log counted as corrupt was passed over, and nothing more may ever be appended.
#[tokio::test(flavor = "multi_thread")]
async fn what_can_be_read_of_a_damaged_log_is_flushed_when_it_is_served_again() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    assert_eq!(follower.recovery_point(), Offset(0));
    follower.on_corrupt(&StorageError::Corrupt { path: "t-0".into(), position: 0, reason: "on purpose".to_owned() });
    until("it is on disk", || {
        // The leader's copy is better, so that the follower gives its own up again.
        follower.serve_as_last_copy();
        follower.recovery_point() == Offset(1)
    })
    .await;
}

/// As recovery leaves a log if there is no room for what a flush needs.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_start_could_not_flush_is_flushed_later() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[PAGE_CACHE]));
    let disk = cluster.leader(id).await.disk();
    let manager = &cluster.broker(1).manager;
    let config = manager.broker.partition_config(&cluster.quorum.image(), id.topic_id);
    let name = PartitionName::new("found", id.partition);
    let mut log = disk.log_dir.create(&name, id.topic_id, Arc::clone(&config.log)).expect("created");
    log.append_as_leader(&batch(&["a"])).expect("appended");
    let found = Partition::new(id, name, log, Offset(0), config, disk, Arc::clone(&manager.context));
    until("it is on disk", || found.recovery_point() == Offset(1)).await;
}

/// As while brokers get other settings one after another. What the leader counts is lost with the follower's power, and the follower
/// would tell that it has flushed all of its log.
#[tokio::test(flavor = "multi_thread")]
async fn trap_12_a_follower_that_flushes_acknowledges_only_what_is_on_disk_whatever_its_leader_counts() {
    let cluster = Cluster::start(2, &[]).await;
    cluster.alter_broker(1, PAGE_CACHE);
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.replica(2, id).await;
    let hangs = hang_disk_of(&follower).await;
    let appended = append(&leader, Acks::All, &batch(&["b"])).expect("it leads");
    until("the follower has it in memory", || follower.log_end_offset() == Offset(2)).await;
    // The follower tells how far it is.
    cluster.alter_topic(id.topic_id, ("flush.ms", "3600000"));
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(leader.high_watermark(), Offset(1));
    drop(hangs);
    assert_eq!(leader.wait_for_acks(Acks::All, &appended).await, Ok(()));
}

/// It would wait until they leave the ISR.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_flushes_has_its_followers_flush_whatever_their_own_mode() {
    let cluster = Cluster::start(2, &[]).await;
    cluster.alter_broker(2, PAGE_CACHE);
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for offset in [0, 1] {
        assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(offset)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_ms_flushes_leader_and_follower_when_nothing_more_comes() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[PAGE_CACHE, ("flush.ms", "60000")]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let follower = cluster.broker(2).manager.partition(id).expect("it is hosted there");
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!((leader.recovery_point(), follower.recovery_point()), (Offset(0), Offset(0)));

    let id = partition_of(cluster.create_topic("u", &[&[1, 2]], &[PAGE_CACHE, ("flush.ms", "300")]));
    let leader = cluster.leader(id).await;
    for end in 1..=3 {
        produce(&leader, &["a"]).await.expect("both are in sync");
        let follower = cluster.broker(2).manager.partition(id).expect("it is hosted there");
        until("both have flushed", || {
            (leader.recovery_point(), follower.recovery_point()) == (Offset(end), Offset(end))
        })
        .await;
    }
}
