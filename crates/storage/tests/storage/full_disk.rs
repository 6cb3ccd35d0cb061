//! Running out of disk space, on a small tmpfs, and out of file descriptors. Mounting needs root. Without it the tests
//! fail, so that they cannot pass without testing anything.

use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use vltava_host::fs;
use vltava_storage::{Log, LogConfig, LogDir, LogOptions, OffsetCheckpoint, PartitionName, StorageError};
use vltava_testing::is_alone;
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{append, config, create, everything, idempotent, list, read_all};
use crate::compacting;

/// A mounted tmpfs, unmounted when dropped.
struct SmallDisk {
    mounted_at: TempDir,
}

impl SmallDisk {
    fn mount(options: &str) -> Self {
        let mounted_at = tempfile::tempdir().expect("a temporary directory");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(mounted_at.path()).output();
        let output = mount.expect("the command mount");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "NOT TESTED: a full disk needs a tmpfs, and mounting takes root: {stderr}");
        Self { mounted_at }
    }

    fn path(&self) -> &Path {
        self.mounted_at.path()
    }

    /// Fills the disk until only `bytes` are free.
    fn fill_but(&self, bytes: u64) -> PathBuf {
        let path = self.path().join("filler");
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).open(&path).expect("created");
        let available = fs::space(self.path()).expect("a file system").available_bytes;
        let filling = vec![7; usize::try_from(available.saturating_sub(bytes)).expect("a small disk")];
        file.write_all(&filling).expect("there is free space");
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(self.path()).status();
    }
}

/// Idempotent batches of 5 records, so that the producer snapshots are not empty.
fn next_batch(log: &Log) -> bytes::Bytes {
    let offset = log.log_end_offset().value();
    idempotent(offset, 5, offset % 7, 0)
}

#[test]
fn append_on_a_full_disk_is_rolled_back_whichever_file_fails() {
    let disk = SmallDisk::mount("size=256k");
    let mut refused = Vec::new();
    // Vary the free pages, so that the write that fails is to the data, an index, a new segment or the snapshot.
    for pages in 0..14 {
        let directory = disk.path().join(format!("orders-{pages}"));
        let mut log = create(&directory, LogConfig { segment_bytes: 9000, ..config() });
        let mut stored = Vec::new();
        for _ in 0..20 {
            let batch = next_batch(&log);
            log.append_as_leader(&batch).expect("there is free space");
            stored.extend_from_slice(&batch);
        }
        let filler = disk.fill_but(pages * 4096);
        let mut refusals = 0;
        for _ in 0..400 {
            let (end, producers) = (log.log_end_offset(), log.producers().clone());
            let batch = next_batch(&log);
            match log.append_as_leader(&batch) {
                Ok(_) => stored.extend_from_slice(&batch),
                Err(StorageError::Full { path }) => {
                    refusals += 1;
                    refused.push(path.extension().map(|suffix| suffix.to_string_lossy().into_owned()));
                    assert_eq!(log.log_end_offset(), end);
                    assert_eq!(log.producers(), &producers);
                    if refusals == 5 {
                        break;
                    }
                }
                Err(other) => panic!("{other}"),
            }
            assert_eq!(read_all(&log.reader(), Offset(0)), stored, "{pages} pages");
        }
        assert_eq!(refusals, 5, "the disk was never full");
        fs::remove_file(&filler).expect("removed");
        for _ in 0..100 {
            let batch = next_batch(&log);
            log.append_as_leader(&batch).expect("there is free space again");
            stored.extend_from_slice(&batch);
        }
        log.flush().expect("flushed");
        assert_eq!(read_all(&log.reader(), Offset(0)), stored);
        let producers = log.producers().clone();
        drop(log);
        let (log, report) = Log::open(&directory, Arc::new(config()), LogOptions::default()).expect("opens");
        assert_eq!(report.bytes_cut, 0, "nothing half written is left behind");
        assert_eq!(read_all(&log.reader(), Offset(0)), stored);
        assert_eq!(log.producers(), &producers);
        drop(log);
        fs::remove_dir_all(&directory).expect("removed");
    }
    // Check that more than one kind of file ran out of space.
    refused.sort();
    refused.dedup();
    assert!(refused.len() >= 2, "{refused:?}");
}

#[test]
fn roll_without_free_inodes_is_retried_later() {
    let disk = SmallDisk::mount("size=512k,nr_inodes=14");
    let mut log = create(&disk.path().join("orders-0"), config());
    let mut stored = Vec::new();
    let fillers: Vec<_> = (0..20)
        .map(|i| disk.path().join(format!("filler-{i}")))
        .take_while(|path| fs::write(path, b"").is_ok())
        .collect();
    let append_until_refused = |log: &mut Log, stored: &mut Vec<u8>| {
        for _ in 0..100 {
            let batch = next_batch(log);
            match log.append_as_leader(&batch) {
                Ok(_) => stored.extend_from_slice(&batch),
                Err(error) => return error,
            }
        }
        panic!("the inodes never ran out")
    };
    // Free one inode at a time, so that the snapshot and then each of the new segment's files fails in turn.
    for filler in fillers.iter().take(4) {
        assert!(append_until_refused(&mut log, &mut stored).is_full());
        assert_eq!(log.segments().len(), 1);
        assert_eq!(read_all(&log.reader(), Offset(0)), stored);
        fs::remove_file(filler).expect("removed");
    }
    let batch = next_batch(&log);
    assert!(log.append_as_leader(&batch).expect("there are free inodes again").rolled);
    stored.extend_from_slice(&batch);
    assert_eq!(read_all(&log.reader(), Offset(0)), stored);
}

#[test]
fn truncation_retention_and_deletion_work_on_a_full_disk() {
    let disk = SmallDisk::mount("size=512k");
    let log_dir = LogDir::open(disk.path()).expect("opens");
    let name = |index| PartitionName::new("orders", PartitionIndex(index));
    let topic_id = TopicId::from_random([1; 16]);
    let mut log = log_dir.create(&name(0), topic_id, Arc::new(config())).expect("created");
    while log.segments().len() < 4 {
        let batch = next_batch(&log);
        log.append_as_leader(&batch).expect("there is free space");
    }
    disk.fill_but(0);
    let refused = log_dir.create(&name(1), topic_id, Arc::new(config())).expect_err("the disk is full");
    assert!(refused.is_full(), "{refused}");
    assert!(fs::metadata(disk.path().join("orders-1")).is_err(), "nothing of it is left");

    let end = log.log_end_offset();
    // The truncation either completes or changes nothing.
    match log.truncate_to(end.plus(-5)) {
        Ok(new_end) => assert_eq!(new_end, end.plus(-5)),
        Err(error) => {
            assert!(error.is_full(), "{error}");
            assert_eq!(log.log_end_offset(), end);
        }
    }
    let high_watermark = log.log_end_offset();
    let deleted = log.delete_old_segments(TimestampMs(i64::MAX), high_watermark).expect("deletes what it can");
    assert!(deleted.segments >= 3, "{deleted:?}");
    log.remove_deleted_files(TimestampMs(i64::MAX)).expect("removed");
    log_dir.delete(log, TimestampMs(0)).expect("deleted");
    log_dir.remove_deleted(TimestampMs(i64::MAX), 0).expect("removed");
    fs::remove_file(disk.path().join("filler")).expect("removed");
    log_dir.create(&name(1), topic_id, Arc::new(config())).expect("there is free space again");
}

/// A mark that cannot be written must not be lost, even after a clean shutdown.
#[tokio::test]
async fn full_disk_keeps_all_logs_possibly_incomplete() {
    let disk = SmallDisk::mount("size=512k");
    let open = async |clean_shutdown| {
        let log_dir = Arc::new(LogDir::open(disk.path()).expect("opens"));
        log_dir.load(1, clean_shutdown, |_| Arc::new(config())).await.expect("loads");
        log_dir
    };
    let [first, second] = [0, 1].map(|index| PartitionName::new("orders", PartitionIndex(index)));
    let log_dir = open(false).await;
    for name in [&first, &second] {
        log_dir.create(name, TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    }
    assert!(!log_dir.is_possibly_incomplete(&first));
    disk.fill_but(0);
    log_dir.mark_reset(&first).expect("removed");
    let all_are_incomplete =
        |log_dir: &LogDir| log_dir.is_possibly_incomplete(&first) && log_dir.is_possibly_incomplete(&second);
    let are_marked_reset = |log_dir: &LogDir| [&first, &second].map(|name| log_dir.is_marked_reset(name));
    assert!(all_are_incomplete(&log_dir));
    assert_eq!(are_marked_reset(&log_dir), [true, false]);
    log_dir.mark_complete(&[first.clone(), second.clone()].into()).expect("nothing is written");
    assert!(all_are_incomplete(&log_dir));
    assert_eq!(are_marked_reset(&log_dir), [false, false]);
    drop(log_dir);
    let log_dir = open(true).await;
    assert!(all_are_incomplete(&log_dir), "the disk is still full");
    assert_eq!(are_marked_reset(&log_dir), [true, true], "it is unknown which log was reset");
    drop(log_dir);
    fs::remove_file(disk.path().join("filler")).expect("removed");
    let log_dir = open(true).await;
    assert!(all_are_incomplete(&log_dir));
    log_dir.mark_complete(&[first.clone()].into()).expect("written");
    assert!(!log_dir.is_possibly_incomplete(&first) && log_dir.is_possibly_incomplete(&second));
}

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

/// How many files of a log this process has open.
fn count_open(log: &Log) -> usize {
    let descriptors = fs::read_dir("/proc/self/fd").expect("it is Linux").flatten();
    let files = descriptors.filter_map(|descriptor| descriptor.path().read_link().ok());
    files.filter(|file| file.starts_with(log.directory())).count()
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
    let (end, batch) = (log.log_end_offset(), next_batch(&log));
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
    assert_eq!(count_open(&log), 0);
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
    let mut busy = [0, 1, 2, 3].map(|index| create(&directory.path().join(format!("busy-{index}")), config()));
    allow(enough);
    busy.iter_mut().for_each(|log| append(log, 1, 0));
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    let checkpoint = OffsetCheckpoint::open(directory.path().join("checkpoint")).expect("a missing file is empty");
    let name = PartitionName::new("orders", PartitionIndex(0));

    allow_more(15);
    let is_over = AtomicBool::new(false);
    let (mut stored, mut refusals, mut failure) = (Vec::new(), 0, None);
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
