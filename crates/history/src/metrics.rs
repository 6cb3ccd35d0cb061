//! The metrics of the history. Their names are in files and in the output for scripts, so they never change.

/// One kind of number. It has a series for each subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    pub unit: Unit,
    /// Whether a longer interval shows its highest value, and not its mean rate or its last size.
    pub keeps_peaks: bool,
    /// Whether the values of several nodes add up. Otherwise the highest counts.
    pub is_additive: bool,
    /// Of one round of samples, only this many are kept: those with the highest values.
    pub max_series: usize,
    /// Evidence is only for findings. It stays in memory for half an hour, and no request reads it.
    pub is_evidence: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    BytesPerSecond,
    Records,
    RecordsPerSecond,
    PerSecond,
    Milliseconds,
    Percent,
    /// A whole number, such as an offset.
    Count,
}

macro_rules! metrics {
    ($($(#[$doc:meta])* $constant:ident = $metric:expr;)*) => {
        $($(#[$doc])* pub const $constant: Metric = $metric;)*

        /// Every metric.
        pub const ALL: &[Metric] = &[$($constant),*];
    };
}

use Unit::*;

metrics! {
    // The subject is a node.
    NODE_BYTES_IN = sum("node.bytes_in", BytesPerSecond, 1);
    NODE_BYTES_OUT = sum("node.bytes_out", BytesPerSecond, 1);
    NODE_RECORDS_IN = sum("node.records_in", RecordsPerSecond, 1);
    NODE_REQUESTS = sum("node.requests", PerSecond, 1);
    /// The mean duration of Produce requests, which includes the wait for replicas.
    NODE_PRODUCE_MS = peak("node.produce_ms", Milliseconds, 1);
    /// Their 99th percentile.
    NODE_PRODUCE_P99_MS = peak("node.produce_p99_ms", Milliseconds, 1);
    /// The mean duration of the requests that wait neither for records, nor for replicas, nor for a group.
    NODE_REQUEST_MS = peak("node.request_ms", Milliseconds, 1);
    /// The mean duration of a commit to disk, in the slowest log directory.
    NODE_COMMIT_MS = peak("node.commit_ms", Milliseconds, 1);
    /// The CPU time of the process. One busy core is 100.
    NODE_CPU = sum("node.cpu", Percent, 1);
    /// The free space of the fullest directory.
    NODE_DISK_FREE = sum("node.disk_free", Bytes, 1);
    /// The size of all replicas.
    NODE_DISK_USED = sum("node.disk_used", Bytes, 1);
    /// The longest time for which the node stood still.
    NODE_STALL_MS = peak("node.stall_ms", Milliseconds, 1);
    /// All stalls of the data thread that stalled most.
    NODE_STALLED_MS = peak("node.stalled_ms", Milliseconds, 1).as_evidence();
    /// The part of them in which that thread ran, or waited for a CPU.
    NODE_STALLED_FOR_CPU_MS = peak("node.stalled_for_cpu_ms", Milliseconds, 1).as_evidence();
    /// For how long the node's other threads stood still too.
    NODE_PAUSED_MS = peak("node.paused_ms", Milliseconds, 1).as_evidence();
    /// The share of the time in which the busiest data thread ran, or waited for a CPU.
    NODE_THREAD_BUSY = peak("node.thread_busy", Percent, 1).as_evidence();
    NODE_LONGEST_COMMIT_MS = peak("node.longest_commit_ms", Milliseconds, 1).as_evidence();
    /// 1 if the node's clock is checked against those of other brokers.
    NODE_CLOCK_COMPARED = peak("node.clock_compared", Count, 1).as_evidence();
    /// How often a client took a transactional id, which is the label, from a connected producer.
    PRODUCER_TAKEOVERS = sum("producer.takeovers", Count, 100).as_evidence();
    /// The share of the time in which a data thread waited for a CPU.
    NODE_CPU_WAIT = peak("node.cpu_wait", Percent, 1);
    /// How long writes waited for a follower, whose id is the label.
    NODE_FOLLOWER_WAIT_MS = peak("node.follower_wait_ms", Milliseconds, 16);

    // The subject is a topic.
    TOPIC_BYTES_IN = sum("topic.bytes_in", BytesPerSecond, 200);
    TOPIC_BYTES_OUT = sum("topic.bytes_out", BytesPerSecond, 200);
    TOPIC_RECORDS_IN = sum("topic.records_in", RecordsPerSecond, 200);
    /// The local size of the partitions that the node leads.
    TOPIC_SIZE = sum("topic.size", Bytes, 200);
    /// The subject is a topic and a partition.
    PARTITION_RECORDS_IN = sum("partition.records_in", RecordsPerSecond, 200);
    /// Of a partition, while it gets more records than the rest of its topic.
    HOT_PARTITION_RECORDS = sum("hot_partition.records_in", RecordsPerSecond, 100).as_evidence();
    /// The records of that rest, on all brokers.
    HOT_PARTITION_OTHER_RECORDS = sum("hot_partition.other_records_in", RecordsPerSecond, 100).as_evidence();
    /// 1 if one of its last records has a key.
    HOT_PARTITION_HAS_KEYS = peak("hot_partition.has_keys", Count, 100).as_evidence();
    /// The number of partitions of its topic.
    TOPIC_PARTITIONS = peak("topic.partitions", Count, 100).as_evidence();

    // The subject is a group, which may be a queue's.
    GROUP_LAG = peak("group.lag", Records, 200);
    /// The age of the oldest record that the group has not consumed.
    GROUP_LAG_MS = peak("group.lag_ms", Milliseconds, 200);
    /// How fast the group's offsets advance.
    GROUP_RECORDS = sum("group.records", RecordsPerSecond, 200);
    /// The subject is a group and a topic.
    GROUP_TOPIC_LAG = peak("group.topic_lag", Records, 200);

    // The subject is a client.
    CLIENT_BYTES_IN = sum("client.bytes_in", BytesPerSecond, 30);
    CLIENT_BYTES_OUT = sum("client.bytes_out", BytesPerSecond, 30);
    CLIENT_REQUESTS = sum("client.requests", PerSecond, 30);

    // The subject is a topic and a client.
    WRITER_RECORDS = sum("writer.records_in", RecordsPerSecond, 100);
    READER_BYTES = sum("reader.bytes_out", BytesPerSecond, 100);
    /// How far the timestamps of its records are ahead of the node's clock.
    WRITER_CLOCK_AHEAD_MS = peak("writer.clock_ahead_ms", Milliseconds, 100).as_evidence();
}

/// The metric with this name.
#[must_use]
pub fn named(name: &str) -> Option<Metric> {
    ALL.iter().copied().find(|metric| metric.name == name)
}

const fn sum(name: &'static str, unit: Unit, max_series: usize) -> Metric {
    Metric { name, unit, keeps_peaks: false, is_additive: true, max_series, is_evidence: false }
}

const fn peak(name: &'static str, unit: Unit, max_series: usize) -> Metric {
    Metric { name, unit, keeps_peaks: true, is_additive: false, max_series, is_evidence: false }
}

impl Metric {
    const fn as_evidence(self) -> Self {
        Self { is_evidence: true, ..self }
    }
}

impl Unit {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Bytes => "bytes",
            BytesPerSecond => "bytes/s",
            Records => "records",
            RecordsPerSecond => "records/s",
            PerSecond => "1/s",
            Milliseconds => "ms",
            Percent => "%",
            Count => "",
        }
    }

    /// A value is stored as a whole number of this many parts of the unit.
    pub(crate) const fn parts(self) -> f64 {
        match self {
            Bytes | BytesPerSecond | Records | Count => 1.0,
            Percent => 10.0,
            RecordsPerSecond | PerSecond | Milliseconds => 100.0,
        }
    }
}
