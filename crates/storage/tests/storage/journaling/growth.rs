//! Journals whose files exceed 64 MiB.

use std::time::Duration;

use super::*;

const MIB: u64 = 1 << 20;

/// Commits small appends to 160 logs, and then 70 MiB to the first. `None` if the disk is too full for a large journal.
async fn fill(root: &Path, allows_large_files: bool) -> Option<(LogDir, Log)> {
    if fs::space(root).expect("a file system").available_bytes < 4 << 30 {
        eprintln!("not tested: a large journal needs 4 GiB of free space");
        return None;
    }
    let log_dir = LogDir::open(root).expect("opened");
    log_dir.journal().allow_large_files(allows_large_files);
    log_dir.journal().enable(0);
    log_dir.journal().maintain().await.expect("there is space");
    let create_other = |index| {
        let name = PartitionName::new("others", PartitionIndex(index));
        log_dir.create_unsynced(&name, TopicId::from_random([2; 16]), Arc::default()).expect("created")
    };
    for mut log in log_dir.sync_created((1..160).map(create_other).collect()).expect("synced") {
        log.set_journaled(true);
        append_and_commit(&log_dir, &mut log, 1, 0);
    }
    let mut log = create(&log_dir);
    for _ in 0..320 {
        append_bytes(&mut log, 224 << 10);
        assert_eq!(commit(&log_dir, &mut log), Commit::Durable);
    }
    Some((log_dir, log))
}

fn first_file_mib(root: &Path) -> u64 {
    fs::metadata(root.join("vltava-journal-0")).expect("it exists").len().div_ceil(MIB)
}

#[tokio::test]
async fn a_file_grows_for_many_logs_only_if_allowed_and_is_replayed() {
    for (allows_large_files, mib) in [(false, 64), (true, 71)] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let Some((log_dir, log)) = fill(root.path(), allows_large_files).await else { return };
        assert_eq!(first_file_mib(root.path()), mib);
        log.write_buffered().expect("written");
        let written = fs::read(segment(root.path())).expect("read");
        drop((log, log_dir));
        fs::write(segment(root.path()), b"").expect("written");

        assert_eq!(recover(root.path()).await.log.log_end_offset(), Offset(320));
        assert!(fs::read(segment(root.path())).expect("read") == written);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_file_shrinks_five_minutes_after_its_load() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let Some((log_dir, mut log)) = fill(root.path(), true).await else { return };
    log_dir.journal().request_checkpoint();
    for (seconds, mib) in [(600, 71), (290, 71), (20, 64)] {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        log_dir.journal().maintain().await.expect("there is space");
        assert_eq!(first_file_mib(root.path()), mib);
        append_and_commit(&log_dir, &mut log, 1, 0);
    }
    assert_eq!((log_dir.journal().size_bytes() / MIB, log_dir.journal().fallbacks()), (65, 0));
    drop((log, log_dir));
    assert_eq!(recover(root.path()).await.log.log_end_offset(), Offset(323));
}

#[tokio::test]
async fn entries_after_a_hole_of_any_size_are_found() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 2, 0);
    drop((log, log_dir));
    fs::write(segment(root.path()), b"").expect("written");
    let path = root.path().join("vltava-journal-0");
    let journal = fs::read(&path).expect("read");
    fs::write(&path, &journal[..512]).expect("written");
    let file = fs::OpenOptions::new().write(true).open(&path).expect("opened");
    fs::FileExt::write_all_at(&file, &journal[512..], 65 * MIB).expect("written");

    let loaded = recover(root.path()).await;
    assert_eq!(show(&loaded.log), "0..=1@0");
    assert!(loaded.log_dir.is_possibly_incomplete(&name()));
}
