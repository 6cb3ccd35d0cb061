//! The journal on a real file system. These tests imitate a power loss by overwriting the segment. The simulator tests
//! real ones.

mod damage;
mod flusher;
mod growth;
mod volume;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs;
use vltava_protocol::batch::BatchBuilder;
use vltava_storage::{
    Commit, Depth, Flush, LoadedLog, Log, LogConfig, LogDir, PartitionName, ReadLimits, Salvage, WarmRead, inspect,
};
use vltava_types::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{append, list, show};

fn name() -> PartitionName {
    PartitionName::new("orders", PartitionIndex(0))
}

fn segment(root: &Path) -> PathBuf {
    root.join("orders-0/00000000000000000000.log")
}

fn journal_files(root: &Path) -> Vec<String> {
    list(root).into_iter().filter(|name| name.starts_with("vltava-journal") && !name.ends_with("-stray")).collect()
}

fn create(log_dir: &LogDir) -> Log {
    let mut log = log_dir.create(&name(), TopicId::from_random([1; 16]), Arc::default()).expect("created");
    log.set_journaled(true);
    log
}

/// A directory whose journal takes commits, with an empty log.
async fn start(root: &Path) -> (Arc<LogDir>, Log) {
    let log_dir = Arc::new(LogDir::open(root).expect("opened"));
    log_dir.load(1, false, |_| Arc::default()).await.expect("loaded");
    log_dir.journal().enable(0);
    log_dir.journal().maintain().await.expect("there is space");
    let log = create(&log_dir);
    (log_dir, log)
}

fn commit(log_dir: &LogDir, log: &mut Log) -> Commit {
    let mut flushes = [log.begin_flush().expect("something was appended")];
    let commit = log_dir.journal().commit(&mut flushes).expect("the disk works");
    if commit == Commit::Durable {
        assert_eq!(log.end_flush(&flushes[0]), log.log_end_offset());
    }
    commit
}

fn append_and_commit(log_dir: &LogDir, log: &mut Log, count: i64, epoch: i32) {
    append(log, count, epoch);
    assert_eq!(commit(log_dir, log), Commit::Durable);
}

fn append_bytes(log: &mut Log, size: usize) {
    let mut builder = BatchBuilder::new().base_offset(log.log_end_offset()).leader_epoch(LeaderEpoch(0));
    builder.append(TimestampMs(log.log_end_offset().value() + 1), None, Some(&vec![7; size]), &[]);
    log.append_as_leader(&builder.build()).expect("appended");
}

fn is_journaled(log: &Log) -> bool {
    log.begin_flush().as_ref().is_some_and(Flush::is_journaled)
}

async fn recover(root: &Path) -> LoadedLog {
    let log_dir = Arc::new(LogDir::open(root).expect("opened"));
    let (mut loaded, failures) = log_dir.load(1, false, |_| Arc::<LogConfig>::default()).await.expect("loaded");
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(journal_files(root), [""; 0]);
    loaded.remove(0)
}

#[tokio::test]
async fn committed_appends_are_restored_and_verify_reports_no_corruption() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    log.flush().expect("the epochs are written");
    append_and_commit(&log_dir, &mut log, 3, 0);
    let recovery_point = log.recovery_checkpoint().expect("it has moved");
    log_dir.checkpoint_recovery_points(BTreeMap::from([(name(), recovery_point)])).expect("written");
    drop((log, log_dir));
    fs::write(segment(root.path()), b"torn").expect("written");

    let inspection = inspect(root.path(), Depth::Everything).expect("inspected");
    assert!(inspection.is_intact(), "{:?}", inspection.findings);
    assert!(inspection.findings.iter().any(|finding| finding.what.contains("below offset 5 are only in the journal")));
    let loaded = recover(root.path()).await;
    assert_eq!(show(&loaded.log), "0..=1@0 2..=4@0");
    assert!(!loaded.log_dir.is_possibly_incomplete(&name()));
}

#[tokio::test]
async fn overlapping_commits_are_restored_even_if_one_never_reached_the_disk() {
    for is_first_lost in [false, true] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let (log_dir, mut log) = start(root.path()).await;
        append_and_commit(&log_dir, &mut log, 2, 0);
        append(&mut log, 1, 0);
        let mut first = [log.begin_flush().expect("something was appended")];
        append(&mut log, 3, 0);
        let mut second = [log.begin_flush().expect("something was appended")];
        assert_eq!(log_dir.journal().commit_beside(&mut second).expect("the disk works"), Commit::Durable);
        assert_eq!(log.end_flush(&second[0]), Offset(6));
        if !is_first_lost {
            assert_eq!(log_dir.journal().commit(&mut first).expect("the disk works"), Commit::Durable);
            assert_eq!(log.end_flush(&first[0]), Offset(6));
        }
        append_and_commit(&log_dir, &mut log, 1, 0);
        drop((first, second, log, log_dir));
        fs::write(segment(root.path()), b"").expect("written");

        let salvaged =
            Salvage::of(root.path()).expect("a journal").map(|batch| batch.expect("read").header.base_offset);
        assert_eq!(Vec::from_iter(salvaged), [0, 2, 3, 6].map(Offset));
        let findings = inspect(root.path(), Depth::Everything).expect("inspected").findings;
        assert!(
            findings.iter().any(|finding| finding.what.contains("below offset 7 are only in the journal")),
            "{findings:?}"
        );
        let loaded = recover(root.path()).await;
        assert_eq!(show(&loaded.log), "0..=1@0 2..=2@0 3..=5@0 6..=6@0");
        assert!(!loaded.log_dir.is_possibly_incomplete(&name()));
    }
}

#[tokio::test]
async fn truncated_appends_are_not_replayed_over_their_successors() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    append_and_commit(&log_dir, &mut log, 3, 0);
    append(&mut log, 1, 0);
    let mut stale = [log.begin_flush().expect("something was appended")];
    log.truncate_to(Offset(2)).expect("truncated");
    assert_eq!(log_dir.journal().commit(&mut stale).expect("the disk works"), Commit::Stale);
    append(&mut log, 1, 1);
    log.flush().expect("flushed");
    drop((log, log_dir));
    assert_eq!(show(&recover(root.path()).await.log), "0..=1@0 2..=2@1");
}

#[tokio::test]
async fn a_deleted_log_is_not_replayed_into_a_new_one_with_the_same_topic_id() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    log_dir.delete(log, TimestampMs(0)).expect("deleted");
    drop((create(&log_dir), log_dir));
    assert_eq!(show(&recover(root.path()).await.log), "");
}

#[tokio::test]
async fn only_small_appends_that_follow_durable_bytes_are_journaled() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (_log_dir, mut log) = start(root.path()).await;
    let mut check = |change: &dyn Fn(&mut Log), expected: bool| {
        change(&mut log);
        append(&mut log, 1, 0);
        assert_eq!(is_journaled(&log), expected);
        log.flush().expect("flushed");
    };
    let append_unjournaled = |log: &mut Log| {
        log.set_journaled(false);
        append(log, 1, 0);
        log.set_journaled(true);
    };
    check(&|_| {}, true);
    check(&|log| append(log, 20_000, 0), false);
    check(&|_| {}, true);
    check(&append_unjournaled, false);
    // Deleted records count as flushed, but recovery would stop at the hole that they leave.
    let delete_unflushed = |log: &mut Log| {
        append_unjournaled(log);
        log.advance_log_start_offset(log.log_end_offset()).expect("within the log");
    };
    check(&delete_unflushed, false);
    check(&|_| {}, true);
}

#[tokio::test]
async fn the_journal_grows_to_its_limit_and_then_refuses_commits_until_it_is_recycled() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    let size = || fs::metadata(root.path().join("vltava-journal-0")).expect("it exists").len();
    assert_eq!(size(), 1 << 20);
    // A journal file takes at most 1/32 of the free space, which other processes change.
    let has_space_for_the_limit = fs::space(root.path()).expect("the disk works").available_bytes > 3 << 30;
    let overflows = (0..1000).any(|_| {
        append_bytes(&mut log, 250_000);
        commit(&log_dir, &mut log) == Commit::NoSpace
    });
    assert!(overflows);
    if has_space_for_the_limit {
        assert_eq!(size(), 64 << 20, "268 commits fit, and end within the last step");
    } else {
        eprintln!("not tested: the journal reaches its limit only on a disk with more free space");
    }
    log_dir.journal().maintain().await.expect("there is space");
    assert_eq!(commit(&log_dir, &mut log), Commit::Durable);
    let expected = show(&log);
    drop((log, log_dir));
    assert_eq!(show(&recover(root.path()).await.log), expected);
}

#[tokio::test]
async fn there_is_no_journal_until_it_is_enabled_or_without_space_or_after_a_clean_shutdown() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(root.path()).expect("opened");
    let mut log = create(&log_dir);
    append(&mut log, 1, 0);
    assert!(!is_journaled(&log));
    log_dir.journal().maintain().await.expect("there is nothing to do");
    log_dir.journal().enable(u64::MAX);
    assert!(log_dir.journal().maintain().await.is_err_and(|error| error.is_full()));
    assert_eq!(journal_files(root.path()), [""; 0]);

    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 1, 0);
    assert_eq!(journal_files(root.path()).len(), 2);
    log.close().expect("closed");
    log_dir.write_clean_shutdown_marker(BrokerEpoch(1)).expect("written");
    assert_eq!(journal_files(root.path()), [""; 0]);
}

#[tokio::test]
async fn corrupt_entry_hides_no_cancel_entry_and_marks_the_logs_possibly_incomplete() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    let path = root.path().join("vltava-journal-0");
    let first_end = fs::read(&path).expect("it exists").iter().rposition(|byte| *byte != 0).expect("an entry");
    append_and_commit(&log_dir, &mut log, 3, 0);
    log.truncate_to(Offset(0)).expect("truncated");
    drop((log, log_dir));
    let mut journal = fs::read(&path).expect("it exists");
    journal[first_end + 80] ^= 1;
    fs::write(&path, journal).expect("written");
    let loaded = recover(root.path()).await;
    assert_eq!(show(&loaded.log), "");
    assert!(loaded.log_dir.is_possibly_incomplete(&name()));
}

#[tokio::test]
async fn buffered_appends_are_readable_and_no_region_extends_past_the_file() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    let written = || fs::metadata(segment(root.path())).expect("it exists").len();
    (0..20).for_each(|_| append_bytes(&mut log, 10_000));
    assert_eq!((commit(&log_dir, &mut log), written()), (Commit::Durable, 0));
    (0..2).for_each(|_| log_dir.journal().write_segments().expect("written"));
    assert_eq!(written(), log.size_bytes());
    (0..5).for_each(|_| append_bytes(&mut log, 10_000));

    let limits = ReadLimits { max_bytes: 1 << 20, end_offset: Offset(25), at_least_one_batch: true };
    let read = |offset| log.reader().read_warm(Offset(offset), limits, 1, usize::MAX).expect("read");
    assert!(
        matches!(read(0), WarmRead::Region(region) if (region.len() as u64, region.next_offset()) == (written(), Offset(20)))
    );
    let WarmRead::Bytes(across) = read(18) else { panic!("a short read is copied") };
    let found = log.reader().offset_for_timestamp(TimestampMs(24), Offset(25)).expect("read");
    assert_eq!(found.map(|found| found.offset), Some(Offset(23)));
    log.flush().expect("flushed");
    assert_eq!(across, fs::read(segment(root.path())).expect("it exists")[written() as usize / 25 * 18..]);
}

/// Twice in the journal, and once in the segment.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn recovery_reads_journaled_batches_three_times_and_writes_in_large_pieces() {
    if !vltava_testing::is_alone() {
        return;
    }
    let counter = |name: &str| -> u64 {
        let counters = fs::read_to_string("/proc/self/io").expect("readable");
        counters.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect("it is listed")
    };
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    log.flush().expect("flushed");
    for _ in 0..50 {
        (0..40).for_each(|_| append_bytes(&mut log, 3000));
        assert_eq!(commit(&log_dir, &mut log), Commit::Durable);
    }
    log_dir.journal().write_segments().expect("written");
    let journal_bytes = log_dir.journal().size_bytes();
    let log_bytes = log.size_bytes();
    drop((log, log_dir));

    let read_before = counter("rchar:");
    let writes_before = counter("syscw:");
    assert_eq!(recover(root.path()).await.log.size_bytes(), log_bytes);
    let read = counter("rchar:") - read_before;
    let writes = counter("syscw:") - writes_before;
    assert!(read < journal_bytes + log_bytes * 5 / 2, "read {read} bytes for {log_bytes}");
    assert!(writes < 100, "{writes} writes");
}

#[tokio::test]
async fn a_log_of_a_batch_gets_its_files_when_it_needs_them_and_never_after_its_deletion() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, first) = start(root.path()).await;
    let replace = |old: &Log| {
        log_dir.delete(old, TimestampMs(0)).expect("deleted");
        let new = log_dir.create_unsynced(&name(), TopicId::from_random([2; 16]), Arc::default()).expect("created");
        let mut log = log_dir.sync_created(vec![new]).expect("synced").remove(0);
        log.set_journaled(true);
        log
    };
    let mut second = replace(&first);
    (0..300).for_each(|_| append_bytes(&mut second, 5000));
    let mut third = replace(&second);
    (0..2).for_each(|_| log_dir.journal().write_segments().expect("written"));
    let segment_list = format!("vltava-segments-{}", third.topic_id());
    assert_eq!(list(third.directory()), ["00000000000000000000.log", "partition.metadata", &segment_list]);
    assert_eq!(fs::read(segment(root.path())).expect("it exists"), b"");

    (0..3).for_each(|_| append_bytes(&mut third, 5000));
    third.close().expect("closed");
    let length = |file: &str| fs::metadata(third.directory().join(file)).expect("it exists").len();
    assert_eq!(
        ["00000000000000000000.index", "00000000000000000000.timeindex", "leader-epoch-checkpoint"].map(length),
        [16, 24, 8]
    );
}

#[test]
fn verify_finds_no_damage_in_the_unused_or_torn_logs_of_a_batch() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(root.path()).expect("opened");
    drop((log_dir.create_unsynced(&name(), TopicId::from_random([1; 16]), Arc::default()).expect("created"), log_dir));
    let verify = || inspect(root.path(), Depth::Everything).expect("inspected");
    assert!(!format!("{:?}", verify().findings).contains("orders-0"));
    fs::write(root.path().join("orders-0/partition.metadata"), b"").expect("written");
    assert!(verify().is_intact());
}

#[tokio::test]
async fn appends_stay_in_the_journal_after_a_producer_snapshot() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    crate::snapshots::take(&mut log);
    assert!(list(log.directory()).contains(&"00000000000000000002.snapshot".to_owned()));
    append(&mut log, 1, 0);
    assert!(is_journaled(&log));
}

#[tokio::test]
async fn a_snapshot_of_a_log_that_was_set_aside_is_dropped() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    log.capture_producers();
    let pending = log.begin_snapshot(log.log_end_offset()).expect("it is committed");
    let mut removal = log_dir.begin_removal([log.directory()]).expect("begun");
    removal.set_aside(&log).expect("renamed");
    removal.finish().expect("synced");
    assert!(pending.run(log_dir.pacer()).expect("the disk works").is_none());
}
