//! The logs that wait for a sync of their own files.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use super::{Flushable, address_of};

/// A log whose files are to be synced.
pub(super) struct Request {
    pub log: Arc<dyn Flushable>,
    /// Whether the log may use the journal instead, if a commit suffices when the request is started.
    pub may_use_journal: bool,
}

/// First in, first out. A log is queued at most once, and flushed by one thread at a time.
#[derive(Default)]
pub(super) struct SyncQueue {
    /// By the address of the log.
    requests: BTreeMap<usize, Request>,
    /// The requests whose log is not being flushed.
    ready: VecDeque<usize>,
    /// When each running flush began.
    running: BTreeMap<usize, Instant>,
}

impl SyncQueue {
    /// Returns whether one more request is ready.
    pub fn push(&mut self, request: Request) -> bool {
        let address = address_of(&request.log);
        if let Some(queued) = self.requests.get_mut(&address) {
            queued.may_use_journal &= request.may_use_journal;
            return false;
        }
        self.requests.insert(address, request);
        let is_ready = !self.running.contains_key(&address);
        self.ready.extend(is_ready.then_some(address));
        is_ready
    }

    /// Whether the log is waiting or being flushed.
    pub fn contains(&self, log: &Arc<dyn Flushable>) -> bool {
        self.requests.contains_key(&address_of(log)) || self.running.contains_key(&address_of(log))
    }

    /// The next log to flush. Call [`SyncQueue::finish`] afterwards.
    pub fn start(&mut self, now: Instant) -> Option<Request> {
        let address = self.ready.pop_front()?;
        self.running.insert(address, now);
        self.requests.remove(&address)
    }

    /// If the log `is_left_to_commit`, so is a later request that may use the journal. Otherwise it would keep the commit
    /// from taking the log, because a commit skips queued logs. A flush leaves a log to a commit if it chooses the journal.
    pub fn finish(&mut self, log: &Arc<dyn Flushable>, is_left_to_commit: bool) {
        let address = address_of(log);
        if is_left_to_commit && self.requests.get(&address).is_some_and(|request| request.may_use_journal) {
            self.requests.remove(&address);
        }
        self.running.remove(&address);
        self.ready.extend(self.requests.contains_key(&address).then_some(address));
    }

    /// When the oldest running flush began.
    pub fn busy_since(&self) -> Option<Instant> {
        self.running.values().min().copied()
    }
}
