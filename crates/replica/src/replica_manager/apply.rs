//! Applying images: which replicas are hosted here, and who leads them.
//!
//! The work is in proportion to what changed. Images share what they have in common, and the search for differences
//! skips it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use vltava_host::{clock, task};
use vltava_metadata::{ClusterImage, ConfigResource, PartitionImage, TopicImage};
use vltava_replication::{BrokerStatus, PartitionAssignment};
use vltava_storage::{LoadedLog, Log, LogDir, PartitionName, StorageError};
use vltava_types::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid, mutation,
};

use super::absent::{Absence, Absent, Remedy, remedy};
use super::{NotOpened, ReplicaManager};
use crate::disk::Disk;
use crate::partition::Partition;
use crate::partition_config::PartitionConfig;

/// How often creating or deleting a log is tried again for which there was no room.
const CREATE_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How many logs are created at the same time.
const CREATE_THREADS: usize = 4;

/// How many logs are created, or removed, before a newer image is looked for: on a slow disk these take a second.
const CREATED_AT_ONCE: usize = 32;
const REMOVED_AT_ONCE: usize = 8;

/// From this many changed partitions, another thread takes over the worker's other tasks while roles are set.
const MANY_CHANGES: usize = 1000;

/// From this many logs, they are counted at most once per [`LOG_COUNT_INTERVAL`]. Creations in between are added.
const MANY_LOGS: usize = 1000;
const LOG_COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// How long removing logs may take before a newer image is looked for. Each takes several flushes.
const REMOVAL_TIME: Duration = Duration::from_millis(200);

/// Applies images as they come, until the manager is gone.
///
/// Who leads what is in force at once. Logs are created and removed afterwards, some at a time: that may take long, and a newer
/// image may say who leads in this broker's place, without which the broker may not go on serving (trap 15).
pub(super) async fn run(manager: Weak<ReplicaManager>) {
    let Some(mut images) = manager.upgrade().map(|manager| manager.controller.images()) else { return };
    let mut assigned: Arc<ClusterImage> = Arc::default();
    // The image that is applied next, and the logs that it lacks. What newer ones want comes later: there may always be more.
    let mut next = Arc::clone(&assigned);
    let mut missing = Missing::new();
    // Logs that could not be created, and are tried again.
    let mut deferred = Missing::new();
    let mut knows_registration = false;
    loop {
        let image = images.borrow_and_update().clone();
        let Some(manager) = manager.upgrade() else { return };
        let Ok(permit) = manager.applying.acquire().await else { return };
        knows_registration = knows_registration || manager.is_registered_in(&image);
        if knows_registration && assigned.offset < image.offset {
            manager.assign(&assigned, &image);
            manager.assigned.send_replace(Arc::clone(&image));
            assigned = image;
        }
        if missing.is_empty() {
            missing = manager.missing(&next, &assigned);
            next = Arc::clone(&assigned);
        }
        manager.create_some(&mut missing, &assigned).await;
        if !missing.is_empty() {
            continue;
        }
        if manager.applied.borrow().offset < next.offset {
            let before = manager.applied.send_replace(Arc::clone(&next));
            if before.brokers.is_empty() {
                manager.give_up_unclaimed(&next);
                manager.resume_relocations();
            }
        }
        // Nobody waits for this.
        if manager.remove_some().await || next.offset < assigned.offset {
            continue;
        }
        if deferred.is_empty() {
            deferred = manager.deferred();
        }
        if !deferred.is_empty() {
            manager.create_some(&mut deferred, &assigned).await;
            // Whoever has missed these logs looks again.
            manager.applied.send_modify(|_| {});
            if !deferred.is_empty() {
                continue;
            }
        }
        if knows_registration {
            manager.account_for_log_dirs().await;
        }
        let is_done = manager.deferred().is_empty() && manager.unwanted.lock().is_empty();
        let pause = if is_done { Duration::MAX } else { CREATE_RETRY_PAUSE };
        drop(permit);
        drop(manager);
        if let Ok(Err(_)) = tokio::time::timeout(pause, images.changed()).await {
            return;
        }
    }
}

/// Replicas that the image wants here and that have no log yet, and whether they were placed here before this run of the
/// broker, or may have been.
type Missing = BTreeMap<TopicPartition, bool>;

/// The log of a replica that has no place here any more.
pub(super) struct Unwanted {
    pub partition: PartitionName,
    pub log: Log,
    pub disk: Arc<Disk>,
    /// Nobody else is known to have had it.
    pub is_stray: bool,
}

/// How many logs each directory has. Removals and moves since `counted_at` are missing.
#[derive(Default)]
pub(super) struct LogCounts {
    by_directory: BTreeMap<DirectoryId, usize>,
    counted_at: Option<Instant>,
}

/// What it takes to create a log, or to take up one that was found.
struct Wanted {
    id: TopicPartition,
    name: PartitionName,
    config: Arc<PartitionConfig>,
    is_counted_on: bool,
    /// It was placed here before this run of the broker, or may have been.
    is_old: bool,
    /// The leader epoch, if a reassignment adds it.
    added_in: Option<LeaderEpoch>,
}

impl ReplicaManager {
    fn is_registered_in(&self, image: &ClusterImage) -> bool {
        image.broker(self.config.node_id).is_some_and(|broker| broker.broker_epoch == self.broker_epoch())
    }

    /// Puts in force who leads and who follows. Logs that are not needed any more are noted as unwanted; for those that are
    /// see [`ReplicaManager::missing`].
    fn assign(&self, before: &ClusterImage, image: &ClusterImage) {
        let changed = changed_partitions(before, image);
        if changed.len() >= MANY_CHANGES {
            task::block_in_place(|| self.assign_changed(changed, before, image));
        } else {
            self.assign_changed(changed, before, image);
        }
    }

    fn assign_changed(&self, changed: BTreeSet<TopicPartition>, before: &ClusterImage, image: &ClusterImage) {
        let (here, gone): (BTreeSet<_>, BTreeSet<_>) =
            changed.into_iter().partition(|id| self.placed_here(*id, image).is_some());
        self.take_out(&gone);
        self.note_outdated(&here, before, image);
        let configs = self.changed_configs(before, image);
        self.set_roles(&here, image, &configs);
        self.apply_brokers(before, image, &here);
        self.apply_configs(&configs);
    }

    /// What `image` wants here that is new since `before`, and that has no log.
    fn missing(&self, before: &ClusterImage, image: &ClusterImage) -> Missing {
        let is_first = before.brokers.is_empty();
        let is_missing = |id: &TopicPartition| {
            self.placed_here(*id, image).is_some() && self.partition(*id).is_none() && !self.is_unusable(id)
        };
        changed_partitions(before, image).into_iter().filter(is_missing).map(|id| (id, is_first)).collect()
    }

    /// A replica that is being filled takes everything from one leader. The next one may have forgotten, before it had to wait for
    /// this replica, that something was deleted which the last one still had. The same is true of a replica that was taken away
    /// and given back by images that this broker has not seen: that takes a new leader epoch, too. A leader that was away and comes
    /// back goes on, unless somebody else may have led in between: only of a single change is it known what it was. A replica that
    /// was complete once stays so, also while a reassignment has yet to fill others.
    fn note_outdated(&self, here: &BTreeSet<TopicPartition>, before: &ClusterImage, image: &ClusterImage) {
        let last_leader = |partition: &PartitionImage| partition.leader.or(partition.last_known_leader);
        let is_added = |partition: &PartitionImage| partition.adding_replicas.contains(&self.config.node_id);
        let is_begun_anew = |partition: &Partition| partition.disk().log_dir.is_begun_anew(partition.name());
        let has_missed_any = |before: &PartitionImage, now: &PartitionImage| {
            now.partition_epoch.value() - before.partition_epoch.value() > 1
        };
        for &id in here {
            if let (Some(before), Some(now)) = (self.placed_here(id, before), self.placed_here(id, image))
                && before.leader_epoch != now.leader_epoch
                && (last_leader(before) != last_leader(now) || has_missed_any(before, now))
                && !self.is_counted_on(now)
                && let Some(partition) = self.partition(id)
                && (is_begun_anew(&partition) || (is_added(now) && has_missed_any(before, now)))
                && self.partition_config(image, id.topic_id).topic.is_compacted
            {
                // An answer that the last leader has yet to give must not count as the next one's.
                partition.follow(None, now.leader_epoch);
                partition.set_outdated(true);
            }
        }
    }

    /// Once every replica has its log, nothing is missed any more that may have been in a directory that is not here.
    async fn account_for_log_dirs(self: &Arc<Self>) {
        if self.are_log_dirs_known.load(Ordering::Acquire) || !self.not_opened.lock().is_empty() {
            return;
        }
        let are_known = self.name_log_dirs(BTreeSet::new()).await;
        self.are_log_dirs_known.store(are_known, Ordering::Release);
    }

    /// Has each directory name those that are here, and `others`. Returns whether all do.
    pub(super) async fn name_log_dirs(self: &Arc<Self>, others: BTreeSet<DirectoryId>) -> bool {
        let manager = Arc::clone(self);
        let write = move || {
            let here = manager.disks.iter().map(|disk| disk.log_dir.directory_id());
            let all = here.chain(others).collect();
            let write = |disk: &Arc<Disk>| disk.log_dir.write_siblings(&all).inspect_err(|error| disk.on_error(error));
            // One that fails keeps no other from it.
            let written: Vec<_> = manager.disks.iter().map(write).collect();
            written.iter().all(Result::is_ok)
        };
        task::blocking(write).await
    }

    /// These serve nobody from now on; their logs are deleted soon.
    fn take_out(&self, gone: &BTreeSet<TopicPartition>) {
        let partitions: Vec<Arc<Partition>> = {
            let mut partitions = self.partitions.write();
            gone.iter().filter_map(|id| partitions.remove(id)).collect()
        };
        self.not_opened.lock().retain(|id, _| !gone.contains(id));
        gone.iter().for_each(|id| self.awaited_ends.lock().forget(*id));
        for partition in partitions {
            self.fetchers.unfollow(partition.id());
            if let Some(log) = partition.take_log() {
                let (partition, disk) = (partition.name().clone(), partition.disk());
                self.unwanted.lock().push(Unwanted { partition, log, disk, is_stray: false });
            }
        }
    }

    /// What was found at start-up and is not placed here has moved to others while this broker was away, or its topic has been
    /// deleted; or the cluster has lost its metadata, and the log is all that is left. So that of an unknown topic stays.
    fn give_up_unclaimed(&self, image: &ClusterImage) {
        let unclaimed = self.found.lock().as_mut().map(std::mem::take).unwrap_or_default();
        for ((partition, topic_id), LoadedLog { log, log_dir, .. }) in unclaimed {
            // Topics are never renamed and never shrink, so the broker did not create this directory.
            let is_copy = |topic: &Arc<TopicImage>| {
                topic.name != partition.topic || topic.partition(partition.partition).is_none()
            };
            if image.topic(topic_id).is_some_and(is_copy) {
                tracing::warn!(path = %log.directory().display(), "a copy of another partition's directory, left alone");
            } else if let Some(disk) = self.disk(&log_dir).cloned() {
                let is_stray = image.topic(topic_id).is_none();
                self.unwanted.lock().push(Unwanted { partition, log, disk, is_stray });
            }
        }
    }

    /// Returns whether anything was removed.
    async fn remove_some(&self) -> bool {
        let some: Vec<Unwanted> = {
            let mut unwanted = self.unwanted.lock();
            let count = unwanted.len().min(REMOVED_AT_ONCE);
            unwanted.drain(..count).collect()
        };
        let count = some.len();
        if count == 0 {
            return false;
        }
        let remove_in_time = move || {
            let deadline = Instant::now() + REMOVAL_TIME;
            let remove = |unwanted| if Instant::now() < deadline { remove(unwanted) } else { Some(unwanted) };
            some.into_iter().filter_map(remove).collect()
        };
        let left: Vec<Unwanted> = task::blocking(remove_in_time).await;
        let is_any_gone = left.len() < count;
        self.unwanted.lock().extend(left);
        is_any_gone
    }

    fn remove_or_try_later(&self, unwanted: impl IntoIterator<Item = Unwanted>) {
        let left: Vec<Unwanted> = unwanted.into_iter().filter_map(remove).collect();
        self.unwanted.lock().extend(left);
    }

    async fn create_some(self: &Arc<Self>, missing: &mut Missing, image: &Arc<ClusterImage>) {
        let some: Missing = std::iter::from_fn(|| missing.pop_first()).take(CREATED_AT_ONCE).collect();
        self.create(&some, image).await;
    }

    /// Those that could not be created.
    fn deferred(&self) -> Missing {
        let not_opened = self.not_opened.lock();
        let is_deferred = |why: &NotOpened| matches!(why, NotOpened::NotCreated { .. });
        not_opened.iter().filter(|(_, why)| is_deferred(why)).map(|(id, _)| (*id, false)).collect()
    }

    fn set_roles<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        image: &ClusterImage,
        configs: &BTreeMap<TopicId, Arc<PartitionConfig>>,
    ) {
        for &id in partitions {
            if let (Some(partition), Some(wanted)) = (self.partition(id), image.partition(id.topic_id, id.partition)) {
                self.set_role(&partition, wanted, image, configs.get(&id.topic_id));
                self.expect_log_end(id, wanted);
            }
        }
    }

    /// A corrupt log is begun anew once the controller counts on it no more: until then it may still be elected, and an
    /// empty leader would have the others truncate the good copies. If there is nobody else to elect, it is the last copy.
    pub(super) fn repair(&self, image: &ClusterImage, partition: &Arc<Partition>) {
        let id = partition.id();
        let Some(wanted) = image.partition(id.topic_id, id.partition) else { return };
        if self.is_counted_on(wanted) {
            if self.has_last_copy(image, id) {
                partition.refuse_damage();
            }
            return;
        }
        if partition.is_damage_known_at(image.offset) && partition.begin_anew_if_corrupt() {
            // Of the leader of this moment, whom a newer image may have named.
            self.fetchers.look_again(id);
        }
    }

    fn is_counted_on(&self, partition: &PartitionImage) -> bool {
        partition.counts_on(self.config.node_id)
    }

    fn is_unusable(&self, id: &TopicPartition) -> bool {
        self.not_opened.lock().get(id) == Some(&NotOpened::Unusable)
    }

    /// The partition, if the image has a replica of it here.
    fn placed_here<'a>(&self, id: TopicPartition, image: &'a ClusterImage) -> Option<&'a Arc<PartitionImage>> {
        image.partition(id.topic_id, id.partition).filter(|partition| partition.replicas.contains(&self.config.node_id))
    }

    pub(super) async fn create(self: &Arc<Self>, missing: &Missing, image: &Arc<ClusterImage>) {
        let wanted: Vec<Wanted> = missing
            .iter()
            .filter(|(id, _)| self.partition(**id).is_none())
            .filter_map(|(&id, &is_old)| {
                let topic = image.topic(id.topic_id)?;
                let wanted = self.placed_here(id, image)?;
                let config = self.partition_config(image, id.topic_id);
                let is_counted_on = self.is_counted_on(wanted);
                let was_old = matches!(
                    self.not_opened.lock().get(&id),
                    Some(NotOpened::Absent | NotOpened::NotCreated { is_old: true })
                );
                Some(Wanted {
                    id,
                    name: PartitionName::new(topic.name.clone(), id.partition),
                    is_counted_on,
                    is_old: is_old || was_old,
                    added_in: wanted.adding_replicas.contains(&self.config.node_id).then_some(wanted.leader_epoch),
                    config,
                })
            })
            .collect();
        if wanted.is_empty() {
            return;
        }
        let manager = Arc::clone(self);
        self.refresh_log_counts();
        // Creating a log mostly waits for the disk, which can do several at a time.
        let open = move |wanted: Wanted| {
            let id = wanted.id;
            match manager.open_or_create(wanted) {
                Ok(partition) => {
                    manager.not_opened.lock().remove(&id);
                    manager.partitions.write().insert(id, partition);
                }
                Err(why) => {
                    manager.not_opened.lock().insert(id, why);
                }
            }
        };
        task::blocking_each(CREATE_THREADS, wanted, open).await;
        self.set_roles(missing.keys(), image, &BTreeMap::new());
    }

    /// Takes the log that was found at start-up, or creates one.
    fn open_or_create(&self, wanted: Wanted) -> Result<Arc<Partition>, NotOpened> {
        let Wanted { id, name, config, is_counted_on, is_old, added_in } = wanted;
        // It may have been here before, or a topic of the same name.
        let in_the_way: Vec<Unwanted> =
            self.unwanted.lock().extract_if(.., |unwanted| unwanted.partition == name).collect();
        self.remove_or_try_later(in_the_way);
        let (found, strays) = self.take_found(&name, id.topic_id).ok_or(NotOpened::NotCreated { is_old })?;
        self.remove_or_try_later(strays.into_iter().filter_map(|LoadedLog { log, log_dir, .. }| {
            // Of an earlier topic of the same name (trap 31).
            tracing::warn!(partition = %name, topic_id = %log.topic_id(), "removing a deleted topic's log");
            let disk = self.disk(&log_dir).cloned()?;
            Some(Unwanted { partition: name.clone(), log, disk, is_stray: false })
        }));
        let mut begins_anew = false;
        let damage = found.as_ref().and_then(LoadedLog::damage);
        // Who leads may have changed meanwhile, or the replica may have been taken away and given back: see `note_outdated`.
        let last_epoch = |found: &LoadedLog| found.log.epochs().latest().map(|latest| latest.epoch);
        let may_be_outdated = |found: &LoadedLog| {
            found.log_dir.is_begun_anew(&name) || (added_in.is_some() && added_in != last_epoch(found))
        };
        let is_outdated = config.topic.is_compacted && !is_counted_on && found.as_ref().is_some_and(may_be_outdated);
        let (log, high_watermark, log_dir) = match found {
            Some(found) => {
                // Where it was missed it had been before.
                self.absent.lock().retain(|absent, why| *absent != name || !matches!(why, Absent::Lost));
                (found.log, found.high_watermark, found.log_dir)
            }
            None => {
                if self.unwanted.lock().iter().any(|unwanted| unwanted.partition == name) {
                    // It could not be removed. In another directory, the new one would have a rival of its name.
                    return Err(NotOpened::NotCreated { is_old });
                }
                let absence = if is_old { self.absence(&name) } else { Absence::NeverHere };
                match remedy(absence, is_counted_on) {
                    Remedy::Create => {}
                    Remedy::BeginAnew => begins_anew = true,
                    Remedy::Wait => {
                        tracing::error!(partition = %name, ?absence, is_counted_on, "the replica is offline: it has no log");
                        return Err(NotOpened::Absent);
                    }
                }
                self.set_damaged_aside(&name)?;
                let log_dir = {
                    let log_counts = &mut self.log_counts.lock().by_directory;
                    let log_dir = self.logs.for_new_log(log_counts).ok_or(NotOpened::Unusable)?;
                    *log_counts.entry(log_dir.directory_id()).or_default() += 1;
                    log_dir
                };
                let created = log_dir.create(&name, id.topic_id, Arc::clone(&config.log)).and_then(|log| {
                    if is_old || (config.topic.is_compacted && !is_counted_on) {
                        // Something may have been here, or one leader has to fill it: see `note_outdated`.
                        log_dir.doubt(&name)?;
                    }
                    Ok(log)
                });
                if let Err(error) = &created
                    && let Some(disk) = self.disk(&log_dir)
                {
                    disk.on_error(error);
                }
                if !matches!(self.not_opened.lock().get(&id), Some(NotOpened::NotCreated { .. })) {
                    report(&created, &name);
                }
                let log = created.map_err(|_| {
                    self.log_counts.lock().by_directory.entry(log_dir.directory_id()).and_modify(|count| *count -= 1);
                    if begins_anew {
                        // And will with the next try.
                        self.absent.lock().insert(name.clone(), Absent::Lost);
                    }
                    NotOpened::NotCreated { is_old }
                })?;
                (log, Offset(0), log_dir)
            }
        };
        let disk = Arc::clone(self.disk(&log_dir).ok_or(NotOpened::Unusable)?);
        let partition = Partition::new(id, name, log, high_watermark, config, disk, Arc::clone(&self.surroundings));
        partition.set_outdated(is_outdated);
        if begins_anew {
            tracing::warn!(partition = %partition.name(), "begins anew: the log that was here is gone");
            partition.mark_begun_anew();
        }
        if let Some(damage) = damage {
            partition.on_corrupt(&damage);
        }
        Ok(partition)
    }

    /// What start-up knows of a log that it has not found.
    fn absence(&self, name: &PartitionName) -> Absence {
        let has_offline_directories = self.disks.len() < self.config.log_dirs.len();
        if self.absent.lock().contains_key(name) {
            Absence::Gone
        } else if has_offline_directories {
            Absence::Elsewhere
        } else if self.may_miss_log_dirs {
            Absence::PerhapsGone
        } else {
            Absence::NeverHere
        }
    }

    /// Makes room for a new log where one lies that cannot be opened.
    fn set_damaged_aside(&self, name: &PartitionName) -> Result<(), NotOpened> {
        let Some(Absent::Damaged(failure)) = self.absent.lock().remove(name) else { return Ok(()) };
        let log_dir =
            self.disks.iter().map(|disk| &disk.log_dir).find(|log_dir| failure.directory.starts_with(log_dir.path()));
        let outcome = log_dir.map(|log_dir| log_dir.set_aside(&failure.directory));
        match outcome {
            Some(Ok(path)) => {
                tracing::warn!(partition = %name, error = %failure.error, path = %path.display(), "set a damaged log aside");
                Ok(())
            }
            Some(Err(error)) => {
                tracing::error!(partition = %name, %error, "a damaged log cannot be set aside");
                Err(NotOpened::Unusable)
            }
            None => Err(NotOpened::Unusable),
        }
    }

    /// What start-up found of this partition, and of others that had its name before. `None` once the broker stops: what was
    /// found is closed, and not to be taken for missing.
    fn take_found(&self, name: &PartitionName, topic_id: TopicId) -> Option<(Option<LoadedLog>, Vec<LoadedLog>)> {
        let mut all = self.found.lock();
        let of_name = (name.clone(), TopicId::ZERO)..=(name.clone(), TopicId(Uuid([u8::MAX; 16])));
        let named: Vec<LoadedLog> = all.as_mut()?.extract_if(of_name, |_, _| true).map(|(_, log)| log).collect();
        drop(all);
        let is_its_own = |log: &LoadedLog| log.log.topic_id() == topic_id || mutation::is_off("trap-31");
        let (mut own, strays): (Vec<_>, Vec<_>) = named.into_iter().partition(is_its_own);
        Some((own.pop(), strays))
    }

    /// Counting visits every partition, and only serves to choose between directories.
    fn refresh_log_counts(&self) {
        let has_many = self.partitions.read().len() >= MANY_LOGS;
        let is_recent = self.log_counts.lock().counted_at.is_some_and(|at| at.elapsed() < LOG_COUNT_INTERVAL);
        if self.disks.len() == 1 || (has_many && is_recent) {
            return;
        }
        let mut counts = BTreeMap::new();
        let mut count = |log_dir: &LogDir| *counts.entry(log_dir.directory_id()).or_default() += 1;
        self.partitions.read().values().for_each(|partition| count(&partition.disk().log_dir));
        self.found.lock().iter().flat_map(BTreeMap::values).for_each(|found| count(&found.log_dir));
        *self.log_counts.lock() = LogCounts { by_directory: counts, counted_at: Some(Instant::now()) };
    }

    fn set_role(
        &self,
        partition: &Arc<Partition>,
        wanted: &PartitionImage,
        image: &ClusterImage,
        config: Option<&Arc<PartitionConfig>>,
    ) {
        if self.is_counted_on(wanted) {
            // For want of a better one.
            partition.set_outdated(false);
        }
        if wanted.leader == Some(self.config.node_id) {
            self.fetchers.unfollow(partition.id());
            let other_candidates =
                wanted.eligible_leader_replicas.iter().chain(&wanted.last_known_eligible_replicas).copied().collect();
            let assignment = PartitionAssignment {
                leader_epoch: wanted.leader_epoch,
                partition_epoch: wanted.partition_epoch,
                replicas: wanted.replicas.clone(),
                isr: wanted.isr.clone(),
                other_candidates,
                removing_replicas: wanted.leaving_replicas().to_vec(),
                filled_replicas: wanted.filled_replicas(),
            };
            partition.lead(assignment, statuses(wanted, image), config.cloned());
            return;
        }
        partition.follow(wanted.leader, wanted.leader_epoch);
        match wanted.leader {
            Some(leader) => self.fetchers.follow(leader, partition),
            None => self.fetchers.unfollow(partition.id()),
        }
    }

    /// Fencing and shutdown of brokers bear on who may join an ISR.
    fn apply_brokers(&self, before: &ClusterImage, image: &ClusterImage, done: &BTreeSet<TopicPartition>) {
        let changed = changed_keys(&before.brokers, &image.brokers);
        if changed.is_empty() {
            return;
        }
        for partition in self.partitions() {
            let id = partition.id();
            let Some(wanted) = image.partition(id.topic_id, id.partition) else { continue };
            let is_led_here = wanted.leader == Some(self.config.node_id);
            let concerns = wanted.replicas.iter().any(|replica| changed.contains(replica));
            if is_led_here && concerns && !done.contains(&id) {
                partition.on_brokers(statuses(wanted, image));
            }
        }
    }

    /// The settings of the topics hosted here that may have other ones than before.
    fn changed_configs(&self, before: &ClusterImage, image: &ClusterImage) -> BTreeMap<TopicId, Arc<PartitionConfig>> {
        let changed: Vec<&ConfigResource> =
            image.configs.changes_since(&before.configs).map(|change| change.key).collect();
        let changes_all = changed
            .iter()
            .any(|resource| matches!(resource, ConfigResource::Broker(_) | ConfigResource::ClusterDefault));
        let topics: BTreeSet<TopicId> = {
            let partitions = self.partitions.read();
            let hosted = |resource: &ConfigResource| match resource {
                ConfigResource::Topic(id) => partitions.range(partitions_of(*id)).next().map(|_| *id),
                _ => None,
            };
            if changes_all {
                partitions.keys().map(|id| id.topic_id).collect()
            } else {
                changed.into_iter().filter_map(hosted).collect()
            }
        };
        topics.into_iter().map(|id| (id, self.partition_config(image, id))).collect()
    }

    fn apply_configs(&self, configs: &BTreeMap<TopicId, Arc<PartitionConfig>>) {
        for (topic_id, config) in configs {
            let hosted: Vec<Arc<Partition>> =
                self.partitions.read().range(partitions_of(*topic_id)).map(|(_, it)| Arc::clone(it)).collect();
            for partition in hosted {
                partition.on_config(Arc::clone(config));
            }
        }
    }
}

fn partitions_of(topic_id: TopicId) -> RangeInclusive<TopicPartition> {
    let partition = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
    partition(0)..=partition(i32::MAX)
}

fn statuses(partition: &PartitionImage, image: &ClusterImage) -> BTreeMap<BrokerId, BrokerStatus> {
    let status = |id: &BrokerId| {
        let broker = image.broker(*id)?;
        let status = BrokerStatus {
            broker_epoch: broker.broker_epoch,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
        };
        Some((*id, status))
    };
    partition.replicas.iter().filter_map(status).collect()
}

/// Returns the log if there was no room for that, or too many files were open: then it is tried again.
fn remove(unwanted: Unwanted) -> Option<Unwanted> {
    let Unwanted { partition, log, disk, is_stray } = &unwanted;
    let gone = if *is_stray {
        disk.log_dir.set_aside(log.directory()).and_then(|path| {
            let path = path.display();
            tracing::warn!(%partition, %path, "no topic has this log: deleted while this broker was away? It is kept aside");
            // Nobody is to look for it any more.
            match disk.log_dir.forget(partition) {
                // A log of this name is created only after that.
                Err(error) if error.is_full() => Ok(()),
                forgotten => forgotten,
            }
        })
    } else {
        disk.log_dir.delete(log, clock::now()).map(|()| tracing::info!(%partition, "deleted the replica"))
    };
    if let Err(error) = &gone {
        if error.is_full() {
            tracing::warn!(%partition, %error, "a log cannot be deleted yet");
            return Some(unwanted);
        }
        disk.on_error(error);
    }
    report(&gone, partition);
    None
}

fn report<T>(outcome: &Result<T, StorageError>, partition: &PartitionName) {
    if let Err(error) = outcome {
        tracing::error!(%partition, %error, "cannot create or delete a log");
    }
}

/// All partitions that were added, removed or changed.
fn changed_partitions(before: &ClusterImage, image: &ClusterImage) -> BTreeSet<TopicPartition> {
    let mut changed = BTreeSet::new();
    for change in image.topics.changes_since(&before.topics) {
        let [old, new] = [change.before, change.after].map(|topic| topic.map_or(&[][..], |topic| &topic.partitions));
        let common = old.len().min(new.len());
        let replaced = (0..common).filter(|index| !Arc::ptr_eq(&old[*index], &new[*index]));
        for index in replaced.chain(common..old.len().max(new.len())) {
            let partition = PartitionIndex(i32::try_from(index).expect("partitions are counted in 31 bits"));
            changed.insert(TopicPartition { topic_id: *change.key, partition });
        }
    }
    changed
}

/// The keys whose values are not the same value: added, removed or replaced.
fn changed_keys<K: Ord + Clone, V>(before: &Arc<BTreeMap<K, Arc<V>>>, after: &Arc<BTreeMap<K, Arc<V>>>) -> BTreeSet<K> {
    if Arc::ptr_eq(before, after) {
        return BTreeSet::new();
    }
    let is_changed = |key: &K, value: &Arc<V>| before.get(key).is_none_or(|old| !Arc::ptr_eq(old, value));
    let added = after.iter().filter(|(key, value)| is_changed(key, value)).map(|(key, _)| key);
    let removed = before.keys().filter(|key| !after.contains_key(key));
    added.chain(removed).cloned().collect()
}
