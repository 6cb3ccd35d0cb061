use std::sync::Arc;

use vltava_host::fs;
use vltava_storage::{FutureLog, Log, LogDir, MetaProperties, PartitionName};
use vltava_types::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, Uuid};

use crate::batch::{append, config, copy_directory, idempotent, list, read_all, show_epochs};

fn name() -> PartitionName {
    PartitionName::new("orders", PartitionIndex(0))
}

fn log_dir(path: &std::path::Path, id: u8) -> Arc<LogDir> {
    let log_dir = LogDir::open(path).expect("opens");
    log_dir
        .write_meta_properties(&MetaProperties {
            node_id: BrokerId(1),
            cluster_id: "c".to_owned(),
            directory_id: DirectoryId(Uuid([id; 16])),
        })
        .expect("written");
    Arc::new(log_dir)
}

fn copy_all(future: &mut FutureLog, source: &Log) {
    while !future.copy(&source.reader(), source.truncation_count(), 500).expect("copied").is_everything {}
}

#[tokio::test]
async fn future_log_replaces_a_source_that_changed_during_the_move() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&directory.path().join("b"), 2);
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    for _ in 0..30 {
        append(&mut source, 3, 0);
    }
    source.append_as_leader(&idempotent(90, 3, 7, 0)).expect("appended");
    source.flush().expect("flushed");
    source.advance_log_start_offset(Offset(40)).expect("in range");
    let mut future = b.create_future(&name(), &source).expect("created");
    future.copy(&source.reader(), source.truncation_count(), 500).expect("copied");

    // Truncate the source below the copied offset, and append different records.
    copy_all(&mut future, &source);
    source.truncate_to(Offset(60)).expect("truncated");
    source.append_as_leader(&idempotent(60, 3, 8, 0)).expect("appended");
    append(&mut source, 5, 3);
    source.begin_leader_epoch(LeaderEpoch(9));
    let stale_flush = source.begin_flush().expect("there is something to flush");
    copy_all(&mut future, &source);
    let id = a.directory_id();
    let mut moved = b.take_over(future, &name(), &source, id, Offset(66)).expect("moved");
    assert_eq!(read_all(&moved.reader(), Offset(40)), read_all(&source.reader(), Offset(40)));
    assert_eq!(moved.producers(), source.producers());
    assert_eq!(show_epochs(&moved), show_epochs(&source));
    assert_eq!((moved.log_start_offset(), moved.recovery_point()), (Offset(40), Offset(68)));
    append(&mut moved, 4, 9);
    assert_eq!(moved.end_flush(&stale_flush), Offset(68), "the flush belongs to the source");
    moved.flush().expect("flushed");
    let expected = read_all(&moved.reader(), Offset(40));
    drop((source, moved));

    // A crash before the source is deleted: the new log's `vltava-replaces` file decides.
    let (found_in_a, _) = a.load(1, false, |_| Arc::new(config())).await.expect("loaded");
    let (found_in_b, _) = b.load(1, false, |_| Arc::new(config())).await.expect("loaded");
    let old = &found_in_a[0];
    let new = &found_in_b[0];
    assert!(vltava_storage::is_newer(&new.as_duplicate(), &old.as_duplicate()));
    assert!(!vltava_storage::is_newer(&old.as_duplicate(), &new.as_duplicate()));
    assert_eq!(new.high_watermark, Offset(66));
    assert_eq!(read_all(&new.log.reader(), Offset(40)), expected);
    b.forget_replaced(&name()).expect("removed");
    assert!(found_in_b[0].as_duplicate().replaces.is_none());
}

#[test]
fn moved_log_does_not_inherit_an_earlier_cleaner_offset() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("b");
    fs::create_dir_all(&path).expect("created");
    // Left from a log that could not be opened and was set aside.
    fs::write(path.join("cleaner-offset-checkpoint"), "0\n1\norders 0 2\n").expect("written");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&path, 2);
    assert_eq!(b.cleaned_up_to(&name()), Some(Offset(2)));
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut source, 3, 1);
    let mut future = b.create_future(&name(), &source).expect("created");
    copy_all(&mut future, &source);
    b.take_over(future, &name(), &source, a.directory_id(), Offset(3)).expect("moved");
    assert_eq!(b.cleaned_up_to(&name()), None);
}

/// A retry of a batch that has since been deleted must not be appended again.
#[test]
fn moved_log_without_records_keeps_its_producer_state() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&directory.path().join("b"), 2);
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    source.append_as_leader(&idempotent(0, 3, 7, 0)).expect("appended");
    source.flush().expect("flushed");
    source.advance_log_start_offset(Offset(3)).expect("in range");
    let mut future = b.create_future(&name(), &source).expect("created");
    copy_all(&mut future, &source);
    let moved = b.take_over(future, &name(), &source, a.directory_id(), Offset(3)).expect("moved");
    assert_eq!(moved.producers().snapshot().count(), 1);
    assert_eq!(moved.producers(), source.producers());
}

/// In the copy, lost segments look like a compaction gap, so only the marker shows the corruption.
#[tokio::test]
async fn moved_log_keeps_its_corruption_marker() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&directory.path().join("b"), 2);
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut source, 3, 1);
    source.flush().expect("flushed");
    fs::write(source.directory().join("vltava-begins-anew"), b"3\n").expect("written");
    let mut future = b.create_future(&name(), &source).expect("created");
    copy_all(&mut future, &source);
    drop(b.take_over(future, &name(), &source, a.directory_id(), Offset(3)).expect("moved"));
    let (found, _) = b.load(1, false, |_| Arc::new(config())).await.expect("loaded");
    assert!(found[0].recovery.hole_from.is_some());
}

/// A disk that fails after the rename may also fail to remove the copy, and work again at the next start.
#[tokio::test]
async fn copy_from_a_failed_move_never_replaces_its_source() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&directory.path().join("b"), 2);
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut source, 3, 1);
    source.flush().expect("flushed");
    let begin = |source: &Log| {
        let mut future = b.create_future(&name(), source).expect("created");
        copy_all(&mut future, source);
        future
    };
    let future = begin(&source);
    let names = list(b.path());
    let copy = b.path().join(names.iter().find(|name| name.ends_with("-future")).expect("the copy"));
    let kept = directory.path().join("kept");
    copy_directory(&copy, &kept);
    fs::write(kept.join("vltava-replaces"), a.directory_id().to_string()).expect("written");
    // Recovery removes `.tmp` files, and fails on a directory of that name.
    fs::create_dir(copy.join("partition.metadata.tmp")).expect("created");
    b.take_over(future, &name(), &source, a.directory_id(), Offset(3)).expect_err("it cannot be opened");
    append(&mut source, 3, 1);
    source.flush().expect("flushed");

    let there = b.path().join(name().to_string());
    copy_directory(&kept, &there);
    let config_of = |_: &PartitionName| Arc::new(config());
    let (found_in_a, _) = a.load(1, false, config_of).await.expect("loaded");
    let (found_in_b, _) = b.load(1, false, config_of).await.expect("loaded");
    let stayed = &found_in_a[0];
    let copy = &found_in_b[0];
    assert!(vltava_storage::is_newer(&stayed.as_duplicate(), &copy.as_duplicate()));
    assert!(!vltava_storage::is_newer(&copy.as_duplicate(), &stayed.as_duplicate()));

    // A later, successful move does replace the source.
    drop(found_in_b);
    fs::remove_dir_all(&there).expect("removed");
    b.take_over(begin(&source), &name(), &source, a.directory_id(), Offset(6)).expect("moved");
    let (found_in_a, _) = a.load(1, false, config_of).await.expect("loaded");
    let (found_in_b, _) = b.load(1, false, config_of).await.expect("loaded");
    assert!(vltava_storage::is_newer(&found_in_b[0].as_duplicate(), &found_in_a[0].as_duplicate()));
    assert!(!vltava_storage::is_newer(&found_in_a[0].as_duplicate(), &found_in_b[0].as_duplicate()));
}

#[tokio::test]
async fn unfinished_future_log_is_removed_and_reported_at_the_next_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let b = log_dir(&directory.path().join("b"), 2);
    let mut source = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut source, 3, 1);
    let mut abandoned = b.create_future(&name(), &source).expect("created");
    copy_all(&mut abandoned, &source);
    b.remove_future(abandoned).expect("removed");
    let is_future = |name: &String| name.ends_with("-future");
    assert!(!list(b.path()).iter().any(is_future));
    drop(b.create_future(&name(), &source).expect("created"));
    assert!(list(b.path()).iter().any(is_future));
    let (found, failures) = b.load(1, false, |_| Arc::new(config())).await.expect("loaded");
    assert_eq!((found.len(), failures.len()), (0, 0));
    assert_eq!(b.take_interrupted_moves(), [name()]);
    assert_eq!(b.take_interrupted_moves(), []);
    assert!(!list(b.path()).iter().any(is_future));
    a.delete(source, TimestampMs(0)).expect("deleted");
    assert!(fs::metadata(a.path().join("orders-0")).is_err());
}

#[test]
fn flush_of_a_deleted_log_is_not_a_disk_failure() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let a = log_dir(&directory.path().join("a"), 1);
    let mut log = a.create(&name(), TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    let flush = log.begin_flush().expect("there are new segments");
    a.delete(log, TimestampMs(0)).expect("deleted");
    flush.run().expect("the flush does nothing");
}
