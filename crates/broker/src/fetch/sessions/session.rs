//! One fetch session: its partitions, and which of them the next request must read.
//!
//! A partition is *idle* once a read has left nothing to report, and *active* otherwise. Requests read only the active
//! ones. A partition becomes active when the client names it, when the watcher reports it, or when the [`View`] changes.
//!
//! Invariant: only the session's latest request takes changes from the watcher or makes a partition idle. A request
//! that is cancelled or overtaken therefore loses no change.

use std::collections::BTreeMap;

use vltava_types::{ErrorCode, Offset, TimestampMs, TopicPartition};

use super::{INITIAL_EPOCH, PartitionKey, PartitionUpdate, Plan, Position, SessionRequest, View};
use crate::partition::Watcher;

/// Even idle partitions are read this often, because a disk that fails while it hangs cannot wake their watchers.
const FULL_READ_INTERVAL_MS: u64 = 10_000;

const NOT_SENT: Offset = Offset(-1);

pub struct Session {
    uses_topic_ids: bool,
    /// The epoch that the next request must carry.
    epoch: i32,
    /// Invariant: each is in exactly one of `active` and `idle`.
    partitions: BTreeMap<PartitionKey, CachedPartition>,
    /// By [`CachedPartition::order`].
    active: BTreeMap<u64, PartitionKey>,
    idle: BTreeMap<TopicPartition, PartitionKey>,
    watcher: Watcher,
    /// The view in which the idle partitions were read.
    view: Option<View>,
    last_full_read: TimestampMs,
    next_order: u64,
    /// The incremental requests so far.
    requests: u64,
    /// The sum of its partitions' weights.
    weight: usize,
}

struct CachedPartition {
    /// A partition that returned records moves to the end of the read order, so that it cannot starve the others.
    order: u64,
    idle_as: Option<TopicPartition>,
    /// How many of the session's requests are in its topic's metrics, or preceded it.
    counted_requests: u64,
    position: Position,
    /// The value last sent, or [`NOT_SENT`] to force the partition into the next response.
    high_watermark: Offset,
    log_start_offset: Offset,
}

impl Session {
    /// The session after the response to a full request.
    pub fn new(plan: &Plan, uses_topic_ids: bool, updates: &[PartitionUpdate], now: TimestampMs) -> Self {
        let mut session = Self {
            uses_topic_ids,
            epoch: next_epoch(INITIAL_EPOCH),
            partitions: BTreeMap::new(),
            active: BTreeMap::new(),
            idle: BTreeMap::new(),
            watcher: plan.watcher.clone(),
            view: plan.view.clone(),
            last_full_read: now,
            next_order: 0,
            requests: 0,
            weight: 0,
        };
        for (key, position) in &plan.partitions {
            session.set(key, *position);
        }
        session.record_updates(plan, updates);
        session
    }

    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    pub const fn weight(&self) -> usize {
        self.weight
    }

    pub const fn watcher(&self) -> &Watcher {
        &self.watcher
    }

    pub fn total_partitions(&self) -> usize {
        self.partitions.len()
    }

    /// In read order.
    pub fn active_partitions(&self) -> Vec<(PartitionKey, Position)> {
        self.active.values().map(|key| (key.clone(), self.partitions[key].position)).collect()
    }

    /// The most partitions that a request would read now if it named none.
    pub fn due_partitions(&self, view: Option<&View>, now: TimestampMs) -> usize {
        let changed = if self.needs_full_read(view, now) { usize::MAX } else { self.watcher.changes() };
        self.active.len() + changed.min(self.idle.len())
    }

    /// Begins an incremental request. After an error, nothing has changed.
    pub fn apply(&mut self, request: &SessionRequest, now: TimestampMs) -> Result<(), ErrorCode> {
        if self.epoch != request.session_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if self.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.epoch = next_epoch(self.epoch);
        for (key, position) in &request.partitions {
            self.set(key, *position);
        }
        self.requests += 1;
        for key in &request.forgotten {
            self.forget(key);
        }
        for id in self.watcher.take_changed() {
            self.activate(id);
        }
        if self.needs_full_read(request.view.as_ref(), now) {
            (self.view, self.last_full_read) = (request.view.clone(), now);
            self.idle.clear();
            for (key, partition) in &mut self.partitions {
                partition.idle_as = None;
                self.active.insert(partition.order, key.clone());
            }
        }
        Ok(())
    }

    /// Returns the partition if it was idle.
    pub fn activate(&mut self, id: TopicPartition) -> Option<(PartitionKey, Position)> {
        let key = self.idle.remove(&id)?;
        let partition = self.partitions.get_mut(&key).expect("an idle partition is cached");
        partition.idle_as = None;
        self.active.insert(partition.order, key.clone());
        Some((key, partition.position))
    }

    /// The requests that have covered the partition since the last call, also those that did not read it.
    pub fn take_request_count(&mut self, key: &PartitionKey) -> u64 {
        let Some(partition) = self.partitions.get_mut(key) else { return 0 };
        self.requests - std::mem::replace(&mut partition.counted_requests, self.requests)
    }

    /// Records `updates` as sent. Returns whether the response must include each partition of `plan`.
    pub fn record_updates(&mut self, plan: &Plan, updates: &[PartitionUpdate]) -> Vec<bool> {
        plan.partitions.iter().zip(updates).map(|((key, _), update)| self.record_update(key, update)).collect()
    }

    fn record_update(&mut self, key: &PartitionKey, update: &PartitionUpdate) -> bool {
        let partition = self.partitions.get_mut(key).expect("only a later request forgets a planned partition");
        let has_changed = partition.is_changed_by(update);
        // After an error the next response must include the partition, even if its offsets have not changed.
        partition.high_watermark = if update.is_error { NOT_SENT } else { update.high_watermark };
        partition.log_start_offset = update.log_start_offset;
        if update.has_records {
            self.active.remove(&partition.order);
            partition.order = self.next_order;
            self.active.insert(partition.order, key.clone());
            self.next_order += 1;
        } else if let Some(id) = update.idle_as {
            self.active.remove(&partition.order);
            partition.idle_as = Some(id);
            self.idle.insert(id, key.clone());
        }
        has_changed
    }

    fn needs_full_read(&self, view: Option<&View>, now: TimestampMs) -> bool {
        view.is_none()
            || view != self.view.as_ref()
            || now.value().abs_diff(self.last_full_read.value()) >= FULL_READ_INTERVAL_MS
    }

    fn set(&mut self, key: &PartitionKey, position: Position) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.position = position;
            if let Some(id) = partition.idle_as {
                self.activate(id);
            }
            return;
        }
        let order = self.next_order;
        let partition = CachedPartition {
            order,
            idle_as: None,
            counted_requests: self.requests,
            position,
            high_watermark: NOT_SENT,
            log_start_offset: NOT_SENT,
        };
        self.partitions.insert(key.clone(), partition);
        self.active.insert(order, key.clone());
        self.weight += key.weight();
        self.next_order += 1;
    }

    fn forget(&mut self, key: &PartitionKey) {
        let Some(partition) = self.partitions.remove(key) else { return };
        self.weight -= key.weight();
        match partition.idle_as {
            Some(id) => self.idle.remove(&id),
            None => self.active.remove(&partition.order),
        };
    }
}

impl CachedPartition {
    fn is_changed_by(&self, update: &PartitionUpdate) -> bool {
        update.has_records
            || update.must_report
            || update.is_error
            || self.high_watermark != update.high_watermark
            || self.log_start_offset != update.log_start_offset
    }
}

/// Epochs of incremental requests wrap around to 1, because 0 and -1 are reserved.
pub fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
