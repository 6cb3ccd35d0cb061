//! Closes all logs at shutdown, in an order that is safe if the process crashes between any two steps.
//!
//! 1. Every log is flushed and closed.
//! 2. Each directory's checkpoints are written, with the recovery points of the closed logs.
//! 3. A directory gets its clean-shutdown marker if all its logs closed and its checkpoints were written. Without the
//!    marker the next start recovers the logs, and the broker registers as after an unclean shutdown.
//! 4. The logs that were queued for deletion are deleted. After a crash here, the next start finds them unclaimed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::task;
use vltava_storage::{Log, PartitionName, RecoveryCheckpoint};
use vltava_types::{BrokerEpoch, DirectoryId};

use super::disks::log_dirs::{LogDirs, report_to_disk};
use super::hosted_partitions::HostedPartitions;
use super::images::log_opener::LogOpener;
use super::images::log_remover::{LogRemover, UnwantedLog};
use super::jobs::checkpoints::{Checkpointer, DiskOffsets};
use super::local_broker::LocalBroker;
use super::startup::unclaimed::Disposal;
use crate::partition::{Partition, ReplicaOffline};

/// How many logs are closed concurrently.
const CLOSE_THREADS: usize = 4;

pub(super) struct LogCloser {
    broker: Arc<LocalBroker>,
    previous_broker_epoch: BrokerEpoch,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    opener: Arc<LogOpener>,
    remover: Arc<LogRemover>,
    checkpointer: Arc<Checkpointer>,
}

/// The result of closing one log.
struct ClosedLog {
    partition: PartitionName,
    log_dir: DirectoryId,
    /// The recovery point, if it should be checkpointed.
    outcome: Result<Option<RecoveryCheckpoint>, ReplicaOffline>,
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
        })
    }

    /// Returns whether every directory got its clean-shutdown marker. The image task must have stopped.
    pub async fn close_all(self: &Arc<Self>) -> bool {
        let closer = Arc::clone(self);
        let (mut closed, to_delete, offsets) = task::blocking(move || {
            let (closed, to_delete) = closer.close_unhosted_logs();
            closer.mark_unreplicated_tails();
            closer.checkpointer.checkpoint_logs();
            closer.checkpointer.mark_in_sync_logs_complete();
            (closed, to_delete, closer.final_offsets())
        })
        .await;
        // Closing a log mostly waits for the disk, which can flush several at a time.
        let close = |partition: Arc<Partition>| {
            let outcome = partition.close();
            // The directory is read after closing, because a move may have completed just before.
            let log_dir = partition.disk().log_dir.directory_id();
            ClosedLog { partition: partition.name().clone(), log_dir, outcome }
        };
        closed.extend(task::blocking_each(CLOSE_THREADS, self.partitions.all(), close).await);
        let closer = Arc::clone(self);
        task::blocking(move || {
            let is_clean = closer.write_checkpoints_and_markers(closed, offsets);
            closer.opener.recorder().record();
            closer.remover.delete_all(to_delete);
            is_clean
        })
        .await
    }

    /// Without a controlled shutdown, no controller knows that a successor may lack this broker's `acks=1` records.
    fn mark_unreplicated_tails(&self) {
        let mut partitions = self.partitions.all();
        partitions.retain(|partition| partition.has_unreplicated_tail());
        // A run that took no roles has settled nothing.
        for disk in self.log_dirs.healthy_disks().filter(|_| self.partitions.count() > 0) {
            let has_any = partitions.iter().any(|partition| Arc::ptr_eq(&partition.disk(), disk));
            report_to_disk(disk, &disk.log_dir.set_unreplicated_tails(has_any));
        }
    }

    /// Closes the logs that no image has claimed and those that are queued for removal. Also returns the logs to
    /// delete, each of which the next start would otherwise set aside.
    fn close_unhosted_logs(&self) -> (Vec<ClosedLog>, Vec<UnwantedLog>) {
        let mut closed = vec![];
        for mut found in self.opener.close().into_values() {
            // If the disk has lost records, the old recovery point may be the only evidence, so it is not overwritten.
            let is_intact = found.recovery.lost_below.is_none() && found.recovery.hole_from.is_none();
            let closing = close(&found.partition, &mut found.log);
            let outcome = closing.map(|()| found.log.recovery_checkpoint().filter(|_| is_intact));
            closed.push(ClosedLog { partition: found.partition, log_dir: found.log_dir.directory_id(), outcome });
        }
        let mut unwanted = self.remover.take_all();
        for UnwantedLog { partition, log, disk, .. } in &mut unwanted {
            let outcome = close(partition, log).map(|()| None);
            closed.push(ClosedLog { partition: partition.clone(), log_dir: disk.log_dir.directory_id(), outcome });
        }
        unwanted.retain(|unwanted| unwanted.disposal == Disposal::Delete);
        (closed, unwanted)
    }

    /// The offsets of each disk, read while the logs are still open.
    fn final_offsets(&self) -> Vec<DiskOffsets> {
        let partitions = self.partitions.all();
        self.log_dirs.disks().iter().map(|disk| DiskOffsets::of(&partitions, disk)).collect()
    }

    /// Returns whether every directory got its marker.
    fn write_checkpoints_and_markers(&self, closed: Vec<ClosedLog>, offsets: Vec<DiskOffsets>) -> bool {
        let mut with_unclosed_logs = BTreeSet::new();
        let mut recovery_points: BTreeMap<DirectoryId, BTreeMap<PartitionName, RecoveryCheckpoint>> = BTreeMap::new();
        for ClosedLog { partition, log_dir, outcome } in closed {
            match outcome {
                Ok(recovery_point) => {
                    let of_log_dir = recovery_points.entry(log_dir).or_default();
                    of_log_dir.extend(recovery_point.map(|recovery_point| (partition, recovery_point)));
                }
                Err(ReplicaOffline) => {
                    with_unclosed_logs.insert(log_dir);
                }
            }
        }
        let mut is_clean = true;
        for (disk, DiskOffsets { high_watermarks, log_starts }) in self.log_dirs.disks().iter().zip(offsets) {
            let log_dir = &disk.log_dir;
            let recovery_points = recovery_points.remove(&log_dir.directory_id()).unwrap_or_default();
            let written = log_dir
                .checkpoint_recovery_points(recovery_points)
                .and_then(|()| log_dir.checkpoint_high_watermarks(high_watermarks))
                .and_then(|()| log_dir.checkpoint_log_start_offsets(log_starts));
            report_to_disk(disk, &written);
            // If this run never registered, the previous run is still the last one that wrote anything.
            let epoch = self.broker.epoch().max(self.previous_broker_epoch);
            let has_failed = disk.has_failed.load(Ordering::Acquire);
            let may_mark = !with_unclosed_logs.contains(&log_dir.directory_id()) && written.is_ok() && !has_failed;
            let marked = may_mark && epoch != BrokerEpoch::NONE && {
                let marked = log_dir.write_clean_shutdown_marker(epoch);
                report_to_disk(disk, &marked);
                marked.is_ok()
            };
            is_clean &= marked;
        }
        is_clean
    }
}

fn close(partition: &PartitionName, log: &mut Log) -> Result<(), ReplicaOffline> {
    log.close().map_err(|error| {
        tracing::error!(%partition, %error, "closing the log failed");
        ReplicaOffline
    })
}
