//! How a sink gets records again that its destination has lost, even after their offsets were committed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use vltava_client::TopicPartition;
use vltava_types::Offset;

/// A sink that can tell which records its destination has lost. The worker flushes it also while it is idle.
pub trait Recoverable: Send {
    /// Receives the last [`Recoverable::state`] that the worker has stored, before the sink starts.
    fn resume(&mut self, state: Value);

    /// Where the records of the next put come from, before any transform.
    fn set_origins(&mut self, origins: FirstOffsets);

    /// The worker delivers each of these partitions again from its offset.
    fn take_lost(&mut self) -> FirstOffsets;

    /// The worker stores this after a flush, before it commits. Null if there is nothing to store.
    fn state(&self) -> Value;
}

/// The lowest offset of some records, by topic and partition.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct FirstOffsets(BTreeMap<String, BTreeMap<i32, i64>>);

impl FirstOffsets {
    pub(crate) fn add(&mut self, topic: &str, partition: i32, offset: Offset) {
        let partitions = match self.0.get_mut(topic) {
            Some(partitions) => partitions,
            None => self.0.entry(topic.to_owned()).or_default(),
        };
        let first = partitions.entry(partition).or_insert(offset.0);
        *first = offset.0.min(*first);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.iter().for_each(|(partition, offset)| self.add(&partition.topic, partition.partition, offset));
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|topic, partitions| {
            partitions.retain(|partition, _| is_kept(&TopicPartition::new(topic, *partition)));
            !partitions.is_empty()
        });
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.0.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, offset)| (TopicPartition::new(topic, *partition), Offset(*offset)))
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<(&'a str, i32, Offset)> for FirstOffsets {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32, Offset)>>(records: I) -> Self {
        let mut offsets = Self::default();
        records.into_iter().for_each(|(topic, partition, offset)| offsets.add(topic, partition, offset));
        offsets
    }
}
