//! Producer snapshots between two rolls.

use vltava_storage::{Log, LogConfig, LogOptions, Pacer, PendingSnapshot};
use vltava_types::Offset;

use crate::batch::{create, idempotent, list};

pub fn begin(log: &mut Log) -> Option<PendingSnapshot> {
    log.capture_producers();
    log.begin_snapshot(log.log_end_offset())
}

pub fn step(log: &mut Log, pending: Option<PendingSnapshot>) -> Option<PendingSnapshot> {
    log.advance_snapshot(pending?.run(&Pacer::default()).expect("written")?).expect("renamed")
}

fn finish(log: &mut Log, mut pending: Option<PendingSnapshot>) {
    while pending.is_some() {
        pending = step(log, pending);
    }
}

pub fn take(log: &mut Log) {
    let pending = begin(log);
    finish(log, pending);
}

/// Appends and flushes batches of ten records up to `end`.
fn fill(log: &mut Log, end: i64) {
    for offset in (log.log_end_offset().value()..end).step_by(10) {
        log.append_as_leader(&idempotent(offset, 10, 7, offset as i32)).expect("appended");
    }
    log.flush().expect("flushed");
}

fn fixture() -> (tempfile::TempDir, Log) {
    let root = tempfile::tempdir().expect("a temporary directory");
    let log = create(&root.path().join("orders-0"), LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
    (root, log)
}

fn snapshots(log: &Log) -> Vec<String> {
    let names = list(log.directory()).into_iter().filter(|name| name.contains("snapshot"));
    names.map(|name| name.trim_start_matches('0').replace(".snapshot", "")).collect()
}

fn reopen(log: &Log, high_watermark: Offset) -> Log {
    let options = LogOptions { recovery_point: log.recovery_point(), high_watermark, ..LogOptions::default() };
    Log::open(log.directory(), log.config().clone(), options).expect("opened").0
}

#[cfg(target_os = "linux")]
#[test]
fn recovery_and_truncation_read_little_of_a_long_segment() {
    let bytes_read = || -> u64 {
        let counters = vltava_host::fs::read_to_string("/proc/thread-self/io").expect("readable");
        counters.split_whitespace().nth(1).and_then(|bytes| bytes.parse().ok()).expect("rchar comes first")
    };
    let (_root, mut log) = fixture();
    fill(&mut log, 300_000);
    take(&mut log);
    fill(&mut log, 300_100);
    let committed = log.producers().clone();
    fill(&mut log, 300_200);

    let before = bytes_read();
    let mut recovered = reopen(&log, Offset(300_100));
    assert_eq!(recovered.producers(), log.producers());
    assert_eq!(recovered.snapshot_backlog(), log.snapshot_backlog());
    recovered.truncate_to(Offset(300_100)).expect("truncated");
    assert_eq!(recovered.producers(), &committed);
    // The indexes alone have 600,000 bytes.
    let read = bytes_read() - before;
    assert!(read < 300_000, "read {read} of {} bytes", log.size_bytes());
}

#[test]
fn a_snapshot_waits_for_the_high_watermark_and_holds_the_captured_state() {
    let (_root, mut log) = fixture();
    fill(&mut log, 100);
    assert_eq!(log.snapshot_backlog(), log.size_bytes());
    log.capture_producers();
    let captured = log.producers().clone();
    fill(&mut log, 200);
    assert!(log.begin_snapshot(Offset(90)).is_none());
    let pending = log.begin_snapshot(Offset(100));
    finish(&mut log, pending);
    log.truncate_to(Offset(100)).expect("truncated");
    assert_eq!(snapshots(&log), ["100"]);
    assert_eq!(log.producers(), &captured);
}

#[test]
fn old_snapshots_are_removed_but_a_start_keeps_one_below_the_high_watermark() {
    let (_root, mut log) = fixture();
    for end in [10, 20, 30, 40] {
        fill(&mut log, end);
        take(&mut log);
    }
    assert_eq!(snapshots(&log), ["30", "40"]);
    fill(&mut log, 60);
    log.close().expect("closed");
    assert_eq!(snapshots(&reopen(&log, Offset(50))), ["40", "60"]);
}

#[test]
fn a_truncation_discards_the_snapshot_in_progress() {
    for steps in 0..2 {
        let (_root, mut log) = fixture();
        fill(&mut log, 20);
        let pending = (0..steps).fold(begin(&mut log), |pending, _| step(&mut log, pending));
        log.truncate_to(Offset(10)).expect("truncated");
        fill(&mut log, 30);
        finish(&mut log, pending);
        assert_eq!(snapshots(&log), [""; 0]);
    }
}
