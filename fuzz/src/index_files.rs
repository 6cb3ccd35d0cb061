//! Fuzzes the index files of an intact segment. Reads by offset must return exactly the segment's batches or a
//! corruption error, timestamp lookups must stay within the log, and recovery after an unclean shutdown must repair the
//! indexes.
//!
//! Input: a mode byte, the length-prefixed offset index, then the time index.

use std::fs;
use std::sync::OnceLock;

use bytes::Bytes;
use vltava_storage::{Log, LogOptions, StorageError};
use vltava_types::{Offset, TopicId};

use crate::input::Input;
use crate::stored_log::{batch, check_lookups, check_reads, check_reopening, config, directory};

const BATCHES: i64 = 12;
const FIRST: &str = "00000000000000000000";

/// A segment's bytes, and its batches with their base offsets.
type Segment = (Vec<u8>, Vec<(Offset, Bytes)>);

fn segment() -> &'static Segment {
    static SEGMENT: OnceLock<Segment> = OnceLock::new();
    SEGMENT.get_or_init(|| {
        let batches: Vec<_> = (0..BATCHES).map(|index| (Offset(3 * index), batch(Offset(3 * index), 3))).collect();
        (batches.iter().flat_map(|(_, bytes)| bytes.to_vec()).collect(), batches)
    })
}

pub fn run(data: &[u8]) {
    let mut input = Input::new(data);
    let mode = input.byte();
    let (bytes, expected) = segment();
    let root = directory();
    let log_directory = root.path().join("topic-0");
    drop(Log::create(&log_directory, TopicId::default(), config(), LogOptions::default()).expect("created"));
    fs::write(log_directory.join(format!("{FIRST}.log")), bytes).expect("written");
    fs::write(log_directory.join(format!("{FIRST}.index")), input.chunk()).expect("written");
    fs::write(log_directory.join(format!("{FIRST}.timeindex")), input.rest()).expect("written");
    // The mode selects whether recovery trusts the indexes entirely, up to the recovery point, or not at all.
    let recovery_point = Offset(i64::from(mode >> 1) % (3 * BATCHES + 1));
    let options = LogOptions { clean_shutdown: mode & 1 != 0, recovery_point, ..LogOptions::default() };
    let (log, _) = Log::open(&log_directory, config(), options).expect("an intact segment opens");
    assert_eq!(log.log_end_offset(), Offset(3 * BATCHES), "an index must not truncate its segment");
    check_lookups(&log);
    match check_reads(&log) {
        Ok(found) => {
            assert_eq!(found, *expected, "reads return the segment's batches");
            check_reopening(log, &log_directory, expected);
        }
        Err(StorageError::Corrupt { .. }) if mode & 1 != 0 => {}
        Err(error) => panic!("reading fails with {error}"),
    }
}
