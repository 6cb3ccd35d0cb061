//! The task that applies metadata images.
//!
//! An image is applied in two stages, and each stage publishes it:
//! 1. *Assigned*: every hosted partition has the role and the settings that the image gives it. This happens at once.
//! 2. *Applied*: the logs of new replicas are open, or have failed to open.
//!
//! Creating and deleting logs may take long, so the task does both in batches and looks for a newer image between them.
//! A newer image may move a leadership away, and a broker that does not learn of that in time must stop serving.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, watch};
use vltava_metadata::ClusterImage;

use super::log_opener::{LogOpener, MissingLogs};
use super::log_remover::LogRemover;
use super::roles::RoleAssigner;
use crate::replica_manager::disks::moves::LogMover;
use crate::replica_manager::local_broker::LocalBroker;

/// The pause before a failed creation or deletion of a log is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct ImageApplier {
    broker: Arc<LocalBroker>,
    roles: RoleAssigner,
    opener: Arc<LogOpener>,
    remover: Arc<LogRemover>,
    mover: Arc<LogMover>,
    assigned: watch::Sender<Arc<ClusterImage>>,
    applied: watch::Sender<Arc<ClusterImage>>,
    /// Has one permit, which the task holds while it works. Logs then pass between the opener, the hosted partitions
    /// and the remover, and may be in none of them. A shutdown takes the permit and closes the semaphore.
    applying: Semaphore,
}

impl ImageApplier {
    pub fn new(
        broker: &Arc<LocalBroker>,
        roles: RoleAssigner,
        opener: Arc<LogOpener>,
        remover: Arc<LogRemover>,
        mover: &Arc<LogMover>,
        assigned: watch::Sender<Arc<ClusterImage>>,
        applied: watch::Sender<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let broker = Arc::clone(broker);
        let mover = Arc::clone(mover);
        Arc::new(Self { broker, roles, opener, remover, mover, assigned, applied, applying: Semaphore::new(1) })
    }

    /// Applies images as they arrive, until the applier is stopped or dropped.
    pub async fn run(applier: Weak<Self>) {
        let Some(mut images) = applier.upgrade().map(|applier| applier.broker.controller.images()) else { return };
        let mut assigned: Arc<ClusterImage> = Arc::default();
        // The image that will be published as applied next, and the logs that it still lacks. The logs of newer images
        // wait, or a steady stream of new partitions would keep every image from being published.
        let mut next = Arc::clone(&assigned);
        let mut missing = MissingLogs::new();
        // Logs whose creation failed and is being retried.
        let mut deferred = MissingLogs::new();
        let mut has_seen_registration = false;
        loop {
            let image = images.borrow_and_update().clone();
            let Some(applier) = applier.upgrade() else { return };
            let Ok(permit) = applier.applying.acquire().await else { return };
            has_seen_registration = has_seen_registration || applier.broker.is_registered_in(&image);
            if has_seen_registration && assigned.offset < image.offset {
                applier.opener.recorder().check_lineage(&assigned, &image);
                applier.roles.assign(&assigned, &image);
                applier.assigned.send_replace(Arc::clone(&image));
                applier.rebuild(&image).await;
                assigned = image;
            }
            if missing.is_empty() {
                missing = applier.opener.missing_logs(&next, &assigned);
                next = Arc::clone(&assigned);
            }
            applier.open_batch(&mut missing, &assigned).await;
            if !missing.is_empty() {
                continue;
            }
            applier.publish_applied(&next);
            // Deletions come after publishing, because no request waits for them.
            if applier.remover.remove_batch().await || next.offset < assigned.offset {
                continue;
            }
            if deferred.is_empty() {
                deferred = applier.opener.deferred_logs();
            }
            if !deferred.is_empty() {
                applier.open_batch(&mut deferred, &assigned).await;
                // Wakes the subscribers that found these logs missing.
                applier.applied.send_modify(|_| {});
                if !deferred.is_empty() {
                    continue;
                }
            }
            if has_seen_registration {
                applier.opener.drop_missing_directories_if_all_open().await;
                if applier.remover.is_idle() {
                    applier.opener.recorder().on_settled(&assigned);
                }
            }
            let is_done = applier.opener.deferred_logs().is_empty() && applier.remover.is_idle();
            let pause = if is_done { Duration::MAX } else { RETRY_PAUSE };
            let pause = applier.remover.remaining_pause().map_or(pause, |remaining| remaining.min(pause));
            drop(permit);
            drop(applier);
            if let Ok(Err(_)) = tokio::time::timeout(pause, images.changed()).await {
                return;
            }
        }
    }

    pub fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.assigned.subscribe()
    }

    pub fn applied_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.applied.subscribe()
    }

    /// Waits for the batch in progress and prevents further ones. Returns the permit, or `None` if already stopped.
    pub async fn stop(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.applying.acquire().await.ok();
        self.applying.close();
        permit
    }

    /// Opens or creates the logs, and gives the new partitions their roles.
    pub async fn open_logs(&self, missing: &MissingLogs, image: &ClusterImage) {
        if self.opener.open_all(missing, image).await {
            self.roles.set_roles(missing.keys(), image, &BTreeMap::new());
        }
    }

    /// Gives new logs to the replicas of failed disks that the balancer repairs here. It starts only a few at a time.
    async fn rebuild(&self, image: &ClusterImage) {
        let ids = self.opener.to_rebuild(image);
        if !ids.is_empty() {
            self.roles.give_up(&ids, image);
            self.open_logs(&ids.into_iter().map(|id| (id, true)).collect(), image).await;
        }
    }

    /// Takes one batch out of `missing` and opens it.
    async fn open_batch(&self, missing: &mut MissingLogs, image: &ClusterImage) {
        let size = self.opener.batch_size(missing, image);
        let batch: MissingLogs = std::iter::from_fn(|| missing.pop_first()).take(size).collect();
        self.open_logs(&batch, image).await;
    }

    fn publish_applied(&self, image: &Arc<ClusterImage>) {
        if self.applied.borrow().offset < image.offset {
            let before = self.applied.send_replace(Arc::clone(image));
            let is_first = before.brokers.is_empty();
            if is_first {
                self.opener.discard_unclaimed(image);
                self.mover.resume_interrupted_moves();
            }
        }
    }

    #[cfg(test)]
    pub fn opener(&self) -> &Arc<LogOpener> {
        &self.opener
    }
}
