//! Logs that are damaged or gone, and directories that fail.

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
use super::{MIN_ISR_2, follower_with_one_more, from_offset};
use crate::coordinator_log::CoordinatorLog;
use crate::disk::Disk;
use crate::partition::{Acks, Partition, ReadRequest};
use crate::partition_config::PartitionConfig;

const FIRST_SEGMENT: &str = "00000000000000000000.log";

pub(super) fn directory_of(partition: &Partition) -> PathBuf {
    partition.disk().log_dir.path().join(partition.name().to_string())
}

fn flip_bit(path: &PathBuf, position: usize) {
    let mut bytes = fs::read(path).expect("the file");
    bytes[position] ^= 1;
    fs::write(path, bytes).expect("the file");
}

/// In a segment of a broker that was killed. The journal is removed, because its replay would repair the batch.
fn corrupt_last_batch(segment: &PathBuf) {
    flip_bit(segment, fs::read(segment).expect("the segment").len() - 1);
    let log_dir = segment.ancestors().nth(2).expect("the segment is in a log directory");
    for name in ["vltava-journal-0", "vltava-journal-1"] {
        fs::remove_if_present(&log_dir.join(name)).expect("the disk works");
    }
}

/// A log whose flush ends when the other end of the channel is dropped, and with it the round of its disk.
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

/// Nothing more is flushed on the partition's disk until what this returns is dropped.
pub(super) async fn hang_disk_of(partition: &Partition) -> mpsc::Sender<()> {
    let (hangs, end) = mpsc::channel();
    let log = Arc::new(HangingLog { is_being_flushed: AtomicBool::new(false), end: Mutex::new(end) });
    let flushable: Arc<dyn Flushable> = log.clone();
    partition.disk().flusher.mark_dirty(flushable);
    until("the disk hangs", || log.is_being_flushed.load(Ordering::Acquire)).await;
    hangs
}

fn fail(partition: &Partition) {
    let source = std::io::Error::other("the cable was pulled");
    partition.disk().on_error(&StorageError::Io { path: "disk".into(), source });
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_26_of_the_last_copy_all_is_served_that_can_be_read() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("it leads");
    }
    let path = directory_of(&leader).join(FIRST_SEGMENT);
    let batch_size = fs::read(&path).expect("the segment").len() / 3;
    flip_bit(&path, batch_size + 66);
    let records_from = |offset| {
        let read = leader.read(&crate::partition::ReadRequest { max_bytes: 1 << 20, ..from_offset(offset) });
        read.map(|read| read.records.len() / batch_size)
    };
    assert_eq!(records_from(0), Ok(1), "what lies before the damage is sound");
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
async fn trap_26_the_last_copy_goes_on_after_a_start_that_finds_the_damage() {
    let mut cluster = Cluster::start(1, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    for value in ["a", "b", "c"] {
        produce(&leader, &[value]).await.expect("it leads");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let path = directory_of(&leader).join(FIRST_SEGMENT);
    drop(leader);
    assert!(cluster.shut_down(1).await);
    // In the header of the segment's only batch.
    flip_bit(&path, 16);
    cluster.start_broker(1).await;
    until("it leads again", || {
        cluster.report_offline(1);
        let is_online = cluster.broker(1).manager.offline_partitions().is_empty();
        is_online && cluster.image_of(id).leader == Some(BrokerId(1))
    })
    .await;
    let leader = cluster.leader(id).await;
    assert_eq!(leader.read(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    for offset in [1, 2] {
        assert_eq!(leader.read(&from_offset(offset)).map(|read| read.records.is_empty()), Ok(false), "{offset}");
    }
    assert_eq!(produce(&leader, &["d"]).await, Ok(Offset(3)));
    drop(leader);
    let epoch = cluster.broker(1).manager.broker_epoch();
    assert!(cluster.shut_down(1).await);
    assert_eq!(cluster.start_broker(1).await, epoch, "what is known costs other partitions nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_26_the_last_copy_is_given_up_once_there_is_another() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    cluster.kill_and_fence(2).await;
    cluster.until_isr(id, &[1]).await;
    until("the leader knows that it has the last copy", || leader.maximal_isr() == [BrokerId(1)]).await;
    flip_bit(&directory_of(&leader).join(FIRST_SEGMENT), 66);
    assert_eq!(leader.read(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    let for_coordinator = CoordinatorLog::read(&*leader, Offset(0), 1 << 20);
    assert_eq!(for_coordinator, Err(ErrorCode::CorruptMessage), "2 may bring it back");
    assert_eq!(produce(&leader, &["b"]).await, Ok(Offset(1)));
    // 2 has the damaged record from before, and gets the others.
    cluster.start_broker(2).await;
    until("1 steps back", || {
        cluster.report_offline(1);
        cluster.image_of(id).leader == Some(BrokerId(2))
    })
    .await;
    until("1 has begun anew", || cluster.broker(1).manager.offline_partitions().is_empty()).await;
    cluster.report_offline(1);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_may_open_no_file_keeps_nobody_from_writing() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let refused = leader.on_read_error(&StorageError::TooManyFiles { path: directory_of(&leader).join(FIRST_SEGMENT) });
    assert_eq!(refused, ErrorCode::KafkaStorageError);
    assert_eq!(produce(&leader, &["a"]).await, Ok(Offset(0)));
}

/// Truncating a segment looks like an I/O error, which would take the whole directory offline.
#[tokio::test(flavor = "multi_thread")]
async fn trap_26_a_shortened_file_is_damage_and_no_failure_of_the_disk() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("it leads");
    fs::write(directory_of(&leader).join(FIRST_SEGMENT), b"").expect("the segment");
    assert_eq!(leader.read(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    assert!(cluster.broker(1).manager.offline_log_dirs().is_empty());
}

/// The leader would say the same again for ever, and the follower could never do it.
#[tokio::test(flavor = "multi_thread")]
async fn trap_26_a_log_whose_damage_keeps_it_from_being_cut_is_fetched_again() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let epoch = leader.leader_epoch().expect("it leads");
    let follower = follower_with_one_more(&cluster, id, epoch).await;
    // The magic byte of the first batch, which a search for the second one begins with.
    flip_bit(&directory_of(&follower).join(FIRST_SEGMENT), 16);
    let diverging = EpochEndOffset { epoch, end_offset: Offset(1) };
    assert!(follower.on_leader_diverging(epoch, diverging).is_err());
    assert_eq!(cluster.broker(2).manager.offline_partitions(), [id]);
    cluster.report_offline(2);
    until("it begins anew", || cluster.broker(2).manager.offline_partitions().is_empty()).await;
    cluster.report_offline(2);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_26_the_scrub_finds_what_nobody_reads() {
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
        let damaged = cluster.replica(broker, id).await;
        flip_bit(&directory_of(&damaged).join(FIRST_SEGMENT), 68);
        until("the scrub finds it", || cluster.broker(broker).manager.offline_partitions() == [id]).await;
        cluster.report_offline(broker);
        until("it begins anew", || cluster.broker(broker).manager.offline_partitions().is_empty()).await;
        cluster.report_offline(broker);
        cluster.until_isr(id, &[1, 2, 3]).await;
        cluster.until_equal(id, &values).await;
        assert_ne!(cluster.image_of(id).leader, Some(BrokerId(broker)));
    }
}

/// At this rate a segment takes minutes, and retention has deleted all of them by then.
#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_keeps_the_room_of_no_more_than_one_deleted_segment() {
    let properties =
        ["vltava.scrub.interval.ms=50", "vltava.scrub.bytes.per.second=1", "log.segment.delete.delay.ms=0"];
    let cluster = Cluster::start(1, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let last = append_segments(&leader, 20);
    until("they are on disk", || leader.recovery_point() == Offset(20)).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    leader.clean_up(TimestampMs(last.value() + 10_000), i64::MAX).expect("the disk works");
    assert_eq!(leader.log_start_offset(), Offset(20));
    let directory = directory_of(&leader);
    until("the others are let go", || open_deleted_files(&directory) <= 3).await;
}

/// Otherwise the files of a log to which nothing is appended any more would stay open.
#[tokio::test(flavor = "multi_thread")]
async fn what_retention_leaves_is_flushed() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let last = append_segments(&leader, 3);
    let is_flushed = || leader.with_log(|log, _| log.begin_flush().is_none()) == Some(true);
    until("all is on disk", is_flushed).await;
    leader.clean_up(TimestampMs(last.value() + 10_000), i64::MAX).expect("the disk works");
    assert_eq!(leader.log_start_offset(), Offset(3));
    until("all is on disk again", is_flushed).await;
}

/// So many records, each in a segment of its own if `segment.ms` is small. Returns the last one's timestamp.
fn append_segments(leader: &Arc<Partition>, count: i64) -> TimestampMs {
    let first = vltava_host::clock::now().value();
    let timestamps = (1..=count).map(|i| TimestampMs(first + 10 * i));
    timestamps.fold(TimestampMs(first), |_, timestamp| {
        let mut builder = BatchBuilder::new();
        builder.append(timestamp, None, Some(b"v"), &[]);
        append(leader, Acks::Leader, &builder.build()).expect("it leads");
        timestamp
    })
}

/// The files of a log that this process has open though they are deleted.
fn open_deleted_files(directory: &Path) -> usize {
    let descriptors = fs::read_dir("/proc/self/fd").expect("it is Linux").flatten();
    let files = descriptors.filter_map(|descriptor| descriptor.path().read_link().ok());
    files.filter(|file| file.starts_with(directory) && file.to_string_lossy().ends_with(" (deleted)")).count()
}

/// What is left begins later than the leader's log, and does not tell so (long run 4483).
#[tokio::test(flavor = "multi_thread")]
async fn trap_26_a_replica_that_lost_its_first_records_fetches_them_too() {
    let mut cluster = Cluster::start(2, &["log.roll.ms=1"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    let values = ["a", "b", "c", "d"];
    for value in values {
        produce(&leader, &[value]).await.expect("both are in sync");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.until_equal(id, &values).await;
    let damaged = cluster.replica(2, id).await;
    let directory = directory_of(&damaged);
    drop(damaged);
    assert!(cluster.shut_down(2).await);
    for lost in [0, 3] {
        fs::remove_file(directory.join(format!("{lost:020}.log"))).expect("a segment for each record");
    }
    // Before the controller hears of it, the broker is shut down once more, and writes its checkpoints.
    for _ in 0..2 {
        cluster.start_broker(2).await;
        until("the loss is found", || cluster.broker(2).manager.offline_partitions() == [id]).await;
        assert!(cluster.shut_down(2).await);
    }
    cluster.start_broker(2).await;
    cluster.until_begun_anew(2, id).await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &values).await;
}

/// By itself the log looks like one whose oldest segment retention has deleted.
#[tokio::test(flavor = "multi_thread")]
async fn trap_26_the_leader_finds_that_a_replica_lost_its_first_segment_and_nothing_else() {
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
    // A run without a leader, whose end writes all checkpoints, makes it no less of a loss.
    drop(leader);
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(2).await;
    let read = cluster.replica(2, id).await.read(&ReadRequest { allow_follower: true, ..from_offset(0) });
    assert_eq!(read.map(drop), Err(ErrorCode::NotLeaderOrFollower), "nobody is to skip what it lacks");
    assert!(cluster.shut_down(2).await);
    cluster.start_broker(1).await;
    assert_eq!(cluster.start_broker(2).await, BrokerEpoch::NONE, "it may not count as whole");
    cluster.until_begun_anew(2, id).await;
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &values).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_log_never_stands_for_the_last_copy() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("it leads");
    let directory = directory_of(&leader);
    drop(leader);
    for _ in 0..2 {
        assert!(cluster.shut_down(1).await);
        let _ = fs::remove_dir_all(&directory);
        cluster.start_broker(1).await;
        let other =
            partition_of(cluster.create_topic(&format!("u{}", cluster.broker(1).manager.broker_epoch()), &[&[1]], &[]));
        produce(&cluster.leader(other).await, &["new"]).await.expect("others go on");
        assert_eq!(cluster.broker(1).manager.offline_partitions(), [id]);
        assert!(fs::metadata(&directory).is_err(), "an empty log would have its offsets used again");
    }
    // Once the topic is deleted, its name is free.
    cluster.delete_topic(id.topic_id);
    let again = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    produce(&cluster.leader(again).await, &["b"]).await.expect("it leads");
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
        until("it begins anew", || cluster.broker(2).manager.partition(id).is_some()).await;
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
        produce(&leader, &["a"]).await.expect("it leads");
    }
    let counts: Vec<usize> = manager.log_dirs().iter().map(|log_dir| log_dir.partitions.len()).collect();
    assert_eq!(counts, [2, 2], "each directory gets as many");
    let in_b = |index: &i32| {
        let hosted = manager.partition(partition(id, *index)).expect("it is hosted");
        hosted.disk().log_dir.path().ends_with("b")
    };
    let (b, a): (Vec<i32>, Vec<i32>) = (0..4).partition(in_b);
    fail(&manager.partition(partition(id, b[0])).expect("it is hosted"));
    until("b is offline", || manager.offline_log_dirs().len() == 1).await;
    for index in &b {
        let hosted = manager.partition(partition(id, *index)).expect("it is hosted");
        let refused = append(&hosted, Acks::Leader, &batch(&["b"])).expect_err("its directory failed");
        assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
    }
    produce(&cluster.leader(partition(id, a[0])).await, &["b"]).await.expect("the other directory works");
    let online: Vec<bool> = manager.log_dirs().iter().map(|log_dir| log_dir.online).collect();
    assert_eq!(online, [true, false]);
    assert_eq!(manager.offline_partitions(), [partition(id, b[0]), partition(id, b[1])]);
    let failed = tokio::time::timeout(Duration::from_millis(100), manager.failed()).await;
    assert!(failed.is_err(), "the broker goes on: {failed:?}");
    drop(manager);

    // With b out of reach, what was in it is not begun anew somewhere else: it may come back.
    let in_b = directory_of(&*cluster.replica(1, partition(id, b[0])).await);
    let path_of_b = in_b.parent().expect("a log directory").to_owned();
    cluster.kill(1).await;
    let kept = path_of_b.with_file_name("kept");
    fs::rename(&path_of_b, &kept).expect("renamed");
    fs::write(&path_of_b, b"not a directory").expect("written");
    cluster.start_broker(1).await;
    let manager = Arc::clone(&cluster.broker(1).manager);
    assert_eq!(cluster.leader(partition(id, a[0])).await.log_end_offset(), Offset(2));
    until("the rest is offline", || manager.offline_partitions().len() == 2).await;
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
    let reason = tokio::time::timeout(Duration::from_secs(5), failed).await.expect("the metadata is in a");
    assert!(reason.contains("it holds the metadata log"), "{reason}");
}

/// Nobody knows that it has failed before the log is to be created.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_disk_fails_when_it_is_created_gets_its_log_on_another_one() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let other = cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let path_of_b = other.disk().log_dir.path().with_file_name("b");
    fs::rename(&path_of_b, path_of_b.with_file_name("gone")).expect("renamed");
    fs::write(&path_of_b, b"not a directory").expect("written");
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "b is offline");
}

/// The threads that open the logs of an image go on for a while when the broker stops.
#[tokio::test(flavor = "multi_thread")]
async fn trap_12_a_log_that_was_closed_at_the_end_is_not_taken_for_one_that_was_never_there() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    cluster.leader(id).await;
    assert_eq!(places_of(&cluster, 1), ["b"], "the other one is in a");
    // From the second run on it is known that no directory is missing.
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(1).await;
    cluster.leader(id).await;
    let manager = &cluster.broker(1).manager;
    assert!(manager.shut_down().await);
    manager.jobs.applier.open_logs(&BTreeMap::from([(id, true)]), &cluster.quorum.image()).await;
    assert_eq!(places_of(&cluster, 1), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_31_a_directory_that_comes_back_with_an_earlier_topics_log_costs_the_later_one_nothing() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let earlier = cluster.create_topic("t", &[&[1]], &[]);
    let leader = cluster.leader(partition_of(earlier)).await;
    assert!(leader.disk().log_dir.path().ends_with("b"), "the other one is in a");
    for value in ["x", "y", "z"] {
        produce(&leader, &[value]).await.expect("it leads");
    }
    fail(&leader);
    until("b is offline", || cluster.broker(1).manager.offline_log_dirs().len() == 1).await;
    drop(leader);
    cluster.delete_topic(earlier);
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "b is offline");
    produce(&leader, &["new"]).await.expect("it leads");
    drop(leader);
    cluster.kill(1).await;
    cluster.start_broker(1).await;
    assert_eq!(read_all(&*cluster.leader(id).await), ["new"]);
    until("the earlier log is gone", || places_of(&cluster, 1) == ["a"]).await;
}

/// Where the logs of t-0 lie on a broker: the names of the log directories.
fn places_of(cluster: &Cluster, broker: i32) -> Vec<String> {
    let manager = &cluster.broker(broker).manager;
    let holds = |path: &&PathBuf| fs::metadata(path.join("t-0")).is_ok();
    let paths: Vec<PathBuf> = manager.log_dirs().into_iter().map(|log_dir| log_dir.path).collect();
    paths.iter().filter(holds).map(|path| path.file_name().expect("a name").to_string_lossy().into_owned()).collect()
}

async fn until_only_in(cluster: &Cluster, broker: i32, place: &str) {
    until("the replica has moved", || places_of(cluster, broker) == [place]).await;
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
    let path_of = |cluster: &Cluster, broker: i32, place: &str| {
        let log_dirs = cluster.broker(broker).manager.log_dirs();
        log_dirs.into_iter().map(|log_dir| log_dir.path).find(|path| path.ends_with(place)).expect("it is configured")
    };
    let alter = |cluster: &Cluster, broker: i32, place: &str| {
        let path = path_of(cluster, broker, place);
        cluster.broker(broker).manager.alter_log_dir(id, &path)
    };
    assert_eq!(
        cluster.broker(1).manager.alter_log_dir(id, &PathBuf::from("/elsewhere")),
        Err(ErrorCode::LogDirNotFound)
    );
    assert_eq!(places_of(&cluster, 1), ["a"]);
    for (round, place) in ["b", "a", "b"].into_iter().enumerate() {
        assert_eq!(alter(&cluster, 1, place), Ok(()));
        assert_eq!(alter(&cluster, 2, place), Ok(()));
        // Records go on arriving on their way.
        for i in 0..20 {
            let value = format!("round {round}, {i}");
            produce(&leader, &[&value]).await.expect("both are in sync");
            values.push(value);
        }
        until_only_in(&cluster, 1, place).await;
        until_only_in(&cluster, 2, place).await;
        assert_eq!(cluster.broker(1).manager.offline_partitions(), []);
    }
    let expected: Vec<&str> = values.iter().map(String::as_str).collect();
    cluster.until_equal(id, &expected).await;
    assert_eq!(cluster.image_of(id).isr, [BrokerId(1), BrokerId(2)]);
    drop(leader);

    // A crash in the middle of a move: the copy is begun again.
    let a = path_of(&cluster, 2, "a");
    cluster.kill_and_fence(2).await;
    fs::create_dir_all(a.join(format!("t-0.{:032x}-future", 7))).expect("created");
    // A crash after it, too: the old directory is still there.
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

/// No error comes, and nothing is committed as long as the leader waits for its own disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_has_another_one_lead() {
    let cluster = Cluster::start(2, &["replica.lag.time.max.ms=2000"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let last_copy = partition_of(cluster.create_topic("last", &[&[1]], &[]));
    cluster.leader(last_copy).await;
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let hangs = hang_disk_of(&leader).await;
    let offline = || cluster.broker(1).manager.offline_partitions();
    until("others are to lead where there are any", || offline() == [id]).await;
    let refused = leader.read(&from_offset(0)).map(drop);
    assert_eq!(refused, Err(ErrorCode::NotLeaderOrFollower), "another one may have committed more");

    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    let next = cluster.leader(id).await;
    until("1 knows who leads", || offline().is_empty()).await;
    cluster.report_offline(1);
    assert_eq!(produce(&next, &["b"]).await, Ok(Offset(1)), "1 is not waited for");
    drop(hangs);
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b"]).await;
}

/// The others may have left the ISR since, and this may be the only good copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_goes_on_as_long_as_it_cannot_know_who_is_in_sync() {
    let cluster = Cluster::start(2, &["replica.lag.time.max.ms=300"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    cluster.end_session(1);
    let _hangs = hang_disk_of(&leader).await;
    until("that is noticed", || leader.disk().hangs()).await;
    // Disks are looked at twice a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(cluster.broker(1).manager.offline_partitions().is_empty());
}

/// As long as the disk takes for what is done under a partition's lock, which may be longer than a session.
#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_does_not_wait_for_a_partition_that_is_busy() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let manager = Arc::clone(&cluster.broker(1).manager);
    let (told, offline) = std::sync::mpsc::channel();
    leader.with_log(|_, _| {
        task::spawn(async move { told.send(manager.offline_partitions()) });
        assert_eq!(offline.recv_timeout(Duration::from_secs(5)), Ok(vec![]));
    });
    drop(leader.take_log());
    assert_eq!(cluster.broker(1).manager.offline_partitions(), [id]);
}

#[tokio::test(flavor = "multi_thread")]
async fn others_use_the_log_between_two_segments_that_retention_deletes() {
    let cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000"), ("segment.ms", "1")]));
    let leader = cluster.leader(id).await;
    let segments = |partition: &Partition| partition.with_log(|log, _| log.segments().len()).expect("it works");
    // They may be too late a few times, on a busy machine.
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
        if saw.recv().expect("it ends") > 1 {
            return;
        }
    }
    panic!("nobody sees that only a part of them is gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_whose_rest_has_become_large_is_copied_on_while_others_use_the_log() {
    let cluster = Cluster::start(2, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let target = |broker: i32| Arc::clone(&disks_of(&cluster, broker)[1]);
    let copy = copied(&leader, &target(1));
    let value = "x".repeat(500_000);
    for _ in 0..6 {
        produce(&leader, &[&value]).await.expect("both are in sync");
    }
    let copy = leader.relocate(copy, &target(1)).expect("the disks work").expect("there is more to copy");
    assert!(leader.relocate(copy_on(&leader, copy), &target(1)).expect("the disks work").is_none());
    assert!(leader.disk().log_dir.path().ends_with("b"));

    // A log that was truncated is copied anew.
    let follower = cluster.replica(2, id).await;
    until("it follows", || follower.high_watermark() == Offset(7)).await;
    let copy = copied(&follower, &target(2));
    cluster.broker(2).manager.fetchers.stop();
    let epoch = leader.leader_epoch().expect("it leads");
    follower.on_leader_out_of_range(epoch, Offset(20), Offset(21)).expect("it follows");
    let copy = follower.relocate(copy, &target(2)).expect("the disks work").expect("it begins again");
    assert!(follower.relocate(copy_on(&follower, copy), &target(2)).expect("the disks work").is_none());
    assert_eq!(follower.log_start_offset(), Offset(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_to_its_limit() {
    let properties = ["log.dirs=a,b", "replica.alter.log.dirs.io.max.bytes.per.second=1"];
    let cluster = Cluster::start(1, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["x".repeat(1000).as_str()]).await.expect("it leads");
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    cluster.broker(1).manager.alter_log_dir(id, b.log_dir.path()).expect("it works");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(leader.disk().log_dir.path().ends_with("a"), "it takes a quarter of an hour");
}

/// Each time that something is copied, something has come since.
#[tokio::test(flavor = "multi_thread")]
async fn a_move_ends_while_records_go_on_arriving() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    let mut copy = leader.begin_relocation(&b).expect("begun");
    let value = "x".repeat(500_000);
    produce(&leader, &[&value]).await.expect("it leads");
    assert!(leader.copy_to(&mut copy).expect("copied").is_everything);
    produce(&leader, &[&value]).await.expect("it leads");
    assert!(leader.relocate(copy, &b).expect("the disks work").is_none());
    assert!(leader.disk().log_dir.path().ends_with("b"));
}

/// A failure would be taken for one of the disk that the log has left, and the next flush would find nothing amiss.
#[tokio::test(flavor = "multi_thread")]
async fn trap_27_a_log_that_was_moved_is_flushed_for_the_disk_that_it_is_on() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", "page-cache")]));
    let leader = cluster.leader(id).await;
    // Settings that arrive have everything flushed once.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let [a, b]: [Arc<Disk>; 2] = disks_of(&cluster, 1).try_into().unwrap_or_else(|_| panic!("there are two"));
    assert!(leader.relocate(copied(&leader, &b), &b).expect("the disks work").is_none());
    produce(&leader, &["a"]).await.expect("it leads");
    assert!(leader.begin_flush(a.log_dir.path()).is_none());
    assert!(leader.begin_flush(b.log_dir.path()).is_some());
}

/// Has both wait for the partition's lock. They get it in this order, unless the first is descheduled for a long time.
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
    for task in tasks.expect("it works") {
        task.await.expect("it does not panic");
    }
}

pub(super) fn disks_of(cluster: &Cluster, broker: i32) -> Vec<Arc<Disk>> {
    cluster.broker(broker).manager.log_dirs.disks().to_vec()
}

/// A copy on this disk that has everything.
fn copied(partition: &Partition, target: &Disk) -> FutureLog {
    copy_on(partition, partition.begin_relocation(target).expect("begun"))
}

pub(super) fn copy_on(partition: &Partition, mut copy: FutureLog) -> FutureLog {
    while !partition.copy_to(&mut copy).expect("copied").is_everything {}
    copy
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_12_settings_that_arrive_during_a_move_withdraw_the_voucher_of_the_disk_that_it_ends_on() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("it leads");
    let b = Arc::clone(&disks_of(&cluster, 1)[1]);
    let voucher = b.log_dir.path().join("vltava-flushed");
    assert!(fs::metadata(&voucher).is_ok());
    let properties = [("vltava.durability".to_owned(), "page-cache".to_owned())].into();
    let configs = Configs { image: &cluster.quorum.image(), broker_id: BrokerId(1), properties: &properties };
    let config = Arc::new(PartitionConfig::new(configs.topic(id.topic_id), &cluster.broker(1).manager.broker.config));
    let copy = copied(&leader, &b);
    let (moved, configured) = (Arc::clone(&leader), Arc::clone(&leader));
    let finish = move || assert!(moved.relocate(copy, &b).expect("the disks work").is_none());
    one_after_the_other(&leader, finish, move || configured.on_config(config)).await;
    assert!(fs::metadata(&voucher).is_err(), "what is acknowledged may be in the page cache");
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "it holds up the broker's own checkpoints, which wait on another thread")]
async fn trap_19_a_log_start_that_moves_with_its_log_is_checkpointed_where_that_is() {
    let cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("retention.ms", "1000")]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("it leads");
    let [a, b]: [Arc<Disk>; 2] = disks_of(&cluster, 1).try_into().unwrap_or_else(|_| panic!("there are two"));
    assert!(leader.relocate(copied(&leader, &b), &b).expect("the disks work").is_none());
    // The broker would checkpoint what retention does at once, beginning with this disk.
    let _held_up = a.log_start_checkpoint.lock();
    leader.clean_up(TimestampMs(vltava_host::clock::now().value() + 10_000), i64::MAX).expect("the disk works");
    let copy = copied(&leader, &a);
    let (moved, manager, target) = (Arc::clone(&leader), Arc::clone(&cluster.broker(1).manager), Arc::clone(&a));
    let finish = move || assert!(moved.relocate(copy, &target).expect("the disks work").is_none());
    one_after_the_other(&leader, finish, move || assert!(manager.jobs.checkpointer.checkpoint_log_starts(&b))).await;
    assert!(leader.log_start_to_checkpoint(&a).is_some(), "nobody has written it to the file of this disk");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_waits_for_another_one_finds_the_log_where_that_has_brought_it() {
    let cluster = Cluster::start(1, &["log.dirs=a,b,c"]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("it leads");
    let disks = disks_of(&cluster, 1);
    for (first, second) in [(1, 2), (0, 0)] {
        let finish = |target: &Arc<Disk>| {
            let (moved, target, copy) = (Arc::clone(&leader), Arc::clone(target), copied(&leader, target));
            move || {
                let mut unfinished = moved.relocate(copy, &target).expect("the disks work");
                while let Some(copy) = unfinished {
                    unfinished = moved.relocate(copy_on(&moved, copy), &target).expect("the disks work");
                }
            }
        };
        one_after_the_other(&leader, finish(&disks[first]), finish(&disks[second])).await;
        let last = [first, second].into_iter().find(|index| Arc::ptr_eq(&disks[*index], &leader.disk()));
        let path = disks[last.expect("the log is on one of the targets")].log_dir.path();
        assert_eq!(places_of(&cluster, 1), [path.file_name().expect("a name").to_string_lossy()]);
        for disk in disks.iter().filter(|disk| disk.log_dir.path() != path) {
            let points = fs::read_to_string(disk.log_dir.path().join("recovery-point-offset-checkpoint"));
            assert!(!points.unwrap_or_default().contains("t 0"), "{}", disk.log_dir.path().display());
        }
    }
    assert_eq!(read_all(&leader), ["a"]);
}

/// Logs are compared by it, and another replica may have records of an epoch in between.
#[tokio::test(flavor = "multi_thread")]
async fn trap_11_a_log_ends_with_its_last_record_whoever_has_led_since() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    let written = leader.leader_epoch().expect("it leads");
    cluster.quorum.fence(BrokerId(1));
    let leader = cluster.leader(id).await;
    let epoch = leader.leader_epoch().expect("it leads");
    assert!(written < epoch);
    let told = async || {
        let mut told = None;
        until("nobody is busy with it", || {
            told = leader.log_end(epoch).map(|end| (end.last_epoch, end.log_end_offset));
            told.is_some()
        })
        .await;
        told
    };
    assert_eq!(told().await, Some((written, Offset(1))));
    until("it is committed", || leader.high_watermark() == Offset(1)).await;
    assert_eq!(leader.delete_records_before(None), Ok(Offset(1)));
    assert_eq!(told().await, Some((LeaderEpoch::NONE, Offset(1))), "there is no record");
}

/// Both lose power, and recovery cuts the log of the one that is back first: it waits for the other.
#[tokio::test(flavor = "multi_thread")]
async fn trap_11_of_logs_after_unclean_shutdowns_the_furthest_leads() {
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
    until("1 tells its end", || !cluster.broker(1).manager.log_ends().is_empty()).await;
    cluster.report_offline(1);
    assert_eq!(cluster.replica(1, id).await.log_end_offset(), Offset(2), "it was cut");
    assert_eq!(cluster.image_of(id).leader, None);

    cluster.start_broker(2).await;
    until("2 tells its end", || !cluster.broker(2).manager.log_ends().is_empty()).await;
    cluster.report_offline(2);
    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(2)));
    cluster.until_isr(id, &[1, 2]).await;
    cluster.until_equal(id, &["a", "b", "c"]).await;
    until("there is nothing more to tell", || cluster.broker(1).manager.log_ends().is_empty()).await;
}

/// The last one in sync comes back with an empty disk in the place of the one that had the log. What it had acknowledged may be
/// on the disk that was taken out, and the other replica may hold everything.
#[tokio::test(flavor = "multi_thread")]
async fn trap_11_a_replaced_disk_does_not_make_the_last_copy_an_empty_one() {
    let mut cluster = Cluster::start(2, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[2]], &[]))).await;
    let id = partition_of(cluster.create_topic("t", &[&[2, 1]], &[]));
    let leader = cluster.leader(id).await;
    produce(&leader, &["a"]).await.expect("both are in sync");
    cluster.until_equal(id, &["a"]).await;
    let log_dir = directory_of(&leader).parent().expect("a log directory").to_owned();
    assert!(log_dir.ends_with("b"), "the other one is in a");
    drop(leader);
    cluster.kill_and_fence(1).await;
    cluster.kill_and_fence(2).await;
    fs::remove_dir_all(&log_dir).expect("removed");
    // The second start finds a directory that it has made itself.
    for _ in 0..2 {
        cluster.start_broker(2).await;
        until("2 misses the log", || cluster.broker(2).manager.offline_partitions() == [id]).await;
        cluster.report_offline(2);
        assert_eq!(cluster.image_of(id).leader, None);
        cluster.kill_and_fence(2).await;
    }
    cluster.start_broker(2).await;
    cluster.start_broker(1).await;
    until("1 tells its end", || !cluster.broker(1).manager.log_ends().is_empty()).await;
    until("2 misses the log", || cluster.broker(2).manager.offline_partitions() == [id]).await;
    cluster.report_offline(2);
    cluster.report_offline(1);
    assert_eq!(cluster.image_of(id).leader, None, "2 may have acknowledged more");
    cluster.elect_unclean(id);
    assert_eq!(cluster.image_of(id).leader, Some(BrokerId(1)));
    until("2 fetches it again", || {
        cluster.report_offline(2);
        cluster.image_of(id).isr.len() == 2
    })
    .await;
    cluster.until_equal(id, &["a"]).await;
}

/// Its disk was not mounted for one start, and an empty directory was there instead, which took new records.
#[tokio::test(flavor = "multi_thread")]
async fn trap_11_a_disk_that_is_back_does_not_make_what_was_written_in_its_place_an_empty_log() {
    let mut cluster = Cluster::start(1, &["log.dirs=a,b"]).await;
    cluster.leader(partition_of(cluster.create_topic("other", &[&[1]], &[]))).await;
    let earlier = partition_of(cluster.create_topic("earlier", &[&[1]], &[]));
    let leader = cluster.leader(earlier).await;
    produce(&leader, &["a"]).await.expect("it leads");
    let log_dir = directory_of(&leader).parent().expect("a log directory").to_owned();
    assert!(log_dir.ends_with("b"), "the other one is in a");
    drop(leader);
    cluster.kill_and_fence(1).await;
    let disk = log_dir.with_file_name("disk");
    fs::rename(&log_dir, &disk).expect("renamed");
    cluster.start_broker(1).await;
    until("the earlier log is missed", || cluster.broker(1).manager.offline_partitions() == [earlier]).await;
    let later = partition_of(cluster.create_topic("later", &[&[1]], &[]));
    let leader = cluster.leader(later).await;
    produce(&leader, &["b"]).await.expect("it leads");
    assert!(directory_of(&leader).starts_with(&log_dir), "the other one is in a");
    drop(leader);
    cluster.kill_and_fence(1).await;
    fs::remove_dir_all(&log_dir).expect("removed");
    fs::rename(&disk, &log_dir).expect("renamed");
    // The second start finds what the first one has noted.
    for _ in 0..2 {
        cluster.start_broker(1).await;
        until("the later log is missed", || cluster.broker(1).manager.offline_partitions() == [later]).await;
        assert_eq!(read_all(&*cluster.leader(earlier).await), ["a"]);
        cluster.kill_and_fence(1).await;
    }
}

/// Waits until a broker trusts its logs again.
async fn until_in_sync(cluster: &Cluster, broker: i32) {
    let log_dir = &cluster.broker(broker).manager.log_dirs.disks()[0].log_dir;
    let names = ["flushed-0", "cut-0"].map(|name| name.parse().expect("a name"));
    until("its logs are in sync", || !names.iter().any(|name| log_dir.is_possibly_incomplete(name))).await;
}

/// A restart would fill it once more. A controlled shutdown has it leave the ISR first.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_in_sync_again_is_soon_trusted() {
    let cluster = Cluster::start(1, &[]).await;
    let leader = cluster.leader(partition_of(cluster.create_topic("t", &[&[1]], &[]))).await;
    let disk = leader.disk();
    disk.log_dir.mark_reset(leader.name()).expect("written");
    until("it is trusted", || !disk.log_dir.is_possibly_incomplete(leader.name())).await;
}

/// In `flush` mode whoever is back first is enough, unless recovery has cut its log: now, or in a start before.
#[tokio::test(flavor = "multi_thread")]
async fn trap_12_a_broker_knows_whether_its_log_is_whole() {
    let mut cluster = Cluster::start(2, &["log.flush.offset.checkpoint.interval.ms=100"]).await;
    let ids = ["flushed", "cut"].map(|name| partition_of(cluster.create_topic(name, &[&[1, 2]], &[MIN_ISR_2])));
    for id in ids {
        produce(&cluster.leader(id).await, &["a"]).await.expect("both are in sync");
    }
    let path = directory_of(&*cluster.replica(2, ids[1]).await).join(FIRST_SEGMENT);
    // A log that is created as soon as the broker begins may stand for one that was lost.
    until_in_sync(&cluster, 2).await;
    cluster.kill_and_fence(1).await;
    cluster.kill_and_fence(2).await;
    corrupt_last_batch(&path);
    for _ in 0..2 {
        cluster.start_broker(2).await;
        let mut told = BTreeMap::new();
        until("both ends are told", || {
            told = cluster.broker(2).manager.log_ends().iter().map(|end| (end.partition, end.is_whole)).collect();
            told.len() == 2
        })
        .await;
        assert_eq!(told, BTreeMap::from([(ids[0], true), (ids[1], false)]));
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
    until_in_sync(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trap_12_what_is_in_the_page_cache_makes_no_log_whole() {
    let mut cluster = Cluster::start(1, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("vltava.durability", "page-cache")]));
    produce(&cluster.leader(id).await, &["a"]).await.expect("it leads");
    cluster.kill_and_fence(1).await;
    cluster.start_broker(1).await;
    let log_dir = &cluster.broker(1).manager.log_dirs.disks()[0].log_dir;
    assert!(log_dir.is_possibly_incomplete(&"t-0".parse().expect("a name")));
    // The controller has nobody else to elect.
    until("it leads", || {
        cluster.report_offline(1);
        cluster.image_of(id).leader == Some(BrokerId(1))
    })
    .await;
}

/// The next start would not know the topic, and take its logs for the last copies.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_to_be_deleted_when_a_broker_stops_is_not_kept_aside() {
    let mut cluster = Cluster::start(1, &[]).await;
    let topic = cluster.create_topic("t", &[&[1][..]; 100], &[]);
    let manager = Arc::clone(&cluster.broker(1).manager);
    until("all are there", || manager.partitions().len() == 100).await;
    let log_dir = manager.log_dirs.disks()[0].log_dir.path().to_owned();
    cluster.delete_topic(topic);
    until("it is known", || manager.partitions().is_empty()).await;
    drop(manager);
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(1).await;
    until("none is in use", || !(0..100).any(|index| log_dir.join(format!("t-{index}")).exists())).await;
    let names = fs::read_dir(&log_dir).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let strays = names.filter(|name| name.to_string_lossy().ends_with("-stray")).count();
    assert_eq!(strays, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_no_place_on_a_broker_that_was_away_leaves_it() {
    let mut cluster = Cluster::start(2, &[]).await;
    let topics = ["kept", "moved", "deleted"].map(|name| cluster.create_topic(name, &[&[2]], &[]));
    let [kept, moved, deleted] = topics.map(partition_of);
    produce(&cluster.leader(kept).await, &["a"]).await.expect("it leads");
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
    assert!(is_there("deleted-0.", "-stray"), "nobody else is known to have had it: {names:?}");
    assert!(!is_there("moved-0.", "-stray"), "{names:?}");
}
