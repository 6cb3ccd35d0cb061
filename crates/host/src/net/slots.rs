//! A limit on a listener's connections that never keeps a new client waiting.
//!
//! A listener that stops accepting at its limit can be blocked by that many idle clients. Here a new connection takes
//! the slot of the oldest one instead. Only a connection that is protected keeps its slot, and at most half are.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The slots of one listener.
pub struct Slots {
    free: Arc<Semaphore>,
    table: Arc<Mutex<Table>>,
}

/// One connection's slot. Drop it when the connection is closed.
pub struct Slot {
    id: u64,
    eviction: Arc<Notify>,
    table: Arc<Mutex<Table>>,
    _permit: OwnedSemaphorePermit,
}

/// Keeps a connection from being evicted until it is dropped.
pub struct Protection {
    id: u64,
    table: Arc<Mutex<Table>>,
}

struct Table {
    /// The connections that have not been evicted, oldest first.
    connections: BTreeMap<u64, Entry>,
    next_id: u64,
    max_protected: usize,
}

struct Entry {
    eviction: Arc<Notify>,
    protections: usize,
}

impl Slots {
    #[must_use]
    pub fn new(max_connections: usize) -> Self {
        let table = Table { connections: BTreeMap::new(), next_id: 0, max_protected: max_connections / 2 };
        Self { free: Arc::new(Semaphore::new(max_connections)), table: Arc::new(Mutex::new(table)) }
    }

    /// A slot for a connection that was just accepted. If none is free, evicts one and waits until it is closed.
    pub async fn take(&mut self) -> Slot {
        if self.free.available_permits() == 0 {
            let connections = &mut lock(&self.table).connections;
            if let Some((_, oldest)) = connections.extract_if(.., |_, entry| entry.protections == 0).next() {
                oldest.eviction.notify_one();
            }
        }
        let permit = Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed");
        let eviction = Arc::new(Notify::new());
        let mut table = lock(&self.table);
        let id = table.next_id;
        table.next_id += 1;
        table.connections.insert(id, Entry { eviction: Arc::clone(&eviction), protections: 0 });
        Slot { id, eviction, table: Arc::clone(&self.table), _permit: permit }
    }
}

impl Slot {
    /// Runs the connection until it ends, or until it is evicted, which gives `None`.
    pub async fn unless_evicted<T>(&self, connection: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.eviction.notified() => None,
            ended = connection => Some(ended),
        }
    }

    /// `None` if the connection has been evicted, or if too many are protected.
    #[must_use]
    pub fn protect(&self) -> Option<Protection> {
        let mut table = lock(&self.table);
        let others = table.connections.iter().filter(|(id, entry)| **id != self.id && entry.protections > 0);
        if others.count() >= table.max_protected {
            return None;
        }
        table.connections.get_mut(&self.id)?.protections += 1;
        Some(Protection { id: self.id, table: Arc::clone(&self.table) })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.table).connections.remove(&self.id);
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        if let Some(entry) = lock(&self.table).connections.get_mut(&self.id) {
            entry.protections -= 1;
        }
    }
}

fn lock(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    table.lock().expect("no change of the table panics")
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// Takes a slot, which must evict `victim`.
    async fn take_from(slots: &mut Slots, victim: Slot) -> Slot {
        let closing = async move {
            assert!(victim.unless_evicted(pending::<()>()).await.is_none());
            assert!(victim.protect().is_none());
        };
        tokio::join!(slots.take(), closing).0
    }

    #[tokio::test]
    async fn the_oldest_unprotected_connection_is_evicted() {
        let mut slots = Slots::new(2);
        let first = slots.take().await;
        let second = slots.take().await;
        let protection = first.protect().unwrap();
        assert!(second.protect().is_none(), "half of the slots are protected");
        let third = take_from(&mut slots, second).await;
        drop(protection);
        let _fourth = take_from(&mut slots, first).await;
        assert!(third.protect().is_some());
    }
}
