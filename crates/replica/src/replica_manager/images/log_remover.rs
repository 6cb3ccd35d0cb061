//! Deletes the logs of replicas that are no longer assigned to this broker.
//!
//! The queue is in memory only. After a crash the next start finds the remaining logs, and no image claims them (see
//! `unclaimed`).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};
use vltava_host::{clock, task};
use vltava_storage::{Log, PartitionName, Removal, StorageError};

use crate::disk::Disk;
use crate::replica_manager::disks::log_dirs::LogDirs;
use crate::replica_manager::startup::unclaimed::Disposal;

/// A batch ends after this many logs or this time, so that the image task can look for a newer image.
const REMOVE_BATCH: usize = 256;
const REMOVE_BATCH_TIME: Duration = Duration::from_millis(200);

/// Each batch rewrites the checkpoint files, which have a line for every partition. A token bucket limits these writes
/// to one twentieth of the time, so that topics which are deleted one after another share a batch.
const CHECKPOINT_TIME_DIVISOR: u32 = 20;
/// The time in which the bucket refills. A full bucket allows one second of writes without a pause. Occasional
/// deletions must not wait, because a crash turns a queued log into a stray one.
const BURST_PERIOD: Duration = Duration::from_secs(20);
const MAX_PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct LogRemover {
    log_dirs: Arc<LogDirs>,
    queue: Mutex<Vec<UnwantedLog>>,
    /// When the allowance for checkpoint writes will be full again.
    refilled_at: Mutex<Instant>,
}

/// The log of a replica that is no longer assigned to this broker.
pub(crate) struct UnwantedLog {
    pub partition: PartitionName,
    pub log: Log,
    pub disk: Arc<Disk>,
    pub disposal: Disposal,
}

impl LogRemover {
    pub fn new(log_dirs: &Arc<LogDirs>) -> Arc<Self> {
        Arc::new(Self {
            log_dirs: Arc::clone(log_dirs),
            queue: Mutex::default(),
            refilled_at: Mutex::new(Instant::now()),
        })
    }

    pub fn enqueue(&self, unwanted: UnwantedLog) {
        self.queue.lock().push(unwanted);
    }

    pub fn is_idle(&self) -> bool {
        self.queue.lock().is_empty()
    }

    pub fn is_queued(&self, name: &PartitionName) -> bool {
        self.queue.lock().iter().any(|unwanted| unwanted.partition == *name)
    }

    /// How long the queued logs wait for the next batch. `None` if there are none, or the batch is due.
    pub fn remaining_pause(&self) -> Option<Duration> {
        let pause = self.refilled_at.lock().saturating_duration_since(Instant::now() + BURST_PERIOD);
        (!pause.is_zero() && !self.is_idle()).then_some(pause)
    }

    /// Removes a batch of queued logs, if one is due. Returns whether any of them left the queue.
    pub async fn remove_batch(&self) -> bool {
        if self.is_idle() || self.remaining_pause().is_some() {
            return false;
        }
        let batch: Vec<UnwantedLog> = {
            let mut queue = self.queue.lock();
            let count = queue.len().min(REMOVE_BATCH);
            queue.drain(..count).collect()
        };
        let count = batch.len();
        let Batch { remaining, checkpoint_time } =
            task::blocking(move || remove(batch, Some(Instant::now() + REMOVE_BATCH_TIME))).await;
        // A backlog fills its batches without waiting.
        if remaining.is_empty() && count < REMOVE_BATCH {
            let mut refilled_at = self.refilled_at.lock();
            let now = Instant::now();
            let charged = now.max(*refilled_at) + checkpoint_time * CHECKPOINT_TIME_DIVISOR;
            *refilled_at = charged.min(now + BURST_PERIOD + MAX_PAUSE);
        }
        let made_progress = remaining.len() < count;
        self.queue.lock().extend(remaining);
        made_progress
    }

    /// Removes the queued logs of this name on the calling thread.
    pub fn remove_queued(&self, name: &PartitionName) {
        let logs: Vec<UnwantedLog> = self.queue.lock().extract_if(.., |unwanted| unwanted.partition == *name).collect();
        self.remove_or_enqueue(logs);
    }

    /// Removes the logs on the calling thread, and queues those whose removal must be retried.
    pub fn remove_or_enqueue(&self, logs: impl IntoIterator<Item = UnwantedLog>) {
        let remaining = remove(logs.into_iter().collect(), None).remaining;
        self.queue.lock().extend(remaining);
    }

    /// Empties the queue, for a shutdown.
    pub fn take_all(&self) -> Vec<UnwantedLog> {
        std::mem::take(&mut *self.queue.lock())
    }

    /// Deletes the logs at shutdown. There is no time limit, because the next start would keep the rest as stray logs.
    pub fn delete_all(&self, mut logs: Vec<UnwantedLog>) {
        for disk in self.log_dirs.healthy_disks() {
            let on_disk = logs.extract_if(.., |unwanted| Arc::ptr_eq(&unwanted.disk, disk));
            if let Err(error) = disk.log_dir.delete_all(on_disk.map(|unwanted| unwanted.log), clock::now()) {
                error!(
                    log_dir = %disk.log_dir.path().display(),
                    %error,
                    "cannot delete all unwanted logs"
                );
                disk.on_error(&error);
            }
        }
    }
}

#[derive(Default)]
struct Batch {
    /// The logs to retry: the deadline had passed, the disk was full, or too many files were open.
    remaining: Vec<UnwantedLog>,
    /// The time spent on syncing the log directories and rewriting their checkpoint files.
    checkpoint_time: Duration,
}

/// Removes the logs with one [`Removal`] for each log directory.
fn remove(mut logs: Vec<UnwantedLog>, deadline: Option<Instant>) -> Batch {
    let mut batch = Batch::default();
    while let Some(disk) = logs.first().map(|unwanted| Arc::clone(&unwanted.disk)) {
        let on_disk = logs.extract_if(.., |unwanted| Arc::ptr_eq(&unwanted.disk, &disk)).collect();
        if let Err(error) = remove_from(&disk, on_disk, deadline, &mut batch) {
            error!(
                log_dir = %disk.log_dir.path().display(), %error, is_disk_full = error.is_full(),
                "cannot remove logs"
            );
            disk.on_error(&error);
        }
    }
    batch
}

fn remove_from(
    disk: &Disk,
    logs: Vec<UnwantedLog>,
    deadline: Option<Instant>,
    batch: &mut Batch,
) -> Result<(), StorageError> {
    let started = Instant::now();
    let mut removal = disk.log_dir.begin_removal(logs.iter().map(|unwanted| unwanted.log.directory()))?;
    batch.checkpoint_time += started.elapsed();
    for (index, unwanted) in logs.into_iter().enumerate() {
        // The first log is exempt, so that a slow disk makes progress too.
        let is_late = index > 0 && deadline.is_some_and(|deadline| deadline <= Instant::now());
        batch.remaining.extend(if is_late { Some(unwanted) } else { add_to(&mut removal, unwanted) });
    }
    let started = Instant::now();
    removal.finish()?;
    batch.checkpoint_time += started.elapsed();
    Ok(())
}

/// Returns the log for a retry if the disk was full or too many files were open.
fn add_to(removal: &mut Removal<'_>, unwanted: UnwantedLog) -> Option<UnwantedLog> {
    let UnwantedLog { partition, log, disk, disposal } = &unwanted;
    let removed = match disposal {
        Disposal::SetAside(reason) => removal.set_aside_as(log, *reason).map(drop),
        Disposal::Delete => removal.delete(log, clock::now()).map(|()| info!(%partition, "deleted the replica")),
    };
    if let Err(error) = &removed {
        if error.is_full() {
            warn!(
                name: "every-second",
                %partition,
                %error,
                "cannot delete the log yet; will retry"
            );
            return Some(unwanted);
        }
        disk.on_error(error);
        error!(%partition, %error, "cannot delete the log");
    }
    None
}
