//! Followers that catch up on records which the leader must read from disk.

use std::sync::mpsc;
use std::time::Duration;

use vltava_host::{fs, task};
use vltava_peer::replica::{FollowerFrame, Hello, LeaderFrames, Subscribe, Update, UpdateKind, follow};
use vltava_peer::{Plane, client};
use vltava_types::{BrokerId, Offset, PartitionIndex, TopicPartition};

use super::cluster::{Cluster, append, batch, partition_of, produce, until};
use super::subscription;
use crate::partition::{Acks, Partition, ReadSource};

/// The subscription id of each update in the next frame, and whether the update has records.
async fn next(updates: &mut LeaderFrames) -> Vec<(u32, bool)> {
    let frame = tokio::time::timeout(Duration::from_secs(20), updates.next()).await.expect("the leader sends a frame");
    let has_records = |update: &Update| matches!(&update.news, UpdateKind::Records(records) if !records.is_empty());
    let frame = frame.expect("the stream is open").expect("the frame is valid");
    frame.updates.iter().map(|update| (update.id, has_records(update))).collect()
}

#[test]
fn a_cold_read_for_one_partition_does_not_block_the_others_in_the_stream() {
    let runtime = tokio::runtime::Builder::new_multi_thread().max_blocking_threads(1).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut cluster = Cluster::start(2, &[]).await;
        let topic_id = cluster.create_topic("t", &[&[1, 2], &[1, 2]], &[("vltava.durability", "flush")]);
        let [missed, hot] = [0, 1].map(|index| TopicPartition { topic_id, partition: PartitionIndex(index) });
        let leader_of_missed = cluster.leader(missed).await;
        let leader_of_hot = cluster.leader(hot).await;
        cluster.kill(2).await;
        append(&leader_of_missed, Acks::Leader, &batch(&["a"])).expect("the replica is the leader");
        // The files of an idle log are closed, and opening them may block on the disk.
        until("the log is flushed", || leader_of_missed.with_log(|log, _| log.begin_flush().is_none()) == Some(true))
            .await;
        let is_cached = || leader_of_missed.with_log(|log, _| log.read_recent(Offset(0), Offset(1), 0).is_some());
        until("the batch has left the cache", || is_cached() == Some(false)).await;
        (0..2).for_each(|_| leader_of_missed.close_unused_files());

        // The only blocking thread is occupied until `disk` is dropped.
        let (disk, hangs) = mpsc::channel::<()>();
        let (occupy, occupied) = tokio::sync::oneshot::channel();
        task::spawn(task::blocking(move || occupy.send(()).map(|()| hangs.recv())));
        occupied.await.expect("the blocking task starts");
        let image = cluster.quorum.image();
        let broker_epoch = image.broker(BrokerId(2)).expect("the broker is registered").broker_epoch.value();
        let peer = &image.broker(BrokerId(1)).expect("the broker is registered").peer;
        let hello = Hello {
            cluster_id: "test-cluster".to_owned(),
            follower: BrokerId(2),
            leader: BrokerId(1),
            credit_bytes: 1 << 20,
        };
        let opened = follow(client::connect(peer, Plane::Data), hello, Duration::from_secs(20)).await;
        let (frames, mut updates) = opened.expect("the leader accepts the stream");
        let subscribe = |id, partition, leader: &Partition| {
            let leader_epoch = leader.leader_epoch().expect("the replica is the leader");
            Subscribe { id, partition, subscription: subscription(2, broker_epoch, leader_epoch, 0) }
        };
        let subscribe = vec![subscribe(1, missed, &leader_of_missed), subscribe(2, hot, &leader_of_hot)];
        frames.send(FollowerFrame { subscribe, ..FollowerFrame::default() }).await.expect("the stream is open");
        assert_eq!(next(&mut updates).await, [(2, false)]);
        append(&leader_of_hot, Acks::Leader, &batch(&["b"])).expect("the replica is the leader");
        assert_eq!(next(&mut updates).await, [(2, true)]);
        drop(disk);
        assert_eq!(next(&mut updates).await, [(1, true)]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn records_evicted_from_the_page_cache_are_read_only_by_a_read_that_may_block() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", "flush")]));
    let leader = cluster.leader(id).await;
    let value = "x".repeat(100_000);
    produce(&leader, &[&value]).await.expect("the replica is the leader");
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let read = |reach| {
        let read = leader.read_for_follower(epoch, Offset(0), 1 << 20, reach).expect("the log is readable");
        read.map(|read| read.next_offset)
    };
    assert_eq!(read(ReadSource::PageCache), Some(Offset(1)));
    let directory = super::disks::directory_of(&leader);
    let file =
        fs::OpenOptions::new().read(true).open(directory.join("00000000000000000000.log")).expect("the segment exists");
    let length = file.metadata().expect("the file is open").len();
    fs::drop_from_cache(&file, 0, length).expect("the disk works");
    // Some file systems are in memory only.
    if !fs::is_in_memory(&file, 0, usize::try_from(length).expect("the file is small")) {
        assert_eq!(read(ReadSource::PageCache), None);
    }
    assert_eq!(read(ReadSource::Disk), Some(Offset(1)));
}
