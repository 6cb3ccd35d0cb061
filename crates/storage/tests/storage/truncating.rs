use std::path::{Path, PathBuf};
use std::sync::Arc;

use expect_test::expect;
use vltava_host::fs;
use vltava_replication::ProducerStates;
use vltava_storage::{Log, LogConfig, LogOptions, StorageError};
use vltava_types::{LeaderEpoch, Offset};

use crate::batch::{append, batch, config, create, everything, idempotent, read_all, show, show_epochs, show_segments};

#[test]
fn truncation_drops_the_whole_batch_that_contains_the_offset() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (offset, end) in [(90, 90), (89, 87), (88, 87), (87, 87), (61, 60), (60, 60), (57, 57), (1, 0), (0, 0)] {
        let path = directory.path().join(format!("orders-{offset}"));
        let mut log = create(&path, config());
        for _ in 0..30 {
            append(&mut log, 3, 0);
        }
        log.flush().expect("flushed");
        let before = read_all(&log.reader(), Offset(0));
        assert_eq!(log.truncate_to(Offset(offset)).expect("truncated"), Offset(end));
        assert_eq!((log.log_end_offset(), log.recovery_point()), (Offset(end), Offset(end)));
        let after = read_all(&log.reader(), Offset(0));
        assert!(before.starts_with(&after));
        // The log accepts appends again, and lookups still work.
        for _ in 0..30 {
            append(&mut log, 3, 1);
        }
        let reader = log.reader();
        for offset in (0..end + 90).step_by(3) {
            let read = reader.read(Offset(offset), everything()).expect("in range");
            assert_eq!(i64::from_be_bytes(read[..8].try_into().expect("8 bytes")), offset);
        }
        drop(log);
        let (log, report) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened");
        assert_eq!((log.log_end_offset(), report.bytes_cut), (Offset(end + 90), 0));
    }
}

#[test]
fn the_last_checksum_follows_truncations_and_restarts() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    let [first, second] = [2, 3].map(|count| {
        append(&mut log, count, 0);
        log.last_checksum()
    });
    assert!(first.is_some() && first != second);
    log.close().expect("closed");
    drop(log);
    let (mut log, _) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened");
    assert_eq!(log.last_checksum(), second);
    for (offset, checksum) in [(2, first), (0, None)] {
        log.truncate_to(Offset(offset)).expect("truncated");
        assert_eq!(log.last_checksum(), checksum);
    }
}

#[test]
fn epochs_are_truncated_with_the_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for epoch in [1, 1, 2, 4, 4, 7] {
        append(&mut log, 10, epoch);
    }
    log.begin_leader_epoch(LeaderEpoch(9));
    expect!["1@0 2@20 4@30 7@50 9@60"].assert_eq(&show_epochs(&log));
    log.truncate_to(Offset(40)).expect("truncated");
    expect!["1@0 2@20 4@30"].assert_eq(&show_epochs(&log));
    drop(log);
    let (log, _) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened");
    expect!["1@0 2@20 4@30"].assert_eq(&show_epochs(&log));
}

/// A leader that wrote nothing leaves its epoch at the log end, where the truncation removes no record.
#[test]
fn epoch_without_records_is_truncated_too() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    append(&mut log, 10, 1);
    append(&mut log, 10, 4);
    log.begin_leader_epoch(LeaderEpoch(9));
    log.flush().expect("flushed");
    let reader = log.reader();
    assert_eq!(log.truncate_to(Offset(20)).expect("truncated"), Offset(20));
    expect!["1@0 4@10"].assert_eq(&show_epochs(&log));
    assert_eq!(log.recovery_point(), Offset(20));
    assert_eq!(read_all(&reader, Offset(0)), read_all(&log.reader(), Offset(0)));
    drop(log);
    let (log, _) = Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened");
    expect!["1@0 4@10"].assert_eq(&show_epochs(&log));
}

#[test]
fn producer_state_is_truncated_with_the_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(&directory.path().join("orders-0"), config());
    let mut states: Vec<(Offset, ProducerStates)> = Vec::new();
    for i in 0..40 {
        states.push((log.log_end_offset(), log.producers().clone()));
        let batch = idempotent(log.log_end_offset().value(), 2, 7 + i % 3, i as i32 / 3 * 2);
        log.append_as_leader(&batch).expect("appended");
    }
    for (offset, expected) in states.into_iter().rev() {
        log.truncate_to(offset).expect("truncated");
        assert_eq!(log.producers(), &expected, "at {offset}");
    }
}

/// A log of ten batches in one segment, and its file of this suffix.
fn log_with(directory: &Path, suffix: &str) -> (Log, PathBuf) {
    let mut log = create(&directory.join("orders-0"), LogConfig { segment_bytes: 1 << 20, ..config() });
    (0..10).for_each(|_| append(&mut log, 3, 1));
    log.flush().expect("flushed");
    let file = log.directory().join(format!("{:020}.{suffix}", 0));
    (log, file)
}

fn flip_bit(file: &Path, position: usize) {
    let mut contents = fs::read(file).expect("readable");
    contents[position] ^= 1;
    fs::write(file, contents).expect("written");
}

#[test]
fn corrupt_index_does_not_prevent_a_truncation() {
    for position in 0..32 {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (mut log, index) = log_with(directory.path(), "index");
        let before = read_all(&log.reader(), Offset(0));
        flip_bit(&index, position);
        assert_eq!(log.truncate_to(Offset(20)).expect("truncated"), Offset(18), "byte {position}");
        append(&mut log, 3, 2);
        let after = read_all(&log.reader(), Offset(0));
        assert!(after.ends_with(&batch(18, 3, 2)), "byte {position}");
        assert!(before.starts_with(&after[..after.len() - batch(18, 3, 2).len()]), "byte {position}");
    }
}

/// The search for the truncation point skips the corrupt batch.
#[test]
fn corruption_in_the_remaining_records_is_reported_after_the_truncation() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut log, segment) = log_with(directory.path(), "log");
    let second = batch(0, 3, 1).len();
    flip_bit(&segment, second + 16);
    let outcome = log.truncate_to(Offset(20));
    assert!(matches!(outcome, Err(StorageError::Corrupt { .. })), "{outcome:?}");
    assert_eq!(log.log_end_offset(), Offset(18));
    assert_eq!(log.size_bytes(), fs::metadata(&segment).expect("it is there").len());
}

#[test]
fn a_log_can_start_over_at_any_offset() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for _ in 0..30 {
        append(&mut log, 3, 2);
    }
    log.truncate_fully_and_start_at(Offset(500)).expect("emptied");
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(500), Offset(500)));
    expect![""].assert_eq(&show_epochs(&log));
    append(&mut log, 3, 6);
    expect!["500..=502@6"].assert_eq(&show(&log));
    expect!["500:109"].assert_eq(&show_segments(&log));
    assert_eq!(log.truncate_to(Offset(20)).expect("truncated"), Offset(20));
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(20), Offset(20)));
}

#[test]
fn a_reader_notices_a_truncation() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(&directory.path().join("orders-0"), LogConfig::default());
    for _ in 0..3 {
        append(&mut log, 3, 1);
    }
    let reader = log.reader();
    log.truncate_to(Offset(3)).expect("truncated");
    log.append_as_leader(&batch(3, 6, 2)).expect("appended");
    assert!(matches!(reader.read(Offset(0), everything()), Err(StorageError::Truncated)));
    expect!["0..=2@1 3..=8@2"].assert_eq(&show(&log));
}

#[test]
fn flush_that_began_before_a_truncation_is_ignored() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(&directory.path().join("orders-0"), LogConfig::default());
    append(&mut log, 9, 1);
    let flush = log.begin_flush().expect("dirty");
    log.truncate_to(Offset(0)).expect("truncated");
    append(&mut log, 9, 2);
    flush.run().expect("flushed");
    assert_eq!(log.end_flush(&flush), Offset(0));
    log.flush().expect("flushed");
    assert_eq!(log.recovery_point(), Offset(9));
    assert!(log.begin_flush().is_none());
}
