//! Running out of file descriptors.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use vltava_host::fs;
use vltava_storage::{Log, LogDir, LogOptions, OffsetCheckpoint, PartitionName, StorageError};
use vltava_testing::is_alone;
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{append, config, create, everything, list, read_all};
use crate::compacting;
use crate::full_disk::next_batch;

/// Sets the limit on open files, and returns the previous one. The test needs a process of its own.
fn allow(current: Option<u64>) -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current, maximum: limit.maximum }).expect("allowed");
    limit.current
}

fn open_another_file() -> std::io::Result<fs::File> {
    fs::OpenOptions::new().read(true).open("/dev/null")
}

/// Limits the process to `count` more open files.
fn allow_more(count: usize) {
    let more: Vec<_> = (0..count).map(|_| open_another_file().expect("there")).collect();
    let last = more.last().map(|file| file.as_raw_fd().unsigned_abs());
    drop(more);
    allow(last.map(|last| u64::from(last) + 1));
}

/// An operation that cannot open a file changes nothing, and succeeds once descriptors are free.
#[test]
fn too_many_open_files_is_not_a_disk_failure() {
    if !is_alone() {
        return;
    }
    let is_refused = |outcome: Result<(), StorageError>| {
        let error = outcome.expect_err("no file can be opened");
        assert!(error.is_full() && !error.is_io(), "{error}");
    };

    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opens");
    let [first, second] = [0, 1].map(|index| PartitionName::new("orders", PartitionIndex(index)));
    let topic_id = TopicId::from_random([1; 16]);
    let mut log = log_dir.create(&first, topic_id, Arc::new(config())).expect("created");
    while log.segments().len() < 2 {
        let batch = next_batch(&log);
        log.append_as_leader(&batch).expect("appended");
    }
    let enough = allow(Some(0));
    is_refused(log.flush());
    assert_eq!(log.recovery_point(), Offset(0), "a partial flush does not count");
    allow(enough);
    log.flush().expect("flushed");
    let stored = read_all(&log.reader(), Offset(0));

    // An idle log has no open files.
    (0..2).for_each(|_| log.close_unused_files());
    let end = log.log_end_offset();
    let batch = next_batch(&log);
    allow(Some(0));
    is_refused(log.append_as_leader(&batch).map(drop));
    is_refused(log.truncate_to(Offset(5)).map(drop));
    is_refused(log.reader().read(Offset(0), everything()).map(drop));
    is_refused(log_dir.checkpoint_high_watermarks([(&first, log.checkpoint_at(end))]));
    is_refused(log_dir.create(&second, topic_id, Arc::new(config())).map(drop));
    allow(enough);
    assert_eq!(log.log_end_offset(), end);
    log.append_as_leader(&batch).expect("appended");
    assert_eq!(read_all(&log.reader(), Offset(0)), [&stored[..], &batch].concat());
    log_dir.create(&second, topic_id, Arc::new(config())).expect("created");

    // A failed deletion can be retried.
    log.flush().expect("flushed");
    (0..2).for_each(|_| log.close_unused_files());
    allow(Some(0));
    is_refused(log_dir.delete(&log, TimestampMs(0)));
    allow(enough);
    // A failed deletion closes the files that it did open.
    allow_more(4);
    is_refused(log_dir.delete(&log, TimestampMs(0)));
    allow(enough);
    #[cfg(target_os = "linux")]
    assert_eq!(vltava_testing::open_files(log.directory()).len(), 0);
    log_dir.delete(&log, TimestampMs(0)).expect("deleted");
    allow(Some(0));
    is_refused(log_dir.remove_deleted(TimestampMs(0), 0));
    allow(enough);
    log_dir.remove_deleted(TimestampMs(0), 0).expect("removed");
    assert!(!list(directory.path()).iter().any(|name| name.ends_with("-delete")));
}

#[test]
fn a_segment_swap_at_the_open_file_limit_is_not_a_disk_failure() {
    if !is_alone() {
        return;
    }
    let enough = getrlimit(Resource::Nofile).current;
    let is_swapped = |spare| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut log = create(&directory.path().join("table-0"), compacting::config());
        compacting::append(&mut log, "a=1 a=2");
        compacting::roll(&mut log);
        log.flush().expect("flushed");
        let cleaned = compacting::first_replacement(&mut compacting::begin(&log, None, 10, TimestampMs(1 << 40)));
        allow_more(spare);
        let outcome = log.replace_segments(&cleaned, TimestampMs(1 << 40));
        allow(enough);
        outcome.inspect_err(|error| assert!(error.is_full(), "{spare} descriptors: {error}")).is_ok()
    };
    assert!(!is_swapped(1));
    assert!((2..10).any(is_swapped));
}

/// Another thread repeatedly takes all free descriptors, so that any open may fail.
#[test]
fn running_out_of_descriptors_leaves_no_operation_half_done() {
    if !is_alone() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    // Imitate a broker with many logs: these use up the allowance of held files, so the log under test holds none.
    let enough = allow(Some(20));
    let create_busy = |index| create(&directory.path().join(format!("busy-{index}")), config());
    let mut busy = vec![create_busy(0)];
    allow(enough);
    busy.extend((1..10).map(create_busy));
    busy.iter_mut().for_each(|log| append(log, 1, 0));
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    let checkpoint = OffsetCheckpoint::open(directory.path().join("checkpoint")).expect("a missing file is empty");
    let name = PartitionName::new("orders", PartitionIndex(0));
    #[cfg(target_os = "linux")]
    assert_eq!(vltava_testing::open_files(&path).len(), 0, "held files would use up the descriptors for good");

    allow_more(15);
    let is_over = AtomicBool::new(false);
    let mut stored = Vec::new();
    let mut refusals = 0;
    let mut failure = None;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                drop(std::iter::from_fn(|| open_another_file().ok()).collect::<Vec<_>>());
            }
        });
        while log.segments().len() < 30 && failure.is_none() {
            let batch = next_batch(&log);
            let appended = log.append_as_leader(&batch).map(|_| stored.extend_from_slice(&batch));
            let end = log.log_end_offset();
            for outcome in [appended, log.flush(), checkpoint.update([(&name, end)])] {
                match outcome {
                    Ok(()) => {}
                    Err(error) if error.is_full() => refusals += 1,
                    Err(error) => failure = Some(error),
                }
            }
        }
        // Producer snapshots stay open until they are flushed.
        while log.flush().is_err_and(|error| error.is_full()) {}
        // A truncation cannot be rolled back once it removes records.
        while log.segments().len() > 15 && failure.is_none() {
            match log.truncate_to(log.log_end_offset().plus(-1)) {
                Ok(_) => {}
                Err(error) if error.is_full() => refusals += 1,
                Err(error) => failure = Some(error),
            }
        }
        is_over.store(true, Ordering::Relaxed);
    });
    allow(enough);
    stored.truncate(log.size_bytes() as usize);
    assert!(failure.is_none(), "{failure:?}");
    assert!(refusals > 0, "the descriptors never ran out");
    drop(log);
    let (log, report) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opens");
    assert_eq!(report.bytes_cut, 0);
    assert_eq!(read_all(&log.reader(), Offset(0)), stored);
}

#[test]
fn a_batch_of_new_logs_at_the_open_file_limit_is_not_a_disk_failure() {
    if !is_alone() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opens");
    let create = |index| {
        let name = PartitionName::new("orders", PartitionIndex(index));
        log_dir.create_unsynced(&name, TopicId::from_random([1; 16]), Arc::new(config())).expect("created")
    };
    let logs = vec![create(0), create(1)];
    let enough = allow(Some(0));
    let outcome = log_dir.sync_created(logs);
    allow(enough);
    let error = outcome.expect_err("the sync opens each file");
    assert!(error.is_full() && !error.is_io(), "{error}");
    log_dir.sync_created(vec![create(0), create(1)]).expect("synced");
}
