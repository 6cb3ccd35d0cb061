//! Closes all logs at shutdown, in an order that is safe if the process crashes between any two steps.
//!
//! 1. Every log is flushed and closed. The logs of a directory share their syncs.
//! 2. Each directory's checkpoints are written, with the recovery points of the closed logs.
//! 3. A directory gets its clean-shutdown marker if all its logs closed and its checkpoints were written. Without the
//!    marker the next start recovers the logs, and the broker registers as after an unclean shutdown.
//! 4. The logs that were queued for deletion are deleted. After a crash here, the next start finds them unclaimed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use vltava_host::task;
use vltava_storage::{LoadedLog, Log, LogDir, PartitionName, StorageError};
use vltava_types::BrokerEpoch;

use super::disks::log_dirs::LogDirs;
use super::hosted_partitions::HostedPartitions;
use super::images::log_opener::LogOpener;
use super::images::log_remover::{LogRemover, UnwantedLog};
use super::jobs::checkpoints::{Checkpointer, DiskOffsets};
use super::local_broker::LocalBroker;
use super::startup::unclaimed::Disposal;
use crate::disk::Disk;

const DELETIONS_PER_STEP: usize = 256;

pub(super) struct LogCloser {
    broker: Arc<LocalBroker>,
    previous_broker_epoch: BrokerEpoch,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    opener: Arc<LogOpener>,
    remover: Arc<LogRemover>,
    checkpointer: Arc<Checkpointer>,
    steps: AtomicU64,
    was_full: AtomicBool,
}

/// The logs of one directory, taken out of service.
struct DirectoryLogs {
    disk: Arc<Disk>,
    offsets: DiskOffsets,
    kept: Vec<KeptLog>,
    unwanted: Vec<UnwantedLog>,
    /// A hosted partition has no log to close.
    lacks_log: bool,
}

struct KeptLog {
    partition: PartitionName,
    log: Log,
    /// If the disk has lost records, the old recovery point may be the only evidence, so it is not overwritten.
    is_intact: bool,
}

impl LogCloser {
    pub fn new(
        broker: &Arc<LocalBroker>,
        previous_broker_epoch: BrokerEpoch,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        opener: &Arc<LogOpener>,
        remover: &Arc<LogRemover>,
        checkpointer: &Arc<Checkpointer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            previous_broker_epoch,
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            opener: Arc::clone(opener),
            remover: Arc::clone(remover),
            checkpointer: Arc::clone(checkpointer),
            steps: AtomicU64::new(0),
            was_full: AtomicBool::new(false),
        })
    }

    /// A number that grows while [`LogCloser::close_all`] makes progress.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// Returns whether every directory got its clean-shutdown marker. The image task must have stopped.
    pub async fn close_all(self: &Arc<Self>) -> bool {
        let closer = Arc::clone(self);
        let directories = task::blocking(move || {
            closer.checkpointer.mark_unreplicated_tails();
            closer.checkpointer.checkpoint_before_closing();
            closer.take_logs()
        })
        .await;
        let closer = Arc::clone(self);
        let close = move |mut logs: DirectoryLogs| {
            let is_clean = closer.close_directory(&mut logs).inspect_err(|error| closer.on_error(&logs.disk, error));
            closer.on_progress();
            (is_clean.unwrap_or(false), logs.unwanted)
        };
        let closed = task::blocking_each(directories.len(), directories, close).await;
        let is_clean = closed.iter().all(|(is_clean, _)| *is_clean);
        let closer = Arc::clone(self);
        task::blocking(move || {
            closer.opener.recorder().record();
            // The next start would otherwise set each of them aside.
            let unwanted = closed.into_iter().flat_map(|(_, unwanted)| unwanted);
            let mut unwanted = unwanted.filter(|unwanted| unwanted.disposal == Disposal::Delete).peekable();
            while unwanted.peek().is_some() {
                closer.remover.delete_all(unwanted.by_ref().take(DELETIONS_PER_STEP).collect());
                closer.on_progress();
            }
        })
        .await;
        is_clean
    }

    /// Whether a lack of space or file descriptors has kept a directory from being closed.
    pub fn was_full(&self) -> bool {
        self.was_full.load(Ordering::Relaxed)
    }

    fn on_error(&self, disk: &Disk, error: &StorageError) {
        self.was_full.fetch_or(error.is_full(), Ordering::Relaxed);
        disk.on_error(error);
    }

    fn on_progress(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the hosted logs, those that no image has claimed, and those that are queued for removal.
    fn take_logs(&self) -> Vec<DirectoryLogs> {
        let partitions = self.partitions.all();
        let disks = self.log_dirs.disks();
        let mut directories = Vec::from_iter(disks.iter().map(|disk| DirectoryLogs {
            disk: Arc::clone(disk),
            offsets: DiskOffsets::of(&partitions, disk),
            kept: vec![],
            unwanted: vec![],
            lacks_log: false,
        }));
        let index_of = |log_dir: &Arc<LogDir>| {
            disks.iter().position(|disk| Arc::ptr_eq(&disk.log_dir, log_dir)).expect("every log is on one of the disks")
        };
        for loaded in self.opener.close().into_values() {
            let is_intact = loaded.verdict().corrupt.is_none();
            let LoadedLog { partition, log, log_dir, .. } = loaded;
            directories[index_of(&log_dir)].kept.push(KeptLog { partition, log, is_intact });
        }
        for unwanted in self.remover.take_all() {
            directories[index_of(&unwanted.disk.log_dir)].unwanted.push(unwanted);
        }
        for partition in partitions {
            let taken = partition.take_log_to_close();
            // The directory is read afterwards, because a move may have completed just before.
            let logs = &mut directories[index_of(&partition.disk().log_dir)];
            match taken {
                Some((log, is_intact)) => {
                    logs.kept.push(KeptLog { partition: partition.name().clone(), log, is_intact })
                }
                None => logs.lacks_log = true,
            }
            self.on_progress();
        }
        directories
    }

    /// Steps 1 to 3. Returns whether the directory got its marker.
    fn close_directory(&self, logs: &mut DirectoryLogs) -> Result<bool, StorageError> {
        let DirectoryLogs { disk, offsets, kept, unwanted, lacks_log } = logs;
        let log_dir = &disk.log_dir;
        let all =
            kept.iter_mut().map(|kept| &mut kept.log).chain(unwanted.iter_mut().map(|unwanted| &mut unwanted.log));
        let outcomes = log_dir.close_logs(all, &|| self.on_progress())?;
        let names = kept.iter().map(|kept| &kept.partition).chain(unwanted.iter().map(|unwanted| &unwanted.partition));
        for (partition, outcome) in names.zip(&outcomes) {
            if let Err(error) = outcome {
                self.on_error(disk, error);
                tracing::error!(%partition, %error, "closing the log failed");
            }
        }
        let closed = kept.drain(..).zip(&outcomes).filter(|(kept, outcome)| kept.is_intact && outcome.is_ok());
        let recovery_points = closed.filter_map(|(kept, _)| Some((kept.partition, kept.log.recovery_checkpoint()?)));
        log_dir.checkpoint_recovery_points(recovery_points.collect())?;
        log_dir.checkpoint_high_watermarks(offsets.high_watermarks.drain(..))?;
        log_dir.checkpoint_log_start_offsets(offsets.log_starts.drain(..))?;
        self.on_progress();
        // If this run never registered, the previous run is still the last one that wrote anything.
        let epoch = self.broker.epoch().max(self.previous_broker_epoch);
        let are_all_closed = !*lacks_log && outcomes.iter().all(Result::is_ok);
        if !are_all_closed || disk.has_failed.load(Ordering::Acquire) || epoch == BrokerEpoch::NONE {
            return Ok(false);
        }
        log_dir.mark_clean_shutdown(epoch, &|| self.on_progress()).map(|()| true)
    }
}
