//! Loads and recovers the logs of all directories at start-up, and decides whether the last shutdown was clean.
//!
//! The shutdown counts as clean only if all directories have recorded it with the same broker epoch and recovery finds no
//! new loss. Otherwise the broker registers without a previous epoch, and the controller no longer assumes that its
//! replicas hold every committed record (KIP-966). A start that is interrupted before it registers does not change that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::{error, info, warn};
use vltava_host::clock;
use vltava_host::task::{self, JoinHandle};
use vltava_storage::{
    LoadFailure, LoadedLog, LogDir, LogManager, PartitionName, RecoveryReport, SetAsideReason, StorageError, is_newer,
};
use vltava_types::{BrokerEpoch, DirectoryId, TopicId};

use crate::replica_manager::images::absent::Absent;
use crate::replica_manager::local_broker::LocalBroker;

/// The logs that start-up loaded. The key includes the topic id, because a directory that was offline may return with
/// the log of a deleted topic of the same name.
pub(crate) type FoundLogs = BTreeMap<(PartitionName, TopicId), LoadedLog>;

/// What start-up found on the disks.
pub(crate) struct Loaded {
    pub found: FoundLogs,
    pub absent: BTreeMap<PartitionName, Absent>,
    /// The directories that failed to load.
    pub offline: BTreeSet<DirectoryId>,
    pub previous_broker_epoch: BrokerEpoch,
    pub last_broker_epoch: BrokerEpoch,
}

/// Fails if no directory can be loaded, or if the process runs out of file descriptors.
pub(crate) async fn load_all(broker: &Arc<LocalBroker>, logs: &LogManager) -> Result<Loaded, StorageError> {
    let mut loaded = Loaded {
        found: BTreeMap::new(),
        absent: BTreeMap::new(),
        offline: BTreeSet::new(),
        previous_broker_epoch: BrokerEpoch::NONE,
        last_broker_epoch: BrokerEpoch::NONE,
    };
    let mut epochs = BTreeSet::new();
    let mut last_error = None;
    let load = |log_dir: Arc<LogDir>| {
        let broker = Arc::clone(broker);
        let loading = Arc::clone(&log_dir);
        (log_dir, task::spawn(async move { load_directory(broker, &loading).await }))
    };
    logs.prepare_loading().await;
    // The directories load concurrently, and their results are merged in the configured order.
    let loads: Vec<_> = logs.online().into_iter().map(load).collect();
    for (log_dir, load) in loads {
        match join(load).await {
            Ok((epoch, found, failures)) => {
                epochs.insert(epoch);
                for log in &found {
                    if check_for_new_loss(log) {
                        epochs.insert(BrokerEpoch::NONE);
                    }
                }
                for log in found {
                    add_or_resolve_duplicate(&mut loaded.found, log);
                }
                for failure in failures {
                    error!(
                        name: "until-repaired",
                        partition = %failure.partition, error = %failure.error, "log cannot be opened"
                    );
                    epochs.insert(BrokerEpoch::NONE);
                    loaded.absent.insert(failure.partition.clone(), Absent::Unreadable(failure));
                }
                for partition in log_dir.lost_partitions() {
                    loaded.absent.entry(partition).or_insert(Absent::Lost);
                }
            }
            // The limit applies to the process. This directory has not failed, and the others would hit the same limit.
            Err(error @ StorageError::TooManyFiles { .. }) => return Err(error),
            Err(error) => {
                error!(
                    name: "has-own-check",
                    log_dir = %log_dir.path().display(), %error, "log directory failed"
                );
                epochs.insert(BrokerEpoch::NONE);
                log_dir.mark_failed();
                // Its partitions may continue in another directory. If this fails too, its last epoch shows its age.
                drop(log_dir.remove_flushed_marker());
                logs.take_offline(&log_dir);
                loaded.offline.insert(log_dir.directory_id());
                last_error = Some(error);
            }
        }
    }
    if let (true, Some(error)) = (logs.online().is_empty(), last_error) {
        return Err(error);
    }
    report_lost_logs(&loaded);
    // All markers must come from the same run. A directory that missed a run may have lost what it held before.
    if epochs.len() == 1 {
        loaded.previous_broker_epoch = epochs.pop_first().expect("the set has one epoch");
    }
    loaded.last_broker_epoch = last_broker_epoch(&loaded.found);
    info!(
        partitions = loaded.found.len(), previous_broker_epoch = %loaded.previous_broker_epoch, "logs are open"
    );
    Ok(loaded)
}

/// The epoch of the last run, if all directories with logs agree on it and no log has lost its flushed end.
fn last_broker_epoch(found: &FoundLogs) -> BrokerEpoch {
    let log_dirs: BTreeMap<_, _> = found.values().map(|log| (log.log_dir.path(), &log.log_dir)).collect();
    let epochs: BTreeSet<BrokerEpoch> = log_dirs.values().map(|log_dir| log_dir.last_broker_epoch()).collect();
    let is_intact = epochs.len() == 1 && found.values().all(|log| log.verdict().outdated.is_none());
    epochs.first().copied().filter(|_| is_intact).unwrap_or(BrokerEpoch::NONE)
}

/// Returns the epoch of a clean shutdown, the logs that opened, and those that did not.
async fn load_directory(
    broker: Arc<LocalBroker>,
    log_dir: &Arc<LogDir>,
) -> Result<(BrokerEpoch, Vec<LoadedLog>, Vec<LoadFailure>), StorageError> {
    let marker = log_dir.take_clean_shutdown_marker()?;
    let epoch = marker.or_else(|| log_dir.last_clean_shutdown()).unwrap_or(BrokerEpoch::NONE);
    let image = broker.committed_image();
    let threads = broker.config.storage.recovery_threads_per_data_dir;
    // A topic that this image does not have yet gets its own settings when a later image claims the log.
    let log_config = move |partition: &PartitionName| {
        let topic_id = image.topic_by_name(&partition.topic).map_or(TopicId::ZERO, |topic| topic.topic_id);
        Arc::clone(&broker.partition_config(&image, topic_id).log)
    };
    let (found, failures) = log_dir.load(threads, marker.is_some(), log_config).await?;
    Ok((epoch, found, failures))
}

/// Logs any loss that recovery found. Returns whether the loss makes the last shutdown count as unclean.
fn check_for_new_loss(log: &LoadedLog) -> bool {
    let verdict = log.verdict();
    let RecoveryReport { lost_below, hole_from, .. } = &log.recovery;
    if let Some(cause) = verdict.corrupt {
        error!(
            name: "until-replicated",
            partition = %log.partition, ?cause, ?lost_below, ?hole_from, "the disk has lost records"
        );
    }
    verdict.unclean.is_some()
}

/// Skips a lost log whose name exists in another directory, since it may have been moved. The topic id is checked when
/// an image claims that log.
fn report_lost_logs(loaded: &Loaded) {
    let found: BTreeSet<&PartitionName> = loaded.found.keys().map(|(name, _)| name).collect();
    let is_lost = |(name, absent): &(&PartitionName, &Absent)| matches!(absent, Absent::Lost) && !found.contains(name);
    for (partition, _) in loaded.absent.iter().filter(is_lost) {
        error!(
            name: "until-repaired",
            %partition,
            "the directory of a replica is missing"
        );
    }
}

/// Adds `log`. A log that was being moved when the last run ended may exist twice; then the newer one is used. The
/// older one is deleted if the newer one is intact and known to replace it, and set aside otherwise.
pub(crate) fn add_or_resolve_duplicate(found: &mut FoundLogs, log: LoadedLog) {
    let key = (log.partition.clone(), log.log.topic_id());
    let Some(other) = found.remove(&key) else {
        found.insert(key, log);
        return;
    };
    let name = &key.0;
    let (newer, older) = if is_newer(&log.as_duplicate(), &other.as_duplicate()) { (log, other) } else { (other, log) };
    warn!(
        partition = %name, used = %newer.log.directory().display(), left = %older.log.directory().display(),
        "found two logs of the same partition"
    );
    let is_intact = newer.verdict().corrupt.is_none();
    let removed = if is_intact && newer.as_duplicate().replaces == Some(older.log_dir.directory_id()) {
        older.log_dir.delete(older.log, clock::now()).and_then(|()| newer.log_dir.forget_replaced(name))
    } else {
        let directory = older.log.directory().to_owned();
        // The older log may have the only copy of what the newer one has lost.
        let reason = if is_intact { SetAsideReason::Duplicate } else { SetAsideReason::Diverged };
        older.log_dir.set_aside_directory(&directory, reason).map(drop)
    };
    if let Err(error) = removed {
        error!(partition = %name, %error, "cannot remove the duplicate log");
    }
    found.insert(key, newer);
}

/// Returns the task's result or resumes its panic. The task is cancelled only when the whole runtime shuts down.
async fn join<T>(task: JoinHandle<T>) -> T {
    match task.await {
        Ok(outcome) => outcome,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_cancelled) => std::future::pending().await,
        },
    }
}
