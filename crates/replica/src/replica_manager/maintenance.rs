//! Periodic work on the partitions: timer ticks, retention, and stepping down when a disk hangs.

use std::sync::Arc;

use tokio::sync::watch;
use vltava_host::{clock, task};
use vltava_metadata::ClusterImage;
use vltava_replication::Durability;

use super::dynamic_config::DynamicConfig;
use super::hosted_partitions::HostedPartitions;
use super::local_broker::LocalBroker;
use super::log_dirs::{LogDirs, report_to_disk};
use super::repair::Repairer;
use crate::partition::PartitionContext;

pub(super) struct Maintenance {
    broker: Arc<LocalBroker>,
    config: DynamicConfig,
    context: Arc<PartitionContext>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    repairer: Repairer,
    assigned: watch::Receiver<Arc<ClusterImage>>,
}

impl Maintenance {
    pub fn new(
        broker: &Arc<LocalBroker>,
        config: &DynamicConfig,
        context: &Arc<PartitionContext>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        repairer: Repairer,
        assigned: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            config: config.clone(),
            context: Arc::clone(context),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            repairer,
            assigned: assigned.clone(),
        })
    }

    /// Checks the active partitions for followers that lag or have caught up, for flushes that are due, and for corrupt
    /// logs. Idle partitions are skipped.
    pub fn tick(&self) {
        let image = self.assigned.borrow().clone();
        for partition in self.context.take_scheduled() {
            partition.on_tick();
            self.repairer.recheck_last_copy(&image, &partition);
            if !partition.is_online() {
                self.repairer.repair(&image, &partition);
            }
        }
    }

    /// Deletes the segments that retention allows, and removes the files of deleted logs after their delay.
    pub async fn apply_retention(self: Arc<Self>) {
        let producer_expiration_ms = self.config.number("producer.id.expiration.ms");
        task::blocking(move || {
            let (now, deletion_time) = (clock::now(), self.context.clock.deletion_time());
            let partitions = if self.config.is_cleanup_paused(deletion_time) { vec![] } else { self.partitions.all() };
            for partition in partitions {
                if let Err(error) = partition.clean_up(deletion_time, producer_expiration_ms) {
                    tracing::error!(
                        partition = %partition.name(), %error, is_disk_full = error.is_full(),
                        "retention failed"
                    );
                }
            }
            for disk in self.log_dirs.healthy_disks() {
                // The broker's setting applies, because a deleted topic no longer has its own.
                let delay_ms = self.config.number("log.segment.delete.delay.ms");
                report_to_disk(disk, &disk.log_dir.remove_deleted(now, delay_ms));
            }
        })
        .await;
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
            let config = self.broker.partition_config(&image, id.topic_id).replication;
            let required = config.min_in_sync_replicas.min(state.filled_replicas());
            if config.durability == Durability::Flush && state.isr.len() > required {
                partition.step_down(state.leader_epoch);
            }
        }
    }
}
