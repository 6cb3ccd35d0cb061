//! What metrics and tools see of one broker's tiered storage.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_storage::PartitionName;
use vltava_types::{Offset, TopicPartition};

use crate::{RemoteStorage, plan};

/// A failed read is reported for this long, unless it is repeated.
const READ_PROBLEM_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Why this broker cannot use the object store, if it is configured or any topic is tiered.
    pub store_problem: Option<String>,
    /// Why obsolete objects could not be deleted.
    pub deletion_problem: Option<String>,
    pub cached_bytes: usize,
    /// The tiered partitions that this broker leads.
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionStatus {
    pub name: PartitionName,
    pub log_start_offset: Offset,
    pub local_log_start_offset: Offset,
    /// The first offset that is not uploaded.
    pub pending_offset: Offset,
    pub high_watermark: Offset,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub remote_segments: usize,
    /// The closed segments that are not uploaded, as in Kafka's copy lag.
    pub lag_segments: usize,
    pub lag_bytes: u64,
    pub upload_problem: Option<String>,
    pub read_problem: Option<String>,
}

/// Requests to the object store since the broker started.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Counters {
    pub put: RequestCounters,
    pub get: RequestCounters,
    pub list: RequestCounters,
    pub delete: RequestCounters,
    /// Downloads for consumers that failed their checksum.
    pub corrupt_reads: AtomicU64,
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RequestCounters {
    pub requests: AtomicU64,
    pub errors: AtomicU64,
    pub bytes: AtomicU64,
}

impl RemoteStorage {
    /// `None` if this broker has no object store.
    #[must_use]
    pub fn counters(&self) -> Option<&Counters> {
        self.running.is_ok().then_some(&self.node.counters)
    }

    /// Takes the lock of each tiered partition that this broker leads.
    #[must_use]
    pub fn status(&self) -> Status {
        let problems = &self.node.problems;
        let partitions = self.node.led_partitions().into_iter().filter_map(|partition| {
            let position = partition.tier_position(None).ok()??;
            let lagging = Vec::from_iter(plan::pending(&position).into_iter().filter(|range| range.is_closed));
            let remote = position.tier.log.clone().unwrap_or_default();
            Some(PartitionStatus {
                name: partition.name().clone(),
                log_start_offset: position.log_start_offset(),
                local_log_start_offset: position.reader.log_start_offset().max(position.log_start_offset()),
                pending_offset: position.pending_offset(),
                high_watermark: position.high_watermark,
                local_bytes: position.segments.iter().map(|segment| segment.size_bytes).sum(),
                remote_bytes: remote.size_bytes(),
                remote_segments: remote.segments().len(),
                lag_segments: lagging.len(),
                lag_bytes: lagging.iter().map(|range| range.size_bytes).sum(),
                upload_problem: problems.get(Job::Upload(partition.id())),
                read_problem: problems.get(Job::Read(partition.id())),
            })
        });
        Status {
            store_problem: match &self.running {
                Ok(_) => problems.get(Job::Check),
                Err(reason) => (!self.node.image().remote.topics.is_empty()).then(|| reason.clone()),
            },
            deletion_problem: problems.get(Job::Sweep),
            cached_bytes: self.running.as_ref().map_or(0, |running| running.reader.cached_bytes()),
            partitions: partitions.collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    Check,
    Sweep,
    Upload(TopicPartition),
    Read(TopicPartition),
}

/// The last error of each job that is failing.
#[derive(Default)]
pub(crate) struct Problems(Mutex<BTreeMap<Job, (String, Instant)>>);

impl Problems {
    /// Returns whether the job was not failing before. Only then is the error worth a log line.
    pub fn set(&self, job: Job, error: &dyn Display) -> bool {
        self.0.lock().insert(job, (error.to_string(), Instant::now())).is_none()
    }

    /// Returns whether the job was failing.
    pub fn clear(&self, job: Job) -> bool {
        self.0.lock().remove(&job).is_some()
    }

    /// Forgets old reads, and the uploads of partitions that have nothing to upload.
    pub fn expire(&self, is_uploading: impl Fn(TopicPartition) -> bool) {
        self.0.lock().retain(|job, (_, at)| match job {
            Job::Check | Job::Sweep => true,
            Job::Upload(partition) => is_uploading(*partition),
            Job::Read(_) => at.elapsed() < READ_PROBLEM_LIFETIME,
        });
    }

    fn get(&self, job: Job) -> Option<String> {
        self.0.lock().get(&job).map(|(error, _)| error.clone())
    }
}
