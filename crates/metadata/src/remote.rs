//! Tiered storage's part of the image: which records of each partition are in the object store (ADR 18).

use std::ops::Range;
use std::sync::Arc;

use imbl::Vector;
use vltava_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};

use crate::map::ImageMap;

/// Names a cluster's directory in the object store. It is random, because two clusters may have the same cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreId(pub u64);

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
    pub next_generation: Generation,
    /// The topics with `remote.storage.enable=true`.
    pub topics: ImageMap<TopicId, Generation>,
    /// A partition has an entry from its first upload or deletion on.
    pub logs: ImageMap<TopicPartition, Arc<RemoteLog>>,
    pub segment_count: usize,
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
    /// Only in snapshots, where a deleted topic leaves no other trace.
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
}

impl RemoteImage {
    pub(crate) fn replay(&mut self, record: &RemoteRecord) {
        match record {
            RemoteRecord::Store { store_id } => self.store_id = Some(*store_id),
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
            RemoteRecord::Trim { partition, start_offset } => {
                self.segment_count -= Arc::make_mut(self.logs.get_or_default(*partition)).trim(*start_offset);
            }
        }
    }

    pub(crate) fn remove_topic(&mut self, topic_id: TopicId) {
        self.topics.remove(&topic_id);
        for partition in Vec::from_iter(self.logs_of(topic_id).map(|(partition, _)| *partition)) {
            self.segment_count -= self.logs.remove(&partition).map_or(0, |log| log.segments.len());
        }
    }

    pub fn logs_of(&self, topic_id: TopicId) -> impl Iterator<Item = (&TopicPartition, &Arc<RemoteLog>)> {
        let at = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        self.logs.range(at(0)..=at(i32::MAX))
    }

    pub(crate) fn to_records(&self) -> Vec<RemoteRecord> {
        let mut records = Vec::from_iter(self.store_id.map(|store_id| RemoteRecord::Store { store_id }));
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
        }
        records
    }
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

    /// Oldest first.
    pub fn segments(&self) -> impl ExactSizeIterator<Item = &RemoteSegment> {
        self.segments.iter()
    }

    /// The segment that holds `offset`, or the next one after a gap.
    #[must_use]
    pub fn segment_from(&self, offset: Offset) -> Option<&RemoteSegment> {
        let found = self.segments.binary_search_by_key(&offset, |segment| segment.id.end_offset.plus(-1));
        self.segments.get(found.unwrap_or_else(|index| index))
    }

    #[must_use]
    pub fn contains(&self, id: SegmentId) -> bool {
        self.segment_from(id.base_offset).is_some_and(|segment| segment.id == id)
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

    fn append(&mut self, segments: &[RemoteSegment], epochs: &Epochs) {
        self.segments.extend(segments.iter().copied());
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
        while let Some(first) = self.segments.front().filter(|first| first.id.end_offset <= start_offset) {
            self.size_bytes -= first.size_bytes;
            self.segments.pop_front();
        }
        let begun = self.epochs.partition_point(|(_, start)| *start <= start_offset);
        self.epochs.drain(..if self.segments.is_empty() { begun } else { begun.saturating_sub(1) });
        before - self.segments.len()
    }
}
