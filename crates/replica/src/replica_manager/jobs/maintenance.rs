//! Periodic work on the partitions: timer ticks, retention, and stepping down when a disk hangs.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::error;
use vltava_host::{clock, events, task};
use vltava_metadata::ClusterImage;
use vltava_replication::Durability;
use vltava_storage::StorageError;

use super::progress::JobProgress;
use super::repair::Repairer;
use crate::disk::Disk;
use crate::partition::{Partition, PartitionContext};
use crate::replica_manager::disks::log_dirs::LogDirs;
use crate::replica_manager::dynamic_config::DynamicConfig;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

pub(crate) struct Maintenance {
    broker: Arc<LocalBroker>,
    config: DynamicConfig,
    context: Arc<PartitionContext>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    progress: Arc<JobProgress>,
    repairer: Repairer,
    assigned: watch::Receiver<Arc<ClusterImage>>,
}

impl Maintenance {
    #[expect(clippy::too_many_arguments, reason = "a job names each part that it uses")]
    pub fn new(
        broker: &Arc<LocalBroker>,
        config: &DynamicConfig,
        context: &Arc<PartitionContext>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        progress: &Arc<JobProgress>,
        repairer: Repairer,
        assigned: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            config: config.clone(),
            context: Arc::clone(context),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            progress: Arc::clone(progress),
            repairer,
            assigned: assigned.clone(),
        })
    }

    /// Checks the active partitions for followers that lag or have caught up, for flushes that are due, and for corrupt
    /// logs. Idle partitions are skipped.
    pub fn tick(&self) {
        let removals = self.context.removed_followers.lock().take_due(self.context.now_ms());
        removals.into_iter().for_each(events::emit);
        let image = self.assigned.borrow().clone();
        for partition in self.context.take_scheduled() {
            partition.on_tick();
            self.repairer.recheck_last_copy(&image, &partition);
            if !partition.is_online() {
                self.repairer.repair(&image, &partition);
            }
        }
    }

    /// Deletes the segments and the producers that have expired. Blocks on the disk. Returns whether nothing has failed.
    pub fn apply_retention(&self) -> bool {
        let expiration_ms = self.config.number("producer.id.expiration.ms");
        let now = self.context.clock.deletion_time();
        if self.config.is_cleanup_paused(now) {
            return true;
        }
        let mut has_succeeded = !self.context.clock.is_unchecked();
        for partition in self.partitions.all() {
            let mark = partition.age_producers(self.progress.get(partition.id()).idle_mark, now, expiration_ms);
            self.progress.update(partition.id(), |entry| entry.idle_mark = mark);
            has_succeeded &= report_retention(&partition, partition.clean_up(now, expiration_ms));
        }
        self.progress.retain(|id| self.partitions.get(id).is_some());
        self.progress.save();
        has_succeeded
    }

    /// Removes the files of deleted logs after their delay. On a disk that is short of space, it waits neither for that
    /// delay nor for the next retention check. Returns whether nothing has failed.
    pub async fn free_space(self: Arc<Self>) -> bool {
        if !self.log_dirs.healthy_disks().any(|disk| disk.log_dir.has_deleted() || disk.room.is_short()) {
            return true;
        }
        // The broker's setting applies, because a deleted topic no longer has its own.
        let delay_ms = self.config.number("log.segment.delete.delay.ms");
        let delay_on = move |disk: &Disk| if disk.room.is_short() { 0 } else { delay_ms };
        task::blocking(move || {
            let has_removed =
                self.log_dirs.on_each_disk(|disk| disk.log_dir.remove_deleted(clock::now(), delay_on(disk)));
            self.apply_retention_on_short_disks() && has_removed
        })
        .await
    }

    fn apply_retention_on_short_disks(&self) -> bool {
        let now = self.context.clock.deletion_time();
        if self.config.is_cleanup_paused(now) {
            return true;
        }
        // Select them first, so that a topic shrinks in all of its partitions, though the first ones end the shortage.
        let mut partitions = self.partitions.all();
        partitions.retain(|partition| partition.disk().room.is_short());
        let mut has_succeeded = true;
        for partition in partitions {
            let deleted = partition.delete_old_segments(now).and_then(|()| partition.remove_all_deleted_files());
            has_succeeded &= report_retention(&partition, deleted);
        }
        has_succeeded
    }

    /// Gives up the leaderships on disks that hang, since a leader in `flush` mode commits nothing while its disk
    /// hangs.
    ///
    /// A leader steps down only if the other in-sync replicas are enough to continue. Below `min.insync.replicas` they
    /// could not commit either, and the controller would no longer count this replica as complete.
    pub fn step_down_on_hung_disks(&self) {
        // Without a session other brokers take over anyway, and this broker's view of the ISR may be stale.
        if !self.context.is_serving() || !self.log_dirs.disks().iter().any(|disk| disk.hangs()) {
            return;
        }
        let image = self.assigned.borrow().clone();
        for (id, state) in image.partitions_led_by(self.broker.id()) {
            let Some(partition) = self.partitions.get(id).filter(|partition| partition.disk().hangs()) else {
                continue;
            };
            let config = self.broker.partition_config(&image, id.topic_id);
            let required = config.min_in_sync_replicas(state).min(state.filled_replicas());
            if config.replication.durability == Durability::Flush && state.isr.len() > required {
                partition.step_down(state.leader_epoch);
            }
        }
    }
}

/// Logs a failure. Returns whether retention has succeeded.
fn report_retention(partition: &Partition, outcome: Result<(), StorageError>) -> bool {
    let Err(error) = outcome else { return true };
    error!(
        name: "every-5-minutes",
        partition = %partition.name(), %error, is_disk_full = error.is_full(),
        "retention failed"
    );
    false
}
