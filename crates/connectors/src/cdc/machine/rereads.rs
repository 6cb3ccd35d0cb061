//! The keys whose rows must be read from the table before a transaction is complete.
//!
//! Two rows can share a deferrable key within a transaction. The delete of one then removes both from a target, and the
//! WAL need not mention the other. And a row that moves to another key leaves its large values behind, which a target
//! lacks if no backfill has read them yet. A read is right for the same reason as a backfill's chunk.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::cursor::Key;

/// With more new keys in a transaction, every key that a row leaves is read.
const MAX_TAKEN_KEYS: usize = 400_000;

#[derive(Default)]
pub(crate) struct Rereads {
    /// Hashes of the keys that the transaction has given to rows.
    taken: HashSet<u64>,
    /// Whether `taken` lacks some.
    is_incomplete: bool,
    /// By table. No set is empty.
    pending: BTreeMap<u32, BTreeSet<Key>>,
}

pub(crate) struct RowKey {
    pub(crate) key: Key,
    /// Equal for equal keys of a table, however they are spelled.
    pub(crate) hash: u64,
}

impl Rereads {
    /// `is_resumed` says that an earlier run has handled a part of the transaction.
    pub(crate) fn new(is_resumed: bool) -> Self {
        Self { is_incomplete: is_resumed, ..Self::default() }
    }

    /// From now on, every key that a row leaves is read.
    pub(crate) const fn distrust_all_keys(&mut self) {
        self.is_incomplete = true;
    }

    /// In a table whose rows can share a key, a row leaves `old` and takes `new`.
    pub(crate) fn on_shared_key(&mut self, table: u32, old: Option<RowKey>, new: Option<RowKey>, lacks_values: bool) {
        if let Some(old) = old.filter(|old| self.is_incomplete || self.taken.contains(&old.hash)) {
            self.add(table, old.key);
        }
        let Some(new) = new else { return };
        self.is_incomplete |= self.taken.len() >= MAX_TAKEN_KEYS;
        if !self.is_incomplete {
            self.taken.insert(new.hash);
        }
        // A target takes the unchanged values from the old key, where another row may have replaced them.
        if lacks_values {
            self.add(table, new.key);
        } else if self.pending.get_mut(&table).is_some_and(|keys| keys.remove(&new.key) && keys.is_empty()) {
            self.pending.remove(&table);
        }
    }

    pub(crate) fn add(&mut self, table: u32, key: Key) {
        self.pending.entry(table).or_default().insert(key);
    }

    /// The keys of one table. No offset may pass a change whose key has yet to be read.
    pub(crate) fn first(&self) -> Option<(u32, &BTreeSet<Key>)> {
        self.pending.first_key_value().map(|(table, keys)| (*table, keys))
    }

    pub(crate) fn remove_first(&mut self) -> Option<u32> {
        self.pending.pop_first().map(|(table, _)| table)
    }
}
