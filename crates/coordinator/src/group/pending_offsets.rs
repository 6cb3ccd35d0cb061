//! Offsets that were committed in a transaction and wait for its marker (KIP-447).
//!
//! Of two commits for one partition, the later record wins, wherever the markers are. Compaction keeps the later record,
//! so any other rule would give a different state after a reload.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{PartitionIndex, ProducerId, TopicId};

use crate::records::OffsetCommitValue;

/// Group id, topic name and partition.
pub(super) type OffsetKey = (String, String, PartitionIndex);

#[derive(Default)]
pub(super) struct PendingOffsets {
    /// In log order, at most one per producer. No list is empty.
    commits: BTreeMap<OffsetKey, Vec<PendingCommit>>,
    /// The keys that each open transaction has written, including those deleted since.
    transactions: BTreeMap<ProducerId, BTreeSet<OffsetKey>>,
}

struct PendingCommit {
    producer_id: ProducerId,
    value: OffsetCommitValue,
    /// A later record has already taken effect.
    is_superseded: bool,
}

impl PendingOffsets {
    pub fn insert(&mut self, producer_id: ProducerId, key: OffsetKey, value: OffsetCommitValue) {
        self.transactions.entry(producer_id).or_default().insert(key.clone());
        let commits = self.commits.entry(key).or_default();
        commits.retain(|commit| commit.producer_id != producer_id);
        commits.push(PendingCommit { producer_id, value, is_superseded: false });
    }

    /// Accounts for a plain commit.
    pub fn supersede(&mut self, key: &OffsetKey) {
        self.commits.get_mut(key).into_iter().flatten().for_each(|commit| commit.is_superseded = true);
    }

    /// Accounts for a tombstone.
    pub fn remove(&mut self, key: &OffsetKey) {
        self.commits.remove(key);
    }

    /// Ends a transaction and returns the offsets that take effect.
    pub fn end_transaction(&mut self, producer_id: ProducerId, committed: bool) -> Vec<(OffsetKey, OffsetCommitValue)> {
        let mut effective = Vec::new();
        for key in self.transactions.remove(&producer_id).unwrap_or_default() {
            let Some(commits) = self.commits.get_mut(&key) else { continue };
            let Some(position) = commits.iter().position(|commit| commit.producer_id == producer_id) else { continue };
            let commit = commits.remove(position);
            if committed {
                commits[..position].iter_mut().for_each(|earlier| earlier.is_superseded = true);
            }
            if commits.is_empty() {
                self.commits.remove(&key);
            }
            if committed && !commit.is_superseded {
                effective.push((key, commit.value));
            }
        }
        effective
    }

    pub fn contains(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        !self.commits.is_empty() && self.commits.contains_key(&(group_id.to_owned(), topic.to_owned(), partition))
    }

    pub fn has_group(&self, group_id: &str) -> bool {
        self.partitions_of(group_id).next().is_some()
    }

    pub fn partitions_of<'a>(&'a self, group_id: &'a str) -> impl Iterator<Item = (&'a String, PartitionIndex)> {
        let first = (group_id.to_owned(), String::new(), PartitionIndex(i32::MIN));
        let keys = self.commits.range(first..).map(|(key, _)| key);
        keys.take_while(move |(group, ..)| group == group_id).map(|(_, topic, partition)| (topic, *partition))
    }

    /// Every key, with the topic id of its latest pending commit.
    pub fn iter(&self) -> impl Iterator<Item = (&OffsetKey, TopicId)> {
        self.commits.iter().filter_map(|(key, commits)| Some((key, commits.last()?.value.topic_id)))
    }
}
