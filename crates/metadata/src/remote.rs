//! Tiered storage's part of the image: which records of each partition are in the object store (ADR 18).

use std::ops::Range;
use std::sync::Arc;

use imbl::Vector;
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};

use crate::map::ImageMap;

/// Names a cluster's directory in the object store. It is random, because two clusters may have the same cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreId(pub u64);

/// A cluster's title to its directory, which it keeps renewing. Two clusters that were started from the same disks
/// continue with different nonces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// Grows by one with each renewal and each new directory.
    pub sequence: u64,
    pub nonce: u64,
}

/// The broker that recorded the newest claim. It also does the jobs that a cluster needs once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    pub broker_id: BrokerId,
    /// When it intends to renew the claim.
    pub interval_ms: u64,
}

/// Numbers the times that tiered storage was enabled for any topic. It names the topic's directory and is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

/// Leader epochs with their start offsets, oldest first.
pub type Epochs = Vec<(LeaderEpoch, Offset)>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteImage {
    /// `None` until a broker has created the cluster's directory.
    pub store_id: Option<StoreId>,
    pub claim: Claim,
    pub holder: Option<Holder>,
    /// Directories that the cluster has forked from, newest first. They hold the segments that have not moved yet.
    pub former_stores: Vec<StoreId>,
    pub next_generation: Generation,
    /// The topics with `remote.storage.enable=true`.
    pub topics: ImageMap<TopicId, Generation>,
    /// A partition has an entry from its first upload, deletion or restore on.
    pub logs: ImageMap<TopicPartition, Arc<RemoteLog>>,
    pub segment_count: usize,
    /// An entry outlives its restore, so that the command can be repeated.
    pub restores: ImageMap<TopicPartition, Restore>,
    /// The topics among `restores` that come from a backup. They need not be tiered.
    pub backup_sources: ImageMap<TopicId, BackupSource>,
    /// The newest backup point. The next one builds on it.
    pub backup: Option<BackupPoint>,
}

/// A state of the cluster that is saved in the object store (ADR 25).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupPoint {
    pub store_id: StoreId,
    /// Names the point, and grows with each one.
    pub time: TimestampMs,
    /// Otherwise it has only the schemas.
    pub is_whole: bool,
}

/// A topic of a backup point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSource {
    pub store_id: StoreId,
    pub time: TimestampMs,
    pub topic_id: TopicId,
}

/// A partition's copy from another cluster's directory. The partition serves no client until it is finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    pub source: RestoreSource,
    pub start_offset: Offset,
    /// Where the source ended when the restore began.
    pub end_offset: Offset,
    pub state: RestoreState,
}

/// A topic's directory in another cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreSource {
    pub store_id: StoreId,
    pub generation: Generation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreState {
    Copying {
        skips_damaged: bool,
    },
    /// An object is missing or corrupt.
    Stopped {
        reason: String,
    },
    Finished {
        /// The first epoch that serves clients.
        leader_epoch: LeaderEpoch,
        end_offset: Offset,
        max_timestamp: TimestampMs,
        /// The start and end of each range that was skipped.
        missing: Vec<(Offset, Offset)>,
    },
}

/// The uploaded part of a partition's log.
///
/// Invariants: segments are ordered, do not overlap and end above `start_offset`. Neither the start offset nor the end
/// offset ever decreases, whatever an election does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteLog {
    start_offset: Offset,
    segments: Vector<RemoteSegment>,
    epochs: Epochs,
    size_bytes: u64,
    /// It only decreases while the cluster keeps its directory.
    unmoved_end: Offset,
    last_gap: Option<Range<Offset>>,
}

/// One uploaded range of offsets. Its first batch may begin below `base_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    pub id: SegmentId,
    pub size_bytes: u64,
    /// -1 if no record has a timestamp.
    pub max_timestamp: TimestampMs,
    pub uploaded_at: TimestampMs,
}

/// What the names of a segment's objects consist of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    pub base_offset: Offset,
    pub end_offset: Offset,
    /// The epoch of the leader that uploaded it.
    pub leader_epoch: LeaderEpoch,
    /// Random, so that no upload overwrites another.
    pub nonce: u32,
}

/// A change to the [`RemoteImage`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemoteRecord {
    Store {
        store_id: StoreId,
    },
    /// For adoptions, and for snapshots, where a deleted topic leaves no other trace.
    Generations {
        next: Generation,
    },
    /// `None` disables tiered storage for the topic and drops its remote logs.
    Topic {
        topic_id: TopicId,
        generation: Option<Generation>,
    },
    Append {
        partition: TopicPartition,
        segments: Vec<RemoteSegment>,
        epochs: Epochs,
    },
    /// Raises the log start offset.
    Trim {
        partition: TopicPartition,
        start_offset: Offset,
    },
    Restore {
        partition: TopicPartition,
        restore: Restore,
    },
    /// This record and the next need `remote.storage.version` 2.
    BackupSource {
        topic_id: TopicId,
        source: BackupSource,
    },
    Backup {
        point: BackupPoint,
    },
    Claim {
        claim: Claim,
        holder: Option<Holder>,
        former_stores: Vec<StoreId>,
    },
    /// The segments below this offset are in a former directory.
    Unmoved {
        partition: TopicPartition,
        end_offset: Offset,
    },
    /// Replaces the last unmoved segment with its copy in the cluster's directory.
    Move {
        partition: TopicPartition,
        segment: RemoteSegment,
    },
    /// Replaces the segments with these offsets. Needs `remote.storage.version` 2.
    Merge {
        partition: TopicPartition,
        segment: RemoteSegment,
    },
}

impl RemoteImage {
    pub(crate) fn replay(&mut self, record: &RemoteRecord) {
        match record {
            RemoteRecord::Store { store_id } => self.store_id = Some(*store_id),
            RemoteRecord::Claim { claim, holder, former_stores } => {
                (self.claim, self.holder, self.former_stores) = (*claim, *holder, former_stores.clone());
            }
            RemoteRecord::Unmoved { partition, end_offset } => {
                Arc::make_mut(self.logs.get_or_default(*partition)).unmoved_end = *end_offset;
            }
            RemoteRecord::Move { partition, segment } => {
                Arc::make_mut(self.logs.get_or_default(*partition)).replace_unmoved(*segment);
            }
            RemoteRecord::Merge { partition, segment } => {
                self.segment_count += 1;
                self.segment_count -= Arc::make_mut(self.logs.get_or_default(*partition)).merge(*segment);
            }
            RemoteRecord::Generations { next } => self.next_generation = *next,
            RemoteRecord::Topic { topic_id, generation: None } => self.remove_topic(*topic_id),
            RemoteRecord::Topic { topic_id, generation: Some(generation) } => {
                self.topics.insert(*topic_id, *generation);
                self.next_generation = self.next_generation.max(Generation(generation.0 + 1));
            }
            RemoteRecord::Append { partition, segments, epochs } => {
                let is_new = !self.logs.contains_key(partition);
                let log = Arc::make_mut(self.logs.get_or_default(*partition));
                if let Some(first) = segments.first().filter(|_| is_new) {
                    log.start_offset = first.id.base_offset;
                }
                log.append(segments, epochs);
                self.segment_count += segments.len();
            }
            RemoteRecord::Restore { partition, restore } => _ = self.restores.insert(*partition, restore.clone()),
            RemoteRecord::BackupSource { topic_id, source } => _ = self.backup_sources.insert(*topic_id, *source),
            RemoteRecord::Backup { point } => self.backup = Some(*point),
            RemoteRecord::Trim { partition, start_offset } => {
                self.segment_count -= Arc::make_mut(self.logs.get_or_default(*partition)).trim(*start_offset);
            }
        }
    }

    pub(crate) fn remove_topic(&mut self, topic_id: TopicId) {
        self.topics.remove(&topic_id);
        self.backup_sources.remove(&topic_id);
        for partition in Vec::from_iter(self.restores_of(topic_id).map(|(partition, _)| partition)) {
            self.restores.remove(&partition);
        }
        for partition in Vec::from_iter(self.logs_of(topic_id).map(|(partition, _)| *partition)) {
            self.segment_count -= self.logs.remove(&partition).map_or(0, |log| log.segments.len());
        }
    }

    /// Whether any segment is still in a former directory.
    #[must_use]
    pub fn has_unmoved(&self) -> bool {
        self.logs.values().any(|log| log.last_unmoved().is_some())
    }

    pub fn logs_of(&self, topic_id: TopicId) -> impl Iterator<Item = (&TopicPartition, &Arc<RemoteLog>)> {
        let at = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        self.logs.range(at(0)..=at(i32::MAX))
    }

    pub fn restores_of(&self, topic_id: TopicId) -> impl Iterator<Item = (TopicPartition, &Restore)> {
        let at = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        self.restores.range(at(0)..=at(i32::MAX)).map(|(partition, restore)| (*partition, restore))
    }

    /// For a restored partition, the first leader epoch that serves clients. The largest epoch until that is known.
    #[must_use]
    pub fn restored_in(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        self.restores.get(&partition).map(|restore| match restore.state {
            RestoreState::Finished { leader_epoch, .. } => leader_epoch,
            _ => LeaderEpoch(i32::MAX),
        })
    }

    pub(crate) fn to_records(&self) -> Vec<RemoteRecord> {
        let mut records = Vec::from_iter(self.store_id.map(|store_id| RemoteRecord::Store { store_id }));
        if self.claim != Claim::default() {
            records.push(RemoteRecord::Claim {
                claim: self.claim,
                holder: self.holder,
                former_stores: self.former_stores.clone(),
            });
        }
        if self.next_generation != Generation::default() {
            records.push(RemoteRecord::Generations { next: self.next_generation });
        }
        for (&topic_id, &generation) in &self.topics {
            records.push(RemoteRecord::Topic { topic_id, generation: Some(generation) });
        }
        for (&partition, log) in &self.logs {
            records.push(RemoteRecord::Trim { partition, start_offset: log.start_offset });
            let segments = log.segments().copied().collect();
            records.push(RemoteRecord::Append { partition, segments, epochs: log.epochs.clone() });
            if log.unmoved_end != Offset::default() {
                records.push(RemoteRecord::Unmoved { partition, end_offset: log.unmoved_end });
            }
        }
        for (&partition, restore) in &self.restores {
            records.push(RemoteRecord::Restore { partition, restore: restore.clone() });
        }
        for (&topic_id, &source) in &self.backup_sources {
            records.push(RemoteRecord::BackupSource { topic_id, source });
        }
        records.extend(self.backup.map(|point| RemoteRecord::Backup { point }));
        records
    }
}

/// The ranges within `offsets` that none of the ordered segments covers.
pub fn gaps(offsets: Range<Offset>, segments: impl Iterator<Item = SegmentId>) -> Vec<(Offset, Offset)> {
    let mut next = offsets.start;
    let covered = segments.map(|id| (id.base_offset, id.end_offset)).chain([(offsets.end, offsets.end)]);
    covered.map(|(base, end)| (std::mem::replace(&mut next, end), base)).filter(|(start, end)| start < end).collect()
}

impl RemoteLog {
    /// The log start offset that clients see.
    #[must_use]
    pub const fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// Every record below this offset is uploaded or deleted.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.segments.back().map_or(self.start_offset, |last| last.id.end_offset)
    }

    #[must_use]
    pub const fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    #[must_use]
    pub fn max_timestamp(&self) -> TimestampMs {
        self.segments().map(|segment| segment.max_timestamp).max().unwrap_or(TimestampMs::NONE)
    }

    /// Oldest first.
    pub fn segments(&self) -> impl ExactSizeIterator<Item = &RemoteSegment> {
        self.segments.iter()
    }

    /// The segment that holds `offset`, or the next one after a gap.
    #[must_use]
    pub fn segment_from(&self, offset: Offset) -> Option<&RemoteSegment> {
        self.segments.get(self.index_from(offset))
    }

    /// This segment and all earlier ones are in a former directory (ADR 19).
    #[must_use]
    pub fn last_unmoved(&self) -> Option<&RemoteSegment> {
        self.segments.get(self.index_from(self.unmoved_end).checked_sub(1)?)
    }

    /// The last offsets within the log that no segment holds.
    #[must_use]
    pub fn last_gap(&self) -> Option<Range<Offset>> {
        self.last_gap.clone()
    }

    #[must_use]
    pub fn contains(&self, id: SegmentId) -> bool {
        self.segment_from(id.base_offset).is_some_and(|segment| segment.id == id)
    }

    /// Whether `id` has the offsets of several adjacent segments, and the leader epoch of the last one.
    #[must_use]
    pub fn can_merge(&self, id: SegmentId) -> bool {
        let first = self.index_from(id.base_offset);
        let mut next_offset = id.base_offset;
        for index in first..self.segments.len() {
            let part = self.segments[index].id;
            if part.base_offset != next_offset || id.end_offset < part.end_offset {
                return false;
            }
            if part.end_offset == id.end_offset {
                return first < index && part.leader_epoch == id.leader_epoch;
            }
            next_offset = part.end_offset;
        }
        false
    }

    #[must_use]
    pub fn epochs(&self) -> &[(LeaderEpoch, Offset)] {
        &self.epochs
    }

    /// The epoch in which an uploaded record was written.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let index = self.epochs.partition_point(|(_, start)| *start <= offset).checked_sub(1)?;
        self.offsets().contains(&offset).then(|| self.epochs[index].0)
    }

    fn offsets(&self) -> Range<Offset> {
        self.start_offset..self.end_offset()
    }

    fn index_from(&self, offset: Offset) -> usize {
        let found = self.segments.binary_search_by_key(&offset, |segment| segment.id.end_offset.plus(-1));
        found.unwrap_or_else(|index| index)
    }

    fn replace_unmoved(&mut self, copy: RemoteSegment) {
        let replaced = self.segments.set(self.index_from(copy.id.base_offset), copy);
        self.size_bytes = self.size_bytes - replaced.size_bytes + copy.size_bytes;
        self.unmoved_end = replaced.id.base_offset;
    }

    /// Returns the number of replaced segments. It works from the end, which most merges are close to.
    fn merge(&mut self, merged: RemoteSegment) -> usize {
        let first = self.index_from(merged.id.base_offset);
        let mut later = vec![];
        let mut count = 0;
        while first < self.segments.len()
            && let Some(segment) = self.segments.pop_back()
        {
            if merged.id.end_offset < segment.id.end_offset {
                later.push(segment);
            } else {
                self.size_bytes -= segment.size_bytes;
                count += 1;
            }
        }
        self.size_bytes += merged.size_bytes;
        self.segments.extend([merged].into_iter().chain(later.into_iter().rev()));
        count
    }

    fn append(&mut self, segments: &[RemoteSegment], epochs: &Epochs) {
        for segment in segments {
            if self.end_offset() < segment.id.base_offset {
                self.last_gap = Some(self.end_offset()..segment.id.base_offset);
            }
            self.segments.push_back(*segment);
        }
        self.size_bytes += segments.iter().map(|segment| segment.size_bytes).sum::<u64>();
        for &(epoch, start) in epochs {
            if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
                self.epochs.push((epoch, start));
            }
        }
    }

    /// Returns the number of removed segments.
    fn trim(&mut self, start_offset: Offset) -> usize {
        let before = self.segments.len();
        self.start_offset = start_offset;
        self.last_gap = self.last_gap().map(|gap| gap.start.max(start_offset)..gap.end).filter(|gap| !gap.is_empty());
        while let Some(first) = self.segments.front().filter(|first| first.id.end_offset <= start_offset) {
            self.size_bytes -= first.size_bytes;
            self.segments.pop_front();
        }
        let begun = self.epochs.partition_point(|(_, start)| *start <= start_offset);
        self.epochs.drain(..if self.segments.is_empty() { begun } else { begun.saturating_sub(1) });
        before - self.segments.len()
    }
}
