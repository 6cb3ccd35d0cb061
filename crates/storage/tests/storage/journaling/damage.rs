//! A journal that is damaged or outdated, or whose log has moved.

use vltava_storage::LogManager;

use super::*;
use crate::batch::{batch, edit, read_set_aside};

const ALL: &str = "0..=0@0 1..=1@0 2..=2@0";

fn journal(root: &Path) -> PathBuf {
    root.join("vltava-journal-0")
}

/// Leaves three batches that are only in the journal.
async fn crash(root: &Path) {
    let (log_dir, mut log) = start(root).await;
    (0..3).for_each(|_| append_and_commit(&log_dir, &mut log, 1, 0));
    drop((log, log_dir));
    fs::write(segment(root), b"").expect("written");
}

fn position_of(offset: i64, journal: &[u8]) -> Option<usize> {
    let batch = batch(offset, 1, 0);
    journal.windows(batch.len()).position(|bytes| bytes == batch)
}

fn offsets_set_aside(root: &Path) -> Vec<i64> {
    let kept = read_set_aside(root, "vltava-journal-0");
    (0..3).filter(|offset| position_of(*offset, &kept).is_some()).collect()
}

async fn check(damage: impl FnOnce(&Path), restored: &str, set_aside: &[i64]) {
    let root = tempfile::tempdir().expect("a temporary directory");
    crash(root.path()).await;
    damage(root.path());
    let loaded = recover(root.path()).await;
    assert_eq!(show(&loaded.log), restored);
    assert_eq!(offsets_set_aside(root.path()), set_aside);
    assert!(loaded.log_dir.is_possibly_incomplete(&name()));
}

#[tokio::test]
async fn a_damaged_header_loses_no_entry() {
    let without_record = |root: &Path| {
        fs::remove_file(root.join("vltava-live-journals")).expect("removed");
        journal(root)
    };
    for position in [0, 8, 16] {
        check(|root| edit(&without_record(root), |bytes| bytes[position] ^= 1), ALL, &[]).await;
    }
    check(|root| edit(&journal(root), |bytes| bytes[..512].fill(0)), ALL, &[]).await;
    check(|root| edit(&without_record(root), |bytes| bytes[..512].fill(0)), "", &[0, 1, 2]).await;
}

#[tokio::test]
async fn entries_that_fit_into_no_segment_are_set_aside() {
    let flip_second = |bytes: &mut Vec<u8>| {
        let position = position_of(1, bytes).expect("it is journaled");
        bytes[position] ^= 1;
    };
    check(|root| edit(&journal(root), flip_second), "0..=0@0", &[2]).await;
    check(|root| fs::remove_file(segment(root)).expect("removed"), "", &[0, 1, 2]).await;
}

#[tokio::test]
async fn lost_entries_make_the_logs_possibly_incomplete() {
    check(|root| fs::remove_file(journal(root)).expect("removed"), "", &[]).await;
    check(|root| edit(&journal(root), Vec::clear), "", &[]).await;
    let flip_last_salt = |bytes: &mut Vec<u8>| {
        let position = bytes.chunks(8).rposition(|word| word == &bytes[8..16]).expect("an entry");
        bytes[position * 8] ^= 1;
    };
    check(|root| edit(&journal(root), flip_last_salt), "0..=0@0 1..=1@0", &[]).await;
}

#[tokio::test]
async fn an_outdated_journal_overwrites_nothing() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, mut log) = start(root.path()).await;
    append_and_commit(&log_dir, &mut log, 1, 0);
    let outdated = fs::read(journal(root.path())).expect("readable");
    log.truncate_to(Offset(0)).expect("truncated");
    append(&mut log, 4, 1);
    log.flush().expect("flushed");
    drop((log, log_dir));
    fs::write(journal(root.path()), outdated).expect("written");
    assert_eq!(show(&recover(root.path()).await.log), "0..=3@1");
    assert_eq!(offsets_set_aside(root.path()), [0]);
}

#[tokio::test]
async fn a_journal_from_before_its_recycling_is_noticed_but_a_crash_during_it_is_not() {
    for (rolled_back, is_incomplete) in [("vltava-journal-0", true), ("vltava-live-journals", false)] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let (log_dir, mut log) = start(root.path()).await;
        append_and_commit(&log_dir, &mut log, 1, 0);
        let older = fs::read(root.path().join(rolled_back)).expect("readable");
        log_dir.journal().request_checkpoint();
        log_dir.journal().maintain().await.expect("recycled");
        drop((log, log_dir));
        fs::write(root.path().join(rolled_back), older).expect("written");
        assert_eq!(recover(root.path()).await.log_dir.is_possibly_incomplete(&name()), is_incomplete);
    }
}

#[tokio::test]
async fn a_clean_shutdown_marker_beside_a_live_journal_is_ignored() {
    let root = tempfile::tempdir().expect("a temporary directory");
    crash(root.path()).await;
    fs::write(root.path().join(".kafka_cleanshutdown"), r#"{"version":0,"brokerEpoch":1}"#).expect("written");
    assert_eq!(LogDir::open(root.path()).expect("opened").take_clean_shutdown_marker().expect("read"), None);
}

#[tokio::test]
async fn entries_follow_their_log_and_are_dropped_only_if_it_was_deleted() {
    let deleted = format!("a/orders-0.{:032x}-delete", 1);
    for (moved_to, restored, set_aside) in [("b/orders-0", ALL, 0), (&deleted, "", 0), ("orders-0", "", 3)] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let paths = ["b", "a"].map(|name| root.path().join(name));
        crash(&paths[1]).await;
        let (logs, _) = LogManager::open(&paths);
        fs::rename(paths[1].join("orders-0"), root.path().join(moved_to)).expect("moved");
        logs.replay_moved_logs().await;
        let mut found = String::new();
        for log_dir in logs.online() {
            let (loaded, _) = log_dir.load(1, false, |_| Arc::default()).await.expect("loaded");
            found.extend(loaded.iter().map(|loaded| show(&loaded.log)));
        }
        assert_eq!((&*found, offsets_set_aside(&paths[1]).len()), (restored, set_aside), "{moved_to}");
    }
}
