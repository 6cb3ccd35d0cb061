//! Keeps each log directory's record of the hosted topics up to date (see `unclaimed`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_storage::{HostedTopics, LogDir};
use vltava_types::{BrokerId, DirectoryId, TopicId};

use super::unclaimed::continues;
use crate::replica_manager::disks::log_dirs::{LogDirs, report_to_disk};
use crate::replica_manager::hosted_partitions::{HostedPartitions, NotOpened};

/// Recording visits every partition, so it is limited to this fraction of the time.
const TIME_DIVISOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct TopicRecorder {
    broker_id: BrokerId,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    at_start: BTreeMap<DirectoryId, HostedTopics>,
    settled: watch::Sender<Option<Arc<ClusterImage>>>,
    /// What this run has written to every directory.
    recorded: Mutex<Option<HostedTopics>>,
}

impl TopicRecorder {
    pub fn new(broker_id: BrokerId, log_dirs: &Arc<LogDirs>, partitions: &Arc<HostedPartitions>) -> Arc<Self> {
        let at_start = log_dirs.disks().iter().map(|disk| (disk.log_dir.directory_id(), disk.log_dir.hosted_topics()));
        Arc::new(Self {
            broker_id,
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            at_start: at_start.collect(),
            settled: watch::Sender::default(),
            recorded: Mutex::default(),
        })
    }

    /// What an earlier run recorded in this directory. `None` if the directory is offline.
    pub fn at_start(&self, log_dir: &LogDir) -> Option<&HostedTopics> {
        self.at_start.get(&log_dir.directory_id())
    }

    pub fn was_hosted(&self, topic_id: TopicId) -> bool {
        self.at_start.values().any(|hosted| hosted.topics.contains(&topic_id))
    }

    /// Marks the logs as of another history if `image` lacks metadata that they were written under. Call it before the
    /// image is applied.
    pub fn check_lineage(&self, before: &ClusterImage, image: &ClusterImage) {
        let mut is_rolled_back = false;
        for disk in self.log_dirs.healthy_disks() {
            let recorded = || self.at_start(&disk.log_dir)?.last_change;
            let followed = if before.brokers.is_empty() { recorded() } else { before.lineage.last() };
            if followed.is_some_and(|change| image.lineage.has_forgotten(change)) {
                warn!(
                    log_dir = %disk.log_dir.path().display(),
                    "the metadata is older than this directory, as after a restore; records that it lacks will be set aside"
                );
                report_to_disk(disk, &task::block_in_place(|| disk.log_dir.mark_other_history()));
                is_rolled_back = true;
            }
        }
        if is_rolled_back {
            self.partitions.all().iter().for_each(|partition| partition.on_other_history());
        }
    }

    /// Every log that `image` does not assign here has been removed, so the earlier record is no longer needed.
    pub fn on_settled(&self, image: &Arc<ClusterImage>) {
        self.settled.send_replace(Some(Arc::clone(image)));
    }

    pub async fn run(recorder: Weak<Self>) {
        let Some(mut settled) = recorder.upgrade().map(|recorder| recorder.settled.subscribe()) else { return };
        while let Some(recorder) = recorder.upgrade() {
            let started = Instant::now();
            let is_recorded = task::blocking(move || recorder.record()).await;
            sleep((started.elapsed() * TIME_DIVISOR).min(MAX_PAUSE)).await;
            let _ = timeout(if is_recorded { Duration::MAX } else { MAX_PAUSE }, settled.changed()).await;
        }
    }

    /// Returns whether every directory is up to date.
    pub fn record(&self) -> bool {
        let mut recorded = self.recorded.lock();
        let Some(image) = self.settled.borrow().clone() else { return true };
        let assigned = || image.partitions_hosted_by(self.broker_id).map(|(id, _)| id);
        let mut hosted = HostedTopics::new(image.offset, assigned().map(|id| id.topic_id));
        for id in assigned().filter(|id| !self.was_hosted(id.topic_id)) {
            // The directory of this name may be an earlier topic's, which the next start must not adopt.
            if self.partitions.why_not_opened(id) == Some(NotOpened::Absent) {
                hosted.topics.remove(&id.topic_id);
            }
        }
        hosted.last_change = image.lineage.last();
        hosted.partitions.extend(assigned().filter(|_| hosted.last_change.is_some()));
        let is_current = |old: &HostedTopics| {
            old.topics == hosted.topics && old.last_change == hosted.last_change && continues(old.offset, hosted.offset)
        };
        if recorded.as_ref().is_some_and(is_current) {
            return true;
        }
        let mut is_written = true;
        for disk in self.log_dirs.healthy_disks() {
            let written = disk.log_dir.write_hosted_topics(&hosted);
            report_to_disk(disk, &written);
            is_written &= written.is_ok();
        }
        *recorded = is_written.then_some(hosted);
        is_written
    }
}
