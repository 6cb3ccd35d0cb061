//! Names at the file system's limit, and entries of a log directory that the broker did not create.

use std::sync::Arc;

use tempfile::TempDir;
use vltava_host::fs;
use vltava_storage::{Log, LogDir, PartitionName, StorageError};
use vltava_types::{DirectoryId, Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{config, list};

fn open() -> (TempDir, Arc<LogDir>) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opened");
    (directory, Arc::new(log_dir))
}

fn create(log_dir: &LogDir, name: &PartitionName) -> Result<Log, StorageError> {
    log_dir.create(name, TopicId::from_random([1; 16]), Arc::new(config()))
}

async fn load(log_dir: &Arc<LogDir>) -> Vec<String> {
    let (loaded, failures) = log_dir.load(1, false, |_| Arc::new(config())).await.expect("loaded");
    assert!(failures.is_empty(), "{failures:?}");
    loaded.iter().map(|loaded| loaded.partition.to_string()).collect()
}

fn write(log_dir: &LogDir, file: &str) {
    let path = log_dir.path().join(file);
    fs::create_dir_all(path.parent().expect("a parent")).expect("created");
    fs::write(path, file).expect("written");
}

#[tokio::test]
async fn logs_with_the_longest_names_are_moved_deleted_and_set_aside() {
    for (length, index) in [(213, 0), (214, 0), (249, 0), (249, 99_999), (244, i32::MAX)] {
        let name = PartitionName::new("a".repeat(length), PartitionIndex(index));
        let (_a, from) = open();
        let (_b, to) = open();
        let source = create(&from, &name).expect("created");
        drop(to.create_future(&name, &source).expect("a move begins"));
        assert!(load(&to).await.is_empty());
        assert_eq!(to.take_interrupted_moves(), [name.shortened()]);

        let future = to.create_future(&name, &source).expect("the move begins again");
        let moved = to.take_over(future, &name, &source, DirectoryId::ZERO, Offset(0)).expect("moved");
        from.delete(source, TimestampMs(0)).expect("deleted");
        let stray = to.set_aside(moved.directory()).expect("set aside");
        assert!(load(&from).await.is_empty() && load(&to).await.is_empty());
        assert!(!list(from.path()).iter().any(|name| name.starts_with("aaa")));
        assert!(stray.exists());
    }
}

#[test]
fn shortened_names_of_similar_topics_differ() {
    let shortened = |last| PartitionName::new("a".repeat(248) + last, PartitionIndex(0)).shortened();
    assert_ne!(shortened("x"), shortened("y"));
}

#[test]
fn a_name_that_is_too_long_or_taken_is_not_a_disk_failure() {
    let (_a, from) = open();
    let (_b, to) = open();
    let too_long = PartitionName::new("a".repeat(249), PartitionIndex(100_000));
    assert!(!create(&to, &too_long).expect_err("256 bytes").is_io());

    let name = PartitionName::new("backup", PartitionIndex(0));
    write(&to, "backup-0/notes.txt");
    assert!(matches!(create(&to, &name), Err(StorageError::Exists { .. })));
    let source = create(&from, &name).expect("created");
    let future = to.create_future(&name, &source).expect("created");
    let moved = to.take_over(future, &name, &source, DirectoryId::ZERO, Offset(0));
    assert!(matches!(moved, Err(StorageError::Exists { .. })));
    assert_eq!(list(&to.path().join("backup-0")), ["notes.txt"]);
}

#[tokio::test]
async fn loading_keeps_what_the_broker_did_not_create() {
    let (_directory, log_dir) = open();
    create(&log_dir, &PartitionName::new("orders", PartitionIndex(0))).expect("created");
    let files = [
        "backup-2026-12-24/notes.txt",
        "backup-2026-12-25/orders-0/00000000000000000000.log",
        "orders-00/00000000000000000000.log",
        "logs-1/server.log",
        "do.not-delete/notes.txt",
        "orders-0.do-not-delete/notes.txt",
        "plans-1.for-the-future/notes.txt",
        "orders-0/notes.tmp",
        "orders-0/keys.deleted",
        "orders-0/1.csv.cleaned",
        "orders-0/1.log.swap",
    ];
    files.iter().for_each(|file| write(&log_dir, file));
    fs::create_dir(log_dir.path().join("disk-2")).expect("created");
    std::os::unix::fs::symlink("gone", log_dir.path().join("latest")).expect("created");
    assert_eq!(load(&log_dir).await, ["orders-0"]);
    for file in files {
        assert_eq!(fs::read_to_string(log_dir.path().join(file)).expect(file), file);
    }
    assert!(log_dir.path().join("disk-2").exists());
    assert_eq!(list(&log_dir.path().join("logs-1")), ["server.log"]);
}
