use std::path::Path;

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch::{BatchHeader, batches};
use vltava_storage::{Log, LogConfig, ReadLimits, StorageError};
use vltava_types::{Offset, TimestampMs};

use crate::batch::{append, batch, config, create, everything, read_all, show_segments};

fn flip_bit(path: &Path, position: usize) {
    flip(path, position, 4);
}

fn flip(path: &Path, position: usize, bit: usize) {
    let mut bytes = fs::read(path).expect("the file");
    bytes[position] ^= 1 << bit;
    fs::write(path, bytes).expect("the file");
}

/// Scrubs all closed segments. Returns the bytes read, or the name of the corrupt file.
fn scrub(log: &Log, committed: i64) -> Result<u64, String> {
    let mut bytes = 0;
    for mut segment in log.scrub_closed_segments(Offset(committed)) {
        while !segment.is_done() {
            match segment.advance(100) {
                Ok(read) => bytes += read,
                Err(StorageError::Corrupt { path, .. }) => {
                    return Err(path.file_name().expect("a file").to_string_lossy().into_owned());
                }
                Err(other) => panic!("{other}"),
            }
        }
    }
    Ok(bytes)
}

#[test]
fn every_flipped_bit_of_a_closed_segment_is_found() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(directory.path().join("orders-0").as_path(), config());
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    let segments = log.segments();
    assert!(segments.len() > 2, "{}", show_segments(&log));
    assert_eq!(scrub(&log, 90), Ok(0), "unflushed segments are not scrubbed");
    log.flush().expect("flushed");
    let closed: u64 = segments[..segments.len() - 1].iter().map(|segment| segment.size_bytes).sum();
    assert_eq!(scrub(&log, 90), Ok(closed));
    let second = segments[1].base_offset.value();
    assert_eq!(scrub(&log, second), Ok(segments[0].size_bytes), "uncommitted segments may still be truncated");

    let name = format!("{:020}.log", segments[1].base_offset.value());
    let path = directory.path().join("orders-0").join(&name);
    for position in 0..fs::read(&path).expect("the segment").len() {
        flip_bit(&path, position);
        assert_eq!(scrub(&log, 90), Err(name.clone()), "position {position}");
        flip_bit(&path, position);
    }
    assert_eq!(scrub(&log, 90), Ok(closed));
}

#[test]
fn scrub_of_a_deleted_segment_is_stale() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(directory.path().join("orders-0").as_path(), config());
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    log.flush().expect("flushed");
    let mut segments: Vec<_> = log.scrub_closed_segments(Offset(90)).collect();
    assert!(segments.iter().all(|segment| log.holds(segment)));
    log.truncate_fully_and_start_at(Offset(200)).expect("truncated");
    assert!(!segments.iter().any(|segment| log.holds(segment)));
    segments[0].advance(100).expect("its file is still open");
}

/// The segment is still in the log, but its contents have changed since the scrub began.
#[test]
fn scrub_of_a_truncated_segment_is_stale() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut log = create(directory.path().join("orders-0").as_path(), config());
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    log.flush().expect("flushed");
    let scrubs: Vec<_> = log.scrub_closed_segments(Offset(90)).collect();
    log.truncate_to(Offset(4)).expect("truncated");
    append(&mut log, 3, 1);
    assert!(!log.holds(&scrubs[0]));
    log.flush().expect("flushed");
    assert_eq!(scrub(&log, 90), Ok(0), "it is the active one again");
}

#[test]
fn corrupt_index_hides_no_record_from_reads() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    log.flush().expect("flushed");
    let expected = read_all(&log.reader(), Offset(0));
    let index = path.join("00000000000000000000.index");
    let size = fs::read(&index).expect("the index").len();
    assert!(size > 0, "the test needs an entry");
    for position in 0..size {
        flip_bit(&index, position);
        assert_eq!(read_all(&log.reader(), Offset(0)), expected);
        for offset in 0..20 {
            assert!(expected.ends_with(&read_all(&log.reader(), Offset(offset))), "position {position}, {offset}");
        }
        flip_bit(&index, position);
    }
}

#[test]
fn corrupt_index_hides_no_record_from_lookups_by_time() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    for _ in 0..30 {
        append(&mut log, 3, 1);
    }
    for suffix in ["index", "timeindex"] {
        let index = path.join(format!("{:020}.{suffix}", 0));
        let size = fs::read(&index).expect("the index").len();
        assert!(size > 0, "the test needs an entry");
        for position in 0..size {
            flip_bit(&index, position);
            for offset in 0..27 {
                let found = log.reader().offset_for_timestamp(TimestampMs(1000 + offset), log.log_end_offset());
                let found = found.expect("readable").map(|found| found.offset);
                assert_eq!(found, Some(Offset(offset)), "byte {position} of the {suffix}");
            }
            flip_bit(&index, position);
        }
    }
}

#[test]
fn an_indexed_batch_whose_base_offset_is_too_low_is_not_skipped() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, LogConfig { index_interval_bytes: 0, ..config() });
    (0..8).for_each(|_| append(&mut log, 1, 1));
    log.flush().expect("flushed");
    // The base offset of the seventh batch becomes 4 instead of 6.
    flip(&path.join("00000000000000000000.log"), 6 * batch(0, 1, 1).len() + 7, 1);
    let read = log.reader().read(Offset(6), everything());
    assert!(matches!(read, Err(StorageError::Corrupt { .. })), "{read:?}");
}

/// The CRC does not cover the base offset. Whichever of its bits flips, no batch is served with wrong offsets.
#[test]
fn flipped_bit_in_a_base_offset_is_detected_on_read() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("orders-0");
    let mut log = create(&path, config());
    let mut intact = Vec::new();
    // Append with gaps, as compaction leaves them.
    for gap in [0, 0, 0, 3, 0, 40, 40, 0, 0, 0, 0, 5, 0, 0, 0, 1, 0, 0, 0, 0, 17, 0] {
        let batch = batch(log.log_end_offset().value() + gap, 3, 1);
        log.append_as_follower(&batch).expect("appended");
        intact.push(batch);
    }
    assert!(log.segments().len() > 2, "{}", show_segments(&log));
    let bounds = |batch: &Bytes| {
        let header = BatchHeader::parse(batch).expect("a header");
        header.base_offset.value()..header.next_offset().value()
    };
    for segment in log.segments() {
        let file = path.join(format!("{:020}.log", segment.base_offset.value()));
        let places: Vec<usize> = batches(&fs::read(&file).expect("the file")).flatten().map(|b| b.position).collect();
        for place in places {
            let at = intact.iter().position(|batch| fs::read(&file).expect("the file")[place..].starts_with(batch));
            let at = at.expect("one of these");
            for bit in 0..64 {
                let flipped = (bounds(&intact[at]).start as u64 ^ (1 << (63 - bit))) as i64;
                let lowest = at.checked_sub(1).map_or(0, |before| bounds(&intact[before]).end);
                let highest = intact.get(at + 1).map_or(log.log_end_offset().value(), |next| bounds(next).start);
                if (lowest..=highest - 3).contains(&flipped) {
                    // The batch moves within a gap, which its neighbours cannot reveal.
                    continue;
                }
                let byte = place + bit / 8;
                flip(&file, byte, 7 - bit % 8);
                for from in [0, lowest, bounds(&intact[at]).start, highest.min(log.log_end_offset().value() - 1)] {
                    for max_bytes in [1, 100_000] {
                        check_reads(&log, from, max_bytes, &intact, at);
                    }
                }
                flip(&file, byte, 7 - bit % 8);
            }
        }
    }
}

/// Reads to the end or the first corruption. Every batch must be unchanged, and the corrupt one must never be returned.
fn check_reads(log: &Log, from: i64, max_bytes: usize, intact: &[Bytes], corrupt: usize) {
    let limits = ReadLimits { max_bytes, end_offset: Offset(i64::MAX), at_least_one_batch: true };
    let mut from = Offset(from);
    loop {
        let read = match log.reader().read(from, limits) {
            Ok(read) => read,
            Err(StorageError::Corrupt { .. }) => return,
            Err(error) => panic!("{error}"),
        };
        for batch in batches(&read).flatten() {
            let written = intact.iter().position(|intact| **intact == *batch.bytes);
            assert!(written.is_some_and(|written| written != corrupt), "from {from}, {max_bytes} bytes: {batch:?}");
            from = batch.header.next_offset();
        }
        if read.is_empty() {
            return;
        }
    }
}
