//! A cache with a size limit that includes the downloads in progress. It reads no clock and starts no download.
//!
//! With more readers than space, least-recently-used eviction would drop each entry before its reader returns. An entry
//! is therefore protected for a short time until it is read to its end, and further downloads wait for space instead.
//! After that it still outlasts the finished entries, so that a fast reader does not evict what a slow one needs next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

const UNREAD_PROTECTION: Duration = Duration::from_secs(3);
const PARTLY_READ_PROTECTION: Duration = Duration::from_millis(500);

/// An unfinished entry is the first to go if it is unused for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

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
    finished: BTreeSet<(Instant, K)>,
    unfinished: BTreeSet<(Instant, K)>,
    used_bytes: usize,
    unread_bytes: usize,
}

struct Entry<V, E> {
    size: usize,
    is_unread: bool,
    is_finished: bool,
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
        Self {
            capacity,
            entries: BTreeMap::new(),
            finished: BTreeSet::new(),
            unfinished: BTreeSet::new(),
            used_bytes: 0,
            unread_bytes: 0,
        }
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
        self.insert(
            key,
            Entry { size, is_unread: true, is_finished: false, unreported_errors: missed_errors, result: None },
        );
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
                is_finished: false,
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
            (entry.is_unread, entry.is_finished) = (false, is_finished);
        }
        self.insert(key, entry);
    }

    pub fn drop_idle(&mut self, now: Instant) {
        let idle = expired(&self.finished, MAX_IDLE, now).chain(expired(&self.unfinished, MAX_IDLE, now));
        for key in Vec::from_iter(idle) {
            self.remove(key);
        }
    }

    /// A batch that is larger than the cache must still be readable.
    fn charge(&self, size: usize) -> usize {
        size.max(MIN_ENTRY_BYTES).min(self.capacity / 2)
    }

    /// Evicts nothing unless that frees enough. Otherwise waiting fetches would keep downloading their manifests.
    fn make_space(&mut self, size: usize, now: Instant) -> bool {
        let mut missing = (self.used_bytes + size).saturating_sub(self.capacity);
        let mut victims = BTreeSet::new();
        let order =
            [(&self.unfinished, ABANDONED_AFTER), (&self.finished, Duration::ZERO), (&self.unfinished, Duration::ZERO)];
        for key in order.into_iter().flat_map(|(entries, idle)| expired(entries, idle, now)) {
            if missing == 0 {
                break;
            }
            if victims.insert(key) {
                missing = missing.saturating_sub(self.entries[&key].size);
            }
        }
        if missing == 0 {
            victims.into_iter().for_each(|key| _ = self.remove(key));
        }
        missing == 0
    }

    const fn queue_of(&mut self, entry: &Entry<V, E>) -> &mut BTreeSet<(Instant, K)> {
        if entry.is_finished { &mut self.finished } else { &mut self.unfinished }
    }

    fn insert(&mut self, key: K, entry: Entry<V, E>) {
        self.used_bytes += entry.size;
        self.unread_bytes += if entry.is_unread { entry.size } else { 0 };
        self.queue_of(&entry).extend(entry.result.as_ref().map(|(_, until)| (*until, key)));
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: K) -> Option<Entry<V, E>> {
        let entry = self.entries.remove(&key)?;
        self.used_bytes -= entry.size;
        self.unread_bytes -= if entry.is_unread { entry.size } else { 0 };
        if let Some((_, until)) = &entry.result {
            self.queue_of(&entry).remove(&(*until, key));
        }
        Some(entry)
    }
}

/// The entries whose protection ended at least `idle` ago, oldest first.
fn expired<K: Copy>(entries: &BTreeSet<(Instant, K)>, idle: Duration, now: Instant) -> impl Iterator<Item = K> {
    entries.iter().take_while(move |(until, _)| *until + idle <= now).map(|(_, key)| *key)
}

#[cfg(test)]
mod tests;
