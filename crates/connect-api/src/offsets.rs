//! Source offsets: how far a source has read each of its partitions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Offsets by source partition. Both are JSON objects, such as `{"filename": "a.txt"}` and `{"position": 10}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Entry>", into = "Vec<Entry>")]
pub struct Offsets {
    /// By the partition's text, in which keys are sorted.
    entries: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    partition: Value,
    offset: Value,
}

impl Offsets {
    #[must_use]
    pub fn get(&self, partition: &Value) -> Option<&Value> {
        self.entries.get(&partition.to_string()).map(|entry| &entry.offset)
    }

    /// In a batch, a null offset deletes the stored one.
    pub fn insert(&mut self, partition: Value, offset: Value) {
        self.entries.insert(partition.to_string(), Entry { partition, offset });
    }

    /// Partitions and their offsets.
    pub fn iter(&self) -> impl Iterator<Item = (&Value, &Value)> {
        self.entries.values().map(|entry| (&entry.partition, &entry.offset))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds later changes, and keeps deletions as nulls.
    pub fn extend(&mut self, changes: Self) {
        self.entries.extend(changes.entries);
    }

    /// Adds later changes, and carries out deletions.
    pub fn apply(&mut self, changes: Self) {
        self.extend(changes);
        self.entries.retain(|_, entry| !entry.offset.is_null());
    }

    /// The offset of one partition, if it has one.
    #[doc(hidden)]
    pub fn only(&self, partition: Value) -> Self {
        Self::from(Vec::from_iter(self.get(&partition).map(|offset| Entry { partition, offset: offset.clone() })))
    }

    /// The changes that delete all these offsets.
    #[doc(hidden)]
    pub fn deletions(mut self) -> Self {
        self.entries.values_mut().for_each(|entry| entry.offset = Value::Null);
        self
    }
}

impl From<Vec<Entry>> for Offsets {
    fn from(entries: Vec<Entry>) -> Self {
        Self { entries: entries.into_iter().map(|entry| (entry.partition.to_string(), entry)).collect() }
    }
}

impl From<Offsets> for Vec<Entry> {
    fn from(offsets: Offsets) -> Self {
        offsets.entries.into_values().collect()
    }
}
