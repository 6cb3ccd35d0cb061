//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a client fetches, so that requests and
//! responses list only the partitions that changed.
//!
//! This module does no I/O. The fetch path calls [`FetchSessions::begin`], reads the logs, and passes the results to
//! [`FetchSessions::finish`]. The cache limits both the number of sessions
//! (`max.incremental.fetch.session.cache.slots`) and their total number of partitions. A client that gets no session is
//! still served, with full responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_security::Principal;
use vltava_types::{ErrorCode, Offset, TimestampMs, TopicId};

#[cfg(test)]
mod tests;

/// A session that has been idle this long may be evicted for a new one.
const EVICTABLE_AFTER_MS: i64 = 120_000;

/// The limit on cached partitions across all sessions. Each takes a few hundred bytes.
const MAX_CACHED_PARTITIONS: usize = 250_000;

/// Session id and epoch of requests outside of any session.
const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// A topic as the client names it: by id from Fetch 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKey {
    Id(TopicId),
    Name(Arc<str>),
}

/// A partition as the client names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: TopicKey,
    pub partition: i32,
}

/// Where in a partition the client wants to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
}

/// The part of a Fetch request that concerns sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// A session exists only for the principal that created it.
    pub principal: Principal,
    pub session_id: i32,
    pub session_epoch: i32,
    pub uses_topic_ids: bool,
    pub partitions: Vec<(PartitionKey, Position)>,
    pub forgotten: Vec<PartitionKey>,
}

/// The partitions to read for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub principal: Principal,
    pub kind: PlanKind,
    /// In read order.
    pub partitions: Vec<(PartitionKey, Position)>,
}

/// How the request relates to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanKind {
    /// The client has no session and does not ask for one.
    Sessionless,
    /// The client wants a session over these partitions.
    Full { uses_topic_ids: bool },
    /// A request of a session. `epoch` is the one that the next request will carry.
    Incremental { session_id: i32, epoch: i32 },
}

/// The parts of a partition's read result that decide whether an incremental response includes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionUpdate {
    pub has_records: bool,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    /// The result has an error, a diverging epoch or a preferred read replica.
    pub must_report: bool,
    pub is_error: bool,
}

/// The session id and the partitions of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub session_id: i32,
    /// For each partition of the plan, whether the response includes it.
    pub included: Vec<bool>,
}

/// All sessions of one broker.
pub struct FetchSessions {
    max_sessions: usize,
    max_partitions: usize,
    sessions: BTreeMap<i32, Session>,
    /// Least recently used first.
    by_use: BTreeSet<(TimestampMs, i32)>,
    /// Invariant: equals the sum of all sessions' weights.
    cached_partitions: usize,
}

struct Session {
    owner: Principal,
    uses_topic_ids: bool,
    /// The epoch that the next request must carry.
    epoch: i32,
    created: TimestampMs,
    used: TimestampMs,
    /// In read order. A partition that returned records moves to the end, so that it cannot starve the others.
    partitions: BTreeMap<u64, CachedPartition>,
    order_of: BTreeMap<PartitionKey, u64>,
    next_order: u64,
    /// The sum of its partitions' weights.
    weight: usize,
}

struct CachedPartition {
    key: PartitionKey,
    position: Position,
    /// The value last sent, or [`NOT_SENT`] to force the partition into the next response.
    high_watermark: Offset,
    log_start_offset: Offset,
}

const NOT_SENT: Offset = Offset(-1);

impl FetchSessions {
    pub fn new(max_sessions: usize) -> Self {
        Self {
            max_sessions,
            max_partitions: MAX_CACHED_PARTITIONS,
            sessions: BTreeMap::new(),
            by_use: BTreeSet::new(),
            cached_partitions: 0,
        }
    }

    /// Applies a request to its session and returns the partitions to read. An error is a top-level error of the
    /// response.
    pub fn begin(&mut self, request: SessionRequest, now: TimestampMs) -> Result<Plan, ErrorCode> {
        let SessionRequest { principal, session_id, session_epoch, uses_topic_ids, partitions, forgotten } = request;
        let own_session = self.sessions.get_mut(&session_id).filter(|session| session.owner == principal);
        if session_epoch == INITIAL_EPOCH || session_epoch == FINAL_EPOCH {
            // A full request closes the session that it names.
            if own_session.is_some() {
                self.remove(session_id);
            }
            let wants_session = session_epoch == INITIAL_EPOCH;
            let kind = if wants_session { PlanKind::Full { uses_topic_ids } } else { PlanKind::Sessionless };
            return Ok(Plan { principal, kind, partitions: distinct(partitions) });
        }

        let session = own_session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != session_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let before = session.weight;
        for (key, position) in &partitions {
            session.set(key.clone(), *position);
        }
        for key in &forgotten {
            session.forget(key);
        }
        session.epoch = next_epoch(session.epoch);
        let plan = Plan {
            principal,
            kind: PlanKind::Incremental { session_id, epoch: session.epoch },
            partitions: session.partitions.values().map(|p| (p.key.clone(), p.position)).collect(),
        };
        self.by_use.remove(&(session.used, session_id));
        session.used = now;
        self.by_use.insert((now, session_id));
        self.cached_partitions = self.cached_partitions - before + session.weight;

        if plan.partitions.is_empty() {
            self.remove(session_id);
            return Ok(Plan { kind: PlanKind::Sessionless, partitions: distinct(partitions), ..plan });
        }
        if self.cached_partitions > self.max_partitions {
            // The client retries with a full request, which is served without a session.
            self.remove(session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(plan)
    }

    /// Updates the session and selects the partitions of the response. `fresh_id` returns random numbers.
    pub fn finish(
        &mut self,
        plan: &Plan,
        updates: &[PartitionUpdate],
        now: TimestampMs,
        fresh_id: impl FnMut() -> u64,
    ) -> Result<Outcome, ErrorCode> {
        assert_eq!(plan.partitions.len(), updates.len(), "every partition of a plan is read");
        match plan.kind {
            PlanKind::Sessionless => Ok(Outcome { session_id: NO_SESSION, included: vec![true; updates.len()] }),
            PlanKind::Full { uses_topic_ids } => {
                let session_id = self.create(plan, uses_topic_ids, updates, now, fresh_id).unwrap_or(NO_SESSION);
                Ok(Outcome { session_id, included: vec![true; updates.len()] })
            }
            PlanKind::Incremental { session_id, epoch } => {
                let session = self.sessions.get_mut(&session_id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
                if session.epoch != epoch {
                    // A later request has advanced the session's epoch.
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                Ok(Outcome { session_id, included: session.record_updates(plan, updates) })
            }
        }
    }

    fn create(
        &mut self,
        plan: &Plan,
        uses_topic_ids: bool,
        updates: &[PartitionUpdate],
        now: TimestampMs,
        mut fresh_id: impl FnMut() -> u64,
    ) -> Option<i32> {
        let size = plan.partitions.iter().map(|(key, _)| key.weight()).sum();
        if size == 0 || !self.evict_for(size, now) {
            return None;
        }
        let mut session = Session {
            owner: plan.principal.clone(),
            uses_topic_ids,
            epoch: next_epoch(INITIAL_EPOCH),
            created: now,
            used: now,
            partitions: BTreeMap::new(),
            order_of: BTreeMap::new(),
            next_order: 0,
            weight: 0,
        };
        for (key, position) in &plan.partitions {
            session.set(key.clone(), *position);
        }
        for ((key, _), update) in plan.partitions.iter().zip(updates) {
            session.record_update(key, update);
        }
        let session_id = loop {
            // Positive, and hard to guess.
            let id = i32::try_from(fresh_id() >> 33).expect("31 bits are left");
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                break id;
            }
        };
        self.cached_partitions += session.weight;
        self.by_use.insert((now, session_id));
        self.sessions.insert(session_id, session);
        Some(session_id)
    }

    /// Frees space for a session of `size` partitions, by evicting idle sessions or old, smaller ones. Returns whether
    /// the session fits.
    fn evict_for(&mut self, size: usize, now: TimestampMs) -> bool {
        if self.max_sessions == 0 || size > self.max_partitions {
            return false;
        }
        while self.sessions.len() >= self.max_sessions || self.cached_partitions + size > self.max_partitions {
            let Some(&(used, stalest)) = self.by_use.first() else { return false };
            let is_stale = now.value() - used.value() > EVICTABLE_AFTER_MS;
            let victim = if is_stale { Some(stalest) } else { self.smaller_and_old(size, now) };
            match victim {
                Some(victim) => self.remove(victim),
                None => return false,
            }
        }
        true
    }

    /// The smallest session that is older than [`EVICTABLE_AFTER_MS`] and smaller than `size`.
    fn smaller_and_old(&self, size: usize, now: TimestampMs) -> Option<i32> {
        let evictable = self
            .sessions
            .iter()
            .filter(|(_, session)| now.value() - session.created.value() > EVICTABLE_AFTER_MS && session.weight < size);
        evictable.min_by_key(|(_, session)| session.weight).map(|(id, _)| *id)
    }

    fn remove(&mut self, session_id: i32) {
        if let Some(session) = self.sessions.remove(&session_id) {
            self.by_use.remove(&(session.used, session_id));
            self.cached_partitions -= session.weight;
        }
    }
}

impl PartitionKey {
    /// The partition's share of the cache limit: one, unless the topic name is too long to be valid.
    fn weight(&self) -> usize {
        match &self.topic {
            TopicKey::Id(_) => 1,
            TopicKey::Name(name) => 1 + name.len() / 250,
        }
    }
}

impl Session {
    fn set(&mut self, key: PartitionKey, position: Position) {
        if let Some(order) = self.order_of.get(&key) {
            self.partitions.get_mut(order).expect("both maps have the same partitions").position = position;
            return;
        }
        self.weight += key.weight();
        self.order_of.insert(key.clone(), self.next_order);
        let partition = CachedPartition { key, position, high_watermark: NOT_SENT, log_start_offset: NOT_SENT };
        self.partitions.insert(self.next_order, partition);
        self.next_order += 1;
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(order) = self.order_of.remove(key) {
            self.weight -= key.weight();
            self.partitions.remove(&order);
        }
    }

    /// Records `updates` as sent. Returns whether the response must include each partition of `plan`.
    fn record_updates(&mut self, plan: &Plan, updates: &[PartitionUpdate]) -> Vec<bool> {
        let planned = || plan.partitions.iter().map(|(key, _)| key).zip(updates);
        // The plan has the session's order, so the unchanged partitions need no lookup.
        let mut cached = self.partitions.values();
        let mut included: Vec<bool> = planned()
            .map(|(key, update)| cached.next().is_none_or(|cached| cached.key != *key || cached.is_changed_by(update)))
            .collect();
        for ((key, update), included) in planned().zip(&mut included) {
            *included = *included && self.record_update(key, update);
        }
        included
    }

    /// Records `update` as sent. Returns whether the response must include the partition.
    fn record_update(&mut self, key: &PartitionKey, update: &PartitionUpdate) -> bool {
        let Some(order) = self.order_of.get_mut(key) else { return false };
        let partition = self.partitions.get_mut(order).expect("both maps have the same partitions");
        let has_changed = partition.is_changed_by(update);
        // After an error the next response must include the partition, even if its offsets have not changed.
        partition.high_watermark = if update.is_error { NOT_SENT } else { update.high_watermark };
        partition.log_start_offset = update.log_start_offset;
        if update.has_records {
            let partition = self.partitions.remove(order).expect("it was found above");
            *order = self.next_order;
            self.partitions.insert(self.next_order, partition);
            self.next_order += 1;
        }
        has_changed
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

/// Removes duplicate partitions. The last position given for a partition wins.
fn distinct(partitions: Vec<(PartitionKey, Position)>) -> Vec<(PartitionKey, Position)> {
    let mut last = BTreeMap::new();
    last.extend(partitions.iter().map(|(key, position)| (key, *position)));
    if last.len() == partitions.len() {
        return partitions;
    }
    partitions.iter().filter_map(|(key, _)| Some((key.clone(), last.remove(key)?))).collect()
}

/// Epochs of incremental requests wrap around to 1, because 0 and -1 are reserved.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
