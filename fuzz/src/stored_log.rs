//! Fixtures and checks for the targets that open a log.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tempfile::TempDir;
use vltava_protocol::batch::{BatchBuilder, batches};
use vltava_storage::{Log, LogConfig, LogOptions, ReadLimits, StorageError};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

/// A temporary directory, in memory if possible, so that fuzzing neither waits for a disk nor wears it out.
pub fn directory() -> TempDir {
    let memory = Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.expect("a temporary directory")
}

/// Small limits, so that a short input produces index entries and several segments.
pub fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 2048, index_interval_bytes: 100, ..LogConfig::default() })
}

pub fn batch(base_offset: Offset, records: usize) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(base_offset).leader_epoch(LeaderEpoch(i32::MAX));
    for _ in 0..records {
        builder.append(TimestampMs(1_750_000_000_000), Some(b"key"), Some(b"value"), &[]);
    }
    builder.build()
}

/// Reads the whole log. Every batch must be intact and in offset order, unless the read reports corruption.
pub fn check_reads(log: &Log) -> Result<Vec<(Offset, Bytes)>, StorageError> {
    let start = log.log_start_offset();
    let end = log.log_end_offset();
    assert!(Offset(0) <= start && start <= log.recovery_point() && log.recovery_point() <= end, "offsets in order");
    let reader = log.reader();
    let limits = ReadLimits { max_bytes: 256, end_offset: end, at_least_one_batch: true };
    let mut found = Vec::new();
    let mut next = start;
    while next < end {
        let bytes = reader.read(next, limits)?;
        if bytes.is_empty() {
            // A gap that compaction left at the end.
            break;
        }
        for batch in batches(&bytes) {
            let batch = batch.expect("reads end with a whole batch");
            batch.verify_crc().expect("reads verify every CRC");
            let header = batch.header;
            assert!(header.last_offset() >= next && header.next_offset() <= end, "a batch is in the requested range");
            assert!(found.last().is_none_or(|(last, _)| *last < header.base_offset), "offsets increase");
            next = header.next_offset();
            let position = batch.position;
            found.push((header.base_offset, bytes.slice(position..position + batch.bytes.len())));
        }
    }
    Ok(found)
}

/// Every timestamp lookup must return an offset within the log.
pub fn check_lookups(log: &Log) {
    let reader = log.reader();
    let start = log.log_start_offset();
    let end = log.log_end_offset();
    for timestamp in [i64::MIN, -1, 0, 1, 1_750_000_000_000, i64::MAX] {
        if let Ok(Some(found)) = reader.offset_for_timestamp(TimestampMs(timestamp), end) {
            assert!(start <= found.offset && found.offset < end, "the offset is within the log");
        }
    }
    let _ = reader.max_timestamp();
}

/// A clean shutdown and reopening must not change the log.
pub fn check_reopening(mut log: Log, directory: &Path, before: &[(Offset, Bytes)]) {
    log.close().expect("closed");
    let options = LogOptions {
        log_start_offset: log.log_start_offset(),
        recovery_point: log.recovery_point(),
        high_watermark: log.log_end_offset(),
        clean_shutdown: true,
        ..LogOptions::default()
    };
    let (again, _) = Log::open(directory, config(), options).expect("a closed log reopens");
    assert_eq!(again.log_start_offset(), log.log_start_offset(), "the log start is unchanged");
    assert_eq!(again.log_end_offset(), log.log_end_offset(), "the log end is unchanged");
    assert_eq!(check_reads(&again).expect("readable"), before, "the records are unchanged");
}
