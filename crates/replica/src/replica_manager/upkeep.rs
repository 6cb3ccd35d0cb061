//! What happens by time: lag, retention, checkpoints, space, and failed disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use vltava_host::{clock, task};
use vltava_metadata::ClusterImage;
use vltava_replication::Durability;
use vltava_storage::{Log, LogCheckpoint, PartitionName, RecoveryCheckpoint, StorageError};
use vltava_types::{BrokerEpoch, DirectoryId, TopicPartition};

use super::ReplicaManager;
use super::apply::Unwanted;
use crate::disk::Disk;
use crate::partition::{Damage, Partition, ReplicaOffline, Surroundings, on_damage};

/// How often followers are looked at, at most and at least.
const MIN_TICK: Duration = Duration::from_millis(50);
const MAX_TICK: Duration = Duration::from_millis(500);

/// How many logs are closed at the same time.
const CLOSE_THREADS: usize = 4;

/// How often free space is looked at.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// How often it is noted who is in sync again.
const TRUST_INTERVAL: Duration = Duration::from_secs(1);

/// Looks at followers that lag or caught up, at records that wait to be flushed, and at corrupt logs. Partitions that are
/// at rest are not among those it looks at.
pub(super) async fn tick(manager: Weak<ReplicaManager>) {
    let Some(interval) = manager.upgrade().map(|manager| {
        let lag_time_max = manager.config.replication.replica_lag_time_max;
        (lag_time_max / 2).clamp(MIN_TICK, MAX_TICK)
    }) else {
        return;
    };
    every(manager, interval, |manager| async move {
        let image = manager.assigned.borrow().clone();
        manager.surroundings.batch_cache.expire(manager.surroundings.now_ms());
        for partition in manager.surroundings.take_restless() {
            partition.on_tick();
            manager.reconsider_damage(&image, &partition);
            if !partition.is_online() {
                manager.repair(&image, &partition);
            }
        }
    })
    .await;
}

/// Has others lead where a disk hangs. Apart from all that may wait for that disk itself.
pub(super) async fn watch_flushes(manager: Weak<ReplicaManager>) {
    every(manager, MAX_TICK, |manager| async move {
        // Without a session others lead anyway, and who is in sync is not known here any more.
        if manager.surroundings.is_serving() && manager.disks.iter().any(|disk| disk.hangs()) {
            step_down_where_disks_hang(&manager);
        }
    })
    .await;
}

/// In the flush mode a leader commits nothing meanwhile. Where enough others are in sync, they go on without it. Below
/// `min.insync.replicas` they could not, and the controller would count on what is here no more.
fn step_down_where_disks_hang(manager: &ReplicaManager) {
    let image = manager.assigned.borrow().clone();
    for (id, wanted) in image.partitions_led_by(manager.config.node_id) {
        let Some(partition) = manager.partition(id).filter(|partition| partition.disk().hangs()) else { continue };
        let config = manager.partition_config(&image, id.topic_id).replication;
        let required = config.min_in_sync_replicas.min(wanted.filled_replicas());
        if config.durability == Durability::Flush && wanted.isr.len() > required {
            partition.step_down(wanted.leader_epoch);
        }
    }
}

/// Deletes what retention allows, and the files of what was deleted long enough ago.
pub(super) async fn clean_up(manager: Weak<ReplicaManager>) {
    let Some(interval) = manager.upgrade().map(|manager| manager.config.storage.retention_check_interval) else {
        return;
    };
    every(manager, interval, |manager| async move {
        let expiration_ms = dynamic_number(&manager, "producer.id.expiration.ms");
        task::blocking(move || {
            let now = clock::now();
            for partition in manager.partitions() {
                if let Err(error) = partition.clean_up(now, expiration_ms) {
                    tracing::error!(partition = %partition.name(), %error, "retention failed");
                }
            }
            for disk in working_disks(&manager) {
                note(disk, &disk.log_dir.remove_deleted(now, delete_delay_ms(&manager)));
            }
        })
        .await;
    })
    .await;
}

/// A restarted replica serves reads from its checkpointed high watermark on.
pub(super) async fn checkpoint_high_watermarks(manager: Weak<ReplicaManager>) {
    let Some(interval) = manager.upgrade().map(|manager| manager.config.storage.high_watermark_checkpoint_interval)
    else {
        return;
    };
    every(manager, interval, |manager| async move {
        task::blocking(move || {
            let partitions = manager.partitions();
            for disk in working_disks(&manager) {
                let (high_watermarks, _) = offsets_of(&partitions, disk);
                note(disk, &disk.log_dir.checkpoint_high_watermarks(high_watermarks));
            }
        })
        .await;
    })
    .await;
}

/// Recovery after a crash begins at the checkpointed recovery point, and nothing before the checkpointed log start is
/// served again.
pub(super) async fn checkpoint_logs(manager: Weak<ReplicaManager>) {
    let Some(interval) = manager.upgrade().map(|manager| {
        let storage = &manager.config.storage;
        storage.recovery_point_checkpoint_interval.min(storage.log_start_offset_checkpoint_interval)
    }) else {
        return;
    };
    every(manager, interval, |manager| async move {
        task::blocking(move || manager.checkpoint_logs()).await;
    })
    .await;
}

/// Soon, since the next start begins anew what is not noted as complete: a controlled shutdown has the replica leave the ISR before
/// the last checkpoints are written.
pub(super) async fn trust_again(manager: Weak<ReplicaManager>) {
    every(manager, TRUST_INTERVAL, |manager| async move {
        task::blocking(move || manager.trust_again()).await;
    })
    .await;
}

/// A log start that somebody waits for does not wait for the next round.
pub(super) async fn checkpoint_log_starts(manager: Weak<ReplicaManager>, surroundings: Arc<Surroundings>) {
    loop {
        surroundings.log_starts_moved.notified().await;
        let Some(manager) = manager.upgrade() else { return };
        let checkpoint_all = move || {
            let written: Vec<bool> = working_disks(&manager).map(|disk| manager.checkpoint_log_starts(disk)).collect();
            written.into_iter().all(|written| written)
        };
        if !task::blocking(checkpoint_all).await {
            // A disk that is full may have room by then; one that has failed does not work any more.
            tokio::time::sleep(SPACE_INTERVAL).await;
            surroundings.log_starts_moved.notify_one();
        }
    }
}

/// A full disk refuses records before the file system does. Between two looks, appends are counted.
pub(super) async fn watch_space(manager: Weak<ReplicaManager>) {
    every(manager, SPACE_INTERVAL, |manager| async move {
        working_disks(&manager).for_each(|disk| disk.look());
    })
    .await;
}

/// Gives up the replicas of disks that fail, and goes on with the others.
pub(super) async fn take_failed_disks_offline(manager: Weak<ReplicaManager>, failure: Arc<Notify>) {
    loop {
        {
            let Some(manager) = manager.upgrade() else { return };
            for disk in manager.disks.iter().filter(|disk| disk.has_failed.load(Ordering::Acquire)) {
                if manager.logs.take_offline(&disk.log_dir) {
                    manager.offline.lock().insert(disk.log_dir.directory_id());
                    give_up(&manager, disk);
                    manager.surroundings.offline_changed.notify_one();
                }
            }
            let has_failed = |disk: &&Arc<Disk>| disk.has_failed.load(Ordering::Acquire);
            let mut failed = manager.disks.iter().filter(has_failed).map(|disk| disk.log_dir.path());
            if manager.logs.online().is_empty() {
                manager.failure.send_replace(Some("no log directory works any more".to_owned()));
            } else if let Some(path) = failed.find(|path| *path == manager.config.metadata_log_dir) {
                let reason = format!("the log directory {} failed, and the metadata is in it", path.display());
                manager.failure.send_replace(Some(reason));
            }
        }
        failure.notified().await;
    }
}

/// What a checkpoint file is to say.
type Checkpoints = Vec<(PartitionName, LogCheckpoint)>;

/// A log that was closed, with its recovery point if that is to be checkpointed; or that could not be closed.
struct Closed {
    partition: PartitionName,
    log_dir: DirectoryId,
    outcome: Result<Option<RecoveryCheckpoint>, ReplicaOffline>,
}

impl ReplicaManager {
    /// Takes a damaged last copy offline once there is another copy. A follower does not know the ISR, so the image decides.
    pub(super) fn reconsider_damage(&self, image: &ClusterImage, partition: &Partition) {
        if partition.is_last_copy() && !self.has_last_copy(image, partition.id()) {
            partition.reconsider_damage();
        }
    }

    /// Whether the controller counts on this broker's replica, and no other live replica is known to be complete.
    pub(super) fn has_last_copy(&self, image: &ClusterImage, id: TopicPartition) -> bool {
        image.partition(id.topic_id, id.partition).is_some_and(|partition| {
            let complete = partition.isr.iter().chain(&partition.eligible_leader_replicas).copied();
            let live = complete.filter(|replica| image.is_live(*replica));
            partition.counts_on(self.config.node_id) && on_damage(self.config.node_id, live) == Damage::Refuse
        })
    }

    /// Closes everything in the order that a crash in between allows: data, then checkpoints, then the marker (trap 12). At last
    /// it removes what was to be removed.
    pub(super) async fn close_all(self: &Arc<Self>) -> bool {
        let manager = Arc::clone(self);
        let (mut closed, unwanted, offsets) = task::blocking(move || {
            let (closed, unwanted) = manager.close_unclaimed();
            manager.checkpoint_logs();
            manager.trust_again();
            (closed, unwanted, manager.last_offsets())
        })
        .await;
        // Closing a log mostly waits for the disk, which can do several at a time.
        let close = |partition: Arc<Partition>| {
            let outcome = partition.close();
            // A move may have ended just before.
            let log_dir = partition.disk().log_dir.directory_id();
            Closed { partition: partition.name().clone(), log_dir, outcome }
        };
        closed.extend(task::blocking_each(CLOSE_THREADS, self.partitions(), close).await);
        let manager = Arc::clone(self);
        task::blocking(move || {
            let is_clean = manager.mark_closed(closed, offsets);
            manager.delete_all(unwanted);
            is_clean
        })
        .await
    }

    /// Has no time limit: the next start would keep what is left as stray logs.
    fn delete_all(&self, mut unwanted: Vec<Unwanted>) {
        for disk in working_disks(self) {
            let logs = unwanted.extract_if(.., |unwanted| Arc::ptr_eq(&unwanted.disk, disk));
            if let Err(error) = disk.log_dir.delete_all(logs.map(|unwanted| unwanted.log), clock::now()) {
                tracing::error!(log_dir = %disk.log_dir.path().display(), %error, "cannot delete all unwanted logs");
                disk.on_error(&error);
            }
        }
    }

    /// Writes the last checkpoints, and the markers of the directories whose logs were all closed. Returns whether all have one.
    fn mark_closed(&self, closed: Vec<Closed>, offsets: Vec<(Checkpoints, Checkpoints)>) -> bool {
        let mut unclosed = BTreeSet::new();
        let mut recovery_points: BTreeMap<DirectoryId, BTreeMap<PartitionName, RecoveryCheckpoint>> = BTreeMap::new();
        for Closed { partition, log_dir, outcome } in closed {
            match outcome {
                Ok(recovery_point) => {
                    let of_log_dir = recovery_points.entry(log_dir).or_default();
                    of_log_dir.extend(recovery_point.map(|recovery_point| (partition, recovery_point)));
                }
                Err(ReplicaOffline) => {
                    unclosed.insert(log_dir);
                }
            }
        }
        let mut is_clean = true;
        for (disk, (high_watermarks, log_starts)) in self.disks.iter().zip(offsets) {
            let log_dir = &disk.log_dir;
            let recovery_points = recovery_points.remove(&log_dir.directory_id()).unwrap_or_default();
            let written = log_dir
                .checkpoint_recovery_points(recovery_points)
                .and_then(|()| log_dir.checkpoint_high_watermarks(high_watermarks))
                .and_then(|()| log_dir.checkpoint_log_start_offsets(log_starts));
            note(disk, &written);
            // Without a registration of this run, the one before is still the last that wrote anything.
            let epoch = self.broker_epoch().max(self.previous_broker_epoch());
            let has_failed = disk.has_failed.load(Ordering::Acquire);
            let may_mark = !unclosed.contains(&log_dir.directory_id()) && written.is_ok() && !has_failed;
            let marked = may_mark && epoch != BrokerEpoch::NONE && {
                let marked = log_dir.write_clean_shutdown_marker(epoch);
                note(disk, &marked);
                marked.is_ok()
            };
            is_clean &= marked;
        }
        is_clean
    }

    /// High watermarks and log starts of each disk, before the logs are closed.
    fn last_offsets(&self) -> Vec<(Checkpoints, Checkpoints)> {
        let partitions = self.partitions();
        self.disks.iter().map(|disk| offsets_of(&partitions, disk)).collect()
    }

    /// Closes logs that no image has claimed, or that were to be removed. Returns what is to be deleted too: the next start would
    /// take it for the last copy of a topic that it does not know.
    fn close_unclaimed(&self) -> (Vec<Closed>, Vec<Unwanted>) {
        let found = self.found.lock().take().unwrap_or_default();
        let mut closed = vec![];
        for mut found in found.into_values() {
            // Where the disk has lost something, the file may be all that tells of it.
            let is_whole = found.recovery.lost_below.is_none() && found.recovery.hole_from.is_none();
            let closing = close(&found.partition, &mut found.log);
            let outcome = closing.map(|()| found.log.recovery_checkpoint().filter(|_| is_whole));
            closed.push(Closed { partition: found.partition, log_dir: found.log_dir.directory_id(), outcome });
        }
        let mut unwanted = std::mem::take(&mut *self.unwanted.lock());
        for Unwanted { partition, log, disk, .. } in &mut unwanted {
            let outcome = close(partition, log).map(|()| None);
            closed.push(Closed { partition: partition.clone(), log_dir: disk.log_dir.directory_id(), outcome });
        }
        unwanted.retain(|unwanted| !unwanted.is_stray);
        (closed, unwanted)
    }

    fn checkpoint_logs(&self) {
        let partitions = self.partitions();
        for disk in working_disks(self) {
            let point =
                |partition: &Arc<Partition>| Some((partition.name().clone(), partition.recovery_checkpoint(disk)?));
            let written = disk.log_dir.checkpoint_recovery_points(partitions.iter().filter_map(point).collect());
            note(disk, &written);
            self.checkpoint_log_starts(disk);
            disk.log_dir.journal().request_checkpoint();
        }
        for partition in &partitions {
            partition.close_unused_files();
        }
    }

    /// Writes only if there is news.
    fn trust_again(&self) {
        let partitions = self.partitions();
        for disk in working_disks(self) {
            note(disk, &disk.log_dir.trust_again(&self.in_sync_again(&partitions, disk)));
        }
    }

    /// Whoever is in sync in an image of this run holds what was committed.
    fn in_sync_again(&self, partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> BTreeSet<PartitionName> {
        let image = self.assigned.borrow().clone();
        let is_in_sync = |partition: &&Arc<Partition>| {
            let id = partition.id();
            let image = image.partition(id.topic_id, id.partition);
            image.is_some_and(|image| image.isr.contains(&self.config.node_id))
        };
        let here = partitions.iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk));
        let doubtful = here.filter(|partition| disk.log_dir.is_doubtful(partition.name()));
        doubtful.filter(|partition| partition.is_online()).filter(is_in_sync).map(|p| p.name().clone()).collect()
    }

    /// Returns whether the file is up to date.
    pub(super) fn checkpoint_log_starts(&self, disk: &Arc<Disk>) -> bool {
        let _in_order = disk.log_start_checkpoint.lock();
        let partitions = self.partitions();
        let mut written = vec![];
        for partition in &partitions {
            if let Some(checkpoint) = partition.log_start_to_checkpoint(disk) {
                written.push((partition, checkpoint));
            }
        }
        // Nothing is asked of a partition under the file's lock: a truncation takes the two the other way round.
        let starts = written.iter().map(|(partition, checkpoint)| (partition.name(), checkpoint.clone()));
        let outcome = disk.log_dir.checkpoint_log_start_offsets(starts);
        note(disk, &outcome);
        if outcome.is_ok() {
            for (partition, checkpoint) in written {
                partition.on_log_start_checkpointed(&checkpoint);
            }
        }
        outcome.is_ok()
    }
}

/// `log.segment.delete.delay.ms`: a deleted topic has no settings of its own any more.
fn delete_delay_ms(manager: &ReplicaManager) -> i64 {
    dynamic_number(manager, "log.segment.delete.delay.ms")
}

fn dynamic_number(manager: &ReplicaManager, name: &str) -> i64 {
    let image = manager.applied.borrow().clone();
    manager.config.with_image(&image).broker_number(name).expect("the config is a number with a default")
}

fn working_disks(manager: &ReplicaManager) -> impl Iterator<Item = &Arc<Disk>> {
    manager.disks.iter().filter(|disk| !disk.has_failed.load(Ordering::Acquire))
}

/// High watermarks and log starts of the partitions of a disk.
fn offsets_of(partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> (Checkpoints, Checkpoints) {
    let offsets = partitions.iter().filter_map(|partition| {
        let (high_watermark, log_start) = partition.offsets_to_checkpoint(disk)?;
        Some(((partition.name().clone(), high_watermark), (partition.name().clone(), log_start)))
    });
    offsets.unzip()
}

fn close(partition: &PartitionName, log: &mut Log) -> Result<(), ReplicaOffline> {
    log.close().map_err(|error| {
        tracing::error!(%partition, %error, "closing the log failed");
        ReplicaOffline
    })
}

fn note(disk: &Disk, outcome: &Result<(), StorageError>) {
    if let Err(error) = outcome {
        disk.on_error(error);
    }
}

fn give_up(manager: &ReplicaManager, disk: &Arc<Disk>) {
    for partition in manager.partitions() {
        if partition.take_log_from(disk).is_some() {
            manager.fetchers.unfollow(partition.id());
        }
    }
}

/// Runs `work` again and again, until the manager is gone.
async fn every<F: Future<Output = ()>>(
    manager: Weak<ReplicaManager>,
    interval: Duration,
    work: impl Fn(Arc<ReplicaManager>) -> F,
) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(manager) = manager.upgrade() else { return };
        work(manager).await;
    }
}
