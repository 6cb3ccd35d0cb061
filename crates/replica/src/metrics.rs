//! Metrics of log directories.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Durations from 100 µs to about 13 s, each bucket twice as long as the one before.
const DURATION_BUCKETS: (f64, f64, u16) = (0.0001, 2.0, 18);

/// Flush durations by log directory. One flush makes one log's appends durable.
pub type FlushDurations = Family<LogDirLabel, Histogram, fn() -> Histogram>;

/// The label that names a log directory.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct LogDirLabel {
    pub log_dir: String,
}

/// An empty histogram of durations in seconds.
#[must_use]
pub fn duration_histogram() -> Histogram {
    let (start, factor, count) = DURATION_BUCKETS;
    Histogram::new(exponential_buckets(start, factor, count))
}
