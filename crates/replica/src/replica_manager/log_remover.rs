//! Deletes the logs of replicas that are no longer assigned to this broker.
//!
//! The queue is in memory only. After a crash the next start finds the remaining logs, and no image claims them. A log
//! whose topic is unknown by then is set aside instead of deleted, because it may be the last copy.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::{clock, task};
use vltava_storage::{Log, PartitionName, StorageError};

use super::log_dirs::LogDirs;
use crate::disk::Disk;

/// How many logs are removed before the image task looks for a newer image. On a slow disk they take a second.
const REMOVE_BATCH: usize = 8;

/// A batch ends early after this time. Each removal takes several flushes.
const REMOVE_BATCH_TIME: Duration = Duration::from_millis(200);

pub(super) struct LogRemover {
    log_dirs: Arc<LogDirs>,
    queue: Mutex<Vec<UnwantedLog>>,
}

/// The log of a replica that is no longer assigned to this broker.
pub(super) struct UnwantedLog {
    pub partition: PartitionName,
    pub log: Log,
    pub disk: Arc<Disk>,
    /// No other broker is known to have had these records, so the log is set aside instead of deleted.
    pub is_stray: bool,
}

impl LogRemover {
    pub fn new(log_dirs: &Arc<LogDirs>) -> Arc<Self> {
        Arc::new(Self { log_dirs: Arc::clone(log_dirs), queue: Mutex::default() })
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

    /// Removes a batch of queued logs. Returns whether any of them left the queue.
    pub async fn remove_batch(&self) -> bool {
        let batch: Vec<UnwantedLog> = {
            let mut queue = self.queue.lock();
            let count = queue.len().min(REMOVE_BATCH);
            queue.drain(..count).collect()
        };
        let count = batch.len();
        if count == 0 {
            return false;
        }
        let remove_until_deadline = move || {
            let deadline = Instant::now() + REMOVE_BATCH_TIME;
            let remove = |unwanted| if Instant::now() < deadline { remove(unwanted) } else { Some(unwanted) };
            batch.into_iter().filter_map(remove).collect()
        };
        let remaining: Vec<UnwantedLog> = task::blocking(remove_until_deadline).await;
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
        let remaining: Vec<UnwantedLog> = logs.into_iter().filter_map(remove).collect();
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
                tracing::error!(log_dir = %disk.log_dir.path().display(), %error, "cannot delete all unwanted logs");
                disk.on_error(&error);
            }
        }
    }
}

/// Returns the log for a retry if the disk was full or too many files were open.
fn remove(unwanted: UnwantedLog) -> Option<UnwantedLog> {
    let UnwantedLog { partition, log, disk, is_stray } = &unwanted;
    let removed = if *is_stray {
        set_aside(partition, log, disk)
    } else {
        disk.log_dir.delete(log, clock::now()).map(|()| tracing::info!(%partition, "deleted the replica"))
    };
    if let Err(error) = &removed {
        if error.is_full() {
            tracing::warn!(%partition, %error, "cannot delete the log yet; will retry");
            return Some(unwanted);
        }
        disk.on_error(error);
        tracing::error!(%partition, %error, "cannot delete the log");
    }
    None
}

fn set_aside(partition: &PartitionName, log: &Log, disk: &Disk) -> Result<(), StorageError> {
    let path = disk.log_dir.set_aside(log.directory())?;
    let path = path.display();
    tracing::warn!(
        %partition, %path,
        "set aside the log of an unknown topic, which may have been deleted while this broker was down"
    );
    // Without its checkpoint entries, the next start does not report the log as lost.
    match disk.log_dir.forget(partition) {
        // The entries are removed at the latest before a log of this name is created.
        Err(error) if error.is_full() => Ok(()),
        outcome => outcome,
    }
}
