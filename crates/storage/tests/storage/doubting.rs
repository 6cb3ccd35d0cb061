//! Which logs are known to hold what was acknowledged.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs;
use vltava_storage::{LogDir, LogManager, MetaProperties, PartitionName};
use vltava_types::{BrokerId, DirectoryId, PartitionIndex, TopicId};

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
    assert_eq!(doubtful(&log_dir), [false, false]);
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

fn doubtful(log_dir: &LogDir) -> [bool; 2] {
    names().map(|name| log_dir.is_doubtful(&name))
}

async fn doubtful_after(directory: &tempfile::TempDir, clean_shutdown: bool) -> [bool; 2] {
    doubtful(&*open(directory.path(), clean_shutdown).await)
}

#[tokio::test]
async fn a_log_that_was_cut_stays_doubtful_until_it_is_in_sync() {
    let directory = directory().await;
    assert_eq!(doubtful_after(&directory, false).await, [false, false], "nothing was cut");
    let path = directory.path().join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).expect("the segment");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    fs::write(&path, bytes).expect("the segment");
    assert_eq!(doubtful_after(&directory, false).await, [true, false]);
    assert_eq!(doubtful_after(&directory, false).await, [true, false], "there is nothing left to cut");
    assert_eq!(doubtful_after(&directory, true).await, [true, false]);
    let log_dir = open(directory.path(), false).await;
    log_dir.trust_again(&BTreeSet::from(names())).expect("written");
    assert_eq!(doubtful(&log_dir), [false, false]);
    drop(log_dir);
    assert_eq!(doubtful_after(&directory, false).await, [false, false]);
}

#[tokio::test]
async fn without_a_voucher_a_crash_leaves_everything_in_doubt() {
    for clean_shutdown in [true, false] {
        let directory = directory().await;
        let log_dir = open(directory.path(), false).await;
        log_dir.withdraw_voucher().expect("removed");
        assert_eq!(doubtful(&log_dir), [false, false], "what is here now was on disk");
        drop(log_dir);
        assert_eq!(doubtful_after(&directory, clean_shutdown).await, [!clean_shutdown; 2]);
        assert_eq!(
            doubtful_after(&directory, true).await,
            [!clean_shutdown; 2],
            "a clean shutdown brings nothing back"
        );
    }
}

/// A crash while logs are loaded, after a cut that was not noted.
#[tokio::test]
async fn loading_takes_the_voucher_away_first() {
    let directory = directory().await;
    let log_dir = Arc::new(LogDir::open(directory.path()).expect("opened"));
    drop(log_dir);
    let voucher = directory.path().join("vltava-flushed");
    assert!(fs::metadata(&voucher).is_ok());
    let log_dir = Arc::new(LogDir::open(directory.path()).expect("opened"));
    let was_there = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let seen = Arc::clone(&was_there);
    let config = move |_: &PartitionName| {
        seen.fetch_or(fs::metadata(&voucher).is_ok(), std::sync::atomic::Ordering::AcqRel);
        Arc::new(config())
    };
    log_dir.load(2, false, config).await.expect("readable");
    assert!(!was_there.load(std::sync::atomic::Ordering::Acquire));
}

/// An earlier release kept no notes; or they are gone.
#[tokio::test]
async fn without_notes_everything_is_doubtful() {
    let directory = directory().await;
    fs::remove_file(directory.path().join("vltava-doubtful-replicas")).expect("removed");
    assert_eq!(doubtful_after(&directory, true).await, [true, true]);
    fs::write(directory.path().join("vltava-doubtful-replicas"), b"?").expect("written");
    assert_eq!(doubtful_after(&directory, true).await, [true, true]);
}

/// They are fetched from where they end, as ever.
#[tokio::test]
async fn logs_of_an_earlier_release_are_doubtful_and_not_begun_anew() {
    let directory = directory().await;
    for note in ["vltava-doubtful-replicas", "vltava-last-start", "vltava-flushed"] {
        fs::remove_file(directory.path().join(note)).expect("removed");
    }
    let log_dir = open(directory.path(), true).await;
    assert_eq!(doubtful(&log_dir), [true, true]);
    assert_eq!(names().map(|name| log_dir.is_begun_anew(&name)), [false, false]);
}

/// A log that was cut lacks its end at most; one that was begun anew may lack deletions, and be fetched once more.
#[tokio::test]
async fn a_log_takes_its_doubt_along_when_it_moves() {
    let (from, to) = (directory().await, directory().await);
    open(from.path(), false).await.withdraw_voucher().expect("removed");
    let (source, target) = (open(from.path(), false).await, open(to.path(), false).await);
    source.doubt(&names()[1]).expect("written");
    for name in names() {
        target.doubt_as(&source, &name).expect("written");
    }
    assert_eq!(doubtful(&target), [true, true]);
    assert_eq!(names().map(|name| target.is_begun_anew(&name)), [false, true]);
}

/// As a broker does it. New directories get ids.
async fn open_all(paths: &[PathBuf]) -> LogManager {
    let (logs, failed) = LogManager::open(paths);
    assert!(failed.is_empty(), "{failed:?}");
    for log_dir in logs.online() {
        if log_dir.meta_properties().is_none() {
            let directory_id = DirectoryId::from_random(vltava_host::random::bytes());
            let properties = MetaProperties { node_id: BrokerId(1), cluster_id: "c".to_owned(), directory_id };
            log_dir.write_meta_properties(&properties).expect("written");
        }
        log_dir.load(2, false, |_| Arc::new(config())).await.expect("readable");
    }
    name_all(&logs, logs.known_directories());
    logs
}

/// Each directory names those that are here, and `others`.
fn name_all(logs: &LogManager, others: BTreeSet<DirectoryId>) {
    let all = logs.online().iter().map(|log_dir| log_dir.directory_id()).chain(others).collect();
    logs.online().iter().for_each(|log_dir| log_dir.write_siblings(&all).expect("written"));
}

/// Its disk was not mounted, or not configured. The replica went on elsewhere, and has acknowledged more since.
#[tokio::test]
async fn logs_of_a_directory_that_was_away_are_doubtful() {
    for is_replaced in [false, true] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let paths = ["a", "b"].map(|name| home.path().join(name));
        let [name, _] = names();
        let logs = open_all(&paths).await;
        create(&logs.online()[1], &name);
        name_all(&logs, BTreeSet::new());
        drop(logs);
        let logs = open_all(&paths).await;
        assert!(!logs.online()[1].is_doubtful(&name), "both were there");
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
        assert!(logs.online()[1].is_doubtful(&name));
        // It may have what was deleted since, unless a newer copy would be here.
        assert_eq!(logs.online()[1].is_begun_anew(&name), is_replaced);
    }
}

/// They may stand for others that were replaced, all at once.
#[tokio::test]
async fn new_directories_may_not_be_all_until_every_replica_is_accounted_for() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let paths = ["a", "b"].map(|name| home.path().join(name));
    for _ in 0..2 {
        assert!(open_all(&paths).await.may_miss_directories());
    }
    name_all(&open_all(&paths).await, BTreeSet::new());
    assert!(!open_all(&paths).await.may_miss_directories());
}

#[tokio::test]
async fn a_new_directory_casts_no_doubt_on_others() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let paths = ["a", "b"].map(|name| home.path().join(name));
    let [name, _] = names();
    let logs = open_all(&paths[..1]).await;
    create(&logs.online()[0], &name);
    drop(logs);
    let logs = open_all(&paths).await;
    assert!(!logs.online()[0].is_doubtful(&name));
}

/// One of them takes longer to load than the other.
#[tokio::test]
async fn a_start_that_ends_early_casts_no_doubt_on_directories_that_were_loaded() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let paths = ["a", "b"].map(|name| home.path().join(name));
    let [first, second] = names();
    let logs = open_all(&paths).await;
    create(&logs.online()[0], &first);
    create(&logs.online()[1], &second);
    drop(logs);
    // Opening a log removes such files, and fails here.
    let obstacle = paths[1].join("t-1/partition.metadata.tmp");
    fs::create_dir(&obstacle).expect("created");
    let (logs, _) = LogManager::open(&paths);
    for (log_dir, is_loaded) in logs.online().iter().zip([true, false]) {
        assert_eq!(log_dir.load(2, false, |_| Arc::new(config())).await.is_ok(), is_loaded);
    }
    drop(logs);
    fs::remove_dir(&obstacle).expect("removed");
    let logs = open_all(&paths).await;
    assert!(!logs.online()[0].is_doubtful(&first));
    assert!(logs.online()[1].is_doubtful(&second), "nobody knows what was cut");
}

#[tokio::test]
async fn a_log_that_is_deleted_leaves_no_doubt_behind() {
    let directory = directory().await;
    let log_dir = open(directory.path(), false).await;
    let [first, second] = names();
    log_dir.doubt(&first).expect("written");
    assert_eq!(doubtful(&log_dir), [true, false]);
    log_dir.doubt(&second).expect("written");
    log_dir.delete_directory(&directory.path().join("t-0"), vltava_types::TimestampMs(0)).expect("deleted");
    assert_eq!(doubtful(&log_dir), [false, true]);
}
