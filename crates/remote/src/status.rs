//! What metrics and tools see of one broker's tiered storage.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
pub use vltava_admin_messages::tiering::{PartitionStatus, Status};
use vltava_host::task;
use vltava_metadata::remote::RestoreState;
use vltava_replica::partition::{Partition, TierPosition};
use vltava_types::{Offset, TopicPartition};

use crate::node::Node;
use crate::{RemoteStorage, layout, plan};

/// A failed read is reported for this long, unless it is repeated.
const READ_PROBLEM_LIFETIME: Duration = Duration::from_secs(600);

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
        self.status_with(partitions(&self.node, None))
    }

    /// [`RemoteStorage::status`] for some topics or all, without blocking.
    pub async fn describe(&self, topics: Option<BTreeSet<String>>) -> Status {
        let node = Arc::clone(&self.node);
        self.status_with(task::blocking(move || partitions(&node, topics.as_ref())).await)
    }

    fn status_with(&self, partitions: Vec<PartitionStatus>) -> Status {
        let problems = &self.node.problems;
        Status {
            broker_id: self.node.config.node_id.0,
            is_enabled: self.running.is_ok(),
            store_problem: match &self.running {
                Ok(_) => problems.get(Job::Check),
                Err(reason) => (!self.node.image().remote.topics.is_empty()).then(|| reason.to_string()),
            },
            catalog_problem: problems.get(Job::Catalog).or_else(|| problems.get(Job::Groups)),
            deletion_problem: problems.get(Job::Sweep),
            claim_problem: problems.get(Job::Claim).or_else(|| problems.get(Job::Hold)),
            directory: self.node.image().remote.store_id.map(layout::cluster_directory),
            is_second_writer: problems.get(Job::Write).is_some(),
            former_directories: self
                .node
                .image()
                .remote
                .former_stores
                .iter()
                .copied()
                .map(layout::cluster_directory)
                .collect(),
            hold: self.node.access().and_then(|access| Some(layout::hold(access.store_id, access.hold?))),
            may_be_copy: self.node.access().is_some_and(|access| access.may_be_copy),
            cached_bytes: self.running.as_ref().map_or(0, |running| running.reader.cached_bytes()),
            backup: self.backup_status(),
            partitions,
        }
    }
}

fn partitions(node: &Node, topics: Option<&BTreeSet<String>>) -> Vec<PartitionStatus> {
    let mut led = node.led_partitions();
    led.retain(|partition| topics.is_none_or(|topics| topics.contains(&partition.name().topic)));
    let status = |partition: &Arc<Partition>| match partition.tier_position(None) {
        Ok(position) => Some(partition_status(partition, &position?, node)),
        Err(_) => restore_status(node, partition),
    };
    led.iter().filter_map(status).collect()
}

/// `None` unless the partition is being restored.
fn restore_status(node: &Node, partition: &Partition) -> Option<PartitionStatus> {
    let image = node.image();
    let id = partition.id();
    let upload_problem = match &image.remote.restores.get(&id)?.state {
        RestoreState::Copying { .. } => node.problems.get(Job::Restore(id)),
        RestoreState::Stopped { reason } => Some(format!("`vltava restore` has stopped: {reason}")),
        RestoreState::Finished { .. } => return None,
    };
    let log = image.remote.logs.get(&id)?;
    Some(PartitionStatus {
        topic: partition.name().topic.clone(),
        partition: id.partition.0,
        log_start_offset: log.start_offset().0,
        local_log_start_offset: log.end_offset().0,
        pending_offset: log.end_offset().0,
        high_watermark: log.end_offset().0,
        remote_bytes: log.size_bytes(),
        remote_segments: log.segments().len(),
        upload_problem,
        ..PartitionStatus::default()
    })
}

fn partition_status(partition: &Partition, position: &TierPosition, node: &Node) -> PartitionStatus {
    let problems = &node.problems;
    let lagging = Vec::from_iter(plan::pending(position).into_iter().filter(|range| range.is_closed));
    let remote = position.tier.log.clone().unwrap_or_default();
    let missing_problem = problems.get(Job::Missing(partition.id()));
    PartitionStatus {
        topic: partition.name().topic.clone(),
        partition: partition.name().partition.0,
        log_start_offset: position.log_start_offset().value(),
        local_log_start_offset: position.reader.log_start_offset().max(position.log_start_offset()).value(),
        pending_offset: position.pending_offset().value(),
        high_watermark: position.high_watermark.value(),
        local_bytes: position.segments.iter().map(|segment| segment.size_bytes).sum(),
        remote_bytes: remote.size_bytes(),
        remote_segments: remote.segments().len(),
        lag_segments: lagging.len(),
        lag_bytes: lagging.iter().map(|range| range.size_bytes).sum(),
        upload_problem: problems.get(Job::Upload(partition.id())).or_else(|| problems.get(Job::Merge(partition.id()))),
        read_problem: problems.get(Job::Read(partition.id())),
        move_problem: remote.last_unmoved().and_then(|_| problems.get(Job::Move(partition.id()))),
        is_unconfirmed: missing_problem.is_none() && remote.size_bytes() > 0 && partition.has_unconfirmed_uploads(),
        missing_problem,
        gap_problem: gap(node, position)
            .map(|gap| format!("offsets {}-{} are in neither tier", gap.start, gap.end.plus(-1))),
    }
}

/// A backup has a gap if its metadata was copied before its logs. Those of a restore were accepted by the operator.
fn gap(node: &Node, position: &TierPosition) -> Option<Range<Offset>> {
    let image = node.image();
    let id = position.leader.partition;
    let log = image.remote.logs.get(&id)?;
    let between_tiers = Some(log.end_offset()..position.reader.log_start_offset()).filter(|gap| !gap.is_empty());
    let restored_end = image.remote.restores.get(&id).map(|restore| restore.end_offset);
    between_tiers.or_else(|| log.last_gap()).filter(|gap| restored_end < Some(gap.end))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    Check,
    Sweep,
    Claim,
    Hold,
    /// Fails while the cluster is a second writer.
    Write,
    Confirm,
    Catalog,
    Groups,
    Backup,
    BackupExpiry,
    /// Fails while the store lacks segments that were uploaded before this process started.
    Missing(TopicPartition),
    Move(TopicPartition),
    Merge(TopicPartition),
    Restore(TopicPartition),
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
            Job::Check | Job::Sweep | Job::Claim | Job::Hold | Job::Write | Job::Catalog | Job::Groups => true,
            Job::Backup | Job::BackupExpiry | Job::Confirm | Job::Missing(_) => true,
            Job::Upload(partition) => is_uploading(*partition),
            Job::Read(_) | Job::Move(_) | Job::Merge(_) | Job::Restore(_) => at.elapsed() < READ_PROBLEM_LIFETIME,
        });
    }

    /// Sets or clears a job's problem, and logs its beginning and its end.
    pub fn report(&self, job: Job, problem: Option<String>) {
        match problem {
            Some(problem) if self.set(job, &problem) => tracing::warn!("{problem}; retrying"),
            Some(_) => {}
            None => {
                let ended = self.0.lock().remove(&job);
                if let Some((problem, _)) = ended {
                    tracing::info!("this has ended: {problem}");
                }
            }
        }
    }

    pub fn get(&self, job: Job) -> Option<String> {
        self.0.lock().get(&job).map(|(error, _)| error.clone())
    }
}
