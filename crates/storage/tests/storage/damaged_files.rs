//! Damage to a checkpoint, an index or a snapshot hides no record, and recovery keeps the intact batches that it cuts.

use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_protocol::batch::{BatchBuilder, batches};
use vltava_storage::{LoadedLog, Log, LogConfig, LogDir, LogOptions, PartitionName};
use vltava_types::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

use crate::batch::{append, batch, config, create, edit, list, read_all, read_set_aside, show_epochs};

const LOG_STARTS: &str = "log-start-offset-checkpoint";
const EPOCHS: &str = "orders-0/leader-epoch-checkpoint";

/// Leaves offsets 12 to 60 in three epochs. Returns the contents that `file` had halfway.
async fn write(root: &Path, file: &str, is_clean: bool) -> Vec<u8> {
    let log_dir = Arc::new(LogDir::open(root).expect("opened"));
    let name = PartitionName::new("orders", PartitionIndex(0));
    log_dir.load(1, false, |_| Arc::default()).await.expect("loaded");
    let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), Arc::new(config())).expect("created");
    let mut older = Vec::new();
    for (epoch, start) in [(1, 0), (3, 4), (5, 12)] {
        older = fs::read(root.join(file)).unwrap_or_default();
        (0..10).for_each(|_| append(&mut log, 2, epoch));
        log.advance_log_start_offset(Offset(start)).expect("within the log");
        log.close().expect("closed");
        let point = log.recovery_checkpoint().expect("it has moved");
        log_dir.checkpoint_recovery_points([(name.clone(), point)].into()).expect("written");
        log_dir.checkpoint_log_start_offsets([(&name, log.checkpoint_at(Offset(start)))]).expect("written");
        log_dir.checkpoint_high_watermarks([(&name, log.checkpoint_at(Offset(start + 8)))]).expect("written");
    }
    if is_clean {
        log_dir.write_clean_shutdown_marker(BrokerEpoch(1)).expect("written");
    }
    older
}

async fn load(root: &Path) -> LoadedLog {
    let log_dir = Arc::new(LogDir::open(root).expect("opened"));
    let is_clean = log_dir.take_clean_shutdown_marker().expect("read").is_some();
    log_dir.load(1, is_clean, |_| Arc::new(config())).await.expect("loaded").0.remove(0)
}

/// Changes `file`, given its older contents, and checks two starts after a clean shutdown and after a crash.
async fn check(file: &str, damage: impl Fn(&mut Vec<u8>, Vec<u8>), check_more: impl Fn(&LoadedLog)) {
    for is_clean in [true, false] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let older = write(root.path(), file, is_clean).await;
        edit(&root.path().join(file), |bytes| damage(bytes, older));
        for _ in 0..2 {
            let loaded = load(root.path()).await;
            assert_eq!(batches(&read_all(&loaded.log.reader(), Offset(12))).count(), 24, "{file}");
            check_more(&loaded);
        }
    }
}

fn replace(from: &str, to: &str) -> impl Fn(&mut Vec<u8>, Vec<u8>) {
    move |bytes, _| {
        let text = String::from_utf8_lossy(bytes).into_owned();
        assert!(text.contains(from), "{text}");
        *bytes = text.replace(from, to).into();
    }
}

fn is_intact(loaded: &LoadedLog) {
    assert_eq!(loaded.recovery.hole_from, None);
    assert!(show_epochs(&loaded.log).ends_with(" 3@20 5@40"), "{}", show_epochs(&loaded.log));
}

#[tokio::test]
async fn emptied_garbled_or_older_files_hide_no_record() {
    let root = tempfile::tempdir().expect("a temporary directory");
    write(root.path(), EPOCHS, true).await;
    let of_log = list(&root.path().join("orders-0")).into_iter().map(|name| format!("orders-0/{name}"));
    let is_derived = |name: &String| ["checkpoint", "limits", "index", "snapshot"].iter().any(|it| name.ends_with(it));
    for file in of_log.chain(list(root.path())).filter(is_derived) {
        check(&file, |bytes, _| bytes.clear(), is_intact).await;
        check(&file, |bytes, _| bytes.iter_mut().for_each(|byte| *byte ^= 0x55), is_intact).await;
        check(&file, |bytes, older| *bytes = older, is_intact).await;
    }
}

#[tokio::test]
async fn a_changed_digit_raises_no_offset() {
    let has_offsets =
        |it: &LoadedLog| assert_eq!((it.log.log_start_offset(), it.high_watermark), (Offset(12), Offset(20)));
    check(LOG_STARTS, replace("12", "52"), has_offsets).await;
    check(LOG_STARTS, replace("12", "92"), has_offsets).await;
    check("replication-offset-checkpoint", replace("20", "50"), has_offsets).await;
    check("recovery-point-offset-checkpoint", replace("60", "90"), is_intact).await;
}

#[tokio::test]
async fn a_log_start_offset_that_an_older_release_raised_applies() {
    let root = tempfile::tempdir().expect("a temporary directory");
    write(root.path(), LOG_STARTS, true).await;
    fs::write(root.path().join("vltava-last-start"), "CQkJCQkJSQmJCQkJCQkJCQ").expect("written");
    fs::write(root.path().join(LOG_STARTS), "0\n1\norders 0 30\n").expect("written");
    for _ in 0..2 {
        assert_eq!(load(root.path()).await.log.log_start_offset(), Offset(30));
    }
}

#[tokio::test]
async fn leader_epochs_that_contradict_the_batches_are_rebuilt() {
    for wrong in ["2 20", "7 20", "0 20", "3 10", "3 21", "3 30", "3 90"] {
        check(EPOCHS, replace("3 20", wrong), is_intact).await;
    }
    check(EPOCHS, replace("5 40", "5 90"), is_intact).await;
    check(EPOCHS, replace("3 20", "3 22"), |loaded| assert!(loaded.corruption().is_some())).await;
}

#[test]
fn an_older_time_index_does_not_expire_a_recent_record() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let path = root.path().join("orders-0");
    let config = LogConfig { retention_ms: 1000, ..config() };
    let mut log = create(&path, config.clone());
    for offset in 0..12 {
        let mut builder = BatchBuilder::new().base_offset(Offset(offset));
        builder.append(TimestampMs(if offset == 5 { 9000 } else { 1 }), None, None, &[]);
        log.append_as_leader(&builder.build()).expect("appended");
    }
    log.close().expect("closed");
    edit(&path.join(format!("{:020}.timeindex", 0)), |bytes| bytes.truncate(12));
    let options = LogOptions { clean_shutdown: true, ..LogOptions::default() };
    let (mut log, _) = Log::open(&path, Arc::new(config), options).expect("opened");
    let deleted =
        [9500, 10_500].map(|now| log.delete_old_segments(TimestampMs(now), Offset(12)).expect("checked").segments);
    assert_eq!(deleted, [0, 1]);
}

#[test]
fn intact_batches_after_a_cut_are_set_aside_but_a_torn_tail_is_not() {
    for count in [2, 30] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let path = root.path().join("orders-0");
        let mut log = create(&path, config());
        (0..count).for_each(|_| append(&mut log, 1, 0));
        let after = read_all(&log.reader(), Offset(2));
        edit(&path.join(format!("{:020}.log", 0)), |bytes| bytes[batch(0, 1, 0).len()..][..20].fill(0));
        let (log, _) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened");
        assert_eq!(log.log_end_offset(), Offset(1));
        assert_eq!(read_set_aside(root.path(), ".log"), after);
    }
}

#[tokio::test]
async fn an_emptied_log_keeps_its_last_epoch_until_it_is_reset() {
    let root = tempfile::tempdir().expect("a temporary directory");
    write(root.path(), EPOCHS, false).await;
    let after = async |change: fn(&mut Log)| {
        let LoadedLog { mut log, log_dir, partition, .. } = load(root.path()).await;
        change(&mut log);
        log_dir.checkpoint_log_start_offsets([(partition, log.checkpoint_at(Offset(60)))]).expect("written");
        log.delete_old_segments(TimestampMs(0), Offset(60)).expect("deleted");
        drop((log, log_dir));
        load(root.path()).await.log.start_epoch().map(LeaderEpoch::value)
    };
    assert_eq!(after(|log| assert!(log.advance_log_start_offset(Offset(60)).expect("in range"))).await, Some(5));
    assert_eq!(after(|log| assert!(!log.set_start_epoch_if_unknown(LeaderEpoch(7)))).await, Some(5));
    assert_eq!(after(|log| log.truncate_fully_and_start_at(Offset(60)).expect("reset")).await, None);
    assert_eq!(after(|log| assert!(log.set_start_epoch_if_unknown(LeaderEpoch(7)))).await, Some(7));
}
