//! The log cleaner's metrics.

use tokio::time::Instant;
use vltava_storage::CleaningStats;

/// The state of the log cleaner as of its last run. Counters are totals since the broker started.
#[derive(Clone, Copy, Debug)]
pub struct CleanerStatus {
    /// Compacted logs that cannot be cleaned until they are truncated, the cleaner's settings change, or their disk has
    /// more space.
    pub uncleanable_partitions: usize,
    /// The total size of the uncleanable logs.
    pub uncleanable_bytes: u64,
    /// The highest dirty ratio among the cleanable logs.
    pub max_dirty_ratio: f64,
    /// When the cleaner last searched for a log to clean. It does not search while all its threads are busy. A disabled
    /// cleaner still updates this.
    pub last_run: Instant,
    /// Completed passes.
    pub passes: u64,
    /// Bytes that completed passes read.
    pub bytes_read: u64,
    /// Bytes that completed passes wrote.
    pub bytes_written: u64,
    /// The share of the offset map's capacity that the last completed pass used.
    pub buffer_utilization: f64,
}

impl CleanerStatus {
    pub(super) fn new() -> Self {
        Self {
            uncleanable_partitions: 0,
            uncleanable_bytes: 0,
            max_dirty_ratio: 0.0,
            last_run: Instant::now(),
            passes: 0,
            bytes_read: 0,
            bytes_written: 0,
            buffer_utilization: 0.0,
        }
    }

    /// Records a completed pass whose offset map could hold `max_keys`.
    pub(super) fn on_cleaned(&mut self, stats: &CleaningStats, max_keys: usize) {
        self.passes += 1;
        self.bytes_read += stats.bytes_read;
        self.bytes_written += stats.bytes_written;
        self.buffer_utilization = stats.keys as f64 / max_keys.max(1) as f64;
    }
}
