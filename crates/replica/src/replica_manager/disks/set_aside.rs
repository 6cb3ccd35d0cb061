//! Tells the set-aside stores which items the cluster has replaced, and reports what they hold.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, warn};
use vltava_host::fs;
use vltava_metadata::{ClusterImage, ElectionState, PartitionImage};
use vltava_protocol::batch::BatchHeader;
use vltava_storage::{Redundancy, Salvage, SetAsideItem, SetAsideLimits, SetAsideReason, SetAsideStore, StorageError};
use vltava_types::{Offset, TopicPartition};

use super::log_dirs::LogDirs;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// How often [`SetAsideSweeper::sweep_if_due`] is called, at least.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// In an item's directory: the partition's log start offset has passed its first records by a loss, not by a deletion.
const LOST_RECORDS_FILE: &str = "vltava-has-lost-records";

/// The set-aside items of one directory that have the same reason.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SetAsideUsage {
    pub directory: PathBuf,
    pub reason: SetAsideReason,
    pub items: u64,
    pub bytes: u64,
    /// The items that may be the last copy of their records.
    pub last_copies: u64,
}

pub(crate) struct SetAsideSweeper {
    broker: Arc<LocalBroker>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    applied: watch::Receiver<Arc<ClusterImage>>,
    stores: Mutex<BTreeMap<PathBuf, SetAsideStore>>,
    /// Of each item that has been read.
    extents: Mutex<BTreeMap<PathBuf, Option<Extent>>>,
    usage: Mutex<Vec<SetAsideUsage>>,
    last_sweep: Mutex<LastSweep>,
}

#[derive(Default)]
struct LastSweep {
    age: Duration,
    has_succeeded: bool,
    was_unfenced: bool,
}

/// The intact batches of an item.
#[derive(Clone, Copy)]
struct Extent {
    first_offset: Offset,
    last: BatchHeader,
}

impl SetAsideSweeper {
    pub fn new(
        broker: &Arc<LocalBroker>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        applied: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let broker = Arc::clone(broker);
        let log_dirs = Arc::clone(log_dirs);
        let applied = applied.clone();
        Arc::new(Self {
            broker,
            log_dirs,
            partitions: Arc::clone(partitions),
            applied,
            stores: Mutex::default(),
            extents: Mutex::default(),
            usage: Mutex::default(),
            last_sweep: Mutex::default(),
        })
    }

    /// The longest pause between sweeps.
    pub fn interval(&self) -> Duration {
        self.broker.config.storage.retention_check_interval.min(MAX_INTERVAL)
    }

    pub fn check_interval(&self) -> Duration {
        self.interval().min(CHECK_INTERVAL)
    }

    /// Sweeps early once the broker serves, and for a new item, so that the doctor knows of every last copy. Returns whether
    /// the last sweep has succeeded.
    pub fn sweep_if_due(&self, elapsed: Duration) -> bool {
        let has_new_item = self.log_dirs.healthy_disks().map(|disk| disk.log_dir.take_new_set_aside()).sum::<u64>() > 0;
        let mut last = self.last_sweep.lock();
        last.age += elapsed;
        let image = self.applied.borrow().clone();
        let is_unfenced = self.broker.is_registered_in(&image) && image.is_unfenced(self.broker.id());
        if has_new_item || (is_unfenced && !last.was_unfenced) || last.age >= self.interval() {
            let has_succeeded = self.sweep(last.age);
            *last = LastSweep { age: Duration::ZERO, has_succeeded, was_unfenced: is_unfenced };
        }
        last.has_succeeded
    }

    /// As of the last sweep.
    pub fn usage(&self) -> Vec<SetAsideUsage> {
        self.usage.lock().clone()
    }

    /// Ages the items by `elapsed`, and deletes those beyond a limit. Returns whether nothing has failed.
    fn sweep(&self, elapsed: Duration) -> bool {
        let image = self.applied.borrow().clone();
        if !self.broker.is_registered_in(&image) {
            return false;
        }
        let redundancy_of = |item: &SetAsideItem| self.redundancy(item, &image);
        let config = &self.broker.config;
        let separate = (!config.log_dirs.contains(&config.metadata_log_dir)).then_some(&*config.metadata_log_dir);
        let mut stores = self.stores.lock();
        let mut has_succeeded = true;
        for directory in self.log_dirs.healthy_disks().map(|disk| disk.log_dir.path()).chain(separate) {
            let store: Result<_, StorageError> = match stores.entry(directory.to_owned()) {
                Entry::Occupied(store) => Ok(store.into_mut()),
                Entry::Vacant(entry) => SetAsideStore::open(directory).map(|store| entry.insert(store)),
            };
            let swept = store.and_then(|store| store.sweep(elapsed, self.limits(directory), redundancy_of));
            if let Err(error) = swept {
                // The disk stays online: the item may merely belong to another user.
                warn!(
                    name: "every-30-seconds",
                    %error,
                    "cannot apply the limits of set-aside data"
                );
                has_succeeded = false;
            }
        }
        self.extents.lock().retain(|item, _| fs::metadata(item).is_ok());
        let mut usage = BTreeMap::new();
        for (directory, store) in &*stores {
            for item in store.items() {
                let reason = item.reason;
                let empty =
                    || SetAsideUsage { directory: directory.clone(), reason, items: 0, bytes: 0, last_copies: 0 };
                let usage = usage.entry((directory, reason)).or_insert_with(empty);
                usage.items += 1;
                usage.bytes += item.bytes;
                usage.last_copies += u64::from(redundancy_of(item) == Redundancy::LastCopy);
            }
        }
        *self.usage.lock() = usage.into_values().collect();
        has_succeeded
    }

    fn limits(&self, directory: &Path) -> SetAsideLimits {
        let config = &self.broker.config;
        let limit = |name| u64::try_from(config.values().long(name)).ok();
        let wanted_bytes = config.storage.disk_reserve_bytes.saturating_mul(2);
        let lacking_bytes = fs::space(directory).map_or(0, |space| wanted_bytes.saturating_sub(space.available_bytes));
        let is_full = self.log_dirs.disk_at(directory).is_some_and(|disk| disk.room.refuses_clients());
        let mut limits = SetAsideLimits::default();
        limits.retention = limit("vltava.set.aside.retention.ms").map(Duration::from_millis);
        limits.last_copy_retention = limit("vltava.set.aside.last.copy.retention.ms").map(Duration::from_millis);
        limits.max_bytes = limit("vltava.set.aside.max.bytes");
        limits.needed_bytes = lacking_bytes.max(is_full.into());
        limits
    }

    fn redundancy(&self, item: &SetAsideItem, image: &ClusterImage) -> Redundancy {
        use SetAsideReason::{
            CorruptLog, DeletedTopic, Duplicate, InterruptedMove, MissingTopicId, Uncommitted, Unreadable,
        };
        let has_local_copy = match item.reason {
            DeletedTopic | Uncommitted => return Redundancy::Replaced,
            Duplicate | InterruptedMove => true,
            CorruptLog | Unreadable | MissingTopicId => false,
            _ => return Redundancy::LastCopy,
        };
        let partition = item.partition().and_then(|name| {
            let topic = item.topic_id.map_or_else(|| image.topic_by_name(&name.topic), |id| image.topic(id))?;
            Some((
                TopicPartition { topic_id: topic.topic_id, partition: name.partition },
                topic.partition(name.partition)?,
            ))
        });
        let Some((id, state)) = partition else {
            return if item.was_replaced { Redundancy::Replaced } else { Redundancy::LastCopy };
        };
        let broker_id = self.broker.id();
        let has_other_log = state.leader.is_some() && (has_local_copy || state.replicas != [broker_id]);
        if !(has_other_log && (item.was_replaced || self.is_covered(item, id, state, image))) {
            Redundancy::LastCopy
        } else if state.replicas.contains(&broker_id) && !state.isr.contains(&broker_id) {
            Redundancy::Healing
        } else {
            Redundancy::Replaced
        }
    }

    /// Whether the partition has every committed record of the item. Being in sync does not show that, because the leader
    /// may have been elected without them.
    fn is_covered(
        &self,
        item: &SetAsideItem,
        id: TopicPartition,
        state: &PartitionImage,
        image: &ClusterImage,
    ) -> bool {
        let (first_offset, epoch, offset) = match self.extent(item) {
            Ok(Some(Extent { first_offset, last })) => (first_offset, last.partition_leader_epoch, last.last_offset()),
            Ok(None) => return true,
            Err(error) => {
                debug!(%error, "cannot read set-aside data, so it counts as a last copy");
                return false;
            }
        };
        let election = ElectionState::of(image, id);
        if self.has_lost_records(item, first_offset, id, election.missing_below) {
            return false;
        }
        // The elections of a sole replica are not recorded.
        let are_later_leaders_verified = ElectionState::is_recorded(image)
            && state.replicas.len() > 1
            && (election.unverified_epoch..=state.leader_epoch).contains(&epoch);
        let is_in_live_log = || self.partitions.get(id).is_some_and(|live| live.has_passed(epoch, offset));
        are_later_leaders_verified || (state.isr.contains(&self.broker.id()) && is_in_live_log())
    }

    /// Whether the item begins with records that the partition has lost. Nothing else remembers such a loss once the
    /// replicas have accepted the new log start offset, so the item gets a marker.
    fn has_lost_records(
        &self,
        item: &SetAsideItem,
        first_offset: Offset,
        id: TopicPartition,
        missing_below: Offset,
    ) -> bool {
        let live = self.partitions.get(id);
        let marker = item.path.join(LOST_RECORDS_FILE);
        let is_marked = fs::metadata(&marker).is_ok();
        let is_lost = first_offset < live.as_ref().map_or(Offset(0), |live| live.missing_below()).max(missing_below);
        if is_lost
            && !is_marked
            && let Err(error) = fs::write_atomically(&marker, b"")
        {
            warn!(
                name: "every-30-seconds",
                path = %marker.display(),
                %error,
                "cannot mark set-aside data as a last copy"
            );
        }
        let is_restored =
            live.is_some_and(|live| (live.log_start_offset()..live.log_end_offset()).contains(&first_offset));
        (is_lost || is_marked) && !is_restored
    }

    fn extent(&self, item: &SetAsideItem) -> Result<Option<Extent>, StorageError> {
        match self.extents.lock().entry(item.path.clone()) {
            Entry::Occupied(known) => Ok(*known.get()),
            Entry::Vacant(entry) => {
                let Some(last) = Salvage::last_header(&item.path)? else { return Ok(*entry.insert(None)) };
                let first = Salvage::of(&item.path)?.next().transpose()?.map_or(last, |batch| batch.header);
                Ok(*entry.insert(Some(Extent { first_offset: first.base_offset, last })))
            }
        }
    }
}
