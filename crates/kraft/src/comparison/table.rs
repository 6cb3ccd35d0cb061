//! Decides whether compaction explains the records that a replica lacks.
//!
//! The cleaner removes a record only if it is aborted, or if its key has a later one. It removes a tombstone or a marker
//! only after the records that it applies to.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use vltava_types::{Offset, ProducerId};

use super::page::KeyHash;
use super::{Content, Entry, Lack, Lacks, ReplicaSet, Replicas, note};

/// They take about 100 MB. More keys that differ are split over several passes.
const MAX_KEYS: usize = if cfg!(test) { 3 } else { 1_800_000 };

/// A replica is in neither set if the offset is outside its log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Presence {
    pub having: ReplicaSet,
    pub lacking: ReplicaSet,
}

/// Follows each key from the first of its records that some replica lacks.
#[derive(Debug)]
pub(super) struct Table<'a> {
    replicas: &'a Replicas,
    /// The keys of this pass.
    hashes: RangeInclusive<KeyHash>,
    /// A pass is repeated to find the earlier values of a tombstone that some replica lacks.
    is_repeated: bool,
    committed: HashMap<KeyHash, History>,
    open_transactions: HashMap<ProducerId, Transaction>,
}

/// Of some records of one key.
#[derive(Clone, Copy, Debug, Default)]
struct History {
    last_offset: Offset,
    is_deleted: bool,
    last: Presence,
    /// The replicas that have any value.
    with_values: ReplicaSet,
}

#[derive(Debug, Default)]
struct Transaction {
    with_records: ReplicaSet,
    keys: HashMap<KeyHash, History>,
}

impl<'a> Table<'a> {
    pub fn new(replicas: &'a Replicas) -> Self {
        let (committed, open_transactions) = Default::default();
        Self { replicas, hashes: 0..=KeyHash::MAX, is_repeated: false, committed, open_transactions }
    }

    /// Takes the next entry that any replica has.
    pub fn add(&mut self, Entry { offset, transaction, content }: Entry, presence: Presence, lacks: &mut Lacks) {
        let (key, is_deleted) = match content {
            Content::Value(key) => (Some(key), false),
            Content::Tombstone(key) => (Some(key), true),
            Content::Keyless => (None, false),
            Content::Commit | Content::Abort => {
                let Some(ended) = transaction.and_then(|id| self.open_transactions.remove(&id)) else { return };
                let lacking = presence.lacking & ended.with_records;
                self.report(Lack::Ending(offset), Presence { lacking, ..presence }, lacks);
                if content == Content::Commit {
                    ended.keys.into_iter().for_each(|(key, history)| self.commit(key, history));
                }
                return;
            }
        };
        let with_values = if is_deleted { 0 } else { presence.having };
        let history = History { last_offset: offset, is_deleted, last: presence, with_values };
        let key = key.filter(|key| self.follows(*key, presence));
        if let Some(id) = transaction {
            let open = self.open_transactions.entry(id).or_default();
            open.with_records |= presence.having;
            key.into_iter().for_each(|key| open.keys.entry(key).or_default().merge(history));
        } else if let Some(key) = key {
            self.commit(key, history);
        }
    }

    /// Returns whether another pass is needed.
    pub fn end_pass(&mut self, lacks: &mut Lacks) -> bool {
        // The cleaner stops before an open transaction.
        for history in std::mem::take(&mut self.open_transactions).values().flat_map(|open| open.keys.values()) {
            self.report(Lack::Record(history.last_offset), history.last, lacks);
        }
        for &History { last_offset, is_deleted, last, with_values } in self.committed.values() {
            if is_deleted {
                self.report(Lack::Ending(last_offset), Presence { lacking: last.lacking & with_values, ..last }, lacks);
            } else {
                self.report(Lack::Record(last_offset), last, lacks);
            }
        }
        if !self.is_repeated && self.committed.values().any(|it| it.is_deleted && it.last.lacking != 0) {
            self.is_repeated = true;
            return true;
        }
        let Some(next) = self.hashes.end().checked_add(1) else { return false };
        *self = Self { hashes: next..=KeyHash::MAX, ..Self::new(self.replicas) };
        true
    }

    fn follows(&mut self, key: KeyHash, presence: Presence) -> bool {
        if presence.lacking != 0 && self.hashes.contains(&key) {
            self.committed.entry(key).or_default();
        }
        while self.committed.len() > MAX_KEYS {
            self.hashes = *self.hashes.start()..=self.hashes.start().midpoint(*self.hashes.end());
            self.committed.retain(|key, _| self.hashes.contains(key));
            let transactions = self.open_transactions.values_mut();
            transactions.for_each(|open| open.keys.retain(|key, _| self.hashes.contains(key)));
        }
        self.committed.contains_key(&key)
    }

    fn commit(&mut self, key: KeyHash, history: History) {
        self.committed.entry(key).or_default().merge(history);
    }

    fn report(&self, lack: Lack, Presence { having, lacking }: Presence, lacks: &mut Lacks) {
        let Some(present_on) = self.replicas.ids(having).next() else { return };
        self.replicas.ids(lacking).for_each(|replica| note(lacks, replica, lack, present_on));
    }
}

impl History {
    /// Transactions do not commit in the order of their records.
    const fn merge(&mut self, other: Self) {
        let with_values = self.with_values | other.with_values;
        if self.last_offset.value() <= other.last_offset.value() {
            *self = other;
        }
        self.with_values = with_values;
    }
}
