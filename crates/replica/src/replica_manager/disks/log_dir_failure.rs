//! Takes failed log directories offline. The broker continues on the others for as long as it can.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use vltava_types::DirectoryId;

use super::log_dirs::LogDirs;
use crate::disk::Disk;
use crate::partition::PartitionContext;
use crate::replica_fetcher::Fetchers;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

pub(crate) struct LogDirFailureHandler {
    metadata_log_dir: PathBuf,
    /// Triggers a heartbeat.
    offline_changed: Arc<Notify>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    fetchers: Arc<Fetchers>,
    offline: Mutex<BTreeSet<DirectoryId>>,
    /// The reason why the broker must stop, once there is one.
    fatal_failure: watch::Sender<Option<String>>,
}

impl LogDirFailureHandler {
    /// `offline` are the directories that failed while their logs were loaded.
    pub fn new(
        broker: &LocalBroker,
        context: &PartitionContext,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        fetchers: &Arc<Fetchers>,
        offline: BTreeSet<DirectoryId>,
    ) -> Arc<Self> {
        Arc::new(Self {
            metadata_log_dir: broker.config.metadata_log_dir.clone(),
            offline_changed: Arc::clone(&context.offline_changed),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            fetchers: Arc::clone(fetchers),
            offline: Mutex::new(offline),
            fatal_failure: watch::Sender::new(None),
        })
    }

    /// Handles the failures so far, and then each one that `disk_failure` announces.
    pub async fn run(handler: Weak<Self>, disk_failure: Arc<Notify>) {
        loop {
            match handler.upgrade() {
                Some(handler) => handler.handle_failures(),
                None => return,
            }
            disk_failure.notified().await;
        }
    }

    pub fn offline_log_dirs(&self) -> Vec<DirectoryId> {
        self.offline.lock().iter().copied().collect()
    }

    pub async fn wait_for_fatal_failure(&self) -> String {
        let mut failure = self.fatal_failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await.expect("the handler owns the sender");
        reason.clone().unwrap_or_default()
    }

    fn handle_failures(&self) {
        for disk in self.log_dirs.failed_disks() {
            if self.log_dirs.take_offline(disk) {
                self.offline.lock().insert(disk.log_dir.directory_id());
                self.stop_replicas_on(disk);
                self.offline_changed.notify_one();
            }
        }
        let mut failed = self.log_dirs.failed_disks().map(|disk| disk.log_dir.path());
        let mut reason = if self.log_dirs.are_all_offline() {
            "all log directories have failed".to_owned()
        } else if let Some(path) = failed.find(|path| *path == self.metadata_log_dir) {
            format!("the log directory {} failed, and it holds the metadata log", path.display())
        } else {
            return;
        };
        if let Some(path) = self.log_dirs.failed_disks().find_map(|disk| disk.log_dir.journal().failed_journal_dir()) {
            reason += &format!("; the cause is the volume of vltava.journal.dir, {}", path.display());
        }
        self.fatal_failure.send_replace(Some(reason));
    }

    fn stop_replicas_on(&self, disk: &Arc<Disk>) {
        for partition in self.partitions.all() {
            if partition.take_log_from(disk).is_some() {
                self.fetchers.unfollow(partition.id());
            }
        }
    }
}
