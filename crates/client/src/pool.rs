//! The idle connections of [`crate::Client`], the console and the mirror. It is not a stable interface.
//!
//! A caller takes a connection out for a call, and puts it back only if no response is outstanding. A cancelled call
//! therefore closes its connection. The pool neither connects nor retries, because each caller has its own rules for
//! both. Producers and consumers pipeline their requests, and use `network` instead.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Connection;

/// Idle connections by broker. `K` is a broker's id or address.
pub struct Pool<K> {
    max_idle_per_broker: usize,
    max_age: Duration,
    idle: BTreeMap<K, Vec<Connection>>,
}

impl<K: Ord> Pool<K> {
    #[must_use]
    pub const fn new(max_idle_per_broker: usize, max_age: Duration) -> Self {
        Self { max_idle_per_broker, max_age, idle: BTreeMap::new() }
    }

    /// Takes the connection that was put back last. Closes those on the way that have reached the maximum age.
    pub fn take(&mut self, broker: &K) -> Option<Connection> {
        let idle = self.idle.get_mut(broker)?;
        std::iter::from_fn(|| idle.pop()).find(|connection| connection.age() < self.max_age)
    }

    /// Keeps the connection, or closes it if the broker has enough idle ones.
    pub fn put(&mut self, broker: K, connection: Connection) {
        let idle = self.idle.entry(broker).or_default();
        if idle.len() < self.max_idle_per_broker {
            idle.push(connection);
        }
    }

    /// Closes the idle connections to all other brokers.
    pub fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.idle.retain(|broker, _| is_kept(broker));
    }

    pub fn clear(&mut self) {
        self.idle.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_a_limited_number_of_young_connections_are_reused() {
        let mut pool = Pool::new(3, 4 * SECOND);
        for _ in 0..4 {
            pool.put(1, Connection::from_stream(tokio::io::empty(), Options::default()));
            tokio::time::advance(SECOND).await;
        }
        assert!(pool.take(&2).is_none());
        // The first is too old, and the fourth was not kept.
        let ages = Vec::from_iter(std::iter::from_fn(|| pool.take(&1)).map(|connection| connection.age()));
        assert_eq!(ages, [2 * SECOND, 3 * SECOND]);
    }
}
