//! Tells a reader of many partitions which of them have changed.
//!
//! A watch ends with the first change. A reader that has gone therefore costs appends nothing, and never unsubscribes.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use vltava_types::TopicPartition;

use super::Partition;
use crate::dirty_set::DirtySet;

/// Collects the watched partitions that have changed. Clones share them.
#[derive(Clone, Default)]
pub struct Watcher(Arc<DirtySet<TopicPartition>>);

/// The watchers of one partition. They have their own lock, which is never held over I/O.
#[derive(Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<DirtySet<TopicPartition>>>>);

impl Watcher {
    /// Reports the partition once, when it next wakes its [subscribers](Partition::subscribe) or its replica stops
    /// serving. Call this before each read, so that no change is missed.
    pub fn watch(&self, partition: &Partition) {
        partition.watchers.add(self);
    }

    /// The partitions that have changed since the last call.
    pub fn take_changed(&self) -> impl Iterator<Item = TopicPartition> + use<> {
        self.0.take()
    }

    /// At least the number of partitions that have changed.
    #[must_use]
    pub fn changes(&self) -> usize {
        self.0.marks()
    }

    /// Waits for the first change after [`Watcher::take_changed`]. May wake spuriously.
    pub async fn wait(&self) {
        self.0.wait().await;
    }

    /// Ends one wait.
    pub fn wake(&self) {
        self.0.wake();
    }
}

impl Watchers {
    /// Reports a change, and ends all watches.
    pub fn notify(&self, id: TopicPartition) {
        for watcher in self.0.lock().drain(..).filter_map(|watcher| watcher.upgrade()) {
            watcher.mark(id);
        }
    }

    fn add(&self, watcher: &Watcher) {
        let watchers = &mut *self.0.lock();
        if watchers.last().is_some_and(|last| last.as_ptr() == Arc::as_ptr(&watcher.0)) {
            return;
        }
        if watchers.len() == watchers.capacity() {
            let mut seen = BTreeSet::new();
            watchers.retain(|watcher| watcher.strong_count() > 0 && seen.insert(watcher.as_ptr()));
            // Leaves half of the list free, which amortizes the search.
            watchers.reserve(watchers.len());
        }
        watchers.push(Arc::downgrade(&watcher.0));
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn repeated_and_abandoned_watches_use_bounded_memory_and_end_with_the_first_change() {
        let id = TopicPartition { topic_id: TopicId::from_random([1; 16]), partition: PartitionIndex(0) };
        let watchers = Watchers::default();
        let watcher = Watcher::default();
        for _ in 0..1000 {
            watchers.add(&watcher);
            watchers.add(&Watcher::default());
        }
        assert!(watchers.0.lock().len() <= 4);
        for expected in [vec![id], vec![]] {
            watchers.notify(id);
            assert_eq!(watcher.take_changed().collect::<Vec<_>>(), expected);
        }
    }
}
