//! Keeping unexplained data, reading it back, and its limits.

use std::path::Path;
use std::time::Duration;

use vltava_host::fs;
use vltava_storage::Redundancy::{Healing, LastCopy, Replaced};
use vltava_storage::SetAsideReason::{CorruptLog, Diverged, Unknown};
use vltava_storage::{Log, LogDir, Salvage, SetAsideItem, SetAsideLimits, SetAsideStore, set_aside_bytes};
use vltava_types::Offset;

use crate::batch::{append, batch, config, create};

const DAY: Duration = Duration::from_secs(86_400);
const RECORDS: i64 = 30;

#[test]
fn a_tail_survives_its_truncation_at_every_offset_and_later_appends() {
    for start in 0..RECORDS {
        let (_directory, log_dir, mut log) = filled_log();
        let keep = || log_dir.set_aside_records(&log, Offset(start)..Offset(RECORDS), Diverged).expect("kept");
        let item = keep().expect("there are records");
        assert_eq!(keep().as_ref(), Some(&item), "a retry makes no second item");
        log.truncate_to(Offset(start)).expect("truncated");
        append(&mut log, 1, 1);
        log.flush().expect("flushed");
        assert_holds(&item, start..RECORDS);
    }
}

#[test]
fn the_first_records_share_no_file_with_the_log_that_remains() {
    for end in 1..=RECORDS {
        let (_directory, log_dir, mut log) = filled_log();
        let item = log_dir.set_aside_records(&log, Offset(0)..Offset(end), Diverged).expect("kept").expect("records");
        let kept = Salvage::last_header(&item).expect("readable").expect("a batch").next_offset().value();
        assert!(end <= kept);
        log.truncate_to(Offset(end)).expect("truncated");
        append(&mut log, 1, 1);
        log.flush().expect("flushed");
        assert_holds(&item, 0..kept);
    }
}

#[test]
fn only_the_damaged_batch_of_a_reset_log_is_unreadable() {
    // The length, the magic byte, the CRC and a record of the first batch.
    for position in [8, 11, 16, 18, 65] {
        let (_directory, log_dir, mut log) = filled_log();
        log.flush().expect("flushed");
        let segment = log.directory().join(format!("{:020}.log", 0));
        let mut bytes = fs::read(&segment).expect("readable");
        bytes[position] ^= 1;
        fs::write(&segment, bytes).expect("written");
        let item = log_dir.set_aside_records(&log, Offset(0)..Offset(RECORDS), CorruptLog).expect("kept");
        log.reset().expect("reset");
        assert_holds(&item.expect("there are records"), 1..RECORDS);
    }
}

#[test]
fn a_last_copy_is_never_deleted_for_space() {
    for (redundancy, days, max_bytes, needed_bytes, remaining) in [
        (Replaced, 6, 3000, 0, 2),
        (Replaced, 7, 3000, 0, 0),
        (Replaced, 0, 1500, 0, 1),
        (Replaced, 0, 3000, 1, 1),
        (Healing, 99, 0, 0, 2),
        (Healing, 0, 3000, 1500, 0),
        (LastCopy, 29, 0, 1500, 2),
        (LastCopy, 30, 3000, 0, 0),
    ] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for name in ["a", "b"] {
            set_aside_bytes(directory.path(), name, &[0; 1000], CorruptLog).expect("kept");
        }
        let mut limits = SetAsideLimits::default();
        (limits.retention, limits.last_copy_retention) = (Some(DAY * 7), Some(DAY * 30));
        (limits.max_bytes, limits.needed_bytes) = (Some(max_bytes), needed_bytes);
        open(directory.path()).sweep(DAY * days, limits, |_| redundancy).expect("swept");
        assert_eq!(open(directory.path()).items().len(), remaining, "{redundancy:?} {days} {limits:?}");
    }
}

#[test]
fn a_stray_log_without_a_reason_ages_from_its_discovery_across_restarts() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path();
    let sweep = |mut store: SetAsideStore| {
        store.sweep(DAY, SetAsideLimits::default(), |_| LastCopy).expect("swept");
        store.items().iter().map(|item| (item.reason, item.age)).collect::<Vec<_>>()
    };
    let empty = open(path);
    create(&path.join(format!("orders-0.{:032x}-stray", 7)), config());
    create(&path.join("my-stray"), config());
    assert!(SetAsideItem::at(&path.join("my-stray")).is_err());
    assert_eq!(sweep(empty), [(Unknown, Duration::ZERO)]);
    assert_eq!(sweep(open(path)), [(Unknown, DAY)]);
    assert_eq!(sweep(open(path)), [(Unknown, DAY * 2)]);

    let ages = path.join("vltava-set-aside-ages");
    fs::write(&ages, fs::read_to_string(&ages).expect("saved").replace("\n1", "\n9")).expect("written");
    assert_eq!(sweep(open(path)), [(Unknown, DAY)], "a corrupt age counts as zero");
}

fn open(path: &Path) -> SetAsideStore {
    SetAsideStore::open(path).expect("listed")
}

fn filled_log() -> (tempfile::TempDir, LogDir, Log) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log_dir = LogDir::open(directory.path()).expect("opened");
    let mut log = create(&directory.path().join("orders-0"), config());
    (0..RECORDS).for_each(|_| append(&mut log, 1, 0));
    assert!(log.segments().len() > 2);
    (directory, log_dir, log)
}

fn assert_holds(item: &Path, offsets: std::ops::Range<i64>) {
    let found: Vec<_> = Salvage::of(item).expect("an item").map(|batch| batch.expect("readable").bytes).collect();
    assert_eq!(found, offsets.map(|offset| batch(offset, 1, 0)).collect::<Vec<_>>());
}
