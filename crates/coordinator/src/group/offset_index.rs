//! Which groups have committed offsets for which topics, so that deleting a topic does not visit every offset.

use std::collections::BTreeMap;

use vltava_types::TopicId;

use super::TopicExists;
use super::pending_offsets::OffsetKey;

/// Derived from the committed offsets.
#[derive(Default)]
pub(super) struct OffsetIndex {
    /// The number of offsets by topic name and id, and then by group. No count is 0 and no inner map is empty.
    counts: BTreeMap<(String, TopicId), BTreeMap<String, usize>>,
    total: usize,
}

impl OffsetIndex {
    /// The number of committed offsets.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Accounts for a record. `before` and `after` are the topic ids of the offset, where there is one.
    pub fn update(&mut self, (group_id, topic, _): &OffsetKey, before: Option<TopicId>, after: Option<TopicId>) {
        if before == after {
            return;
        }
        if let Some(topic_id) = after {
            *self.counts.entry((topic.clone(), topic_id)).or_default().entry(group_id.clone()).or_default() += 1;
            self.total += 1;
        }
        if let Some(topic_id) = before {
            let key = (topic.clone(), topic_id);
            let groups = self.counts.get_mut(&key).expect("a committed offset's topic is indexed");
            let count = groups.get_mut(group_id).expect("a committed offset's group is indexed");
            *count -= 1;
            if *count == 0 {
                groups.remove(group_id);
            }
            if groups.is_empty() {
                self.counts.remove(&key);
            }
            self.total -= 1;
        }
    }

    /// Pairs of group id and topic name that have offsets of a deleted topic.
    pub fn of_deleted_topics(&self, exists: &TopicExists) -> impl Iterator<Item = (String, String)> {
        let deleted = self.counts.iter().filter(|((topic, topic_id), _)| !exists(topic, *topic_id));
        deleted.flat_map(|((topic, _), groups)| groups.keys().map(|group_id| (group_id.clone(), topic.clone())))
    }
}
