//! The broker's log directories: their disks and free space, and the record of which directories exist.
//!
//! Each directory stores the ids of all directories that may hold logs of this broker. A start that finds an id without
//! its directory knows that logs may be missing, as after a disk was replaced or not mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use vltava_config::BrokerConfig;
use vltava_host::task;
use vltava_metadata::balancer::is_cordoned;
use vltava_storage::{Flusher, LogDir, LogManager, StorageError};
use vltava_types::DirectoryId;

use super::flush_timer::FlushTimer;
use crate::cold_reads::ColdReads;
use crate::disk::{Disk, FreeSpace};
use crate::metrics::{FlushDurations, LogDirLabel};
use crate::replica_manager::local_broker::LocalBroker;

/// How often free space is measured.
pub(crate) const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Threads that flush the logs of one directory.
const FLUSH_THREADS: usize = 16;

pub(crate) struct LogDirs {
    /// `log.dirs`.
    configured: Vec<PathBuf>,
    logs: LogManager,
    /// The directories that were online after start-up, including those that have failed since.
    disks: Vec<Arc<Disk>>,
    /// One for each of `disks`.
    timers: Vec<Arc<FlushTimer>>,
    /// Notified by a disk when it fails.
    disk_failure: Arc<Notify>,
    /// A directory that held logs was missing at start-up.
    may_miss_directories: bool,
    /// Every directory's record lists only the directories that are present.
    has_dropped_missing: AtomicBool,
}

/// Where a new log should go. It goes to a cordoned directory only if it was assigned before all were cordoned.
#[derive(Default)]
pub(crate) struct Placement {
    /// The balancer's choice.
    pub chosen: Option<DirectoryId>,
    /// `cordoned.log.dirs`.
    pub cordoned: String,
    pub max_disk_percent: u64,
}

impl LogDirs {
    /// Starts a flusher for each online directory of `logs`, which must be loaded.
    pub fn new(config: &BrokerConfig, logs: LogManager, flush_durations: &FlushDurations) -> Arc<Self> {
        let may_miss_directories = logs.may_miss_directories();
        let disk_failure = Arc::new(Notify::new());
        let open_disk = |log_dir| open_disk(log_dir, config, &disk_failure, flush_durations);
        let (disks, timers) = logs.online().into_iter().map(open_disk).unzip();
        Arc::new(Self {
            configured: config.log_dirs.clone(),
            logs,
            disks,
            timers,
            disk_failure,
            may_miss_directories,
            has_dropped_missing: AtomicBool::new(false),
        })
    }

    pub fn configured(&self) -> &[PathBuf] {
        &self.configured
    }

    pub fn disks(&self) -> &[Arc<Disk>] {
        &self.disks
    }

    pub fn timed_disks(&self) -> impl Iterator<Item = (&Arc<Disk>, &Arc<FlushTimer>)> {
        self.disks.iter().zip(&self.timers)
    }

    /// The recent flush time of the slowest directory that is in use.
    pub fn flush_time(&self) -> Duration {
        let healthy = self.timed_disks().filter(|(disk, _)| !disk.has_failed.load(Ordering::Acquire));
        healthy.map(|(disk, timer)| timer.times().recent(disk.flusher.stalled_for())).max().unwrap_or(Duration::MAX)
    }

    pub fn healthy_disks(&self) -> impl Iterator<Item = &Arc<Disk>> {
        self.disks.iter().filter(|disk| !disk.has_failed.load(Ordering::Acquire))
    }

    pub fn failed_disks(&self) -> impl Iterator<Item = &Arc<Disk>> {
        self.disks.iter().filter(|disk| disk.has_failed.load(Ordering::Acquire))
    }

    pub fn disk_of(&self, log_dir: &Arc<LogDir>) -> Option<&Arc<Disk>> {
        self.disks.iter().find(|disk| Arc::ptr_eq(&disk.log_dir, log_dir))
    }

    pub fn disk_at(&self, path: &Path) -> Option<&Arc<Disk>> {
        self.disks.iter().find(|disk| disk.log_dir.path() == path)
    }

    /// The online directory that `placement` ranks best, and among equals the one with the fewest logs.
    pub fn for_new_log(&self, placement: &Placement, log_counts: &BTreeMap<DirectoryId, usize>) -> Option<Arc<LogDir>> {
        self.logs.online().into_iter().min_by_key(|log_dir| {
            let id = log_dir.directory_id();
            let is_full =
                self.disk_of(log_dir).is_some_and(|disk| disk.room.is_fuller_than(placement.max_disk_percent));
            let is_cordoned = is_cordoned(&placement.cordoned, log_dir.path());
            (is_cordoned, placement.chosen != Some(id), is_full, log_counts.get(&id).copied().unwrap_or(0))
        })
    }

    pub fn disk_failure(&self) -> Arc<Notify> {
        Arc::clone(&self.disk_failure)
    }

    /// Returns whether the directory was online until now.
    pub fn take_offline(&self, disk: &Disk) -> bool {
        self.logs.take_offline(&disk.log_dir)
    }

    pub fn are_all_offline(&self) -> bool {
        self.logs.online().is_empty()
    }

    /// Whether a configured directory was offline at start-up.
    pub fn has_unloaded_directories(&self) -> bool {
        self.disks.len() < self.configured.len()
    }

    /// Whether a directory that held logs was missing at start-up.
    pub const fn may_miss_directories(&self) -> bool {
        self.may_miss_directories
    }

    pub fn is_any_writable(&self) -> bool {
        self.healthy_disks().any(|disk| !disk.room.refuses_clients())
    }

    pub fn is_any_full(&self) -> bool {
        self.disks.iter().any(|disk| disk.room.refuses_clients())
    }

    /// Lets a full disk reject records before the file system does. Appends are counted between two measurements.
    pub fn refresh_free_space(&self) {
        self.healthy_disks().for_each(|disk| disk.refresh_free_space());
    }

    /// Records in every directory the directories that are present and those that earlier runs recorded.
    pub async fn record_known_directories(self: &Arc<Self>) {
        self.record_directories(self.logs.known_directories()).await;
    }

    /// Records the broker's epoch in every directory, and retries while one is full.
    pub async fn record_broker_epoch(self: Arc<Self>, broker: Arc<LocalBroker>) {
        loop {
            let log_dirs = Arc::clone(&self);
            let epoch = broker.epoch();
            let write = move |disk: &Arc<Disk>| {
                disk.log_dir.write_last_broker_epoch(epoch).inspect_err(|error| disk.on_error(error))
            };
            if task::blocking(move || log_dirs.healthy_disks().map(write).filter(Result::is_err).count()).await == 0 {
                return;
            }
            tokio::time::sleep(FREE_SPACE_INTERVAL).await;
        }
    }

    pub fn has_dropped_missing_directories(&self) -> bool {
        self.has_dropped_missing.load(Ordering::Acquire)
    }

    /// Removes the missing directories from every directory's record. Every assigned replica must have its log.
    pub async fn drop_missing_directories(self: &Arc<Self>) {
        let is_recorded = self.record_directories(BTreeSet::new()).await;
        self.has_dropped_missing.store(is_recorded, Ordering::Release);
    }

    /// Records the present directories and `others` in every directory. Returns whether all writes succeeded.
    async fn record_directories(self: &Arc<Self>, others: BTreeSet<DirectoryId>) -> bool {
        let log_dirs = Arc::clone(self);
        let write_all = move || {
            let present = log_dirs.disks.iter().map(|disk| disk.log_dir.directory_id());
            let all = present.chain(others).collect();
            let write = |disk: &Arc<Disk>| disk.log_dir.write_siblings(&all).inspect_err(|error| disk.on_error(error));
            // Collected first, so that one failure does not skip the other directories.
            let written: Vec<_> = log_dirs.disks.iter().map(write).collect();
            written.iter().all(Result::is_ok)
        };
        task::blocking(write_all).await
    }

    /// Runs `work` on each healthy disk, and passes its errors to that disk. Returns whether there was none.
    pub fn on_each_disk(&self, work: impl Fn(&Arc<Disk>) -> Result<(), StorageError>) -> bool {
        let failed = self.healthy_disks().filter(|disk| work(disk).inspect_err(|error| disk.on_error(error)).is_err());
        failed.count() == 0
    }
}

/// Passes an error to the disk on which it occurred, which may then count as full or failed.
pub(crate) fn report_to_disk(disk: &Disk, outcome: &Result<(), StorageError>) {
    if let Err(error) = outcome {
        disk.on_error(error);
    }
}

fn open_disk(
    log_dir: Arc<LogDir>,
    config: &BrokerConfig,
    failure: &Arc<Notify>,
    flush_durations: &FlushDurations,
) -> (Arc<Disk>, Arc<FlushTimer>) {
    let timer = Arc::new(FlushTimer::start());
    let label = LogDirLabel { log_dir: log_dir.path().display().to_string() };
    let flush_duration = flush_durations.get_or_create(&label).clone();
    let disk = Arc::new_cyclic(|disk: &Weak<Disk>| {
        let disk = Weak::clone(disk);
        let on_failure = move |error: StorageError| {
            if let Some(disk) = disk.upgrade() {
                disk.on_error(&error);
            }
        };
        let timer = Arc::clone(&timer);
        let on_flushed = move |elapsed: Duration| {
            flush_duration.observe(elapsed.as_secs_f64());
            timer.on_flushed(elapsed);
        };
        Disk {
            flusher: Flusher::start_with_journal(&log_dir, FLUSH_THREADS, on_flushed, on_failure),
            log_dir,
            patience: config.replication.replica_lag_time_max,
            cold_reads: ColdReads::default(),
            room: FreeSpace::new(config.storage.disk_reserve_bytes),
            has_failed: AtomicBool::new(false),
            failure: Arc::clone(failure),
            log_start_checkpoint: Mutex::default(),
        }
    });
    if !config.values().boolean("vltava.write.buffer.enable") {
        disk.log_dir.journal().disable_buffering();
    }
    disk.refresh_free_space();
    (disk, timer)
}
