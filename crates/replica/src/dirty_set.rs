//! Tracks which subscriptions of a replica stream, or partitions of a fetch, have changed. Many partitions mark ids, and
//! one task takes them.

use std::cmp::Reverse;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Dirty subscription ids, with a notifier. The number of subscriptions bounds its size, however often they are marked.
/// Two buffers take turns, so that a steady load allocates nothing.
pub struct DirtySet<T = u32> {
    buffers: Mutex<Buffers<T>>,
    notify: Notify,
}

struct Buffers<T> {
    /// May have duplicates, which are removed before it grows.
    marked: Vec<T>,
    /// Empty.
    spare: Vec<T>,
}

/// The ids that were taken from a [`DirtySet`], each once, in ascending order.
pub struct DirtyIds<T = u32> {
    set: Arc<DirtySet<T>>,
    descending: Vec<T>,
}

impl<T> Default for DirtySet<T> {
    fn default() -> Self {
        Self { buffers: Mutex::new(Buffers { marked: Vec::new(), spare: Vec::new() }), notify: Notify::new() }
    }
}

impl<T: Copy + Ord> DirtySet<T> {
    /// Marks an id and wakes the waiting task. It blocks only briefly, so it may be called under other locks.
    pub fn mark(&self, id: T) {
        let is_first = {
            let marked = &mut self.buffers.lock().marked;
            if marked.len() == marked.capacity() {
                sort_distinct(marked);
                // Leaves half of the buffer free, which amortizes the sort.
                marked.reserve(marked.len());
            }
            marked.push(id);
            marked.len() == 1
        };
        if is_first {
            self.notify.notify_one();
        }
    }

    /// Takes the ids that were marked since the last call. Call it after each [`DirtySet::wait`]: only the first mark
    /// after it wakes the task.
    pub fn take(self: &Arc<Self>) -> DirtyIds<T> {
        let mut descending = {
            let Buffers { marked, spare } = &mut *self.buffers.lock();
            std::mem::replace(marked, std::mem::take(spare))
        };
        sort_distinct(&mut descending);
        DirtyIds { set: Arc::clone(self), descending }
    }

    /// At least the number of marked ids.
    pub fn marks(&self) -> usize {
        self.buffers.lock().marked.len()
    }

    /// Waits until an id has been marked since the last [`DirtySet::take`]. May wake spuriously.
    pub async fn wait(&self) {
        self.notify.notified().await;
    }

    /// Wakes the waiting task without marking an id.
    pub fn wake(&self) {
        self.notify.notify_one();
    }
}

impl<T> Iterator for DirtyIds<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.descending.pop()
    }
}

impl<T> Drop for DirtyIds<T> {
    fn drop(&mut self) {
        self.descending.clear();
        self.set.buffers.lock().spare = std::mem::take(&mut self.descending);
    }
}

/// Sorts in descending order and removes duplicates.
fn sort_distinct<T: Copy + Ord>(ids: &mut Vec<T>) {
    ids.sort_unstable_by_key(|id| Reverse(*id));
    ids.dedup();
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn repeated_marks_are_taken_once_and_use_bounded_memory() {
        let set = Arc::<DirtySet>::default();
        [9, 2, 5].repeat(1000).into_iter().for_each(|id| set.mark(id));
        assert!(set.buffers.lock().marked.capacity() <= 12);
        assert_eq!(set.take().collect::<Vec<_>>(), [2, 5, 9]);
        assert_eq!(set.take().count(), 0);
    }

    #[test]
    fn mark_during_iteration_wakes_the_task_again() {
        let set = Arc::<DirtySet>::default();
        set.mark(1);
        for _ in 0..3 {
            assert!(set.wait().now_or_never().is_some());
            assert!(set.wait().now_or_never().is_none());
            set.take().for_each(|id| set.mark(id + 1));
        }
        assert_eq!(set.take().collect::<Vec<_>>(), [4]);
    }
}
