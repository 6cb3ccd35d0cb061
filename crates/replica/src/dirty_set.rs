//! Tracks which subscriptions of a replica stream have changed. Many partitions mark ids, and one task takes them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Dirty subscription ids, with a notifier. An id is stored once however often it is marked, so the number of
/// subscriptions bounds the size.
#[derive(Default)]
pub struct DirtySet {
    marked: Mutex<BTreeSet<u32>>,
    notify: Notify,
}

impl DirtySet {
    /// Marks an id and wakes the waiting task. It blocks only briefly, so it may be called under other locks.
    pub fn mark(&self, id: u32) {
        if self.marked.lock().insert(id) {
            self.notify.notify_one();
        }
    }

    /// Takes the ids that were marked since the last call.
    pub fn take(&self) -> BTreeSet<u32> {
        std::mem::take(&mut *self.marked.lock())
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
