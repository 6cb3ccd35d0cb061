//! The replicas that are assigned to this broker: those with an open log, and those whose log could not be opened.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, RwLock};
use vltava_metadata::controller::FullReplica;
use vltava_storage::StorageError;
use vltava_types::{PartitionIndex, TopicId, TopicPartition};

use crate::partition::Partition;

/// Only the image task adds and removes partitions.
#[derive(Default)]
pub(super) struct HostedPartitions {
    partitions: RwLock<BTreeMap<TopicPartition, Arc<Partition>>>,
    /// Assigned replicas without a log. Where both locks are held, this one is taken second.
    not_opened: Mutex<BTreeMap<TopicPartition, NotOpened>>,
    /// What is known about those.
    causes: Mutex<BTreeMap<TopicPartition, OfflineCause>>,
}

/// Why a replica is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OfflineCause {
    /// The log is on none of the disks.
    Missing,
    /// Its directory cannot be opened as this partition's log, or another file has its name.
    Unreadable,
    FailedDisk,
    FullDisk,
    TooManyFiles,
    /// For example, the log is corrupt or its disk hangs.
    Other,
}

impl OfflineCause {
    pub(super) const fn of(error: &StorageError) -> Self {
        match error {
            StorageError::Full { .. } => Self::FullDisk,
            StorageError::TooManyFiles { .. } => Self::TooManyFiles,
            StorageError::Corrupt { .. } | StorageError::Foreign { .. } | StorageError::Exists { .. } => {
                Self::Unreadable
            }
            _ => Self::Other,
        }
    }
}

/// Why an assigned replica has no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotOpened {
    /// The disk was full or has failed. Creation is retried, on another disk after a failure. `may_have_existed` is
    /// true if this broker may have had a log of the replica before.
    NotCreated { may_have_existed: bool },
    /// The former log is missing, and an empty one must not replace it yet.
    Absent,
    /// No directory could be created for the log.
    Unusable,
}

impl HostedPartitions {
    pub fn get(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.partitions.read().get(&id).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub fn of_topic(&self, topic_id: TopicId) -> Vec<Arc<Partition>> {
        self.partitions.read().range(partitions_of(topic_id)).map(|(_, partition)| Arc::clone(partition)).collect()
    }

    pub fn count(&self) -> usize {
        self.partitions.read().len()
    }

    /// Visits every partition under the read lock.
    pub fn for_each(&self, visit: impl FnMut(&Arc<Partition>)) {
        self.partitions.read().values().for_each(visit);
    }

    /// The topics that have a partition here.
    pub fn topics(&self) -> BTreeSet<TopicId> {
        self.partitions.read().keys().map(|id| id.topic_id).collect()
    }

    /// Those of `topics` that have a partition here.
    pub fn topics_among(&self, topics: impl Iterator<Item = TopicId>) -> BTreeSet<TopicId> {
        let partitions = self.partitions.read();
        topics.filter(|id| partitions.range(partitions_of(*id)).next().is_some()).collect()
    }

    /// The partitions that are offline or have no log.
    pub fn offline(&self) -> Vec<TopicPartition> {
        let partitions = self.partitions.read();
        let offline = partitions.values().filter(|partition| !partition.is_online()).map(|partition| partition.id());
        offline.chain(self.not_opened.lock().keys().copied()).collect()
    }

    pub fn offline_causes(&self) -> BTreeMap<TopicPartition, OfflineCause> {
        let cause = |id| match self.get(id) {
            Some(partition) if partition.disk().has_failed.load(Ordering::Acquire) => OfflineCause::FailedDisk,
            Some(_) => OfflineCause::Other,
            None => self.causes.lock().get(&id).copied().unwrap_or(OfflineCause::Other),
        };
        self.offline().into_iter().map(|id| (id, cause(id))).collect()
    }

    /// Remembers why a replica's log cannot be opened, until it is.
    pub fn record_cause(&self, id: TopicPartition, cause: OfflineCause) {
        self.causes.lock().insert(id, cause);
    }

    /// The replicas whose log directory is too full for producers, ordered by partition.
    pub fn full_replicas(&self) -> Vec<FullReplica> {
        let partitions = self.partitions.read();
        let full = partitions.iter().filter_map(|(&id, partition)| {
            let disk = partition.disk();
            disk.room.refuses_clients().then(|| FullReplica { partition: id, is_stalled: disk.room.is_stalled(id) })
        });
        full.collect()
    }

    pub fn why_not_opened(&self, id: TopicPartition) -> Option<NotOpened> {
        self.not_opened.lock().get(&id).copied()
    }

    pub fn are_all_opened(&self) -> bool {
        self.not_opened.lock().is_empty()
    }

    /// The replicas whose former log is missing.
    pub fn absent(&self) -> Vec<TopicPartition> {
        self.not_opened.lock().iter().filter(|(_, reason)| **reason == NotOpened::Absent).map(|(id, _)| *id).collect()
    }

    /// The replicas whose creation failed and is retried.
    pub fn not_created(&self) -> Vec<TopicPartition> {
        let not_opened = self.not_opened.lock();
        not_opened
            .iter()
            .filter(|(_, reason)| matches!(reason, NotOpened::NotCreated { .. }))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Records the outcome of an attempt to open or create a replica's log.
    pub fn record(&self, id: TopicPartition, outcome: Result<Arc<Partition>, NotOpened>) {
        match outcome {
            Ok(partition) => {
                self.not_opened.lock().remove(&id);
                self.causes.lock().remove(&id);
                self.partitions.write().insert(id, partition);
            }
            Err(reason) => {
                self.not_opened.lock().insert(id, reason);
            }
        }
    }

    /// Removes the replicas, and returns those that were open.
    pub fn remove_all(&self, ids: &BTreeSet<TopicPartition>) -> Vec<Arc<Partition>> {
        let removed = {
            let mut partitions = self.partitions.write();
            ids.iter().filter_map(|id| partitions.remove(id)).collect()
        };
        self.not_opened.lock().retain(|id, _| !ids.contains(id));
        self.causes.lock().retain(|id, _| !ids.contains(id));
        removed
    }
}

fn partitions_of(topic_id: TopicId) -> RangeInclusive<TopicPartition> {
    let partition = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
    partition(0)..=partition(i32::MAX)
}
