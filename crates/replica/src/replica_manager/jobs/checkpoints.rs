//! Writes each log directory's checkpoint files from the state of its partitions.
//!
//! The next start uses them as follows:
//! - Recovery after a crash scans a log from its recovery point.
//! - A replica serves reads up to its checkpointed high watermark until it learns a newer one.
//! - Records below the log start offset are never served again.
//! - A log that is recorded as possibly incomplete is reported as such to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_storage::{LogCheckpoint, PartitionName, RecoveryCheckpoint, StorageError};
use vltava_types::{BrokerId, Offset};

use super::progress::JobProgress;
use super::snapshots;
use crate::disk::Disk;
use crate::partition::{Partition, PartitionContext};
use crate::replica_manager::disks::log_dirs::{FREE_SPACE_INTERVAL, LogDirs, report_to_disk};
use crate::replica_manager::hosted_partitions::HostedPartitions;

pub(crate) struct Checkpointer {
    broker_id: BrokerId,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    progress: Arc<JobProgress>,
    assigned: watch::Receiver<Arc<ClusterImage>>,
    applied: watch::Receiver<Arc<ClusterImage>>,
    /// Held from the check for unreplicated tails until their marker is written or removed. It precedes the partition lock.
    marking_tails: Mutex<()>,
}

/// The entries for two checkpoint files of one disk.
pub(crate) struct DiskOffsets {
    pub high_watermarks: Vec<(PartitionName, LogCheckpoint)>,
    pub log_starts: Vec<(PartitionName, LogCheckpoint)>,
}

impl Checkpointer {
    pub fn new(
        broker_id: BrokerId,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        progress: &Arc<JobProgress>,
        assigned: &watch::Receiver<Arc<ClusterImage>>,
        applied: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let log_dirs = Arc::clone(log_dirs);
        let partitions = Arc::clone(partitions);
        Arc::new(Self {
            broker_id,
            log_dirs,
            partitions,
            progress: Arc::clone(progress),
            assigned: assigned.clone(),
            applied: applied.clone(),
            marking_tails: Mutex::default(),
        })
    }

    /// Checkpoints the log start offsets whenever a partition asks for it, so that DeleteRecords and followers need not
    /// wait for the next periodic checkpoint.
    pub async fn run_for_log_starts(checkpointer: Weak<Self>, context: Arc<PartitionContext>) {
        loop {
            context.log_starts_moved.notified().await;
            let Some(checkpointer) = checkpointer.upgrade() else { return };
            let checkpoint_all = move || {
                let disks = checkpointer.log_dirs.healthy_disks();
                let written: Vec<bool> = disks.map(|disk| checkpointer.checkpoint_log_starts(disk)).collect();
                written.into_iter().all(|written| written)
            };
            if !task::blocking(checkpoint_all).await {
                // A full disk may have free space by then. The retry skips a failed disk.
                tokio::time::sleep(FREE_SPACE_INTERVAL).await;
                context.log_starts_moved.notify_one();
            }
        }
    }

    /// Returns whether nothing has failed, like the other periodic checkpoints.
    pub fn checkpoint_high_watermarks(&self) -> bool {
        let partitions = self.partitions.all();
        self.log_dirs.on_each_disk(|disk| {
            disk.log_dir.checkpoint_high_watermarks(DiskOffsets::of(&partitions, disk).high_watermarks)?;
            self.remove_settled_tails_marker(disk)
        })
    }

    /// Call it while the broker stops. The next run cannot tell otherwise that a successor may lack records which this one
    /// acknowledged with `acks=1`.
    pub fn mark_unreplicated_tails(&self) {
        let _marking = self.marking_tails.lock();
        let partitions = self.partitions.all();
        partitions.iter().for_each(|partition| partition.stop_acknowledging_alone());
        // A run that took no roles has settled nothing.
        for disk in self.log_dirs.healthy_disks().filter(|_| !partitions.is_empty()) {
            report_to_disk(disk, &disk.log_dir.list_unreplicated_tails(unreplicated_tails(&partitions, disk)));
        }
    }

    /// A marker that outlived its tails would raise an alarm for whatever tails a later crash leaves.
    fn remove_settled_tails_marker(&self, disk: &Arc<Disk>) -> Result<(), StorageError> {
        // Until an image is applied, logs have yet to be opened and to read the marker.
        let is_starting = self.applied.borrow().brokers.is_empty();
        if is_starting || !disk.log_dir.has_unreplicated_tails() {
            return Ok(());
        }
        let _marking = self.marking_tails.lock();
        let partitions = self.partitions.all();
        if partitions.is_empty() || !unreplicated_tails(&partitions, disk).is_empty() {
            return Ok(());
        }
        disk.log_dir.set_unreplicated_tails(false)
    }

    /// Checkpoints recovery points, log start offsets and the jobs' progress, requests a journal checkpoint, and closes
    /// unused files.
    pub fn checkpoint_logs(&self) -> bool {
        let partitions = self.partitions.all();
        let has_succeeded = self.log_dirs.on_each_disk(|disk| {
            let written = disk.log_dir.checkpoint_recovery_points(recovery_points(&partitions, disk));
            self.checkpoint_log_starts(disk);
            disk.log_dir.journal().request_checkpoint();
            written
        });
        self.progress.save();
        for partition in &partitions {
            partition.close_unused_files();
        }
        has_succeeded
    }

    /// Takes the producer snapshots that are due.
    pub fn snapshot_producers(&self) -> bool {
        let partitions = self.partitions.all();
        self.log_dirs.on_each_disk(|disk| snapshots::take_due(&partitions, disk))
    }

    /// Writes what needs open logs at a shutdown. The recovery points follow once the logs are closed, and then need no syncs
    /// of indexes.
    pub fn checkpoint_before_closing(&self) {
        for disk in self.log_dirs.healthy_disks() {
            self.checkpoint_log_starts(disk);
        }
        self.progress.save();
        self.mark_in_sync_logs_complete();
    }

    /// Returns whether the disk's checkpoint file is up to date.
    pub fn checkpoint_log_starts(&self, disk: &Arc<Disk>) -> bool {
        let _in_order = disk.log_start_checkpoint.lock();
        let partitions = self.partitions.all();
        let mut changed = vec![];
        for partition in &partitions {
            if let Some(checkpoint) = partition.log_start_to_checkpoint(disk) {
                changed.push((partition, checkpoint));
            }
        }
        // No partition is locked under the file's lock, because a truncation takes the two locks in the opposite order.
        let starts = changed.iter().map(|(partition, checkpoint)| (partition.name(), checkpoint.clone()));
        let outcome = disk.log_dir.checkpoint_log_start_offsets(starts);
        report_to_disk(disk, &outcome);
        if outcome.is_ok() {
            for (partition, checkpoint) in changed {
                partition.on_log_start_checkpointed(&checkpoint);
            }
        }
        outcome.is_ok()
    }

    /// Records that possibly incomplete logs are complete once their replicas are in sync. Writes only on a change.
    pub fn mark_in_sync_logs_complete(&self) -> bool {
        let partitions = self.partitions.all();
        self.log_dirs.on_each_disk(|disk| disk.log_dir.mark_complete(&self.newly_complete_logs(&partitions, disk)))
    }

    /// A replica that is in the ISR of an image from this run of the broker holds every committed record.
    fn newly_complete_logs(&self, partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> BTreeSet<PartitionName> {
        let image = self.assigned.borrow().clone();
        let is_in_sync = |partition: &&Arc<Partition>| {
            let id = partition.id();
            image.partition(id.topic_id, id.partition).is_some_and(|state| state.isr.contains(&self.broker_id))
        };
        let on_disk = partitions.iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk));
        let marked = on_disk.filter(|partition| disk.log_dir.is_possibly_incomplete(partition.name()));
        let complete = marked.filter(|partition| partition.is_online()).filter(is_in_sync);
        complete.map(|partition| partition.name().clone()).collect()
    }
}

fn unreplicated_tails(partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> BTreeMap<PartitionName, Offset> {
    let on_disk = partitions.iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk));
    on_disk.filter_map(|partition| partition.unreplicated_end().map(|end| (partition.name().clone(), end))).collect()
}

/// The recovery points to checkpoint. Syncing their indexes yields to commits and can take long, so logs that were
/// truncated, replaced or moved meanwhile are left for the next checkpoint.
fn recovery_points(partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> BTreeMap<PartitionName, RecoveryCheckpoint> {
    let (changed, mut points): (Vec<_>, Vec<_>) =
        partitions.iter().filter_map(|partition| Some((partition, partition.recovery_checkpoint(disk)?))).unzip();
    RecoveryCheckpoint::sync_indexes_together(&mut points, disk.log_dir.pacer());
    let valid = changed.into_iter().zip(points).filter(|(partition, point)| {
        partition.recovery_checkpoint(disk).is_some_and(|now| point.is_valid_beside(&now))
    });
    valid.map(|(partition, point)| (partition.name().clone(), point)).collect()
}

impl DiskOffsets {
    /// The current offsets of those of `partitions` that are on `disk`.
    pub fn of(partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> Self {
        let offsets = partitions.iter().filter_map(|partition| {
            let (high_watermark, log_start) = partition.offsets_to_checkpoint(disk)?;
            Some(((partition.name().clone(), high_watermark), (partition.name().clone(), log_start)))
        });
        let (high_watermarks, log_starts) = offsets.unzip();
        Self { high_watermarks, log_starts }
    }
}
