//! A cache with a size limit that includes the downloads in progress. It reads no clock and starts no download.
//!
//! With more readers than space, least-recently-used eviction would drop each entry before its reader returns. An entry
//! therefore stays until it is read to its end or nobody asks for it any more, and further downloads wait in a queue.
//! They fill only a part of the cache, so that a slow consumer of many partitions cannot stop the other consumers.

mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use queue::Queue;

/// Not even an urgent download evicts an unfinished entry within this time after a request for it.
const PROTECTION: Duration = Duration::from_secs(3);

/// Any download may evict an unfinished entry this long after its protection.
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
    /// Includes the downloads in progress.
    unfinished_bytes: usize,
    /// The part of those that urgent requests have reserved.
    urgent_bytes: usize,
    queue: Queue<K>,
}

struct Entry<V, E> {
    size: usize,
    is_finished: bool,
    /// Until it is finished.
    is_urgent: bool,
    /// How many errors in a row no fetch has received.
    unreported_errors: u8,
    /// With the end of its protection. `None` during the download.
    result: Option<(Result<V, E>, Instant)>,
}

/// In the order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The client gets nothing without the entry. It may use the whole cache.
    Urgent,
    /// A fetch that may have other records. It may fill three quarters of the cache.
    Now,
    /// A read-ahead, which may fill half of the cache, and does not wait for space.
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
            unfinished_bytes: 0,
            urgent_bytes: 0,
            queue: Queue::new(),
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
                let found = Found::Ready(result.clone());
                // A fetch whose response is already full reads nothing, but will return.
                if !entry.is_finished {
                    self.on_read(key, false, now);
                }
                return found;
            }
            missed_errors = std::mem::take(&mut entry.unreported_errors);
            if now < *until || MAX_UNREPORTED_ERRORS <= missed_errors {
                return Found::Ready(result.clone());
            }
            self.remove(key);
        }
        let size = self.charge(size);
        if !self.make_space(key, size, need, now) {
            return Found::NoSpace;
        }
        self.queue.leave(key);
        let is_urgent = need == Need::Urgent;
        self.insert(key, Entry { size, is_finished: false, is_urgent, unreported_errors: missed_errors, result: None });
        Found::Reserved
    }

    pub fn complete(&mut self, key: K, result: Result<V, E>, size: usize, now: Instant) {
        let reserved = self.remove(key);
        let is_urgent = reserved.as_ref().is_some_and(|it| it.is_urgent);
        let unreported_errors = reserved.filter(|_| result.is_err()).map_or(0, |it| it.unreported_errors + 1);
        let until = now + if result.is_ok() { PROTECTION } else { ERROR_LIFETIME };
        self.insert(
            key,
            Entry {
                size: self.charge(size),
                is_finished: false,
                is_urgent,
                unreported_errors,
                result: Some((result, until)),
            },
        );
    }

    /// `is_finished` means that this reader does not need the entry again.
    pub fn on_read(&mut self, key: K, is_finished: bool, now: Instant) {
        let Some(mut entry) = self.remove(key) else { return };
        if let Some((Ok(_), until)) = &mut entry.result {
            *until = if is_finished { now } else { now + PROTECTION };
            (entry.is_finished, entry.is_urgent) = (is_finished, entry.is_urgent && !is_finished);
        }
        self.insert(key, entry);
    }

    pub fn drop_idle(&mut self, now: Instant) {
        self.queue.drop_idle(now);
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
    fn make_space(&mut self, key: K, size: usize, need: Need, now: Instant) -> bool {
        let is_displaced = self.capacity / 2 < self.urgent_bytes;
        let place = self.queue.join(key, size, need, is_displaced, now);
        let (share, idle, as_of) = match place.need {
            Need::Urgent => (self.capacity, Duration::ZERO, Some(now)),
            // A slow consumer's fetch may be about to ask for an entry, as its previous fetch did.
            Need::Now => (self.capacity / 4 * 3, ABANDONED_AFTER, place.previous_request),
            Need::Soon => (self.capacity / 2, ABANDONED_AFTER, Some(now)),
        };
        let evictable = || as_of.into_iter().flat_map(|as_of| expired(&self.unfinished, idle, as_of));
        let evictable_bytes: usize = evictable().map(|key| self.entries[&key].size).sum();
        let Some(spare) = (share + evictable_bytes).checked_sub(self.unfinished_bytes + size) else { return false };
        if !self.queue.fits_those_ahead(&place, spare, now) {
            return false;
        }
        let mut victims = Vec::from_iter(evictable()).into_iter();
        while share < self.unfinished_bytes + size
            && let Some(victim) = victims.next()
        {
            self.remove(victim);
        }
        while self.capacity < self.used_bytes + size
            && let Some(&(_, victim)) = self.finished.first()
        {
            self.remove(victim);
        }
        true
    }

    const fn order_of(&mut self, entry: &Entry<V, E>) -> &mut BTreeSet<(Instant, K)> {
        if entry.is_finished { &mut self.finished } else { &mut self.unfinished }
    }

    fn insert(&mut self, key: K, entry: Entry<V, E>) {
        self.used_bytes += entry.size;
        self.unfinished_bytes += if entry.is_finished { 0 } else { entry.size };
        self.urgent_bytes += if entry.is_urgent { entry.size } else { 0 };
        self.order_of(&entry).extend(entry.result.as_ref().map(|(_, until)| (*until, key)));
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: K) -> Option<Entry<V, E>> {
        let entry = self.entries.remove(&key)?;
        self.used_bytes -= entry.size;
        self.unfinished_bytes -= if entry.is_finished { 0 } else { entry.size };
        self.urgent_bytes -= if entry.is_urgent { entry.size } else { 0 };
        if let Some((_, until)) = &entry.result {
            self.order_of(&entry).remove(&(*until, key));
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
