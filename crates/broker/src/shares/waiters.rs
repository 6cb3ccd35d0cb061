//! Orders the fetches that wait for a share partition, so that members take turns under light load.
//!
//! If they raced for each new record, those on the thread that announces it would always win.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The fetches that have found no records, oldest first.
#[derive(Default)]
pub(crate) struct Waiters(Mutex<BTreeMap<u64, Arc<Notify>>>);

/// A fetch's place in the order. Dropping the first one wakes the next, which takes the remaining records.
pub(crate) struct Waiter {
    waiters: Arc<Waiters>,
    key: u64,
}

impl Waiters {
    pub fn push(self: &Arc<Self>, session: &Arc<Notify>) -> Waiter {
        let mut all = self.0.lock();
        let key = all.last_key_value().map_or(0, |(key, _)| key + 1);
        all.insert(key, Arc::clone(session));
        Waiter { waiters: Arc::clone(self), key }
    }
}

impl Waiter {
    pub fn is_first(&self) -> bool {
        self.waiters.0.lock().keys().next() == Some(&self.key)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut all = self.waiters.0.lock();
        all.remove(&self.key);
        if let Some((_, next)) = all.first_key_value().filter(|(key, _)| **key > self.key) {
            next.notify_one();
        }
    }
}
