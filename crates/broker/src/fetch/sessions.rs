//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a client fetches, so that requests and
//! responses list only the partitions that changed.
//!
//! This module does no I/O. The fetch path calls [`FetchSessions::begin`], reads the logs, and passes the results to
//! [`FetchSessions::finish`]. The cache limits both the number of sessions
//! (`max.incremental.fetch.session.cache.slots`) and their total number of partitions. A client that gets no session is
//! still served, with full responses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard, RwLock};
use smallvec::SmallVec;
use vltava_metadata::ClusterImage;
use vltava_security::Principal;
use vltava_types::{ErrorCode, Offset, TimestampMs, TopicId, TopicPartition};

use crate::partition::{Isolation, Watcher};
use session::Session;

mod session;
#[cfg(test)]
mod tests;

/// A session that has been unused this long may be evicted for a new one.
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
    /// `None` if results may change without notice, so that every partition must be read.
    pub view: Option<View>,
}

/// What decides the result of a read, besides the partition's state and the client's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub metadata: ImageIdentity,
    /// ACLs may name hosts, and a session may move to another connection.
    pub address: IpAddr,
    pub version: i16,
    pub isolation: Isolation,
    pub client_rack: Option<Arc<str>>,
}

/// Equal for images that share their topics, brokers and ACLs. It keeps none of them alive.
#[derive(Clone, Debug)]
pub struct ImageIdentity([Weak<dyn Send + Sync>; 3]);

impl ImageIdentity {
    pub fn of(ClusterImage { topics, brokers, acls, .. }: &ClusterImage) -> Self {
        Self([Arc::downgrade(topics) as _, Arc::downgrade(brokers) as _, Arc::downgrade(acls) as _])
    }
}

impl PartialEq for ImageIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own.ptr_eq(other))
    }
}

impl Eq for ImageIdentity {}

/// The partitions to read for a request.
pub struct Plan {
    pub kind: PlanKind,
    /// In read order, without the session's idle partitions.
    pub partitions: Vec<(PartitionKey, Position)>,
    /// Including the idle ones.
    pub total_partitions: usize,
    /// Must watch a partition before each read of it.
    pub watcher: Watcher,
    principal: Principal,
    view: Option<View>,
    session: Option<Arc<Mutex<Session>>>,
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
    /// The id of the watched partition, if another read would have nothing to report until it changes.
    pub idle_as: Option<TopicPartition>,
}

/// The session id and the partitions of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub session_id: i32,
    /// For each partition of the plan, whether the response includes it.
    pub included: Vec<bool>,
}

/// All sessions of one broker. Lock order: a session first, then the cache.
pub struct FetchSessions {
    /// Written only when a session is created, resized or closed.
    cache: RwLock<Cache>,
}

struct Cache {
    max_sessions: usize,
    max_partitions: usize,
    sessions: BTreeMap<i32, Entry>,
    /// Invariant: equals the sum of all entries' weights.
    cached_partitions: usize,
}

struct Entry {
    owner: Principal,
    created: TimestampMs,
    used_ms: AtomicI64,
    weight: usize,
    session: Arc<Mutex<Session>>,
}

impl FetchSessions {
    pub fn new(max_sessions: usize) -> Self {
        let cache = Cache {
            max_sessions,
            max_partitions: MAX_CACHED_PARTITIONS,
            sessions: BTreeMap::new(),
            cached_partitions: 0,
        };
        Self { cache: RwLock::new(cache) }
    }

    /// About how many partitions the request will read besides those that it names. Does not advance the epoch.
    pub fn unnamed_partitions(&self, request: &SessionRequest, now: TimestampMs) -> usize {
        let session = self.find(request, now).filter(|_| request.session_epoch > INITIAL_EPOCH);
        let due = session.map_or(0, |session| session.lock().due_partitions(request.view.as_ref(), now));
        due.saturating_sub(request.partitions.len())
    }

    /// Applies a request to its session and returns the partitions to read. An error is a top-level error of the
    /// response.
    pub fn begin(&self, request: SessionRequest, now: TimestampMs) -> Result<Plan, ErrorCode> {
        let session_id = request.session_id;
        let own_session = self.find(&request, now);
        if request.session_epoch == INITIAL_EPOCH || request.session_epoch == FINAL_EPOCH {
            // A full request closes the session that it names.
            if own_session.is_some() {
                self.cache.write().remove(session_id);
            }
            return Ok(Plan::full(request));
        }
        let shared = own_session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut session = shared.lock();
        let before = session.weight();
        session.apply(&request, now)?;
        if session.weight() == 0 {
            self.cache.write().remove(session_id);
            return Ok(Plan::full(request));
        }
        if session.weight() != before && !self.cache.write().resize(session_id, session.weight()) {
            // The client retries with a full request, which is served without a session.
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(Plan {
            principal: request.principal,
            view: request.view,
            kind: PlanKind::Incremental { session_id, epoch: session.epoch() },
            partitions: session.active_partitions(),
            total_partitions: session.total_partitions(),
            watcher: session.watcher().clone(),
            session: Some(Arc::clone(&shared)),
        })
    }

    /// Updates the session and selects the partitions of the response. `fresh_id` returns random numbers.
    pub fn finish(
        &self,
        plan: &Plan,
        updates: &[PartitionUpdate],
        now: TimestampMs,
        fresh_id: impl FnMut() -> u64,
    ) -> Result<Outcome, ErrorCode> {
        assert_eq!(plan.partitions.len(), updates.len(), "every partition of a plan is read");
        let session_id = match plan.kind {
            PlanKind::Sessionless => NO_SESSION,
            PlanKind::Full { uses_topic_ids } => {
                self.create(plan, uses_topic_ids, updates, now, fresh_id).unwrap_or(NO_SESSION)
            }
            PlanKind::Incremental { session_id, .. } => session_id,
        };
        let included = match plan.lock_session()? {
            Some(mut session) => session.record_updates(plan, updates),
            None => vec![true; updates.len()],
        };
        Ok(Outcome { session_id, included })
    }

    /// The session that the request names, which counts as used.
    fn find(&self, request: &SessionRequest, now: TimestampMs) -> Option<Arc<Mutex<Session>>> {
        if request.session_id == NO_SESSION {
            return None;
        }
        let cache = self.cache.read();
        let entry = cache.sessions.get(&request.session_id).filter(|entry| entry.owner == request.principal)?;
        entry.used_ms.store(now.value(), Relaxed);
        Some(Arc::clone(&entry.session))
    }

    fn create(
        &self,
        plan: &Plan,
        uses_topic_ids: bool,
        updates: &[PartitionUpdate],
        now: TimestampMs,
        mut fresh_id: impl FnMut() -> u64,
    ) -> Option<i32> {
        let weight = plan.partitions.iter().map(|(key, _)| key.weight()).sum();
        // Clients that get no session ask again with every request, so they must not need the write lock.
        if weight == 0 || !self.cache.read().may_admit(weight, now) {
            return None;
        }
        let session = Arc::new(Mutex::new(Session::new(plan, uses_topic_ids, updates, now)));
        // Dropped after the lock is released.
        let mut evicted = Vec::new();
        let mut cache = self.cache.write();
        while !cache.fits(weight) {
            let victim = cache.victim_for(weight, now)?;
            evicted.push(cache.remove(victim));
        }
        let session_id = loop {
            // Positive, and hard to guess.
            let id = i32::try_from(fresh_id() >> 33).expect("31 bits are left");
            if id != NO_SESSION && !cache.sessions.contains_key(&id) {
                break id;
            }
        };
        let entry = Entry { owner: plan.principal.clone(), created: now, used_ms: now.value().into(), weight, session };
        cache.cached_partitions += weight;
        cache.sessions.insert(session_id, entry);
        Some(session_id)
    }
}

impl Plan {
    /// For each partition: this request, and the earlier ones that skipped it because it was idle.
    pub fn take_request_counts(&self) -> SmallVec<[u64; 16]> {
        let mut session = self.session.as_ref().map(|session| session.lock());
        self.partitions.iter().map(|(key, _)| session.as_mut().map_or(1, |it| it.take_request_count(key))).collect()
    }

    /// Takes the partitions that have changed since the request began, or since the last call. Passes those of the plan
    /// to `on_changed`; the caller must read them again. Appends those that were idle to the plan.
    ///
    /// Fails if a later request has taken over the session.
    pub fn take_changes(&mut self, mut on_changed: impl FnMut(TopicPartition)) -> Result<(), ErrorCode> {
        // The wake-up may have been meant for the later request.
        let mut session = self.lock_session().inspect_err(|_| self.watcher.wake())?;
        let mut activated = SmallVec::<[_; 8]>::new();
        for id in self.watcher.take_changed() {
            match session.as_mut().and_then(|session| session.activate(id)) {
                Some(partition) => activated.push(partition),
                None => on_changed(id),
            }
        }
        drop(session);
        self.partitions.extend(activated);
        Ok(())
    }

    fn full(request: SessionRequest) -> Self {
        let SessionRequest { principal, view, session_epoch, uses_topic_ids, partitions, .. } = request;
        let kind =
            if session_epoch == INITIAL_EPOCH { PlanKind::Full { uses_topic_ids } } else { PlanKind::Sessionless };
        let partitions = distinct(partitions);
        let watcher = Watcher::default();
        Self { principal, view, kind, total_partitions: partitions.len(), partitions, watcher, session: None }
    }

    /// `None` for a full request. Fails if a later request has advanced the session's epoch.
    fn lock_session(&self) -> Result<Option<MutexGuard<'_, Session>>, ErrorCode> {
        match (self.kind, self.session.as_deref().map(Mutex::lock)) {
            (PlanKind::Incremental { epoch, .. }, Some(session)) if session.epoch() != epoch => {
                Err(ErrorCode::InvalidFetchSessionEpoch)
            }
            (_, session) => Ok(session),
        }
    }
}

impl Cache {
    fn fits(&self, weight: usize) -> bool {
        self.sessions.len() < self.max_sessions && self.cached_partitions + weight <= self.max_partitions
    }

    fn may_admit(&self, weight: usize, now: TimestampMs) -> bool {
        self.fits(weight) || weight <= self.max_partitions && self.victim_for(weight, now).is_some()
    }

    /// The session to evict for a new one: the stalest of the unused ones, or else the smallest of the old, smaller ones.
    fn victim_for(&self, weight: usize, now: TimestampMs) -> Option<i32> {
        let is_old = |time_ms: i64| now.value() - time_ms > EVICTABLE_AFTER_MS;
        let (used_ms, stalest) = self.sessions.iter().map(|(id, entry)| (entry.used_ms.load(Relaxed), *id)).min()?;
        if is_old(used_ms) {
            return Some(stalest);
        }
        let smaller = self.sessions.iter().filter(|(_, entry)| is_old(entry.created.value()) && entry.weight < weight);
        smaller.min_by_key(|(_, entry)| entry.weight).map(|(id, _)| *id)
    }

    /// Returns whether the session is still cached. It is closed if it no longer fits.
    fn resize(&mut self, session_id: i32, weight: usize) -> bool {
        let Some(entry) = self.remove(session_id).filter(|_| self.fits(weight)) else { return false };
        self.cached_partitions += weight;
        self.sessions.insert(session_id, Entry { weight, ..entry });
        true
    }

    fn remove(&mut self, session_id: i32) -> Option<Entry> {
        self.sessions.remove(&session_id).inspect(|entry| self.cached_partitions -= entry.weight)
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

/// Removes duplicate partitions. The last position given for a partition wins.
fn distinct(partitions: Vec<(PartitionKey, Position)>) -> Vec<(PartitionKey, Position)> {
    let mut last = BTreeMap::new();
    last.extend(partitions.iter().map(|(key, position)| (key, *position)));
    if last.len() == partitions.len() {
        return partitions;
    }
    partitions.iter().filter_map(|(key, _)| Some((key.clone(), last.remove(key)?))).collect()
}
