//! The differences between two images.
//!
//! Images share their unchanged parts, and the comparison skips those. The cost is proportional to what changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_metadata::ClusterImage;
use vltava_types::{BrokerId, PartitionIndex, TopicPartition};

/// The partitions that were added, removed or changed.
pub(crate) fn changed_partitions(before: &ClusterImage, image: &ClusterImage) -> BTreeSet<TopicPartition> {
    let mut changed = BTreeSet::new();
    for change in image.topics.changes_since(&before.topics) {
        let [old, new] = [change.before, change.after].map(|topic| topic.map_or(&[][..], |topic| &topic.partitions));
        let common = old.len().min(new.len());
        let replaced = (0..common).filter(|index| !Arc::ptr_eq(&old[*index], &new[*index]));
        for index in replaced.chain(common..old.len().max(new.len())) {
            let partition = PartitionIndex(i32::try_from(index).expect("a partition index fits in an i32"));
            changed.insert(TopicPartition { topic_id: *change.key, partition });
        }
    }
    changed
}

/// The brokers whose registration was added, removed or changed.
pub(crate) fn changed_brokers(before: &ClusterImage, image: &ClusterImage) -> BTreeSet<BrokerId> {
    let old = &before.brokers;
    let new = &image.brokers;
    if Arc::ptr_eq(old, new) {
        return BTreeSet::new();
    }
    let added_or_changed = new.iter().filter(|(id, broker)| old.get(id).is_none_or(|old| !Arc::ptr_eq(old, broker)));
    let removed = old.keys().filter(|id| !new.contains_key(id));
    added_or_changed.map(|(id, _)| id).chain(removed).copied().collect()
}
