//! A cache with a size limit that includes the downloads in progress. It reads no clock and starts no download.
//!
//! With more readers than space, least-recently-used eviction would drop each entry before its reader returns. An entry
//! is therefore protected for a short time until it is read to its end, and further downloads wait for space instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

const UNREAD_PROTECTION: Duration = Duration::from_secs(3);
const PARTLY_READ_PROTECTION: Duration = Duration::from_millis(500);

/// An unused entry is dropped after this time. It is twice the default `max.poll.interval.ms`, because a slow consumer
/// must still find what its last fetch asked for.
pub const MAX_IDLE: Duration = Duration::from_mins(10);

/// An error is returned for this long before the download is tried again.
const ERROR_LIFETIME: Duration = Duration::from_secs(1);

/// A slow consumer always returns after the error's lifetime. After this many, it gets the error however old that is.
const MAX_UNREPORTED_ERRORS: u8 = 2;

/// The least that an entry counts for, which bounds their number.
const MIN_ENTRY_BYTES: usize = 16 << 10;

pub struct Cache<K, V, E> {
    capacity: usize,
    entries: BTreeMap<K, Entry<V, E>>,
    /// The downloaded entries, by the end of their protection.
    evictable: BTreeSet<(Instant, K)>,
    used_bytes: usize,
    unread_bytes: usize,
}

struct Entry<V, E> {
    size: usize,
    is_unread: bool,
    /// How many errors in a row no fetch has received.
    unreported_errors: u8,
    /// With the end of its protection. `None` during the download.
    result: Option<(Result<V, E>, Instant)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Now,
    /// A read-ahead, which may fill only half of the cache.
    Soon,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Found<V, E> {
    Ready(Result<V, E>),
    Downloading,
    /// The caller must download the entry and call [`Cache::complete`].
    Reserved,
    NoSpace,
}

impl<K: Copy + Ord, V: Clone, E: Clone> Cache<K, V, E> {
    pub const fn new(capacity: usize) -> Self {
        Self { capacity, entries: BTreeMap::new(), evictable: BTreeSet::new(), used_bytes: 0, unread_bytes: 0 }
    }

    pub const fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    pub fn find(&mut self, key: K, size: usize, need: Need, now: Instant) -> Found<V, E> {
        let mut missed_errors = 0;
        if let Some(entry) = self.entries.get_mut(&key) {
            let Some((result, until)) = &entry.result else { return Found::Downloading };
            // A read-ahead does not repeat a failed download.
            if result.is_ok() || need == Need::Soon {
                return Found::Ready(result.clone());
            }
            missed_errors = std::mem::take(&mut entry.unreported_errors);
            if now < *until || MAX_UNREPORTED_ERRORS <= missed_errors {
                return Found::Ready(result.clone());
            }
            self.remove(key);
        }
        let size = self.charge(size);
        if need == Need::Soon && self.capacity / 2 < self.unread_bytes + size {
            return Found::NoSpace;
        }
        if !self.make_space(size, now) {
            return Found::NoSpace;
        }
        self.insert(key, Entry { size, is_unread: true, unreported_errors: missed_errors, result: None });
        Found::Reserved
    }

    pub fn complete(&mut self, key: K, result: Result<V, E>, size: usize, now: Instant) {
        let unreported_errors = self.remove(key).filter(|_| result.is_err()).map_or(0, |it| it.unreported_errors + 1);
        let until = now + if result.is_ok() { UNREAD_PROTECTION } else { ERROR_LIFETIME };
        self.insert(
            key,
            Entry {
                size: self.charge(size),
                is_unread: result.is_ok(),
                unreported_errors,
                result: Some((result, until)),
            },
        );
    }

    /// `is_finished` means that this reader does not need the entry again.
    pub fn on_read(&mut self, key: K, is_finished: bool, now: Instant) {
        let Some(mut entry) = self.remove(key) else { return };
        if let Some((Ok(_), until)) = &mut entry.result {
            *until = if is_finished { now } else { now + PARTLY_READ_PROTECTION };
            entry.is_unread = false;
        }
        self.insert(key, entry);
    }

    pub fn drop_idle(&mut self, now: Instant) {
        while self.evict_first(|until| until + MAX_IDLE <= now) {}
    }

    /// A batch that is larger than the cache must still be readable.
    fn charge(&self, size: usize) -> usize {
        size.max(MIN_ENTRY_BYTES).min(self.capacity / 2)
    }

    /// Evicts nothing unless that frees enough. Otherwise waiting fetches would keep downloading their manifests.
    fn make_space(&mut self, size: usize, now: Instant) -> bool {
        let mut missing = (self.used_bytes + size).saturating_sub(self.capacity);
        let mut unprotected = self.evictable.iter().take_while(|(until, _)| *until <= now);
        while missing > 0 {
            let Some((_, key)) = unprotected.next() else { return false };
            missing = missing.saturating_sub(self.entries[key].size);
        }
        while self.capacity < self.used_bytes + size && self.evict_first(|_| true) {}
        true
    }

    fn evict_first(&mut self, is_due: impl FnOnce(Instant) -> bool) -> bool {
        let first = self.evictable.first().copied().filter(|(until, _)| is_due(*until));
        first.and_then(|(_, key)| self.remove(key)).is_some()
    }

    fn insert(&mut self, key: K, entry: Entry<V, E>) {
        self.used_bytes += entry.size;
        self.unread_bytes += if entry.is_unread { entry.size } else { 0 };
        self.evictable.extend(entry.result.as_ref().map(|(_, until)| (*until, key)));
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: K) -> Option<Entry<V, E>> {
        let entry = self.entries.remove(&key)?;
        self.used_bytes -= entry.size;
        self.unread_bytes -= if entry.is_unread { entry.size } else { 0 };
        if let Some((_, until)) = &entry.result {
            self.evictable.remove(&(*until, key));
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests;
