use std::path::Path;
use std::sync::Arc;

use expect_test::expect;
use vltava_host::fs;
use vltava_protocol::batch::{BatchBuilder, batches};
use vltava_storage::{
    Log, LogConfig, LogOptions, OffsetCheckpoint, ReadLimits, RecoveryReport, SegmentInfo, StorageError,
};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use crate::batch::{
    append, batch, config, copy_directory, create, create_checkpointed, everything, idempotent, read_all, show,
    show_batches, show_epochs,
};

fn open(directory: &Path, recovery_point: i64, clean_shutdown: bool) -> (Log, RecoveryReport) {
    let options = LogOptions { recovery_point: Offset(recovery_point), clean_shutdown, ..LogOptions::default() };
    Log::open(directory, Arc::new(config()), options).expect("opened")
}

/// Every file that can be derived from the batches.
fn derived_files(directory: &Path) -> Vec<(String, Vec<u8>)> {
    crate::batch::list(directory)
        .into_iter()
        .filter(|name| name.ends_with("index"))
        .map(|name| {
            let contents = fs::read(directory.join(&name)).expect("readable");
            (name, contents)
        })
        .collect()
}

#[test]
fn torn_tail_is_truncated_at_the_first_invalid_crc() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let original = directory.path().join("original");
    let mut log = create(&original, config());
    for i in 0..12 {
        append(&mut log, 3, i / 5);
    }
    drop(log);
    let segment = "00000000000000000027.log";
    let contents = fs::read(original.join(segment)).expect("readable");
    let ends: Vec<usize> =
        batches(&contents).map(|batch| batch.map(|batch| batch.position + batch.bytes.len()).expect("whole")).collect();
    assert_eq!(ends.len(), 3);
    let check = |torn: &[u8], description: String| {
        let path = directory.path().join("torn");
        copy_directory(&original, &path);
        fs::write(path.join(segment), torn).expect("written");
        let valid = contents.iter().zip(torn).take_while(|(a, b)| a == b).count();
        let batches_left = ends.iter().filter(|end| **end <= valid).count();
        for recovery_point in [0, 27] {
            let (mut log, report) = open(&path, recovery_point, false);
            let end = 27 + 3 * batches_left as i64;
            assert_eq!(log.log_end_offset(), Offset(end), "{description}");
            if recovery_point == 0 {
                let kept = if batches_left == 0 { 0 } else { ends[batches_left - 1] };
                assert_eq!(report.bytes_cut, (torn.len() - kept) as u64, "{description}");
            } else {
                assert_eq!(report.bytes_cut, 0, "the first recovery has truncated it");
            }
            assert_eq!(read_all(&log.reader(), Offset(27)), contents[..end_of(&ends, batches_left)], "{description}");
            if recovery_point == 27 {
                append(&mut log, 5, 9);
                assert!(show(&log).ends_with(&format!("{end}..={}@9", end + 4)), "{description}");
            }
        }
        fs::remove_dir_all(&path).expect("removed");
    };
    for length in 0..=contents.len() {
        check(&contents[..length], format!("truncated to {length}"));
    }
    for position in 0..contents.len() {
        let within_batch = position - ends.iter().rfind(|end| **end <= position).unwrap_or(&0);
        // The CRC covers neither the base offset nor the leader epoch.
        if !(0..8).contains(&within_batch) && !(12..16).contains(&within_batch) {
            let mut changed = contents.clone();
            changed[position] ^= 0x10;
            check(&changed, format!("changed at {position}"));
        }
    }
    let zeros = [&contents[..ends[0]], &[0; 5000]].concat();
    check(&zeros, "zeros after the first batch".to_owned());
}

fn end_of(ends: &[usize], batches: usize) -> usize {
    if batches == 0 { 0 } else { ends[batches - 1] }
}

#[test]
fn segments_after_an_invalid_batch_are_removed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for _ in 0..30 {
        append(&mut log, 3, 0);
    }
    drop(log);
    let second = path.join("00000000000000000027.log");
    let mut contents = fs::read(&second).expect("readable");
    contents[300] ^= 1;
    fs::write(&second, contents).expect("written");
    let (log, report) = open(&path, 0, false);
    assert_eq!(log.log_end_offset(), Offset(33));
    assert_eq!(log.segments().len(), 2);
    assert_eq!(report.lost_below, None, "no checkpoint lies past the new end");
    drop(log);
    // The removed segments do not return.
    let (log, again) = open(&path, 0, false);
    assert_eq!((log.log_end_offset(), again.bytes_cut), (Offset(33), 0));
}

#[test]
fn missing_short_and_wrong_indexes_are_rebuilt() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for _ in 0..30 {
        append(&mut log, 3, 0);
    }
    let batches = read_all(&log.reader(), Offset(0));
    log.close().expect("closed");
    drop(log);
    let expected = derived_files(&path);
    assert_eq!(expected.len(), 8);
    for (name, contents) in &expected {
        let file = path.join(name);
        let mut swapped = contents.clone();
        if let Some(last) = swapped.last_mut() {
            *last ^= 4;
        }
        let variants = [None, Some(&contents[..0]), Some(&contents[..contents.len() / 2]), Some(&swapped[..])];
        for (variant, clean_shutdown) in variants.into_iter().flat_map(|variant| [(variant, true), (variant, false)]) {
            match variant {
                None => fs::remove_file(&file).expect("removed"),
                Some(corrupt) => fs::write(&file, corrupt).expect("written"),
            }
            let (mut log, report) = open(&path, 0, clean_shutdown);
            assert_eq!(read_all(&log.reader(), Offset(0)), batches);
            assert_eq!((report.bytes_cut, report.lost_below), (0, None));
            log.close().expect("closed");
            drop(log);
            for ((name, contents), (_, expected)) in derived_files(&path).iter().zip(&expected) {
                assert_eq!(contents, expected, "{name} after {file:?}, clean: {clean_shutdown}");
            }
        }
    }
}

#[test]
fn recovery_scans_only_past_the_recovery_point() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, LogConfig { segment_bytes: 1 << 20, ..config() });
    for _ in 0..1000 {
        append(&mut log, 3, 0);
    }
    let batch_size = log.size_bytes() / 1000;
    let check = |recovery_point: i64, clean_shutdown: bool| {
        let (log, report) = open(&path, recovery_point, clean_shutdown);
        assert_eq!(log.log_end_offset(), Offset(3000));
        assert_eq!(log.recovery_point(), Offset(3000), "what was recovered is on disk");
        let reader = log.reader();
        for offset in [0, 1499, 2990, 2999] {
            let read = reader.read(Offset(offset), everything()).expect("in range");
            assert!(show_batches(&read).starts_with(&format!("{}..", offset / 3 * 3)));
        }
        report.bytes_scanned / batch_size
    };
    assert!(check(0, false) >= 990);
    assert!((10..15).contains(&check(2970, false)));
    assert!(check(3000, false) < 5);
    let (mut log, _) = open(&path, 3000, false);
    log.close().expect("closed");
    drop(log);
    assert_eq!(check(0, true), 0);
}

#[test]
fn log_that_ends_below_its_checkpoints_is_reported() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    append(&mut log, 3, 0);
    append(&mut log, 3, 0);
    drop(log);
    let check = |recovery_point: i64, high_watermark: i64| {
        let options = LogOptions {
            recovery_point: Offset(recovery_point),
            high_watermark: Offset(high_watermark),
            ..LogOptions::default()
        };
        Log::open(&path, Arc::new(config()), options).expect("opened").1.lost_below
    };
    assert_eq!(check(6, 6), None);
    assert_eq!(check(6, 7), Some(Offset(7)));
    assert_eq!(check(9, 6), Some(Offset(9)));
}

#[test]
fn epoch_checkpoint_is_not_trusted_past_the_recovery_point() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for epoch in [1, 1, 2, 4] {
        append(&mut log, 10, epoch);
    }
    drop(log);
    let check = |file: Option<&str>, recovery_point: i64| {
        let checkpoint = path.join("leader-epoch-checkpoint");
        match file {
            Some(text) => fs::write(checkpoint, text).expect("written"),
            None => fs::remove_file(checkpoint).expect("removed"),
        }
        show_epochs(&open(&path, recovery_point, false).0)
    };
    expect!["1@0 2@20 4@30"].assert_eq(&check(Some("0\n0\n"), 0));
    expect!["1@0 2@20 4@30"].assert_eq(&check(None, 40));
    expect!["1@0 2@20 4@30"].assert_eq(&check(Some("torn"), 40));
    expect!["1@0 2@20 4@30"].assert_eq(&check(Some("0\n4\n1 0\n2 20\n4 30\n7 60\n"), 30));
    expect!["1@0 2@20 4@30"].assert_eq(&check(Some("0\n3\n1 0\n2 20\n3 25\n"), 20));
}

/// A leader with a batch whose epoch reads too low would make its follower truncate committed records.
#[test]
fn flipped_bit_in_a_leader_epoch_is_repaired() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let original = directory.path().join("original");
    let mut log = create(&original, config());
    for epoch in [1, 1, 2, 2, 2, 2, 5] {
        append(&mut log, 4, epoch);
    }
    log.flush().expect("flushed");
    drop(log);
    let segment = "00000000000000000000.log";
    let contents = fs::read(original.join(segment)).expect("readable");
    let positions: Vec<usize> = batches(&contents).map(|batch| batch.expect("whole").position).collect();
    for (i, position) in positions.iter().enumerate() {
        for (bit, recovery_point) in (0..32).flat_map(|bit| [(bit, 0), (bit, 12), (bit, 28)]) {
            let path = directory.path().join("flipped");
            copy_directory(&original, &path);
            let mut flipped = contents.clone();
            flipped[position + 15 - bit / 8] ^= 1 << (bit % 8);
            fs::write(path.join(segment), &flipped).expect("written");
            let case = format!("bit {bit} of batch {i}, recovered from {recovery_point}");
            // A broker may restart again before it learns the current leader epoch.
            drop(open(&path, recovery_point, false));
            let (mut log, report) = open(&path, recovery_point, false);
            assert_eq!((log.log_end_offset(), report.bytes_cut), (Offset(28), 0), "{case}");
            if i == 6 {
                // The last batch could be from a newer leader, until the current epoch rules that out.
                log.repair_last_epoch(LeaderEpoch(6)).expect("repaired");
            }
            assert_eq!(show_epochs(&log), "1@0 2@8 5@24", "{case}");
            // Recovery checks the batches at the ends of an epoch even if it does not scan them.
            if report.hole_from.is_none() && report.bytes_scanned < (contents.len() - position) as u64 {
                let read = log.reader().read(Offset(4 * i as i64), everything());
                assert!(matches!(read, Err(StorageError::Corrupt { .. })), "{case}: {read:?}");
            } else {
                assert!(read_all(&log.reader(), Offset(0)) == contents, "{case}");
            }
            drop(log);
            fs::remove_dir_all(&path).expect("removed");
        }
    }
}

/// Otherwise the next recovery would treat a batch that is appended there with an older epoch as corrupt.
#[test]
fn recovery_removes_epochs_past_the_log_end_from_the_checkpoint() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for epoch in [1, 3] {
        append(&mut log, 10, epoch);
    }
    log.flush().expect("flushed");
    drop(log);
    let segment = path.join("00000000000000000000.log");
    let contents = fs::read(&segment).expect("readable");
    fs::write(&segment, &contents[..contents.len() / 2]).expect("written");
    let (mut log, _) = open(&path, 0, false);
    log.append_as_follower(&batch(10, 10, 2)).expect("appended");
    drop(log);
    expect!["1@0 2@10"].assert_eq(&show_epochs(&open(&path, 0, false).0));
}

#[test]
fn producer_state_is_rebuilt_from_snapshots_and_the_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for i in 0..40 {
        let batch = idempotent(log.log_end_offset().value(), 2, 7 + i % 3, i as i32 / 3 * 2);
        log.append_as_leader(&batch).expect("appended");
    }
    let expected = log.producers().clone();
    drop(log);
    assert_eq!(open(&path, 0, false).0.producers(), &expected, "after a crash");
    for name in crate::batch::list(&path).into_iter().filter(|name| name.ends_with(".snapshot")) {
        fs::write(path.join(name), b"torn").expect("written");
    }
    let (mut log, _) = open(&path, 0, false);
    assert_eq!(log.producers(), &expected, "with torn snapshots");
    log.close().expect("closed");
    drop(log);
    assert_eq!(open(&path, 0, true).0.producers(), &expected, "after a clean shutdown");
}

#[test]
fn a_truncation_lowers_the_checkpointed_recovery_point_and_high_watermark_first() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut log, points) = create_checkpointed(directory.path(), config());
    let path = log.directory().to_owned();
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    log.flush().expect("flushed");
    for checkpoint in [&points.checkpoint, &points.high_watermarks] {
        checkpoint.update([(points.partition.clone(), log.recovery_point())]).expect("written");
    }
    log.truncate_to(Offset(61)).expect("truncated");
    for checkpoint in [&points.checkpoint, &points.high_watermarks] {
        let on_disk = OffsetCheckpoint::open(checkpoint.path().to_owned()).expect("readable");
        assert_eq!(on_disk.get(&points.partition), Some(Offset(60)), "{}", checkpoint.path().display());
    }
    // Appended over the truncated range without a flush, so the next recovery must scan it.
    append(&mut log, 100, 2);
    drop(log);
    let (log, report) = open(&path, 60, false);
    assert!(report.bytes_scanned > 0);
    assert_eq!(
        log.epochs().latest().map(|entry| (entry.epoch, entry.start_offset)),
        Some((LeaderEpoch(2), Offset(60)))
    );
}

#[test]
fn a_log_below_its_start_offset_starts_over() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    append(&mut log, 3, 0);
    drop(log);
    let options = LogOptions { log_start_offset: Offset(50), ..LogOptions::default() };
    let (mut log, _) = Log::open(&path, Arc::new(config()), options).expect("opened");
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(50), Offset(50)));
    log.append_as_leader(&batch(50, 1, 3)).expect("appended");
    expect!["50..=50@3"].assert_eq(&show(&log));
}

/// Segments of nine batches with three records each, at offsets 0, 27, 54 and 81.
fn four_segments(path: &Path, epochs: impl Fn(i64) -> i32) {
    let mut log = create(path, config());
    for i in 0..30 {
        append(&mut log, 3, epochs(i));
    }
    log.flush().expect("flushed");
}

/// If a segment's last write never reached the disk, only the gap before the next segment shows it.
#[test]
fn segment_that_does_not_continue_the_previous_one_is_removed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    let second = path.join("00000000000000000027.log");
    let contents = fs::read(&second).expect("readable");
    let last = batches(&contents).last().expect("batches").expect("whole").position;
    fs::write(&second, &contents[..last]).expect("written");
    // Below the recovery point, the gap would be corruption and the later segments would be kept.
    let (log, report) = open(&path, 40, false);
    assert_eq!((log.log_end_offset(), log.segments().len()), (Offset(51), 2));
    assert!(report.bytes_cut > 0);
}

/// A crash during a full truncation preserved the new segment, but not the removal of the old ones.
#[test]
fn segment_that_overlaps_the_previous_one_is_removed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    fs::write(path.join("00000000000000000040.log"), b"").expect("written");
    let (log, _) = open(&path, 0, false);
    assert_eq!(log.log_end_offset(), Offset(90));
    let read = log.reader().read(Offset(45), everything()).expect("in range");
    assert!(show_batches(&read).starts_with("45..=47"));
}

#[test]
fn rebuilding_an_index_keeps_the_leader_epochs() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |batch| batch as i32 / 7);
    let expected = show_epochs(&open(&path, 0, false).0);
    fs::remove_file(path.join("00000000000000000000.timeindex")).expect("removed");
    assert_eq!(show_epochs(&open(&path, 90, false).0), expected);
}

/// DeleteRecords advanced the log start offset, and the power failed before that was checkpointed.
#[test]
fn epochs_are_restored_when_the_log_start_offset_falls_back() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |batch| batch as i32 / 7);
    let expected = show_epochs(&open(&path, 0, false).0);
    for start in [30, 90] {
        let (mut log, _) = open(&path, 90, false);
        log.advance_log_start_offset(Offset(start)).expect("in range");
        log.flush().expect("flushed");
        drop(log);
        assert_eq!(show_epochs(&open(&path, 90, false).0), expected, "after a start at {start}");
    }
}

/// The same, but the first segment has lost an index, so it is scanned while the next one is trusted.
#[test]
fn epochs_are_restored_when_the_first_segment_is_scanned() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let original = directory.path().join("original");
    four_segments(&original, |batch| batch as i32 / 7);
    expect!["0@0 1@21 2@42 3@63 4@84"].assert_eq(&show_epochs(&open(&original, 0, false).0));
    for start in [22, 30, 42, 60, 90] {
        for index in ["index", "timeindex"] {
            let path = directory.path().join(format!("orders-{start}"));
            copy_directory(&original, &path);
            let (mut log, _) = open(&path, 90, false);
            log.advance_log_start_offset(Offset(start)).expect("in range");
            log.flush().expect("flushed");
            drop(log);
            fs::remove_file(path.join(format!("00000000000000000000.{index}"))).expect("removed");
            let (log, report) = open(&path, 90, false);
            assert_eq!(report.indexes_rebuilt, 2, "of the first segment and the active one");
            assert_eq!(show_epochs(&log), "0@0 1@21 2@42 3@63 4@84", "{index} lost, after a start at {start}");
            drop(log);
            fs::remove_dir_all(&path).expect("removed");
        }
    }
}

#[test]
fn short_time_index_of_a_flushed_segment_is_rebuilt_entirely() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    let expected = derived_files(&path);
    let file = path.join("00000000000000000027.timeindex");
    fs::write(&file, b"").expect("written");
    let (mut log, _) = open(&path, 90, false);
    log.close().expect("closed");
    let rebuilt = derived_files(&path);
    let time_index = |files: &[(String, Vec<u8>)]| {
        files.iter().find(|(name, _)| name == "00000000000000000027.timeindex").map(|(_, contents)| contents.clone())
    };
    assert_eq!(time_index(&rebuilt), time_index(&expected));
}

#[test]
fn a_truncation_below_the_start_lowers_the_checkpointed_start_first() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut log, points) = create_checkpointed(directory.path(), config());
    let starts = points.log_start_offsets;
    let partition = points.partition;
    for _ in 0..10 {
        append(&mut log, 3, 1);
    }
    log.advance_log_start_offset(Offset(25)).expect("in range");
    starts.update([(partition.clone(), Offset(25))]).expect("written");
    assert_eq!(log.truncate_to(Offset(11)).expect("truncated"), Offset(9));
    assert_eq!(starts.get(&partition), Some(Offset(9)));
}

/// Compaction leaves gaps only within segments, so a gap between segments means that the disk lost data.
#[test]
fn missing_segment_is_not_mistaken_for_a_compaction_gap() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    let (log, _) = open(&path, 0, false);
    let missing = log.segments()[1].base_offset;
    let end = log.log_end_offset();
    drop(log);
    assert_eq!(open(&path, end.value(), false).1.hole_from, None);
    fs::remove_file(path.join(format!("{:020}.log", missing.value()))).expect("removed");
    for clean_shutdown in [false, true] {
        let (log, report) = open(&path, end.value(), clean_shutdown);
        assert_eq!((report.hole_from, report.lost_below, log.log_end_offset()), (Some(missing), None, end));
    }
}

/// This may be the last copy: reads of the corrupt batch fail, and all other batches are served.
#[test]
fn corruption_below_the_recovery_point_loses_no_other_batch() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let original = directory.path().join("original");
    four_segments(&original, |_| 0);
    let (mut log, _) = open(&original, 90, false);
    (0..2).for_each(|_| append(&mut log, 3, 0));
    log.flush().expect("flushed");
    let intact = log.reader();
    let one = ReadLimits { max_bytes: 1, ..everything() };
    let check = |segment: i64, corrupt: i64, byte: usize, lost_index: Option<&str>, clean_shutdown: bool| {
        let path = directory.path().join("corrupt");
        copy_directory(&original, &path);
        let file = path.join(format!("{segment:020}.log"));
        let mut contents = fs::read(&file).expect("readable");
        let mut places = batches(&contents).map(|batch| batch.expect("whole"));
        let place = places.find(|batch| batch.header.base_offset == Offset(corrupt)).expect("it is there").position;
        contents[place + byte] ^= 1;
        fs::write(&file, contents).expect("written");
        if let Some(suffix) = lost_index {
            fs::remove_file(path.join(format!("{segment:020}.{suffix}"))).expect("removed");
        }
        let (log, report) = open(&path, 90, clean_shutdown);
        let case = format!("byte {byte} of the batch at {corrupt}, clean: {clean_shutdown}");
        assert_eq!((log.log_end_offset(), report.bytes_cut), (Offset(96), 0), "{case}");
        assert_eq!(report.hole_from, Some(Offset(corrupt)), "{case}");
        for offset in (0..96).map(Offset) {
            let read = log.reader().read(offset, one);
            if (corrupt..corrupt + 3).contains(&offset.value()) {
                assert!(matches!(read, Err(StorageError::Corrupt { .. })), "{case}, {offset}: {read:?}");
            } else {
                assert_eq!(read.expect("intact"), intact.read(offset, one).expect("intact"), "{case}, {offset}");
            }
        }
        assert_eq!(log.reader().end_of_corruption(Offset(corrupt)).expect("readable"), Offset(corrupt + 3), "{case}");
        fs::remove_dir_all(&path).expect("removed");
    };
    for clean_shutdown in [false, true] {
        // Corrupt the last batch of a segment: its magic byte, and its base offset, which the CRC does not cover.
        check(0, 24, 16, None, clean_shutdown);
        check(0, 24, 6, None, clean_shutdown);
        check(27, 36, 80, Some("timeindex"), clean_shutdown);
    }
    check(81, 87, 80, None, false);
}

/// A corrupt header does not give the position of the next batch, but the index locates one soon after.
#[test]
fn corrupt_header_hides_batches_only_up_to_the_next_index_entry() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, LogConfig { segment_bytes: 1 << 20, ..config() });
    (0..20).for_each(|_| append(&mut log, 3, 0));
    let intact = read_all(&log.reader(), Offset(0));
    let places: Vec<usize> = batches(&intact).map(|batch| batch.expect("whole").position).collect();
    // Every second batch has an index entry.
    for corrupt in [10, 11] {
        let mut contents = intact.clone();
        contents[places[corrupt] + 16] ^= 1;
        fs::write(path.join("00000000000000000000.log"), contents).expect("written");
        let reader = log.reader();
        let end_of_corruption = reader.end_of_corruption(Offset(3 * corrupt as i64)).expect("readable");
        assert_eq!(end_of_corruption, Offset(36), "batch {corrupt}");
        assert_eq!(read_all(&reader, Offset(36)), intact[places[12]..], "batch {corrupt}");
        assert!(matches!(reader.read(Offset(33), everything()), Err(StorageError::Corrupt { .. })));
    }
}

/// Corrupts a batch, and removes its segment's time index so that the next recovery scans the segment.
fn corrupt_batch(path: &Path, segment: i64, batch: i64) {
    let file = path.join(format!("{segment:020}.log"));
    let mut contents = fs::read(&file).expect("readable");
    let mut places = batches(&contents).map(|batch| batch.expect("whole"));
    let place = places.find(|place| place.header.base_offset == Offset(batch)).expect("it is there").position;
    contents[place + 80] ^= 1;
    fs::write(&file, contents).expect("written");
    fs::remove_file(path.join(format!("{segment:020}.timeindex"))).expect("removed");
}

/// If a leader reported the previous epoch as one batch longer, its followers could keep an uncommitted record.
#[test]
fn epoch_keeps_its_start_offset_when_its_first_batch_is_corrupt() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (segment, first) in [(0, 21), (27, 42), (54, 63), (81, 84)] {
        let path = directory.path().join(format!("orders-{segment}"));
        four_segments(&path, |batch| batch as i32 / 7);
        corrupt_batch(&path, segment, first);
        let (log, report) = open(&path, 90, false);
        assert_eq!(report.hole_from, Some(Offset(first)));
        assert_eq!(show_epochs(&log), "0@0 1@21 2@42 3@63 4@84", "the batch at {first} is corrupt");
    }
}

/// Recovery rebuilds the indexes, so without the corruption marker the next start would trust the segment.
#[test]
fn corruption_is_reported_at_every_start_until_the_log_is_reset() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    corrupt_batch(&path, 27, 30);
    for clean_shutdown in [false, false, true] {
        let (mut log, report) = open(&path, 90, clean_shutdown);
        assert!(report.hole_from.is_some());
        append(&mut log, 3, 0);
        log.close().expect("closed");
    }
    let start = Offset(99);
    let options =
        LogOptions { log_start_offset: start, recovery_point: start, clean_shutdown: true, ..LogOptions::default() };
    let (_, report) = Log::open(&path, Arc::new(config()), options).expect("opened");
    assert_eq!(report.hole_from, None, "the corrupt records have been deleted");
    let (mut log, report) = open(&path, 99, true);
    assert!(report.hole_from.is_some());
    log.reset().expect("emptied");
    log.flush().expect("flushed");
    drop(log);
    assert_eq!(open(&path, 0, false).1.hole_from, None);
}

/// Deleted records cannot be read. They may never have been flushed, because the recovery point advances with the log
/// start offset.
#[test]
fn corruption_below_the_log_start_offset_is_not_reported() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (start, hole_from) in [(0, Some(Offset(3))), (5, Some(Offset(3))), (6, None), (50, None)] {
        let path = directory.path().join(format!("orders-{start}"));
        four_segments(&path, |_| 0);
        corrupt_batch(&path, 0, 3);
        let log_start_offset = Offset(start);
        let recovery_point = Offset(90);
        let options = LogOptions { log_start_offset, recovery_point, ..LogOptions::default() };
        let (log, report) = Log::open(&path, Arc::new(config()), options).expect("opened");
        assert_eq!((report.hole_from, log.log_end_offset()), (hole_from, Offset(90)), "the log starts at {start}");
    }
    // Recovery reads the headers of the last segment to rebuild the producer state. The index points to the batch at
    // 87.
    for (start, hole_from) in [(84, Some(Offset(81))), (87, None)] {
        let path = directory.path().join(format!("orders-{start}"));
        four_segments(&path, |_| 0);
        corrupt_header(&path.join("00000000000000000081.log"));
        let log_start_offset = Offset(start);
        let recovery_point = Offset(90);
        let options = LogOptions { log_start_offset, recovery_point, ..LogOptions::default() };
        let (log, report) = Log::open(&path, Arc::new(config()), options).expect("opened");
        assert_eq!((report.hole_from, log.log_end_offset()), (hole_from, Offset(90)), "the log starts at {start}");
    }
}

/// Corrupts the header of the segment's first batch.
fn corrupt_header(segment: &Path) {
    let mut contents = fs::read(segment).expect("readable");
    contents[16] ^= 1;
    fs::write(segment, contents).expect("written");
}

/// A crash may tear the marker `90` to `9`.
#[test]
fn torn_corruption_marker_applies_to_the_whole_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    fs::write(path.join("vltava-begins-anew"), b"9").expect("written");
    let options = LogOptions { log_start_offset: Offset(30), recovery_point: Offset(90), ..LogOptions::default() };
    let (_, report) = Log::open(&path, Arc::new(config()), options).expect("opened");
    assert!(report.hole_from.is_some());
}

/// Of the flushed data, recovery reads only the headers of the last segment, to rebuild the producer state.
#[test]
fn corrupt_header_does_not_prevent_opening_the_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    corrupt_header(&path.join("00000000000000000081.log"));
    let (log, report) = open(&path, 90, false);
    assert_eq!((log.log_end_offset(), report.hole_from), (Offset(90), Some(Offset(81))));
    assert!(matches!(log.reader().read(Offset(81), everything()), Err(StorageError::Corrupt { .. })));
}

/// Producers may send records without timestamps. The time index is then empty, and must not count as lost.
#[test]
fn segments_without_timestamps_are_not_read_at_each_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for offset in 0..30 {
        let mut builder = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
        builder.append(TimestampMs::NONE, None, Some(b"a value"), &[]);
        log.append_as_leader(&builder.build()).expect("appended");
    }
    assert!(log.segments().len() > 2);
    log.close().expect("closed");
    drop(log);
    assert_eq!(open(&path, 30, true).1, RecoveryReport::default());
}

/// A missing first segment is normally the result of retention. That cannot be assumed of a disk that has also lost the
/// newest records.
#[test]
fn log_that_lost_its_end_reports_a_missing_first_segment() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    four_segments(&path, |_| 0);
    let (log, _) = open(&path, 0, false);
    let segments = log.segments();
    let end = log.log_end_offset();
    drop(log);
    let remove = |segment: &SegmentInfo| {
        fs::remove_file(path.join(format!("{:020}.log", segment.base_offset.value()))).expect("removed");
    };
    remove(&segments[0]);
    assert_eq!(open(&path, end.value(), false).1.hole_from, None);
    remove(segments.last().expect("there are some"));
    assert_eq!(open(&path, end.value(), false).1.hole_from, Some(Offset(0)));
}

/// The checkpoints are already lowered by then, and a power loss may leave any subset of the segments.
#[test]
fn interrupted_reset_leaves_the_log_marked_corrupt() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    (0..30).for_each(|_| append(&mut log, 3, 1));
    log.flush().expect("flushed");
    let segments = log.segments();
    assert!(segments.len() > 2);
    let obstacle = path.join(format!("{:020}.timeindex", segments[segments.len() - 1].base_offset.value()));
    fs::remove_file(&obstacle).expect("removed");
    fs::create_dir(&obstacle).expect("created");
    log.reset().expect_err("a directory is not removed like a file");
    drop(log);
    fs::remove_dir(&obstacle).expect("removed");
    fs::remove_file(path.join(format!("{:020}.log", 0))).expect("removed");

    let (mut log, report) = open(&path, 0, false);
    assert_eq!(log.log_start_offset(), segments[1].base_offset, "the remaining segments look valid");
    assert!(report.hole_from.is_some(), "{report:?}");
    log.reset().expect("nothing is in the way");
    append(&mut log, 3, 1);
    log.flush().expect("flushed");
    drop(log);
    let (log, report) = open(&path, 3, false);
    assert_eq!((log.log_start_offset(), log.log_end_offset(), report.hole_from), (Offset(0), Offset(3), None));
}
