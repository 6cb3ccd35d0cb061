//! Gives each assigned replica its log: the one that start-up found, or a new one.
//!
//! The opener owns the logs that start-up found until an image claims them. It also remembers which logs start-up
//! missed, so that it never creates an empty log for a replica that the controller may still elect (see `absent`).

mod topic_ids;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};
use vltava_host::{fs, task};
use vltava_metadata::balancer::{CORDONED_LOG_DIRS, Settings};
use vltava_metadata::{ClusterImage, ElectionState};
use vltava_storage::{LoadedLog, Log, LogDir, PartitionName, StorageError, UnsyncedLog};
use vltava_types::{DirectoryId, LeaderEpoch, Offset, TopicId, TopicPartition, Uuid, mutation};

use super::absent::{Absent, MissingLogAction, MissingLogCause, action_for};
use super::image_diff::changed_partitions;
use super::log_remover::LogRemover;
use crate::partition::{Partition, PartitionContext};
use crate::partition_config::PartitionConfig;
use crate::replica_manager::disks::log_dirs::{LogDirs, Placement};
use crate::replica_manager::hosted_partitions::{HostedPartitions, NotOpened, OfflineCause};
use crate::replica_manager::local_broker::LocalBroker;
use crate::replica_manager::startup::loading::{FoundLogs, add_or_resolve_duplicate};
use crate::replica_manager::startup::topic_recorder::TopicRecorder;

/// How many logs are created concurrently.
const CREATE_THREADS: usize = 4;

/// How many logs are opened before the applier looks for a newer image. On a slow disk they take a second.
const BATCH: usize = if cfg!(vltava_sim) { 2 } else { 32 };

/// A batch of more than [`BATCH`] new logs shares one sync, and may have this size.
const SHARED_SYNC_BATCH: usize = 512;

/// With this many logs, they are counted at most once per [`LOG_COUNT_INTERVAL`]. Creations in between are added.
const MANY_LOGS: usize = 1000;
const LOG_COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Assigned replicas that have no log yet. The value is true if the assignment may predate this run of the broker.
pub(crate) type MissingLogs = BTreeMap<TopicPartition, bool>;

pub(crate) struct LogOpener {
    broker: Arc<LocalBroker>,
    context: Arc<PartitionContext>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    remover: Arc<LogRemover>,
    recorder: Arc<TopicRecorder>,
    /// Logs that start-up found and that no image has claimed yet. `None` once a shutdown has taken them.
    found: Mutex<Option<FoundLogs>>,
    /// Logs that start-up expected and did not find, or could not open.
    absent: Mutex<BTreeMap<PartitionName, Absent>>,
    log_counts: Mutex<LogCounts>,
}

/// How many logs each directory has. Removals and moves since `counted_at` are not reflected.
#[derive(Default)]
struct LogCounts {
    by_directory: BTreeMap<DirectoryId, usize>,
    counted_at: Option<Instant>,
}

/// What an image says about a replica that needs a log.
struct Replica {
    id: TopicPartition,
    name: PartitionName,
    config: Arc<PartitionConfig>,
    is_leader_candidate: bool,
    /// The assignment may predate this run of the broker, so the replica may have had a log.
    may_have_existed: bool,
    /// A repair wants a new copy here, so one in an offline directory is given up.
    is_repaired: bool,
    /// The current leader epoch, if a reassignment is adding the replica.
    added_in: Option<LeaderEpoch>,
    /// The current leader epoch, if no other replica exists or has all committed records.
    sole_in: Option<LeaderEpoch>,
    placement: Placement,
}

enum Opened {
    Ready(Arc<Partition>),
    Unsynced(Box<NewLog>),
}

/// A log that waits for the sync of its batch.
struct NewLog {
    replica: Replica,
    log: UnsyncedLog,
    log_dir: Arc<LogDir>,
}

impl LogOpener {
    pub fn new(
        broker: &Arc<LocalBroker>,
        context: &Arc<PartitionContext>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        remover: &Arc<LogRemover>,
        found: FoundLogs,
        absent: BTreeMap<PartitionName, Absent>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            context: Arc::clone(context),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            remover: Arc::clone(remover),
            recorder: TopicRecorder::new(broker.id(), log_dirs, partitions),
            found: Mutex::new(Some(found)),
            absent: Mutex::new(absent),
            log_counts: Mutex::default(),
        })
    }

    /// The assigned replicas without a log, among the partitions that changed from `before` to `image`.
    pub fn missing_logs(&self, before: &ClusterImage, image: &ClusterImage) -> MissingLogs {
        let is_first_image = before.brokers.is_empty();
        let is_missing = |id: &TopicPartition| {
            self.broker.assignment(*id, image).is_some()
                && self.partitions.get(*id).is_none()
                && self.partitions.why_not_opened(*id) != Some(NotOpened::Unusable)
        };
        changed_partitions(before, image).into_iter().filter(is_missing).map(|id| (id, is_first_image)).collect()
    }

    /// The replicas in offline directories that the balancer wants rebuilt in another one.
    pub fn to_rebuild(&self, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        if self.log_dirs.healthy_disks().count() == self.log_dirs.configured().len() {
            return BTreeSet::new();
        }
        let is_on_failed_disk = |id: TopicPartition| match self.partitions.get(id) {
            Some(partition) => partition.disk().has_failed.load(Ordering::Acquire),
            None => self.partitions.why_not_opened(id) == Some(NotOpened::Absent),
        };
        let is_expendable =
            |id| self.broker.assignment(id, image).is_some_and(|it| !self.broker.is_leader_candidate(it));
        let moving = image.balancer.moves.keys().copied();
        moving.filter(|id| self.is_repaired(*id, image) && is_on_failed_disk(*id) && is_expendable(*id)).collect()
    }

    fn is_repaired(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        let target = image.balancer.repair_directory(id, self.broker.id());
        target.is_some() && self.log_dirs.healthy_disks().any(|disk| Some(disk.log_dir.directory_id()) == target)
    }

    /// The replicas whose creation failed and should be retried.
    pub fn deferred_logs(&self) -> MissingLogs {
        self.partitions.not_created().into_iter().map(|id| (id, false)).collect()
    }

    /// How many of the first missing logs to pass to [`LogOpener::open_all`] at once.
    pub fn batch_size(&self, missing: &MissingLogs, image: &ClusterImage) -> usize {
        self.count_new(missing, image).max(BATCH)
    }

    /// How many of the first missing logs could share a sync.
    fn count_new(&self, missing: &MissingLogs, image: &ClusterImage) -> usize {
        let is_new = |(id, may_have_existed): &(&TopicPartition, &bool)| {
            let is_candidate = |assignment: &Arc<_>| self.broker.is_leader_candidate(assignment);
            !**may_have_existed
                && self.partitions.why_not_opened(**id).is_none()
                && self.broker.assignment(**id, image).is_none_or(is_candidate)
        };
        missing.iter().take(SHARED_SYNC_BATCH).take_while(is_new).count()
    }

    /// Opens or creates the logs that `image` still assigns here, and records each outcome in the hosted partitions.
    /// Returns whether there was any such log.
    pub async fn open_all(self: &Arc<Self>, missing: &MissingLogs, image: &ClusterImage) -> bool {
        let replicas: Vec<Replica> = missing
            .iter()
            .filter(|(id, _)| self.partitions.get(**id).is_none())
            .filter_map(|(&id, &may_have_existed)| self.describe(id, may_have_existed, image))
            .collect();
        if replicas.is_empty() {
            return false;
        }
        self.refresh_log_counts();
        // Creating a log mostly waits for the disk, which can create several at a time.
        let opener = Arc::clone(self);
        let shares_sync =
            replicas.len() > BATCH || (fs::SyncBatch::SAVES_FLUSHES && self.count_new(missing, image) == missing.len());
        let open = move |replica: Replica| {
            let id = replica.id;
            match opener.open_or_create(replica, shares_sync) {
                Ok(Opened::Unsynced(new)) => return Some(*new),
                Ok(Opened::Ready(partition)) => opener.partitions.record(id, Ok(partition)),
                Err(why) => opener.partitions.record(id, Err(why)),
            }
            None
        };
        // Without syncs, more threads would only contend for the directory's lock.
        let threads = if shares_sync { 1 } else { CREATE_THREADS };
        let unsynced: Vec<NewLog> = task::blocking_each(threads, replicas, open).await.into_iter().flatten().collect();
        if !unsynced.is_empty() {
            let opener = Arc::clone(self);
            task::blocking(move || opener.sync_all(unsynced)).await;
        }
        true
    }

    /// Makes new logs durable with one batch of syncs for each log directory, and records each outcome.
    fn sync_all(&self, mut unsynced: Vec<NewLog>) {
        while let Some(log_dir) = unsynced.first().map(|new| Arc::clone(&new.log_dir)) {
            let here = unsynced.extract_if(.., |new| Arc::ptr_eq(&new.log_dir, &log_dir));
            let (replicas, logs): (Vec<_>, Vec<_>) = here.map(|new| (new.replica, new.log)).unzip();
            match log_dir.sync_created(logs) {
                Ok(logs) => replicas.into_iter().zip(logs).for_each(|(replica, log)| {
                    self.partitions.record(replica.id, self.new_partition(replica, log, Offset(0), &log_dir));
                }),
                Err(error) => replicas.iter().for_each(|replica| {
                    self.partitions.record(replica.id, Err(self.on_creation_failed(replica, &log_dir, &error)));
                }),
            }
        }
    }

    pub const fn recorder(&self) -> &Arc<TopicRecorder> {
        &self.recorder
    }

    /// Once every replica has its log, a missing directory can hold nothing that this broker needs.
    pub async fn drop_missing_directories_if_all_open(&self) {
        if !self.log_dirs.has_dropped_missing_directories() && self.partitions.are_all_opened() {
            self.log_dirs.drop_missing_directories().await;
        }
    }

    /// Takes the unclaimed logs, for a shutdown. No log is opened or created afterwards.
    pub fn close(&self) -> FoundLogs {
        self.found.lock().take().unwrap_or_default()
    }

    fn describe(&self, id: TopicPartition, may_have_existed: bool, image: &ClusterImage) -> Option<Replica> {
        let topic = image.topic(id.topic_id)?;
        let assignment = self.broker.assignment(id, image)?;
        let known_from_last_attempt = matches!(
            self.partitions.why_not_opened(id),
            Some(NotOpened::Absent | NotOpened::NotCreated { may_have_existed: true })
        );
        let is_sole_copy =
            assignment.replicas.len() == 1 || ElectionState::of(image, id).sole_copy == Some(self.broker.id());
        Some(Replica {
            id,
            name: PartitionName::new(topic.name.clone(), id.partition),
            config: self.broker.partition_config(image, id.topic_id),
            is_leader_candidate: self.broker.is_leader_candidate(assignment),
            may_have_existed: may_have_existed || known_from_last_attempt,
            is_repaired: self.is_repaired(id, image),
            sole_in: is_sole_copy.then_some(assignment.leader_epoch),
            added_in: assignment.adding_replicas.contains(&self.broker.id()).then_some(assignment.leader_epoch),
            placement: if self.log_dirs.disks().len() == 1 { Placement::default() } else { self.placement(id, image) },
        })
    }

    fn placement(&self, id: TopicPartition, image: &ClusterImage) -> Placement {
        let configs = self.broker.config.with_image(image);
        Placement {
            chosen: image.balancer.target_directory(id, self.broker.id()),
            cordoned: configs.broker_value(CORDONED_LOG_DIRS).value.unwrap_or_default(),
            max_disk_percent: Settings::read(&configs).max_disk_percent,
        }
    }

    /// Claims the log that start-up found, or creates one.
    fn open_or_create(&self, replica: Replica, shares_sync: bool) -> Result<Opened, NotOpened> {
        let name = &replica.name;
        // The name may still be taken by an earlier log of this replica, or of a deleted topic.
        self.remover.remove_queued(name);
        self.load_if_space_was_lacking(&replica)?;
        let (found, others) = self.take_found(name, replica.id.topic_id).ok_or(replica.not_created())?;
        let found = self.resolve_topic_ids(&replica, found, others);
        let corruption = found.as_ref().and_then(LoadedLog::corruption);
        let is_stale = found.as_ref().is_some_and(|found| replica.may_have_missed_tombstones(found));
        let (log, high_watermark, log_dir, is_reset) = match found {
            Some(found) => {
                // If another directory reported the log as lost, it has moved from there.
                self.absent.lock().retain(|absent, why| absent != name || !matches!(why, Absent::Lost));
                (found.log, found.high_watermark, found.log_dir, false)
            }
            None => {
                let is_reset = self.check_creation(&replica)? == MissingLogAction::Reset;
                self.set_unreadable_log_aside(&replica)?;
                let log_dir = self.choose_log_dir(&replica.placement)?;
                if shares_sync && !replica.starts_incomplete() {
                    let created = log_dir.create_unsynced(name, replica.id.topic_id, Arc::clone(&replica.config.log));
                    let log = created.map_err(|error| self.on_creation_failed(&replica, &log_dir, &error))?;
                    return Ok(Opened::Unsynced(Box::new(NewLog { replica, log, log_dir })));
                }
                (self.create(&replica, &log_dir, is_reset)?, Offset(0), log_dir, is_reset)
            }
        };
        let partition = self.new_partition(replica, log, high_watermark, &log_dir)?;
        partition.set_stale(is_stale);
        if is_reset {
            warn!(
                partition = %partition.name(),
                "the log is lost; fetching it again from the leader"
            );
            partition.on_missing_log_replaced();
        }
        if let Some(corruption) = corruption {
            partition.on_corrupt(&corruption);
        }
        Ok(Opened::Ready(partition))
    }

    /// Adds a log that start-up could not open on a full disk to the found logs. Fails until there is space.
    fn load_if_space_was_lacking(&self, replica: &Replica) -> Result<(), NotOpened> {
        let name = &replica.name;
        let lacked_space =
            |_: &PartitionName, why: &mut Absent| matches!(why, Absent::Unreadable(failure) if failure.error.is_full());
        let absent = self.absent.lock().extract_if(name..=name, lacked_space).next();
        let Some((name, Absent::Unreadable(mut failure))) = absent else { return Ok(()) };
        let disk = self.log_dirs.healthy_disks().find(|disk| failure.directory.parent() == Some(disk.log_dir.path()));
        let disk = disk.ok_or(NotOpened::Unusable)?;
        match disk.log_dir.load_again(&failure, Arc::clone(&replica.config.log)) {
            Ok(log) => {
                info!(partition = %name, "opened the log now that there is space");
                add_or_resolve_duplicate(self.found.lock().as_mut().ok_or(replica.not_created())?, log);
                Ok(())
            }
            Err(error) => {
                if error.is_io() {
                    disk.on_error(&error);
                }
                self.partitions.record_cause(replica.id, OfflineCause::of(&error));
                failure.error = error;
                self.absent.lock().insert(name, Absent::Unreadable(failure));
                Err(replica.not_created())
            }
        }
    }

    fn new_partition(
        &self,
        replica: Replica,
        log: Log,
        high_watermark: Offset,
        log_dir: &Arc<LogDir>,
    ) -> Result<Arc<Partition>, NotOpened> {
        let disk = Arc::clone(self.log_dirs.disk_of(log_dir).ok_or(NotOpened::Unusable)?);
        let Replica { id, name, config, .. } = replica;
        Ok(Partition::new(id, name, log, high_watermark, config, disk, Arc::clone(&self.context)))
    }

    /// Takes the logs of this name that start-up found: that of the topic, and those with other ids. Returns `None`
    /// during a shutdown, when the found logs are closed and must not be mistaken for missing.
    fn take_found(&self, name: &PartitionName, topic_id: TopicId) -> Option<(Option<LoadedLog>, Vec<LoadedLog>)> {
        let mut found = self.found.lock();
        let of_name = (name.clone(), TopicId::ZERO)..=(name.clone(), TopicId(Uuid([u8::MAX; 16])));
        let logs: Vec<LoadedLog> = found.as_mut()?.extract_if(of_name, |_, _| true).map(|(_, log)| log).collect();
        drop(found);
        let has_topic_id = |log: &LoadedLog| log.log.topic_id() == topic_id || mutation::is_off("topic-id");
        let (mut own, others): (Vec<_>, Vec<_>) = logs.into_iter().partition(has_topic_id);
        Some((own.pop(), others))
    }

    /// Fails if the replica must not get an empty log now.
    fn check_creation(&self, replica: &Replica) -> Result<MissingLogAction, NotOpened> {
        let Replica { name, is_leader_candidate, .. } = replica;
        if self.remover.is_queued(name) {
            // The earlier log could not be removed. A new one in another directory would duplicate its name.
            return Err(replica.not_created());
        }
        let cause = match (replica.may_have_existed, replica.is_repaired) {
            (false, _) => MissingLogCause::NewReplica,
            (true, true) => MissingLogCause::Lost,
            (true, false) => self.why_not_found(name),
        };
        match action_for(cause, *is_leader_candidate) {
            MissingLogAction::StayOffline => {
                error!(
                    name: "until-repaired",
                    partition = %name, ?cause, is_leader_candidate, "the replica is offline: it has no log"
                );
                let cause = match self.absent.lock().get(name) {
                    Some(Absent::Unreadable(_)) => OfflineCause::Unreadable,
                    _ if cause == MissingLogCause::OfflineLogDir => OfflineCause::FailedDisk,
                    _ => OfflineCause::Missing,
                };
                self.partitions.record_cause(replica.id, cause);
                Err(NotOpened::Absent)
            }
            action => Ok(action),
        }
    }

    fn why_not_found(&self, name: &PartitionName) -> MissingLogCause {
        if self.absent.lock().contains_key(name) {
            MissingLogCause::Lost
        } else if self.log_dirs.has_unloaded_directories() {
            MissingLogCause::OfflineLogDir
        } else if self.log_dirs.may_miss_directories() {
            MissingLogCause::PossiblyLost
        } else {
            MissingLogCause::NewReplica
        }
    }

    /// The new log is counted in the directory that this returns.
    fn choose_log_dir(&self, placement: &Placement) -> Result<Arc<LogDir>, NotOpened> {
        let log_counts = &mut self.log_counts.lock().by_directory;
        let log_dir = self.log_dirs.for_new_log(placement, log_counts).ok_or(NotOpened::Unusable)?;
        *log_counts.entry(log_dir.directory_id()).or_default() += 1;
        Ok(log_dir)
    }

    /// Creates an empty log, durably.
    fn create(&self, replica: &Replica, log_dir: &Arc<LogDir>, is_reset: bool) -> Result<Log, NotOpened> {
        let Replica { id, name, config, .. } = replica;
        let created = log_dir.create(name, id.topic_id, Arc::clone(&config.log)).and_then(|log| {
            if replica.starts_incomplete() {
                log_dir.mark_reset(name)?;
            }
            Ok(log)
        });
        if created.is_err() && is_reset {
            // The retry must reset the log too.
            self.absent.lock().insert(name.clone(), Absent::Lost);
        }
        created.map_err(|error| self.on_creation_failed(replica, log_dir, &error))
    }

    fn on_creation_failed(&self, replica: &Replica, log_dir: &Arc<LogDir>, error: &StorageError) -> NotOpened {
        if let Some(disk) = self.log_dirs.disk_of(log_dir) {
            disk.on_error(error);
        }
        self.partitions.record_cause(replica.id, OfflineCause::of(error));
        let is_retry = matches!(self.partitions.why_not_opened(replica.id), Some(NotOpened::NotCreated { .. }));
        if !is_retry {
            error!(
                name: "until-repaired",
                partition = %replica.name,
                %error,
                "cannot create the log"
            );
        }
        self.log_counts.lock().by_directory.entry(log_dir.directory_id()).and_modify(|count| *count -= 1);
        replica.not_created()
    }

    /// Counting visits every partition and only serves to choose a directory, so it is skipped where possible.
    fn refresh_log_counts(&self) {
        let has_many = self.partitions.count() >= MANY_LOGS;
        let is_recent = self.log_counts.lock().counted_at.is_some_and(|at| at.elapsed() < LOG_COUNT_INTERVAL);
        if self.log_dirs.disks().len() == 1 || (has_many && is_recent) {
            return;
        }
        let mut counts = BTreeMap::new();
        let mut count = |log_dir: &LogDir| *counts.entry(log_dir.directory_id()).or_default() += 1;
        self.partitions.for_each(|partition| count(&partition.disk().log_dir));
        self.found.lock().iter().flat_map(BTreeMap::values).for_each(|found| count(&found.log_dir));
        *self.log_counts.lock() = LogCounts { by_directory: counts, counted_at: Some(Instant::now()) };
    }

    /// Blocks every creation of a log while `work` runs.
    #[cfg(test)]
    pub fn block_creations(&self, work: impl FnOnce()) {
        let _needed_for_creation = self.absent.lock();
        work();
    }
}

impl Replica {
    const fn not_created(&self) -> NotOpened {
        NotOpened::NotCreated { may_have_existed: self.may_have_existed }
    }

    /// A new log counts as possibly incomplete if it may replace an earlier one, or if it must be copied from a single
    /// leader (see `RoleAssigner::mark_stale_replicas`).
    fn starts_incomplete(&self) -> bool {
        self.may_have_existed || self.must_copy_from_one_leader()
    }

    fn must_copy_from_one_leader(&self) -> bool {
        self.config.topic.is_compacted && !self.is_leader_candidate
    }

    /// While the broker was down, the leader may have changed, or the replica may have been removed and added again.
    fn may_have_missed_tombstones(&self, found: &LoadedLog) -> bool {
        let last_epoch = found.log.epochs().latest().map(|latest| latest.epoch);
        let was_added_since = self.added_in.is_some() && self.added_in != last_epoch;
        self.must_copy_from_one_leader() && (found.log_dir.is_marked_reset(&self.name) || was_added_since)
    }
}
