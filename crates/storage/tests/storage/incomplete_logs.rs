//! Which logs count as possibly incomplete, across restarts, moves and missing directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs;
use vltava_replication::integrity::History;
use vltava_storage::{LogDir, LogManager, MetaProperties, PartitionName, StoppedDirectory};
use vltava_types::{BrokerId, DirectoryId, Offset, PartitionIndex, TopicId};

use crate::batch::{append, config};

fn names() -> [PartitionName; 2] {
    [0, 1].map(|index| PartitionName::new("t", PartitionIndex(index)))
}

/// A directory with two logs of two batches each.
async fn directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = open(directory.path(), false).await;
    for name in names() {
        create(&log_dir, &name);
    }
    assert_eq!(incomplete(&log_dir), [false, false]);
    directory
}

fn create(log_dir: &LogDir, name: &PartitionName) {
    let mut log = log_dir.create(name, TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    append(&mut log, 2, 1);
    append(&mut log, 2, 1);
    log.flush().expect("flushed");
}

async fn open(path: &Path, clean_shutdown: bool) -> Arc<LogDir> {
    let log_dir = Arc::new(LogDir::open(path).expect("opened"));
    let (_, failures) = log_dir.load(2, clean_shutdown, |_| Arc::new(config())).await.expect("readable");
    assert!(failures.is_empty(), "{failures:?}");
    log_dir
}

fn incomplete(log_dir: &LogDir) -> [bool; 2] {
    names().map(|name| log_dir.is_possibly_incomplete(&name))
}

async fn incomplete_after(directory: &tempfile::TempDir, clean_shutdown: bool) -> [bool; 2] {
    incomplete(&*open(directory.path(), clean_shutdown).await)
}

#[tokio::test]
async fn log_truncated_by_recovery_is_possibly_incomplete_until_in_sync() {
    let directory = directory().await;
    assert_eq!(incomplete_after(&directory, false).await, [false, false], "nothing was truncated");
    let path = directory.path().join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("the segment");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    fs::write(&path, bytes).expect("the segment");
    assert_eq!(incomplete_after(&directory, false).await, [true, false]);
    assert_eq!(incomplete_after(&directory, false).await, [true, false], "the mark outlives the truncation");
    assert_eq!(incomplete_after(&directory, true).await, [true, false]);
    let log_dir = open(directory.path(), false).await;
    log_dir.mark_complete(&BTreeSet::from(names())).expect("written");
    assert_eq!(incomplete(&log_dir), [false, false]);
    drop(log_dir);
    assert_eq!(incomplete_after(&directory, false).await, [false, false]);
}

#[tokio::test]
async fn crash_without_the_flushed_marker_marks_every_log() {
    for clean_shutdown in [true, false] {
        let directory = directory().await;
        let log_dir = open(directory.path(), false).await;
        log_dir.remove_flushed_marker().expect("removed");
        assert_eq!(incomplete(&log_dir), [false, false], "the existing records are on disk");
        drop(log_dir);
        assert_eq!(incomplete_after(&directory, clean_shutdown).await, [!clean_shutdown; 2]);
        assert_eq!(
            incomplete_after(&directory, true).await,
            [!clean_shutdown; 2],
            "a clean shutdown does not remove the marks"
        );
    }
}

/// The marks file is missing, then malformed.
#[tokio::test]
async fn lost_marks_make_every_log_possibly_incomplete() {
    let directory = directory().await;
    fs::remove_file(directory.path().join("vltava-doubtful-replicas")).expect("removed");
    assert_eq!(incomplete_after(&directory, true).await, [true, true]);
    fs::write(directory.path().join("vltava-doubtful-replicas"), b"?").expect("written");
    assert_eq!(incomplete_after(&directory, true).await, [true, true]);
}

/// Such logs resume fetching from their end offset, as usual.
#[tokio::test]
async fn logs_of_an_earlier_release_are_possibly_incomplete_but_not_reset() {
    let directory = directory().await;
    for file in ["vltava-doubtful-replicas", "vltava-last-start", "vltava-flushed"] {
        fs::remove_file(directory.path().join(file)).expect("removed");
    }
    let log_dir = open(directory.path(), true).await;
    assert_eq!(incomplete(&log_dir), [true, true]);
    assert_eq!(names().map(|name| log_dir.is_marked_reset(&name)), [false, false]);
}

/// The kind of mark moves too. A truncated log lacks only its end. A reset log may also have missed tombstones, and may
/// be fetched again.
#[tokio::test]
async fn moved_log_inherits_its_mark() {
    let from = directory().await;
    let to = directory().await;
    open(from.path(), false).await.remove_flushed_marker().expect("removed");
    let source = open(from.path(), false).await;
    let target = open(to.path(), false).await;
    source.mark_reset(&names()[1]).expect("written");
    for name in names() {
        target.inherit_incomplete_mark(&source, &name).expect("written");
    }
    assert_eq!(incomplete(&target), [true, true]);
    assert_eq!(names().map(|name| target.is_marked_reset(&name)), [false, true]);
}

#[tokio::test]
async fn moved_log_may_still_be_of_another_history() {
    let from = directory().await;
    let to = directory().await;
    StoppedDirectory::lock(from.path()).expect("locked").mark_other_history().expect("written");
    let source = open(from.path(), false).await;
    let target = open(to.path(), false).await;
    target.inherit_incomplete_mark(&source, &names()[0]).expect("written");
    assert_eq!(names().map(|name| target.may_be_of_other_history(&name)), [true, false]);
}

#[tokio::test]
async fn an_imported_log_is_told_from_one_of_replaced_metadata() {
    for (has_originals, expected) in [(true, History::Imported), (false, History::Other)] {
        let directory = directory().await;
        StoppedDirectory::lock(directory.path()).expect("locked").mark_other_history().expect("written");
        if has_originals {
            std::fs::create_dir(directory.path().join("vltava-kafka")).expect("created");
        }
        let log_dir = open(directory.path(), false).await;
        assert_eq!(log_dir.last_run(&names()[0]).history, expected);
        log_dir.mark_other_history().expect("written");
        assert_eq!(log_dir.last_run(&names()[0]).history, History::Other);
    }
}

#[tokio::test]
async fn unreplicated_tails_concern_the_listed_logs_or_all() {
    let directory = directory().await;
    let tails = async || {
        let log_dir = open(directory.path(), false).await;
        names()
            .map(|name| log_dir.last_run(&name))
            .map(|run| run.has_unreplicated_tails.then_some(run.unreplicated_end))
    };
    for end in [Some(Offset(3)), None] {
        let ends = end.map(|end| (names()[1].clone(), end)).into_iter().collect();
        open(directory.path(), false).await.list_unreplicated_tails(ends).expect("written");
        assert_eq!(tails().await, [None, end.map(Some)]);
    }
    for empty_or_malformed in ["", "0\n2\nt 1 3\n"] {
        fs::write(directory.path().join("vltava-unreplicated-tails"), empty_or_malformed.as_bytes()).expect("written");
        assert_eq!(tails().await, [Some(None); 2], "{empty_or_malformed:?}");
    }
}

#[tokio::test]
async fn high_watermarks_are_unknown_only_if_their_checkpoint_was_lost() {
    let directory = directory().await;
    let are_unknown = async || open(directory.path(), false).await.last_run(&names()[0]).lacks_high_watermarks;
    assert!(!are_unknown().await);
    fs::remove_file(directory.path().join("replication-offset-checkpoint")).expect("removed");
    assert!(are_unknown().await);
    assert!(are_unknown().await, "a start does not hide the loss");
}

/// Opens and loads the directories as a broker does. New directories get ids.
async fn open_all(paths: &[PathBuf]) -> LogManager {
    let (logs, failed) = LogManager::open(paths);
    assert!(failed.is_empty(), "{failed:?}");
    logs.prepare_loading().await;
    for log_dir in logs.online() {
        if log_dir.meta_properties().is_none() {
            let directory_id = DirectoryId::from_random(vltava_host::random::bytes());
            let properties = MetaProperties { node_id: BrokerId(1), cluster_id: "c".to_owned(), directory_id };
            log_dir.write_meta_properties(&properties).expect("written");
        }
        log_dir.load(2, false, |_| Arc::new(config())).await.expect("readable");
    }
    write_siblings(&logs, logs.known_directories());
    logs
}

/// Writes the ids of the online directories and `others` to each directory.
fn write_siblings(logs: &LogManager, others: BTreeSet<DirectoryId>) {
    let all = logs.online().iter().map(|log_dir| log_dir.directory_id()).chain(others).collect();
    logs.online().iter().for_each(|log_dir| log_dir.write_siblings(&all).expect("written"));
}

/// The directory was not mounted or not configured. Its replica may have continued elsewhere, and acknowledged more
/// records.
#[tokio::test]
async fn logs_of_a_directory_that_missed_a_start_are_possibly_incomplete() {
    for is_replaced in [false, true] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let paths = ["a", "b"].map(|name| home.path().join(name));
        let [name, _] = names();
        let logs = open_all(&paths).await;
        create(&logs.online()[1], &name);
        write_siblings(&logs, BTreeSet::new());
        drop(logs);
        let logs = open_all(&paths).await;
        assert!(!logs.online()[1].is_possibly_incomplete(&name), "no directory was missing");
        drop(logs);
        if is_replaced {
            let kept = home.path().join("kept");
            fs::rename(&paths[1], &kept).expect("renamed");
            drop(open_all(&paths).await);
            fs::remove_dir_all(&paths[1]).expect("removed");
            fs::rename(&kept, &paths[1]).expect("renamed");
        } else {
            drop(open_all(&paths[..1]).await);
        }
        let logs = open_all(&paths).await;
        assert!(logs.online()[1].is_possibly_incomplete(&name));
        // If the replacement directory is gone, it may hold a newer copy with tombstones that this log missed.
        assert_eq!(logs.online()[1].is_marked_reset(&name), is_replaced);
    }
}

/// They may be replacements for directories that were all lost at once.
#[tokio::test]
async fn new_directories_may_be_replacements_until_every_replica_is_accounted_for() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let paths = ["a", "b"].map(|name| home.path().join(name));
    for _ in 0..2 {
        assert!(open_all(&paths).await.may_miss_directories());
    }
    write_siblings(&open_all(&paths).await, BTreeSet::new());
    assert!(!open_all(&paths).await.may_miss_directories());
}

#[tokio::test]
async fn adding_a_directory_marks_no_log() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let paths = ["a", "b"].map(|name| home.path().join(name));
    let [name, _] = names();
    let logs = open_all(&paths[..1]).await;
    create(&logs.online()[0], &name);
    drop(logs);
    let logs = open_all(&paths).await;
    assert!(!logs.online()[0].is_possibly_incomplete(&name));
}

#[tokio::test]
async fn deleting_a_log_removes_its_mark() {
    let directory = directory().await;
    let log_dir = open(directory.path(), false).await;
    let [first, second] = names();
    log_dir.mark_reset(&first).expect("written");
    assert_eq!(incomplete(&log_dir), [true, false]);
    log_dir.mark_reset(&second).expect("written");
    log_dir.delete_directory(&directory.path().join("t-0"), vltava_types::TimestampMs(0)).expect("deleted");
    assert_eq!(incomplete(&log_dir), [false, true]);
}
