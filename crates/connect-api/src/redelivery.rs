//! How a sink gets records again that its destination has lost, even after their offsets were committed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use vltava_client::TopicPartition;
use vltava_types::Offset;

/// A sink that can tell which records its destination has lost. The worker flushes it also while it is idle.
pub trait Recoverable: Send {
    /// Receives the last [`Recoverable::state`] that the worker has stored, before the sink starts. Fails if it is malformed.
    fn resume(&mut self, state: Value) -> Result<(), serde_json::Error>;

    /// Where the records of the next put come from, before any transform.
    fn set_origins(&mut self, origins: Origins);

    /// The offsets that it has of these partitions can no longer be read again, so the loss of those records is a gap.
    fn forget(&mut self, partitions: &BTreeSet<TopicPartition>);

    /// Whether its state has offsets of the partition.
    fn knows(&self, partition: &TopicPartition) -> bool;

    /// The worker delivers each of these partitions again from its offset.
    fn take_lost(&mut self) -> PartitionOffsets;

    /// The worker stores this after a flush, before it commits. Null if there is nothing to store.
    fn state(&self) -> Value;
}

/// The offsets of some records.
#[derive(Default)]
pub struct Origins {
    pub first: PartitionOffsets,
    /// After the last record.
    pub ends: PartitionOffsets,
}

/// An offset for each of some partitions.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct PartitionOffsets(BTreeMap<String, BTreeMap<i32, i64>>);

impl PartitionOffsets {
    pub fn get(&self, partition: &TopicPartition) -> Option<Offset> {
        self.0.get(&partition.topic)?.get(&partition.partition).copied().map(Offset)
    }

    /// Keeps the lower offset.
    pub fn add(&mut self, topic: &str, partition: i32, offset: Offset) {
        self.combine(topic, partition, offset, i64::min);
    }

    /// Keeps the higher offset.
    pub fn raise(&mut self, topic: &str, partition: i32, offset: Offset) {
        self.combine(topic, partition, offset, i64::max);
    }

    pub fn raise_all(&mut self, offsets: impl IntoIterator<Item = (TopicPartition, Offset)>) {
        offsets.into_iter().for_each(|(partition, offset)| self.raise(&partition.topic, partition.partition, offset));
    }

    fn combine(&mut self, topic: &str, partition: i32, offset: Offset, choose: fn(i64, i64) -> i64) {
        let partitions = match self.0.get_mut(topic) {
            Some(partitions) => partitions,
            None => self.0.entry(topic.to_owned()).or_default(),
        };
        let known = partitions.entry(partition).or_insert(offset.0);
        *known = choose(offset.0, *known);
    }

    /// Keeps the lower offsets.
    pub fn merge(&mut self, other: Self) {
        other.iter().for_each(|(partition, offset)| self.add(&partition.topic, partition.partition, offset));
    }

    pub fn retain(&mut self, is_kept: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|topic, partitions| {
            partitions.retain(|partition, _| is_kept(&TopicPartition::new(topic, *partition)));
            !partitions.is_empty()
        });
    }

    pub fn iter(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.0.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, offset)| (TopicPartition::new(topic, *partition), Offset(*offset)))
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<(&'a str, i32, Offset)> for Origins {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32, Offset)>>(records: I) -> Self {
        let mut origins = Self::default();
        for (topic, partition, offset) in records {
            origins.first.add(topic, partition, offset);
            origins.ends.raise(topic, partition, Offset(offset.0.saturating_add(1)));
        }
        origins
    }
}
