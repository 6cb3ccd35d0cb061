//! Deleting many logs at once.

use std::sync::Arc;

use vltava_host::fs;
use vltava_storage::{Log, LogDir, PartitionName};
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{append, config};

#[test]
fn failed_rename_of_one_log_does_not_block_deleting_the_others() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opened");
    let logs: Vec<Log> = (0..3).map(|index| checkpointed_log(&log_dir, index)).collect();
    fs::remove_dir_all(logs[1].directory()).expect("removed");

    let error = log_dir.delete_all(logs, TimestampMs(0)).expect_err("one directory is missing");
    assert!(error.to_string().contains("orders-1"), "{error}");
    for (file, offset) in
        [("replication-offset-checkpoint", 2), ("log-start-offset-checkpoint", 1), ("vltava-doubtful-replicas", 1)]
    {
        let contents = fs::read_to_string(directory.path().join(file)).expect("the file");
        assert_eq!(contents, format!("0\n1\norders 1 {offset}\n"), "{file}");
    }

    let directories = || {
        let paths = fs::read_dir(directory.path()).expect("a directory").map(|entry| entry.expect("an entry").path());
        paths.filter(|path| path.is_dir()).map(|path| path.to_string_lossy().ends_with("-delete")).collect::<Vec<_>>()
    };
    assert_eq!(directories(), [true, true]);
    log_dir.remove_deleted(TimestampMs(0), 0).expect("removed");
    assert!(directories().is_empty());
}

#[test]
fn logs_that_a_batch_deleted_or_set_aside_are_not_reported_as_lost() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opened");
    let logs: Vec<Log> = (0..3).map(|index| checkpointed_log(&log_dir, index)).collect();

    let mut removal = log_dir.begin_removal(logs[..2].iter().map(Log::directory)).expect("written");
    removal.delete(&logs[0], TimestampMs(0)).expect("renamed");
    let stray = removal.set_aside(&logs[1]).expect("renamed");
    // A crash at this point would leave this file.
    let recovery_points = fs::read_to_string(directory.path().join("recovery-point-offset-checkpoint"));
    assert_eq!(recovery_points.expect("the file"), "0\n1\norders 2 2\n");
    assert_eq!(log_dir.lost_partitions(), []);
    removal.finish().expect("finished");

    log_dir.remove_deleted(TimestampMs(0), 0).expect("removed");
    let paths = fs::read_dir(directory.path()).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut directories: Vec<_> = paths.filter(|path| path.is_dir()).collect();
    directories.sort();
    assert_eq!(directories, [stray, logs[2].directory().to_owned()]);
}

/// A closed log that has an entry in four checkpoint files.
fn checkpointed_log(log_dir: &LogDir, index: i32) -> Log {
    let name = PartitionName::new("orders", PartitionIndex(index));
    let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut log, 2, 1);
    log.close().expect("closed");
    log_dir.mark_reset(&name).expect("written");
    log_dir.checkpoint_high_watermarks([(&name, log.checkpoint_at(Offset(2)))]).expect("written");
    log_dir.checkpoint_log_start_offsets([(&name, log.checkpoint_at(Offset(1)))]).expect("written");
    let recovery_point = log.recovery_checkpoint().expect("not checkpointed yet");
    log_dir.checkpoint_recovery_points([(name, recovery_point)].into()).expect("written");
    log
}
