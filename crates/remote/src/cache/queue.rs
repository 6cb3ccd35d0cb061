//! The downloads that wait for space in the cache: the urgent ones first, and otherwise in the order of arrival.
//!
//! A waiter keeps its place by repeating its request. Space is kept free for it meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{ABANDONED_AFTER, MAX_IDLE, Need, PROTECTION};

/// Further requests get only the space that no waiter needs.
const MAX_WAITERS: usize = 1 << 16;

/// The first ordinary waiter may become urgent this often, so that a stream of urgent requests cannot starve it.
const PROMOTION_INTERVAL: Duration = Duration::from_secs(1);

/// A priority and a ticket.
type Rank = (Need, u64);

pub struct Queue<K> {
    waiters: BTreeMap<K, Waiter>,
    /// Lacks some of the waiters that have stopped asking. They get their rank back when they return.
    order: BTreeMap<Rank, K>,
    next_ticket: u64,
    promoted_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Waiter {
    rank: Rank,
    size: usize,
    since: Instant,
    requested_at: Instant,
}

pub struct Place {
    /// A waiter stays urgent once it has been.
    pub need: Need,
    pub previous_request: Option<Instant>,
    ticket: u64,
}

impl<K: Copy + Ord> Queue<K> {
    pub const fn new() -> Self {
        Self { waiters: BTreeMap::new(), order: BTreeMap::new(), next_ticket: 0, promoted_at: None }
    }

    /// A read-ahead gets the last place, and does not keep it. `may_promote` if urgent entries displace the others.
    pub fn join(&mut self, key: K, size: usize, need: Need, may_promote: bool, now: Instant) -> Place {
        let last = Place { need, previous_request: None, ticket: self.next_ticket };
        if need == Need::Soon || (MAX_WAITERS <= self.waiters.len() && !self.waiters.contains_key(&key)) {
            return last;
        }
        let known = self.waiters.get(&key).copied();
        let mut waiter = known.unwrap_or(Waiter { rank: (need, last.ticket), size, since: now, requested_at: now });
        self.next_ticket += 1;
        self.order.remove(&waiter.rank);
        if waiter.rank.0 == Need::Now && (need == Need::Urgent || (may_promote && self.promote(&waiter, now))) {
            waiter.rank = (Need::Urgent, last.ticket);
        }
        self.order.insert(waiter.rank, key);
        self.waiters.insert(key, Waiter { requested_at: now, ..waiter });
        Place { need: waiter.rank.0, previous_request: known.map(|it| it.requested_at), ticket: waiter.rank.1 }
    }

    /// Whether `spare` bytes are enough for all waiters before this place. A read-ahead yields to any waiter.
    pub fn fits_those_ahead(&mut self, place: &Place, spare: usize, now: Instant) -> bool {
        let mut spare = Some(if place.need == Need::Soon { 0 } else { spare });
        let mut absent = vec![];
        for (rank, key) in self.order.range(..(place.need, place.ticket)) {
            let waiter = &self.waiters[key];
            if waiter.is_absent(now) {
                absent.push(*rank);
                continue;
            }
            spare = spare.and_then(|spare| spare.checked_sub(waiter.size));
            if spare.is_none() {
                break;
            }
        }
        for rank in absent {
            self.order.remove(&rank);
        }
        spare.is_some()
    }

    pub fn leave(&mut self, key: K) {
        if let Some(waiter) = self.waiters.remove(&key) {
            self.order.remove(&waiter.rank);
        }
    }

    pub fn drop_idle(&mut self, now: Instant) {
        self.waiters.retain(|_, waiter| now < waiter.requested_at + MAX_IDLE);
        self.order.retain(|_, key| self.waiters.contains_key(key));
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.order.is_empty()
    }

    fn promote(&mut self, waiter: &Waiter, now: Instant) -> bool {
        let is_due = waiter.since + PROTECTION <= now
            && self.promoted_at.is_none_or(|last| last + PROMOTION_INTERVAL <= now)
            && self.order.range((Need::Now, 0)..waiter.rank).all(|(_, key)| self.waiters[key].is_absent(now));
        if is_due {
            self.promoted_at = Some(now);
        }
        is_due
    }
}

impl Waiter {
    /// A client that waits for an urgent entry has nothing else to do, so it soon asks again.
    fn is_absent(&self, now: Instant) -> bool {
        self.requested_at + if self.rank.0 == Need::Urgent { PROTECTION } else { ABANDONED_AFTER } <= now
    }
}
