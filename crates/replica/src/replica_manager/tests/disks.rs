//! Corrupt and missing logs, failed log directories, and moves between directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use vltava_host::{fs, task};
use vltava_metadata::configs::Configs;
use vltava_protocol::batch::BatchBuilder;
use vltava_replication::EpochEndOffset;
use vltava_storage::{Flush, Flushable, FutureLog, StorageError};
use vltava_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicPartition,
};

use super::cluster::{Cluster, append, batch, partition_of, produce, read_all, until};
use super::{MIN_ISR_2, follower_with_uncommitted_record, from_offset};
use crate::coordinator_log::CoordinatorLog;
use crate::disk::Disk;
use crate::partition::{Acks, Partition, ReadRequest};
use crate::partition_config::PartitionConfig;

const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// The log's directory, with all appends so far in its segment files.
pub(super) fn directory_of(partition: &Partition) -> PathBuf {
    partition.with_log(|log, _| log.write_buffered().expect("the disk works"));
    partition.disk().log_dir.path().join(partition.name().to_string())
}

fn flip_bit(path: &PathBuf, position: usize) {
    let mut bytes = fs::read(path).expect("the file");
    bytes[position] ^= 1;
    fs::write(path, bytes).expect("the file");
}

/// Corrupts the last batch in a segment of a killed broker. Also removes the journal, whose replay would repair the
/// batch.
fn corrupt_last_batch(segment: &PathBuf) {
    flip_bit(segment, fs::read(segment).expect("the segment").len() - 1);
    let log_dir = segment.ancestors().nth(2).expect("the segment is in a log directory");
    for name in ["vltava-journal-0", "vltava-journal-1", "vltava-live-journals"] {
        fs::remove_if_present(&log_dir.join(name)).expect("the disk works");
    }
}

/// A log whose flush blocks the disk's flush round until the other end of the channel is dropped.
struct HangingLog {
    is_being_flushed: AtomicBool,
    end: Mutex<mpsc::Receiver<()>>,
}

impl Flushable for HangingLog {
    fn begin_flush(&self, _log_dir: &Path) -> Option<Flush> {
        self.is_being_flushed.store(true, Ordering::Release);
        let _ = self.end.lock().recv();
        None
    }

    fn end_flush(&self, _flush: &Flush) {}
}

/// Blocks all flushes on the partition's disk until the returned sender is dropped.
pub(super) async fn hang_disk_of(partition: &Partition) -> mpsc::Sender<()> {
    let (hangs, end) = mpsc::channel();
    let log = Arc::new(HangingLog { is_being_flushed: AtomicBool::new(false), end: Mutex::new(end) });
    let flushable: Arc<dyn Flushable> = log.clone();
    partition.disk().flusher.mark_dirty(Arc::clone(&flushable));
    until("the disk hangs", || log.is_being_flushed.load(Ordering::Acquire)).await;
    // For the main commits, if an early commit has taken it.
    partition.disk().flusher.mark_dirty(flushable);
    hangs
}

fn fail(partition: &Partition) {
    let source = std::io::Error::other("the cable was pulled");
    partition.disk().on_error(&StorageError::Io { path: "disk".into(), source });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readable_batches_of_a_corrupt_last_copy_are_served() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("the replica is the leader");
    }
    let path = directory_of(&leader).join(FIRST_SEGMENT);
    let batch_size = fs::read(&path).expect("the segment").len() / 3;
    flip_bit(&path, batch_size + 66);
    let records_from = |offset| {
        let read = leader.consume(&crate::partition::ReadRequest { max_bytes: 1 << 20, ..from_offset(offset) });
        read.map(|read| read.records.len() / batch_size)
    };
    assert_eq!(records_from(0), Ok(1), "the batch before the corruption is served");
    assert_eq!(records_from(1), Err(ErrorCode::CorruptMessage));
    assert_eq!(records_from(2), Ok(1));
    let for_coordinator = CoordinatorLog::read(&*leader, Offset(1), 1 << 20);
    assert_eq!(for_coordinator.map(|records| records.len() / batch_size), Ok(1), "groups need a coordinator");
    assert_eq!(produce(&leader, &["d"]).await, Ok(Offset(3)));
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!(cluster.broker(1).manager.offline_partitions(), []);
    assert_eq!(records_from(2), Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_copy_keeps_serving_after_a_start_that_finds_the_corruption() {
    let mut cluster = Cluster::start(1, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("the replica is the leader");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let path = directory_of(&leader).join(FIRST_SEGMENT);
    drop(leader);
    assert!(cluster.shut_down(1).await);
    // The bit is in the header of the segment's only batch.
    flip_bit(&path, 16);
    cluster.start_broker(1).await;
    until("broker 1 leads again", || {
        cluster.report_offline(1);
        let is_online = cluster.broker(1).manager.offline_partitions().is_empty();
        is_online && cluster.image_of(id).leader == Some(BrokerId(1))
    })
    .await;
    let leader = cluster.leader(id).await;
    assert_eq!(leader.consume(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    for offset in [1, 2] {
        assert_eq!(leader.consume(&from_offset(offset)).map(|read| read.records.is_empty()), Ok(false), "{offset}");
    }
    assert_eq!(produce(&leader, &["d"]).await, Ok(Offset(3)));
    drop(leader);
    let epoch = cluster.broker(1).manager.broker_epoch();
    assert!(cluster.shut_down(1).await);
    assert_eq!(cluster.start_broker(1).await, epoch, "known corruption does not make the shutdown unclean");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_last_copy_is_reset_once_another_copy_exists() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    cluster.kill_and_fence(2).await;
    cluster.until_isr(id, &[1]).await;
    until("the leader knows that it has the last copy", || leader.maximal_isr() == [BrokerId(1)]).await;
    flip_bit(&directory_of(&leader).join(FIRST_SEGMENT), 66);
    assert_eq!(leader.consume(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    let for_coordinator = CoordinatorLog::read(&*leader, Offset(0), 1 << 20);
    assert_eq!(for_coordinator, Err(ErrorCode::CorruptMessage), "broker 2 may return with the record");
    assert_eq!(produce(&leader, &["b"]).await, Ok(Offset(1)));
    // Broker 2 has an intact copy of the corrupt record, and fetches the later one.
    cluster.start_broker(2).await;
    until("broker 2 leads", || {
        cluster.report_offline(1);
        cluster.image_of(id).leader == Some(BrokerId(2))
    })
    .await;
    until("the replica on broker 1 is reset and online", || cluster.broker(1).manager.offline_partitions().is_empty())
        .await;
    cluster.report_offline(1);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_runs_out_of_file_descriptors_does_not_block_writes() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let refused = leader.on_read_error(&StorageError::TooManyFiles { path: directory_of(&leader).join(FIRST_SEGMENT) });
    assert_eq!(refused, ErrorCode::KafkaStorageError);
    assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
}

/// A read past the end of the file looks like an I/O error, which would take the whole directory offline.
#[tokio::test(flavor = "multi_thread")]
async fn a_shortened_segment_counts_as_corruption_and_not_as_a_disk_failure() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    fs::write(directory_of(&leader).join(FIRST_SEGMENT), b"").expect("the segment");
    assert_eq!(leader.consume(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    assert!(cluster.broker(1).manager.offline_log_dirs().is_empty());
}

/// Otherwise the leader would request the same truncation forever, and the follower could never perform it.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_corruption_prevents_from_being_truncated_is_fetched_again() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    let follower = follower_with_uncommitted_record(&cluster, id, epoch).await;
    // This is the magic byte of the first batch, where the search for the second batch starts.
    flip_bit(&directory_of(&follower).join(FIRST_SEGMENT), 16);
    let diverging = EpochEndOffset { epoch, end_offset: Offset(1) };
    assert!(follower.on_leader_diverging(epoch, diverging, Offset(0)).is_err());
    assert_eq!(cluster.broker(2).manager.offline_partitions(), [id]);
    cluster.report_offline(2);
    until("the replica is reset and online", || cluster.broker(2).manager.offline_partitions().is_empty()).await;
    cluster.report_offline(2);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_finds_corruption_in_segments_that_no_client_reads() {
    let properties = ["vltava.scrub.interval.ms=50", "log.roll.ms=1"];
    let cluster = Cluster::start(3, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    let values: Vec<String> = (0..6).map(|i| format!("value {i}")).collect();
    for value in &values {
        produce(&leader, &[value]).await.expect("all are in sync");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    cluster.until_equal(id, &values).await;
    for broker in [2, 1] {
        let corrupted = cluster.replica(broker, id).await;
        flip_bit(&directory_of(&corrupted).join(FIRST_SEGMENT), 68);
        until("the scrub finds the corruption", || cluster.broker(broker).manager.offline_partitions() == [id]).await;
        cluster.report_offline(broker);
        until("the replica is reset and online", || cluster.broker(broker).manager.offline_partitions().is_empty())
            .await;
        cluster.report_offline(broker);
        cluster.until_isr(id, &[1, 2, 3]).await;
        cluster.until_equal(id, &values).await;
        assert_ne!(cluster.image_of(id).leader, Some(BrokerId(broker)));
    }
}

/// At this rate the scrub needs minutes for one segment, and retention deletes all segments meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_keeps_at_most_one_deleted_segment_open() {
    let properties =
        ["vltava.scrub.interval.ms=50", "vltava.scrub.bytes.per.second=1", "log.segment.delete.delay.ms=0"];
    let cluster = Cluster::start(1, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let last = append_segments(&leader, 20);
    until("all records are flushed", || leader.recovery_point() == Offset(20)).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    leader.clean_up(TimestampMs(last.value() + 10_000), i64::MAX).expect("the disk works");
    assert_eq!(leader.log_start_offset(), Offset(20));
    #[cfg(target_os = "linux")]
    until("the other segments are closed", || vltava_testing::open_deleted_files(&directory_of(&leader)) <= 3).await;
}

/// Otherwise the files of a log that gets no more appends would stay open.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_is_flushed_after_retention() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let last = append_segments(&leader, 3);
    let is_flushed = || leader.with_log(|log, _| log.begin_flush().is_none()) == Some(true);
    until("the log is flushed", is_flushed).await;
    leader.clean_up(TimestampMs(last.value() + 10_000), i64::MAX).expect("the disk works");
    assert_eq!(leader.log_start_offset(), Offset(3));
    until("the log is flushed again", is_flushed).await;
}

/// Appends `count` records, each in its own segment if `segment.ms` is small. Returns the last record's timestamp.
fn append_segments(leader: &Arc<Partition>, count: i64) -> TimestampMs {
    let first = vltava_host::clock::now().value();
    let timestamps = (1..=count).map(|i| TimestampMs(first + 10 * i));
    timestamps.fold(TimestampMs(first), |_, timestamp| {
        let mut builder = BatchBuilder::new();
        builder.append(timestamp, None, Some(b"v"), &[]);
        append(leader, Acks::Leader, &builder.build()).expect("the replica is the leader");
        timestamp
    })
}

/// The remaining log starts later than the leader's, and nothing in the log itself shows that.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lost_its_first_records_fetches_them_too() {
    let mut cluster = Cluster::start(2, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let values = ["a", "b", "c", "d"];
    for value in values {
        produce(&leader, &[value]).await.expect("both are in sync");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.until_equal(id, &values).await;
    let corrupted = cluster.replica(2, id).await;
    let directory = directory_of(&corrupted);
    drop(corrupted);
    assert!(cluster.shut_down(2).await);
    for lost in [0, 3] {
        fs::remove_file(directory.join(format!("{lost:020}.log"))).expect("a segment for each record");
    }
    // The broker shuts down and writes its checkpoints before the controller learns of the loss.
    for _ in 0..2 {
        cluster.start_broker(2).await;
        until("the loss is found", || cluster.broker(2).manager.offline_partitions() == [id]).await;
        assert!(cluster.shut_down(2).await);
    }
    cluster.start_broker(2).await;
    cluster.until_reset(2, id).await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &values).await;
}

/// On its own, the log looks as if retention had deleted its oldest segment.
#[tokio::test(flavor = "multi_thread")]
async fn the_leader_detects_a_follower_that_lost_only_its_first_segment() {
    let mut cluster = Cluster::start(2, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let values = ["a", "b", "c"];
    for value in values {
        produce(&leader, &[value]).await.expect("both are in sync");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let directory = directory_of(&*cluster.replica(2, id).await);
    cluster.kill_and_fence(2).await;
    fs::remove_file(directory.join(format!("{:020}.log", 0))).expect("a segment for each record");
    // The loss must survive a run without a leader, whose shutdown rewrites all checkpoints.
    drop(leader);
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(2).await;
    let read = cluster.replica(2, id).await.consume(&ReadRequest { allow_follower: true, ..from_offset(0) });
    assert_eq!(read.map(drop), Err(ErrorCode::NotLeaderOrFollower), "no consumer may skip the missing records");
    assert!(cluster.shut_down(2).await);
    cluster.start_broker(1).await;
    assert_eq!(cluster.start_broker(2).await, BrokerEpoch::NONE, "the log must not count as complete");
    cluster.until_reset(2, id).await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &values).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_log_never_replaces_the_last_copy() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let directory = directory_of(&leader);
    drop(leader);
    for _ in 0..2 {
        assert!(cluster.shut_down(1).await);
        let _ = fs::remove_dir_all(&directory);
        cluster.start_broker(1).await;
        let other =
            partition_of(cluster.create_topic(&format!("u{}", cluster.broker(1).manager.broker_epoch()), &[&[1]], &[]));
        produce(&cluster.leader(other).await, &["new"]).await.expect("other partitions work");
        assert_eq!(cluster.broker(1).manager.offline_partitions(), [id]);
        assert!(fs::metadata(&directory).is_err(), "an empty log would reuse offsets");
    }
    // Once the topic is deleted, its name is free.
    cluster.delete_topic(id.topic_id);
    let again = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    produce(&cluster.leader(again).await, &["b"]).await.expect("the replica is the leader");
    assert_eq!(read_all(&*cluster.leader(again).await), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_or_unreadable_log_is_fetched_again() {
    let mut cluster = Cluster::start(3, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]));
    produce(&cluster.leader(id).await, &["a", "b"]).await.expect("all are in sync");
    cluster.until_equal(id, &["a", "b"]).await;
    let directory = directory_of(&*cluster.replica(2, id).await);
    for is_lost in [true, false] {
        assert!(cluster.shut_down(2).await);
        if is_lost {
            fs::remove_dir_all(&directory).expect("removed");
        } else {
            fs::write(directory.join("partition.metadata"), b"rubbish").expect("written");
        }
        cluster.start_broker(2).await;
        until("the replica has a new log", || cluster.broker(2).manager.partition(id).is_some()).await;
        cluster.until_isr(id, &[1, 2, 3]).await;
        cluster.until_equal(id, &["a", "b"]).await;
    }
    let names = fs::read_dir(directory.parent().expect("a log directory")).expect("readable");
    let names: Vec<String> =
        names.map(|entry| entry.expect("an entry").file_name().into_string().expect("text")).collect();
    assert_eq!(names.iter().filter(|name| name.ends_with("-stray")).count(), 1, "{names:?}");
}

fn partition(id: TopicPartition, index: i32) -> TopicPartition {
    TopicPartition { partition: PartitionIndex(index), ..id }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_directory_leaves_the_others_serving_until_the_metadata_fails() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1], &[1], &[1], &[1]], &[]));
    let manager = Arc::clone(&cluster.broker(1).manager);
    for index in 0..4 {
        let leader = cluster.leader(partition(id, index)).await;
        produce(&leader, &["a"]).await.expect("the replica is the leader");
    }
    let counts: Vec<usize> = manager.log_dirs().iter().map(|log_dir| log_dir.partitions.len()).collect();
    assert_eq!(counts, [2, 2], "the logs are spread evenly");
    let in_b = |index: &i32| {
        let hosted = manager.partition(partition(id, *index)).expect("the replica is hosted");
        hosted.disk().log_dir.path().ends_with("b")
    };
    let (b, a): (Vec<i32>, Vec<i32>) = (0..4).partition(in_b);
    fail(&manager.partition(partition(id, b[0])).expect("the replica is hosted"));
    until("b is offline", || manager.offline_log_dirs().len() == 1).await;
    for index in &b {
        let hosted = manager.partition(partition(id, *index)).expect("the replica is hosted");
        let refused = append(&hosted, Acks::Leader, &batch(&["b"])).expect_err("its directory failed");
        assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    }
    produce(&cluster.leader(partition(id, a[0])).await, &["b"]).await.expect("the other directory works");
    let online: Vec<bool> = manager.log_dirs().iter().map(|log_dir| log_dir.online).collect();
    assert_eq!(online, [true, false]);
    assert_eq!(manager.offline_partitions(), [partition(id, b[0]), partition(id, b[1])]);
    let failed = tokio::time::timeout(Duration::from_millis(100), manager.failed()).await;
    assert!(failed.is_err(), "the broker keeps running: {failed:?}");
    drop(manager);

    // While b is inaccessible, its logs are not recreated elsewhere, because the directory may return.
    let in_b = directory_of(&*cluster.replica(1, partition(id, b[0])).await);
    let path_of_b = in_b.parent().expect("a log directory").to_owned();
    cluster.kill(1).await;
    let kept = path_of_b.with_file_name("kept");
    fs::rename(&path_of_b, &kept).expect("renamed");
    fs::write(&path_of_b, b"not a directory").expect("written");
    cluster.start_broker(1).await;
    let manager = Arc::clone(&cluster.broker(1).manager);
    assert_eq!(cluster.leader(partition(id, a[0])).await.log_end_offset(), Offset(2));
    until("the replicas of b are offline", || manager.offline_partitions().len() == 2).await;
    assert_eq!(manager.log_dirs().iter().map(|log_dir| log_dir.online).collect::<Vec<_>>(), [true, false]);
    drop(manager);
    cluster.kill(1).await;
    fs::remove_file(&path_of_b).expect("removed");
    fs::rename(&kept, &path_of_b).expect("renamed");
    cluster.start_broker(1).await;
    let leader = cluster.leader(partition(id, b[0])).await;
    assert_eq!(read_all(&leader), ["a"]);

    let in_a = cluster.leader(partition(id, a[0])).await;
    fail(&in_a);
    let failed = cluster.broker(1).manager.failed();
    let reason = tokio::time::timeout(Duration::from_secs(60), failed).await.expect("the metadata is in a");
    assert!(reason.contains("it holds the metadata log"), "{reason}");
}

/// The failure is first noticed when the log is created.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_creation_fails_its_disk_is_created_on_another_disk() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let other = cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let path_of_b = other.disk().log_dir.path().with_file_name("b");
    fs::rename(&path_of_b, path_of_b.with_file_name("gone")).expect("renamed");
    fs::write(&path_of_b, b"not a directory").expect("written");
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "b is offline");
}

/// The threads that open an image's logs may still be running when the broker stops.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_closed_by_a_shutdown_is_not_mistaken_for_a_missing_log() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    cluster.leader(id).await;
    assert_eq!(log_dirs_holding(&cluster, 1), ["b"], "the other topic is in directory a");
    // From the second run on, the broker knows that no directory is missing.
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(1).await;
    cluster.leader(id).await;
    let manager = &cluster.broker(1).manager;
    assert!(manager.shut_down().await);
    manager.jobs.applier.open_logs(&BTreeMap::from([(id, true)]), &cluster.quorum.image()).await;
    assert_eq!(log_dirs_holding(&cluster, 1), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_directory_with_a_deleted_topics_log_does_not_affect_the_recreated_topic() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let earlier = cluster.create_topic("t", &[&[1]], &[]);
    let leader = cluster.leader(partition_of(earlier)).await;
    assert!(leader.disk().log_dir.path().ends_with("b"), "the other topic is in directory a");
    for value in ["x", "y", "z"] {
        produce(&leader, &[value]).await.expect("the replica is the leader");
    }
    fail(&leader);
    until("b is offline", || cluster.broker(1).manager.offline_log_dirs().len() == 1).await;
    drop(leader);
    cluster.delete_topic(earlier);
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "b is offline");
    produce(&leader, &["new"]).await.expect("the replica is the leader");
    drop(leader);
    cluster.kill(1).await;
    cluster.start_broker(1).await;
    assert_eq!(read_all(&*cluster.leader(id).await), ["new"]);
    until("the earlier log is gone", || log_dirs_holding(&cluster, 1) == ["a"]).await;
}

/// The names of the broker's log directories that hold a log of t-0.
fn log_dirs_holding(cluster: &Cluster, broker: i32) -> Vec<String> {
    let manager = &cluster.broker(broker).manager;
    let holds = |path: &&PathBuf| fs::metadata(path.join("t-0")).is_ok();
    let paths: Vec<PathBuf> = manager.log_dirs().into_iter().map(|log_dir| log_dir.path).collect();
    paths.iter().filter(holds).map(|path| path.file_name().expect("a name").to_string_lossy().into_owned()).collect()
}

async fn until_only_in(cluster: &Cluster, broker: i32, log_dir_name: &str) {
    until("the replica has moved", || log_dirs_holding(cluster, broker) == [log_dir_name]).await;
    until("the move is over", || cluster.broker(broker).manager.mover.is_idle()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_move_between_directories_while_they_serve() {
    let mut cluster = Cluster::start(2, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let mut values: Vec<String> = (0..20).map(|i| format!("value {i}")).collect();
    for value in &values {
        produce(&leader, &[value]).await.expect("both are in sync");
    }
    let path_of = |cluster: &Cluster, broker: i32, log_dir_name: &str| {
        let log_dirs = cluster.broker(broker).manager.log_dirs();
        log_dirs
            .into_iter()
            .map(|log_dir| log_dir.path)
            .find(|path| path.ends_with(log_dir_name))
            .expect("the directory is configured")
    };
    let alter = |cluster: &Cluster, broker: i32, log_dir_name: &str| {
        let path = path_of(cluster, broker, log_dir_name);
        cluster.broker(broker).manager.alter_log_dir(id, &path)
    };
    assert_eq!(
        cluster.broker(1).manager.alter_log_dir(id, &PathBuf::from("/elsewhere")),
        Err(ErrorCode::LogDirNotFound)
    );
    assert_eq!(log_dirs_holding(&cluster, 1), ["a"]);
    for (round, log_dir_name) in ["b", "a", "b"].into_iter().enumerate() {
        assert_eq!(alter(&cluster, 1, log_dir_name), Ok(()));
        assert_eq!(alter(&cluster, 2, log_dir_name), Ok(()));
        // Records keep arriving during the move.
        for i in 0..20 {
            let value = format!("round {round}, {i}");
            produce(&leader, &[&value]).await.expect("both are in sync");
            values.push(value);
        }
        until_only_in(&cluster, 1, log_dir_name).await;
        until_only_in(&cluster, 2, log_dir_name).await;
        assert_eq!(cluster.broker(1).manager.offline_partitions(), []);
    }
    let expected: Vec<&str> = values.iter().map(String::as_str).collect();
    cluster.until_equal(id, &expected).await;
    assert_eq!(cluster.image_of(id).isr, [BrokerId(1), BrokerId(2)]);
    drop(leader);

    // After a crash during a move, the copy starts again.
    let a = path_of(&cluster, 2, "a");
    cluster.kill_and_fence(2).await;
    fs::create_dir_all(a.join(format!("t-0.{:032x}-future", 7))).expect("created");
    // Further down, a crash after the switch leaves the old directory behind.
    cluster.start_broker(2).await;
    until_only_in(&cluster, 2, "a").await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &expected).await;
    let b = path_of(&cluster, 2, "b");
    let id_of_b = cluster.broker(2).manager.log_dirs()[1].directory_id;
    cluster.kill_and_fence(2).await;
    fs::create_dir_all(b.join("t-0")).expect("created");
    for entry in fs::read_dir(a.join("t-0")).expect("readable") {
        let path = entry.expect("an entry").path();
        let contents = fs::read(&path).expect("readable");
        fs::write(b.join("t-0").join(path.file_name().expect("a name")), contents).expect("written");
    }
    fs::write(a.join("t-0/vltava-replaces"), id_of_b.to_string()).expect("written");
    cluster.start_broker(2).await;
    cluster.until_isr(id, &[1, 2]).await;
    until_only_in(&cluster, 2, "a").await;
    assert!(fs::metadata(a.join("t-0/vltava-replaces")).is_err());
    produce(&cluster.leader(id).await, &["last"]).await.expect("both are in sync");
    cluster.until_equal(id, &[expected, vec!["last"]].concat()).await;
}

/// A disk that hangs returns no error, and the leader commits nothing while it waits for its own flush.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_steps_down() {
    let cluster = Cluster::start(2, &["replica.lag.time.max.ms=2000"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let last_copy = partition_of(cluster.create_topic("last", &[&[1]], &[]));
    cluster.leader(last_copy).await;
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let hangs = hang_disk_of(&leader).await;
    let offline = || cluster.broker(1).manager.offline_partitions();
    until("only the partition with another replica is offline", || offline() == [id]).await;
    let refused = leader.consume(&from_offset(0)).map(drop);
    assert_eq!(refused, Err(ErrorCode::NotLeaderOrFollower), "another leader may have committed more");

    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    let next = cluster.leader(id).await;
    until("broker 1 knows the new leader", || offline().is_empty()).await;
    cluster.report_offline(1);
    assert_eq!(produce(&next, &["b"]).await, Ok(Offset(1)), "the leader does not wait for broker 1");
    drop(hangs);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b"]).await;
}

/// The other replicas may have left the ISR meanwhile, so this may be the only complete copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_does_not_step_down_without_a_session() {
    let cluster = Cluster::start(2, &["replica.lag.time.max.ms=300"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    cluster.end_session(1);
    let _hangs = hang_disk_of(&leader).await;
    until("the disk counts as hung", || leader.disk().hangs()).await;
    // Disks are checked twice a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(cluster.broker(1).manager.offline_partitions().is_empty());
}

/// The partition lock is held over disk I/O, which may take longer than a session.
#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_does_not_wait_for_a_locked_partition() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let manager = Arc::clone(&cluster.broker(1).manager);
    let (reported, offline) = std::sync::mpsc::channel();
    leader.with_log(|_, _| {
        task::spawn(async move { reported.send(manager.offline_partitions()) });
        assert_eq!(offline.recv_timeout(Duration::from_secs(60)), Ok(vec![]));
    });
    drop(leader.take_log());
    assert_eq!(cluster.broker(1).manager.offline_partitions(), [id]);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_releases_the_partition_lock_between_segments() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let segments =
        |partition: &Partition| partition.with_log(|log, _| log.segments().len()).expect("the replica is online");
    // On a busy machine the observer may be too late a few times.
    for _ in 0..10 {
        let last = append_segments(&leader, 100);
        until("all are committed", || leader.high_watermark() == leader.log_end_offset()).await;
        let all = segments(&leader);
        assert!(all >= 100, "a segment for each record");
        let (seen, saw) = std::sync::mpsc::channel();
        let observed = Arc::clone(&leader);
        task::spawn(async move {
            let mut left = all;
            while left == all {
                left = segments(&observed);
            }
            seen.send(left)
        });
        leader.clean_up(TimestampMs(last.value() + 10_000), i64::MAX).expect("the disk works");
        if saw.recv().expect("the task ends") > 1 {
            return;
        }
    }
    panic!("the observer never saw the log with only some segments deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_with_a_large_remainder_keeps_copying_outside_the_lock() {
    let cluster = Cluster::start(2, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let target = |broker: i32| Arc::clone(&disks_of(&cluster, broker)[1]);
    let copy = complete_copy(&leader, &target(1));
    let value = "x".repeat(500_000);
    for _ in 0..6 {
        produce(&leader, &[&value]).await.expect("both are in sync");
    }
    let copy = leader.relocate(copy, &target(1)).expect("the disks work").expect("there is more to copy");
    assert!(leader.relocate(copy_to_end(&leader, copy), &target(1)).expect("the disks work").is_none());
    assert!(leader.disk().log_dir.path().ends_with("b"));

    // After a truncation the copy starts over.
    let follower = cluster.replica(2, id).await;
    until("the follower has caught up", || follower.high_watermark() == Offset(7)).await;
    let copy = complete_copy(&follower, &target(2));
    cluster.broker(2).manager.fetchers.stop();
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    follower.on_leader_out_of_range(epoch, Offset(20), Offset(21), Offset(21)).expect("the replica is a follower");
    let copy = follower.relocate(copy, &target(2)).expect("the disks work").expect("the copy starts over");
    assert!(follower.relocate(copy_to_end(&follower, copy), &target(2)).expect("the disks work").is_none());
    assert_eq!(follower.log_start_offset(), Offset(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_obeys_its_rate_limit() {
    let properties = ["log.dirs=a,b", "replica.alter.log.dirs.io.max.bytes.per.second=1"];
    let cluster = Cluster::start(1, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["x".repeat(1000).as_str()]).await.expect("the replica is the leader");
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    cluster.broker(1).manager.alter_log_dir(id, b.log_dir.path()).expect("the move starts");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "the move takes a quarter of an hour");
}

/// New records arrive after every copy step.
#[tokio::test(flavor = "multi_thread")]
async fn a_move_completes_while_records_keep_arriving() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    let mut copy = leader.begin_relocation(&b).expect("the move starts");
    let value = "x".repeat(500_000);
    produce(&leader, &[&value]).await.expect("the replica is the leader");
    assert!(leader.copy_to(&mut copy).expect("copied").is_everything);
    produce(&leader, &[&value]).await.expect("the replica is the leader");
    assert!(leader.relocate(copy, &b).expect("the disks work").is_none());
    assert!(leader.disk().log_dir.path().ends_with("b"));
}

/// Otherwise a failed flush would be attributed to the old disk, and the next flush would succeed without the data.
#[tokio::test(flavor = "multi_thread")]
async fn a_moved_log_is_flushed_only_by_its_new_disk() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", "page-cache")]));
    let leader = cluster.leader(id).await;
    // Applying the topic's settings flushes the log once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let [a, b]: [Arc<Disk>; 2] = disks_of(&cluster, 1).try_into().unwrap_or_else(|_| panic!("there are two"));
    assert!(leader.relocate(complete_copy(&leader, &b), &b).expect("the disks work").is_none());
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    assert!(leader.begin_flush(a.log_dir.path()).is_none());
    assert!(leader.begin_flush(b.log_dir.path()).is_some());
}

/// Makes both closures wait for the partition lock. They get it in this order, unless the first is descheduled for a
/// long time.
async fn one_after_the_other(
    partition: &Partition,
    first: impl FnOnce() + Send + 'static,
    second: impl FnOnce() + Send + 'static,
) {
    let (_never, pause) = std::sync::mpsc::channel::<()>();
    let tasks = partition.with_log(|_, _| {
        let works: [Box<dyn FnOnce() + Send>; 2] = [Box::new(first), Box::new(second)];
        works.map(|work| {
            let (started, has_started) = mpsc::channel();
            let task = task::spawn(task::blocking(move || {
                started.send(()).expect("the test waits");
                work();
            }));
            has_started.recv().expect("the task starts");
            let _ = pause.recv_timeout(Duration::from_millis(200));
            task
        })
    });
    for task in tasks.expect("the replica is online") {
        task.await.expect("the task does not panic");
    }
}

pub(super) fn disks_of(cluster: &Cluster, broker: i32) -> Vec<Arc<Disk>> {
    cluster.broker(broker).manager.log_dirs.disks().to_vec()
}

/// Creates a complete future log on `target`.
fn complete_copy(partition: &Partition, target: &Disk) -> FutureLog {
    copy_to_end(partition, partition.begin_relocation(target).expect("the move starts"))
}

pub(super) fn copy_to_end(partition: &Partition, mut copy: FutureLog) -> FutureLog {
    while !partition.copy_to(&mut copy).expect("copied").is_everything {}
    copy
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_to_page_cache_mode_during_a_move_removes_the_targets_flushed_marker() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    let flushed_marker = b.log_dir.path().join("vltava-flushed");
    assert!(fs::metadata(&flushed_marker).is_ok());
    let properties = [("vltava.durability".to_owned(), "page-cache".to_owned())].into();
    let configs = Configs { image: &cluster.quorum.image(), broker_id: BrokerId(1), properties: &properties };
    let config = Arc::new(PartitionConfig::new(configs.topic(id.topic_id), &cluster.broker(1).manager.broker.config));
    let copy = complete_copy(&leader, &b);
    let moved = Arc::clone(&leader);
    let configured = Arc::clone(&leader);
    let finish = move || assert!(moved.relocate(copy, &b).expect("the disks work").is_none());
    one_after_the_other(&leader, finish, move || configured.on_config(config)).await;
    assert!(fs::metadata(&flushed_marker).is_err(), "acknowledged records may be in the page cache only");
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "blocks the broker's own checkpoints, which wait on another thread")]
async fn a_moved_logs_start_offset_is_checkpointed_on_its_new_disk() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000")]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let [a, b]: [Arc<Disk>; 2] = disks_of(&cluster, 1).try_into().unwrap_or_else(|_| panic!("there are two"));
    assert!(leader.relocate(complete_copy(&leader, &b), &b).expect("the disks work").is_none());
    // The broker would otherwise checkpoint the new log start at once, beginning with this disk.
    let _blocked = a.log_start_checkpoint.lock();
    leader.clean_up(TimestampMs(vltava_host::clock::now().value() + 10_000), i64::MAX).expect("the disk works");
    let copy = complete_copy(&leader, &a);
    let moved = Arc::clone(&leader);
    let manager = Arc::clone(&cluster.broker(1).manager);
    let target = Arc::clone(&a);
    let finish = move || assert!(moved.relocate(copy, &target).expect("the disks work").is_none());
    one_after_the_other(&leader, finish, move || assert!(manager.jobs.checkpointer.checkpoint_log_starts(&b))).await;
    assert!(leader.log_start_to_checkpoint(&a).is_some(), "the log start is not yet in this disk's checkpoint");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_waits_for_another_move_starts_from_that_moves_target() {
    let cluster = Cluster::start(1, &["log.dirs=a,b,c"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let disks = disks_of(&cluster, 1);
    for (first, second) in [(1, 2), (0, 0)] {
        let finish = |target: &Arc<Disk>| {
            let moved = Arc::clone(&leader);
            let copy = complete_copy(&leader, target);
            let target = Arc::clone(target);
            move || {
                let mut unfinished = moved.relocate(copy, &target).expect("the disks work");
                while let Some(copy) = unfinished {
                    unfinished = moved.relocate(copy_to_end(&moved, copy), &target).expect("the disks work");
                }
            }
        };
        one_after_the_other(&leader, finish(&disks[first]), finish(&disks[second])).await;
        let last = [first, second].into_iter().find(|index| Arc::ptr_eq(&disks[*index], &leader.disk()));
        let path = disks[last.expect("the log is on one of the targets")].log_dir.path();
        assert_eq!(log_dirs_holding(&cluster, 1), [path.file_name().expect("a name").to_string_lossy()]);
        for disk in disks.iter().filter(|disk| disk.log_dir.path() != path) {
            let points = fs::read_to_string(disk.log_dir.path().join("recovery-point-offset-checkpoint"));
            assert!(!points.unwrap_or_default().contains("t 0"), "{}", disk.log_dir.path().display());
        }
    }
    assert_eq!(read_all(&leader), ["a"]);
}

/// The controller compares logs by their last epoch, and another replica may have records of an epoch in between.
#[tokio::test(flavor = "multi_thread")]
async fn a_reported_log_end_has_the_epoch_of_the_last_record() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let written = leader.leader_epoch().expect("the replica is the leader");
    cluster.quorum.fence(BrokerId(1));
    let leader = cluster.leader(id).await;
    let epoch = leader.leader_epoch().expect("the replica is the leader");
    assert!(written < epoch);
    let reported = async || {
        let mut reported = None;
        until("the partition is not locked", || {
            reported = leader.report_log(epoch).map(|(end, _)| (end.last_epoch, end.log_end_offset));
            reported.is_some()
        })
        .await;
        reported
    };
    assert_eq!(reported().await, Some((written, Offset(1))));
    until("the record is committed", || leader.high_watermark() == Offset(1)).await;
    assert_eq!(leader.delete_records_before(None), Ok(Offset(1)));
    assert_eq!(reported().await, Some((LeaderEpoch::NONE, Offset(1))), "there is no record");
}

/// Both brokers lose power, and recovery truncates the log of the one that returns first. The controller waits for the
/// other.
#[tokio::test(flavor = "multi_thread")]
async fn after_unclean_shutdowns_the_replica_with_the_longest_log_is_elected() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("both are in sync");
    }
    cluster.until_equal(id, &["a", "b", "c"]).await;
    let path = directory_of(&leader).join(FIRST_SEGMENT);
    drop(leader);
    cluster.kill_and_fence(2).await;
    cluster.kill_and_fence(1).await;
    corrupt_last_batch(&path);
    cluster.start_broker(1).await;
    until("broker 1 reports its log end", || !cluster.broker(1).manager.log_ends().is_empty()).await;
    cluster.report_offline(1);
    assert_eq!(cluster.replica(1, id).await.log_end_offset(), Offset(2), "recovery truncated the log");
    assert_eq!(cluster.image_of(id).leader, None);

    cluster.start_broker(2).await;
    until("broker 2 reports its log end", || !cluster.broker(2).manager.log_ends().is_empty()).await;
    cluster.report_offline(2);
    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b", "c"]).await;
    until("broker 1 stops reporting log ends", || cluster.broker(1).manager.log_ends().is_empty()).await;
}

/// The last in-sync replica returns with an empty disk in place of the one that held its log. An acknowledged record
/// is only on the removed disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_disk_does_not_turn_the_last_copy_into_an_empty_log() {
    let mut cluster = Cluster::start(2, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[2]], &[]))).await;
    let id = partition_of(cluster.create_topic("t", &[&[2, 1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    let log_dir = directory_of(&leader).parent().expect("a log directory").to_owned();
    assert!(log_dir.ends_with("b"), "the other topic is in directory a");
    cluster.kill_and_fence(1).await;
    produce(&leader, &["b"]).await.expect("one replica is enough");
    drop(leader);
    cluster.report_offline(2);
    cluster.kill_and_fence(2).await;
    fs::remove_dir_all(&log_dir).expect("removed");
    // The second start finds a directory that the first start created.
    for _ in 0..2 {
        cluster.start_broker(2).await;
        until("broker 2 reports the log as offline", || cluster.broker(2).manager.offline_partitions() == [id]).await;
        cluster.report_offline(2);
        assert_eq!(cluster.image_of(id).leader, None);
        cluster.kill_and_fence(2).await;
    }
    cluster.start_broker(2).await;
    cluster.start_broker(1).await;
    until("broker 1 reports its log end", || !cluster.broker(1).manager.log_ends().is_empty()).await;
    until("broker 2 reports the log as offline", || cluster.broker(2).manager.offline_partitions() == [id]).await;
    cluster.report_offline(2);
    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, None, "broker 2 has acknowledged more");
    cluster.elect_unclean(id);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(1)));
    until("broker 2 has fetched the log again", || {
        cluster.report_offline(2);
        cluster.image_of(id).isr.len() == 2
    })
    .await;
    cluster.until_equal(id, &["a"]).await;
}

/// The disk is not mounted for one run, and the empty mount point receives a new log.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_written_to_an_unmounted_disks_path_is_not_recreated_empty_when_the_disk_returns() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let earlier = partition_of(cluster.create_topic("earlier", &[&[1]], &[]));
    let leader = cluster.leader(earlier).await;
    produce(&leader, &["a"]).await.expect("the replica is the leader");
    let log_dir = directory_of(&leader).parent().expect("a log directory").to_owned();
    assert!(log_dir.ends_with("b"), "the other topic is in directory a");
    drop(leader);
    cluster.kill_and_fence(1).await;
    let disk = log_dir.with_file_name("disk");
    fs::rename(&log_dir, &disk).expect("renamed");
    cluster.start_broker(1).await;
    until("the earlier log is offline", || cluster.broker(1).manager.offline_partitions() == [earlier]).await;
    let later = partition_of(cluster.create_topic("later", &[&[1]], &[]));
    let leader = cluster.leader(later).await;
    produce(&leader, &["b"]).await.expect("the replica is the leader");
    assert!(directory_of(&leader).starts_with(&log_dir), "the other topic is in directory a");
    drop(leader);
    cluster.kill_and_fence(1).await;
    fs::remove_dir_all(&log_dir).expect("removed");
    fs::rename(&disk, &log_dir).expect("renamed");
    // The second start relies on what the first start recorded.
    for _ in 0..2 {
        cluster.start_broker(1).await;
        until("the later log is offline", || cluster.broker(1).manager.offline_partitions() == [later]).await;
        assert_eq!(read_all(&*cluster.leader(earlier).await), ["a"]);
        cluster.kill_and_fence(1).await;
    }
}

/// Waits until the broker has marked its logs as complete.
async fn until_marked_complete(cluster: &Cluster, broker: i32) {
    let log_dir = &cluster.broker(broker).manager.log_dirs.disks()[0].log_dir;
    let names = ["flushed-0", "cut-0"].map(|name| name.parse().expect("a name"));
    until("the logs are marked as complete", || !names.iter().any(|name| log_dir.is_possibly_incomplete(name))).await;
}

/// Otherwise a restart would fetch the log once more. The shutdown cannot mark it, because a controlled shutdown leaves
/// the ISR first.
#[tokio::test(flavor = "multi_thread")]
async fn an_in_sync_replicas_log_is_soon_marked_complete() {
    let cluster = Cluster::start(1, &[]).await;
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    let disk = leader.disk();
    disk.log_dir.mark_reset(leader.name()).expect("written");
    until("the log is marked as complete", || !disk.log_dir.is_possibly_incomplete(leader.name())).await;
}

/// In `flush` mode a log is complete, unless recovery truncated it in this start or an earlier one.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_reports_whether_its_log_is_complete() {
    let mut cluster = Cluster::start(2, &["log.flush.offset.checkpoint.interval.ms=100"]).await;
    let ids = ["flushed", "cut"].map(|name| partition_of(cluster.create_topic(name, &[&[1, 2]], &[MIN_ISR_2])));
    for id in ids {
        produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    }
    let path = directory_of(&*cluster.replica(2, ids[1]).await).join(FIRST_SEGMENT);
    // A log that is created right after start-up counts as possibly incomplete, because it may replace a lost one.
    until_marked_complete(&cluster, 2).await;
    cluster.kill_and_fence(1).await;
    cluster.kill_and_fence(2).await;
    corrupt_last_batch(&path);
    for _ in 0..2 {
        cluster.start_broker(2).await;
        let mut reported = BTreeMap::new();
        until("both log ends are reported", || {
            reported = cluster.broker(2).manager.log_ends().iter().map(|end| (end.partition, end.is_whole)).collect();
            reported.len() == 2
        })
        .await;
        assert_eq!(reported, BTreeMap::from([(ids[0], true), (ids[1], false)]));
        cluster.kill_and_fence(2).await;
    }
    cluster.start_broker(1).await;
    cluster.start_broker(2).await;
    let all_lead = || ids.iter().all(|id| cluster.image_of(*id).leader.is_some());
    until("both have leaders", || {
        cluster.report_offline(1);
        cluster.report_offline(2);
        all_lead()
    })
    .await;
    for id in ids {
        cluster.until_equal(id, &["a"]).await;
        cluster.until_isr(id, &[1, 2]).await;
    }
    until_marked_complete(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_cache_log_is_possibly_incomplete_after_a_crash() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", "page-cache")]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("the replica is the leader");
    cluster.kill_and_fence(1).await;
    cluster.start_broker(1).await;
    let log_dir = &cluster.broker(1).manager.log_dirs.disks()[0].log_dir;
    assert!(log_dir.is_possibly_incomplete(&"t-0".parse().expect("a name")));
    // The controller has no other replica to elect.
    until("broker 1 leads", || {
        cluster.report_offline(1);
        cluster.image_of(id).leader == Some(BrokerId(1))
    })
    .await;
}

/// Otherwise the next start would not know the topic, and would keep its logs as possible last copies.
#[tokio::test(flavor = "multi_thread")]
async fn logs_queued_for_deletion_at_shutdown_do_not_become_stray_logs() {
    let mut cluster = Cluster::start(1, &[]).await;
    let topic = cluster.create_topic("t", &[&[1][..]; 100], &[]);
    let manager = Arc::clone(&cluster.broker(1).manager);
    until("all replicas are hosted", || manager.partitions().len() == 100).await;
    let log_dir = manager.log_dirs.disks()[0].log_dir.path().to_owned();
    cluster.delete_topic(topic);
    until("the deletion is applied", || manager.partitions().is_empty()).await;
    drop(manager);
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(1).await;
    until("no log directory has its original name", || {
        !(0..100).any(|index| log_dir.join(format!("t-{index}")).exists())
    })
    .await;
    let names = fs::read_dir(&log_dir).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let strays = names.filter(|name| name.to_string_lossy().ends_with("-stray")).count();
    assert_eq!(strays, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_removes_the_logs_that_are_no_longer_assigned_to_it() {
    let mut cluster = Cluster::start(2, &[]).await;
    let topics = ["kept", "moved", "deleted"].map(|name| cluster.create_topic(name, &[&[2]], &[]));
    let [kept, moved, deleted] = topics.map(partition_of);
    produce(&cluster.leader(kept).await, &["a"]).await.expect("the replica is the leader");
    for id in [moved, deleted] {
        produce(&cluster.leader(id).await, &["a"]).await.expect("the replica is the leader");
    }
    let directories =
        [cluster.leader(moved).await, cluster.leader(deleted).await].map(|partition| directory_of(&partition));
    cluster.reassign(moved, &[1, 2]);
    cluster.until_isr(moved, &[1, 2]).await;
    cluster.kill_and_fence(2).await;
    cluster.reassign(moved, &[1]);
    cluster.delete_topic(deleted.topic_id);
    assert!(directories.iter().all(|directory| directory.exists()));
    cluster.start_broker(2).await;
    until("neither log is in use", || !directories.iter().any(|directory| directory.exists())).await;
    cluster.until_equal(kept, &["a"]).await;
    let log_dir = directories[0].parent().expect("each is in a log directory");
    let names = fs::read_dir(log_dir).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    let is_there = |topic: &str, end: &str| names.iter().any(|name| name.starts_with(topic) && name.ends_with(end));
    assert!(is_there("deleted-0.", "-stray"), "no other broker is known to have had the log: {names:?}");
    assert!(!is_there("moved-0.", "-stray"), "{names:?}");
}
