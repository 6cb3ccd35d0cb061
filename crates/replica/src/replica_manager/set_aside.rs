//! Tells the set-aside stores which items the cluster has replaced, and reports what they hold.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_host::fs;
use vltava_metadata::ClusterImage;
use vltava_storage::{Redundancy, SetAsideItem, SetAsideLimits, SetAsideReason, SetAsideStore, StorageError};
use vltava_types::BrokerId;

use super::local_broker::LocalBroker;
use super::log_dirs::LogDirs;

const MAX_INTERVAL: Duration = Duration::from_secs(10);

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

pub(super) struct SetAsideSweeper {
    broker: Arc<LocalBroker>,
    log_dirs: Arc<LogDirs>,
    applied: watch::Receiver<Arc<ClusterImage>>,
    stores: Mutex<BTreeMap<PathBuf, SetAsideStore>>,
    usage: Mutex<Vec<SetAsideUsage>>,
}

impl SetAsideSweeper {
    pub fn new(
        broker: &Arc<LocalBroker>,
        log_dirs: &Arc<LogDirs>,
        applied: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let (broker, log_dirs, applied) = (Arc::clone(broker), Arc::clone(log_dirs), applied.clone());
        Arc::new(Self { broker, log_dirs, applied, stores: Mutex::default(), usage: Mutex::default() })
    }

    /// The pause before each sweep.
    pub fn interval(&self) -> Duration {
        self.broker.config.storage.retention_check_interval.min(MAX_INTERVAL)
    }

    /// As of the last sweep.
    pub fn usage(&self) -> Vec<SetAsideUsage> {
        self.usage.lock().clone()
    }

    pub fn sweep(&self) {
        let image = self.applied.borrow().clone();
        if !self.broker.is_registered_in(&image) {
            return;
        }
        let redundancy_of = |item: &SetAsideItem| redundancy(item, self.broker.id(), &image);
        let config = &self.broker.config;
        let separate = (!config.log_dirs.contains(&config.metadata_log_dir)).then_some(&*config.metadata_log_dir);
        let mut stores = self.stores.lock();
        for directory in self.log_dirs.healthy_disks().map(|disk| disk.log_dir.path()).chain(separate) {
            let store: Result<_, StorageError> = match stores.entry(directory.to_owned()) {
                Entry::Occupied(store) => Ok(store.into_mut()),
                Entry::Vacant(entry) => SetAsideStore::open(directory).map(|store| entry.insert(store)),
            };
            let swept = store.and_then(|store| store.sweep(self.interval(), self.limits(directory), redundancy_of));
            if let Err(error) = swept {
                // The disk stays online: the item may merely belong to another user.
                tracing::warn!(%error, "cannot apply the limits of set-aside data");
            }
        }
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
}

fn redundancy(item: &SetAsideItem, broker_id: BrokerId, image: &ClusterImage) -> Redundancy {
    use SetAsideReason::{CorruptLog, DeletedTopic, Duplicate, InterruptedMove, MissingTopicId, Unreadable};
    let has_local_copy = match item.reason {
        DeletedTopic => return Redundancy::Replaced,
        Duplicate | InterruptedMove => true,
        CorruptLog | Unreadable | MissingTopicId => false,
        _ => return Redundancy::LastCopy,
    };
    let state = item.partition().and_then(|name| {
        let topic = item.topic_id.map_or_else(|| image.topic_by_name(&name.topic), |id| image.topic(id));
        topic?.partition(name.partition)
    });
    match state {
        None if item.was_replaced => Redundancy::Replaced,
        Some(state) if state.leader.is_some() && (has_local_copy || state.replicas != [broker_id]) => {
            let is_fetching = state.replicas.contains(&broker_id) && !state.isr.contains(&broker_id);
            if is_fetching { Redundancy::Healing } else { Redundancy::Replaced }
        }
        _ => Redundancy::LastCopy,
    }
}
