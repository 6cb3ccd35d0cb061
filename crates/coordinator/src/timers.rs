//! A coordinator's deadlines. Each timer has at most one deadline; scheduling it again moves it.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::Now;

/// Invariant: `queue` and `deadlines` hold the same pairs.
pub(crate) struct Timers<T> {
    deadlines: BTreeMap<T, u64>,
    queue: BTreeSet<(u64, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { deadlines: BTreeMap::new(), queue: BTreeSet::new() }
    }
}

impl<T: Clone + Ord> Timers<T> {
    pub fn schedule(&mut self, timer: T, deadline_ms: u64) {
        self.cancel(&timer);
        self.queue.insert((deadline_ms, timer.clone()));
        self.deadlines.insert(timer, deadline_ms);
    }

    /// A negative delay counts as 0.
    pub fn schedule_after(&mut self, timer: T, now: Now, delay_ms: i32) {
        self.schedule(timer, now.monotonic_ms + u64::try_from(delay_ms).unwrap_or(0));
    }

    pub fn is_scheduled(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }

    pub fn deadline_ms(&self, timer: &T) -> Option<u64> {
        self.deadlines.get(timer).copied()
    }

    pub fn cancel(&mut self, timer: &T) {
        if let Some((timer, deadline_ms)) = self.deadlines.remove_entry(timer) {
            self.queue.remove(&(deadline_ms, timer));
        }
    }

    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.queue.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// The earliest timer whose deadline has come, which is then no longer scheduled.
    pub fn pop_expired(&mut self, now_ms: u64) -> Option<T> {
        if self.next_deadline_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.queue.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}
