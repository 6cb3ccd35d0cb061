//! The log cleaner. It compacts the dirtiest logs first, a few at a time, and backs off when no log is due.
//!
//! `vltava_storage` decides what is cleanable and which records to keep. This module schedules the passes.

mod pass;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::error;
use vltava_host::schedule::Job;
use vltava_host::task::JoinHandle;
use vltava_host::{clock, task};
use vltava_storage::{CleaningPass, StorageError, dirtiest};
use vltava_types::TopicPartition;

use crate::cleaner_config::CleanerConfig;
use crate::cluster_clock::ClusterClock;
use crate::partition::Partition;
use crate::quota::Quota;
use crate::replica_manager::dynamic_config::DynamicConfig;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use pass::{Outcome, clean};
pub use status::CleanerStatus;

/// A log that lacks space is tried again after this many backoffs even if the disk has no more space. Later records may
/// have made its cleaned segment smaller. Each attempt reads the log.
const BACKOFFS_WITHOUT_SPACE: u32 = 20;

pub(crate) struct LogCleaner {
    config: DynamicConfig,
    partitions: Arc<HostedPartitions>,
    clock: Arc<ClusterClock>,
    status: Arc<Mutex<CleanerStatus>>,
}

/// The state of the cleaner's task. Dropping it aborts the passes in progress.
struct Passes {
    in_progress: BTreeMap<TopicPartition, JoinHandle<()>>,
    /// Logs that cannot be cleaned, with their truncation counts. No other change of a log makes it cleanable again.
    uncleanable: BTreeMap<TopicPartition, u64>,
    /// Logs whose last pass was abandoned, with the end of their backoff. Without it, a log on a full disk would at
    /// once be chosen as the dirtiest again.
    backing_off: BTreeMap<TopicPartition, Instant>,
    /// Logs that are due, and whose last pass lacked space.
    without_space: BTreeMap<TopicPartition, Shortage>,
    /// Whether a pass has taken a step since [`Passes::has_progressed`].
    has_worked: Arc<AtomicBool>,
    config: Option<CleanerConfig>,
    status: Arc<Mutex<CleanerStatus>>,
}

#[derive(Clone, Copy)]
struct Shortage {
    needed_bytes: u64,
    since: Instant,
}

impl Shortage {
    fn is_worth_retrying(self, available_bytes: u64, backoff: Duration, now: Instant) -> bool {
        self.needed_bytes <= available_bytes
            || now.duration_since(self.since) >= backoff.saturating_mul(BACKOFFS_WITHOUT_SPACE)
    }
}

impl LogCleaner {
    pub fn new(config: &DynamicConfig, partitions: &Arc<HostedPartitions>, clock: &Arc<ClusterClock>) -> Arc<Self> {
        let status = Arc::new(Mutex::new(CleanerStatus::new()));
        Arc::new(Self { config: config.clone(), partitions: Arc::clone(partitions), clock: Arc::clone(clock), status })
    }

    pub fn status(&self) -> CleanerStatus {
        *self.status.lock()
    }

    /// Runs until the cleaner is dropped.
    pub async fn run(cleaner: Weak<Self>, mut job: Job) {
        let Some(mut passes) = cleaner.upgrade().map(|cleaner| Passes::new(&cleaner.status)) else { return };
        let budget = Arc::new(Quota::default());
        // Bounded in effect: each pass sends once, and there are at most as many passes as cleaner threads.
        let (outcome_sender, mut outcomes) = mpsc::unbounded_channel::<(Arc<Partition>, Outcome)>();
        let mut maintained = Instant::now();
        loop {
            let Some(backoff) = cleaner.upgrade().map(|cleaner| cleaner.config.cleaner().backoff) else { return };
            let is_maintenance_due = tokio::select! {
                biased;
                // The channel never closes, because this task holds a sender.
                Some((partition, outcome)) = outcomes.recv() => {
                    passes.on_pass_ended(&partition, &outcome);
                    maintained.elapsed() >= backoff
                }
                _ = job.wait(backoff) => true,
            };
            let Some(cleaner) = cleaner.upgrade() else { return };
            if is_maintenance_due {
                let cleaner = Arc::clone(&cleaner);
                task::blocking(move || cleaner.maintain_logs()).await;
                maintained = Instant::now();
            }
            while let Some((partition, pass, config)) = passes.next_pass(&cleaner).await {
                let id = partition.id();
                let outcome_sender = outcome_sender.clone();
                let budget = Arc::clone(&budget);
                let has_worked = Arc::clone(&passes.has_worked);
                let partitions = Arc::downgrade(&cleaner.partitions);
                let task = task::spawn(async move {
                    let cleaning = clean(&partition, &partitions, pass, &config, &budget, &has_worked);
                    let cleaning = AssertUnwindSafe(cleaning).catch_unwind().await;
                    // A pass that sent no outcome would occupy its cleaner thread forever.
                    let outcome = cleaning.unwrap_or_else(|_| {
                        error!(
                            name: "until-compacted",
                            partition = %partition.name(), "the log cannot be compacted: the cleaner panicked"
                        );
                        Outcome::Uncleanable
                    });
                    // The receiver is gone at shutdown.
                    let _ = outcome_sender.send((partition, outcome));
                });
                passes.in_progress.insert(id, task);
            }
            if passes.has_progressed() && !cleaner.clock.is_unchecked() {
                job.succeed_now();
            }
        }
    }

    /// Removes the files of replaced segments without waiting for the next retention check, and rolls the active segments
    /// that are overdue. It runs once per backoff, or a producer of old timestamps would cause one pass after another.
    fn maintain_logs(&self) {
        let now = clock::now();
        let time = self.clock.read();
        let config = self.config.cleaner();
        let may_clean = config.is_enabled
            && config.threads > 0
            && time.is_confirmed
            && !self.config.is_cleanup_paused(time.deletion_time);
        for partition in self.partitions.all() {
            report_removal(&partition, partition.remove_deleted_files(now));
            if may_clean {
                partition.roll_for_compaction(time.now);
            }
        }
    }
}

/// Logs a failure to remove deleted files.
fn report_removal(partition: &Partition, outcome: Result<(), StorageError>) {
    if let Err(error) = outcome {
        error!(
            name: "every-30-seconds",
            partition = %partition.name(), %error, is_disk_full = error.is_full(),
            "removing deleted files failed"
        );
    }
}

impl Passes {
    fn new(status: &Arc<Mutex<CleanerStatus>>) -> Self {
        Self {
            in_progress: BTreeMap::new(),
            uncleanable: BTreeMap::new(),
            backing_off: BTreeMap::new(),
            without_space: BTreeMap::new(),
            has_worked: Arc::default(),
            config: None,
            status: Arc::clone(status),
        }
    }

    /// Begins a pass over the dirtiest log, if a log is due and a cleaner thread is free.
    async fn next_pass(&mut self, cleaner: &LogCleaner) -> Option<(Arc<Partition>, CleaningPass, CleanerConfig)> {
        let config = cleaner.config.cleaner();
        if self.config.replace(config) != Some(config) {
            // New settings, such as a larger buffer, may make a log cleanable.
            self.uncleanable.clear();
        }
        if config.is_enabled && self.in_progress.len() >= config.threads {
            return None;
        }
        self.status.lock().last_run = Instant::now();
        // A pass both sets and applies the delete horizons of tombstones, so an earlier time is no safer than a later one.
        let time = cleaner.clock.read();
        if !config.is_enabled || !time.is_confirmed {
            return None;
        }
        let is_paused = cleaner.config.is_cleanup_paused(time.deletion_time);
        let (uncleanable, mut partitions): (Vec<_>, Vec<_>) =
            cleaner.partitions.all().into_iter().partition(|partition| self.is_uncleanable(partition));
        self.uncleanable.retain(|id, _| uncleanable.iter().any(|partition| partition.id() == *id));
        let now = Instant::now();
        self.backing_off.retain(|_, until| now < *until);
        let is_available = |id| !self.in_progress.contains_key(&id) && !self.backing_off.contains_key(&id);
        let lacks_space = |partition: &&Arc<Partition>| self.without_space.contains_key(&partition.id());
        let without_space = Vec::from_iter(partitions.iter().filter(lacks_space).cloned());
        partitions.retain(|partition| !is_paused && is_available(partition.id()));
        let status = Arc::clone(&self.status);
        let shortages = self.without_space.clone();
        let (next, without_space) = task::blocking(move || {
            let is_due = |partition: &Arc<Partition>| {
                partition.cleanable_range(time.now).is_some_and(|(range, min_ratio)| range.is_due(min_ratio))
            };
            let without_space = Vec::from_iter(without_space.into_iter().filter(is_due));
            let mut candidates: Vec<_> = partitions
                .into_iter()
                .filter_map(|partition| {
                    let (range, min_ratio) = partition.cleanable_range(time.now)?;
                    Some((partition, range, min_ratio))
                })
                .collect();
            let dirty_ratios = candidates.iter().map(|(_, range, _)| range.dirty_ratio());
            let max_dirty_ratio = dirty_ratios.fold(0.0, f64::max);
            let uncleanable = uncleanable.iter().filter(|partition| partition.is_compacted());
            let uncleanable: Vec<_> = uncleanable.chain(&without_space).collect();
            let uncleanable_bytes = uncleanable.iter().map(|partition| partition.size_bytes()).sum();
            {
                let mut status = status.lock();
                status.uncleanable_partitions = uncleanable.len();
                status.uncleanable_bytes = uncleanable_bytes;
                status.max_dirty_ratio = max_dirty_ratio;
            }
            candidates.retain(|(partition, ..)| {
                shortages.get(&partition.id()).is_none_or(|shortage| {
                    shortage.is_worth_retrying(partition.disk().room.for_cleaner(), config.backoff, now)
                })
            });
            let next = dirtiest(candidates).and_then(|(partition, _)| {
                let pass = partition.begin_cleaning(config.options, time.now)?;
                Some((partition, pass, config))
            });
            (next, BTreeSet::from_iter(without_space.iter().map(|partition| partition.id())))
        })
        .await;
        self.without_space.retain(|id, _| without_space.contains(id));
        next
    }

    /// Whether no log is stuck, and a pass has advanced since the last call or none is needed.
    fn has_progressed(&self) -> bool {
        let is_stuck = !self.backing_off.is_empty() || self.status.lock().uncleanable_partitions > 0;
        (self.has_worked.swap(false, Ordering::Relaxed) || self.in_progress.is_empty()) && !is_stuck
    }

    fn is_uncleanable(&self, partition: &Partition) -> bool {
        self.uncleanable.get(&partition.id()).is_some_and(|truncations| *truncations == partition.truncation_count())
    }

    fn on_pass_ended(&mut self, partition: &Partition, outcome: &Outcome) {
        self.in_progress.remove(&partition.id());
        if let (Outcome::Cleaned(stats), Some(config)) = (outcome, self.config) {
            self.status.lock().on_cleaned(stats, config.options.map.max_keys());
        }
        if let (Outcome::TryLater | Outcome::NoSpace(_), Some(config)) = (outcome, self.config) {
            self.backing_off.insert(partition.id(), Instant::now() + config.backoff);
        }
        self.without_space.remove(&partition.id());
        if let Outcome::NoSpace(needed_bytes) = *outcome {
            self.without_space.insert(partition.id(), Shortage { needed_bytes, since: Instant::now() });
        }
        match outcome {
            Outcome::Cleaned(_) | Outcome::TryLater | Outcome::NoSpace(_) => self.uncleanable.remove(&partition.id()),
            Outcome::Uncleanable => self.uncleanable.insert(partition.id(), partition.truncation_count()),
        };
    }
}

impl Drop for Passes {
    fn drop(&mut self) {
        for task in self.in_progress.values() {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Shortage};

    #[test]
    fn a_log_without_space_is_retried_when_its_output_fits_or_much_later() {
        let shortage = Shortage { needed_bytes: 100, since: Instant::now() };
        let backoff = Duration::from_secs(15);
        let check = |(available_bytes, seconds)| {
            shortage.is_worth_retrying(available_bytes, backoff, shortage.since + Duration::from_secs(seconds))
        };
        assert_eq!([(99, 15), (100, 15), (99, 299), (0, 300)].map(check), [false, true, false, true]);
    }
}
