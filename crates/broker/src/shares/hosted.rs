//! A share partition on its leader: the state machine behind a lock, how much of it is stored, and who waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use vltava_coordinator::Now;
use vltava_coordinator::share::SharePartition;
use vltava_host::{clock, random};
use vltava_types::{ErrorCode, LeaderEpoch};

use super::Key;
use super::read_size::ReadSize;
use super::waiters::Waiters;
use crate::partition::Partition;

/// Lives for one load of the state, within one leader epoch.
pub(crate) struct HostedPartition {
    pub group_id: Arc<str>,
    pub log: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub owner: u64,
    /// By whether they read only committed records. Such a fetch must not hold back one that may take more.
    pub waiters: [Arc<Waiters>; 2],
    /// Why dead letters cannot be written.
    pub(super) problem: Mutex<Option<String>>,
    /// Held from a read to its acquisition, so that members do not read the same records.
    pub(super) reader: tokio::sync::Mutex<ReadSize>,
    started: Instant,
    /// `None` while loading, and after the end.
    machine: Mutex<Option<SharePartition>>,
    sessions: Mutex<BTreeMap<u64, Arc<Notify>>>,
    changes: watch::Sender<()>,
    status: watch::Sender<Status>,
}

#[derive(Clone, Copy, Default)]
struct Status {
    stored_version: u64,
    /// The last write failed. Nothing is delivered meanwhile, because it could not be acknowledged.
    is_failing: bool,
    end: Option<ErrorCode>,
}

/// Keeps a share partition loaded, and wakes a session whenever records may have become available.
pub(crate) struct Attachment {
    pub hosted: Arc<HostedPartition>,
    key: u64,
    /// A write of this version proves that the offsets were not reset before the member joined.
    needed_version: u64,
}

impl HostedPartition {
    pub(super) fn new(group_id: Arc<str>, log: Arc<Partition>, leader_epoch: LeaderEpoch) -> Self {
        Self {
            group_id,
            log,
            leader_epoch,
            owner: random::u64().max(1),
            waiters: Default::default(),
            problem: Mutex::default(),
            reader: tokio::sync::Mutex::default(),
            started: Instant::now(),
            machine: Mutex::default(),
            sessions: Mutex::default(),
            changes: watch::Sender::default(),
            status: watch::Sender::default(),
        }
    }

    pub(super) fn key(&self) -> Key {
        (Arc::clone(&self.group_id), self.log.id())
    }

    pub(super) fn now(&self) -> Now {
        Now { monotonic_ms: self.now_ms(), wall_clock: clock::now() }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis().try_into().expect("the uptime in milliseconds fits in a u64")
    }

    pub(super) fn instant(&self, monotonic_ms: u64) -> Instant {
        self.started + Duration::from_millis(monotonic_ms)
    }

    /// `None` unless the state is loaded.
    pub(super) fn read<T>(&self, read: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        self.machine.lock().as_ref().map(read)
    }

    /// Changes the state, at the given monotonic time, and wakes the sessions. `None` unless it is loaded.
    pub fn update<T>(&self, change: impl FnOnce(&mut SharePartition, u64) -> T) -> Option<T> {
        self.update_quietly(change).inspect(|_| self.wake_sessions())
    }

    /// As [`Self::update`], for a change that makes no record available.
    pub(super) fn update_quietly<T>(&self, change: impl FnOnce(&mut SharePartition, u64) -> T) -> Option<T> {
        let result = change(self.machine.lock().as_mut()?, self.now_ms());
        self.changes.send_replace(());
        Some(result)
    }

    /// Waits until `find` finds something in the state. It is also called when a session detaches.
    pub(super) async fn wait_for<T>(&self, find: impl Fn(&SharePartition) -> Option<T>) -> T {
        let mut changes = self.changes.subscribe();
        loop {
            if let Some(found) = self.read(&find).flatten() {
                return found;
            }
            changes.changed().await.expect("the partition holds the sender");
        }
    }

    /// Waits until `version` is replicated. After an error it may or may not be.
    pub async fn stored(&self, version: u64) -> Result<(), ErrorCode> {
        let mut statuses = self.status.subscribe();
        match statuses.wait_for(|status| status.stored_version >= version || status.end.is_some()).await {
            Ok(status) if status.stored_version >= version => Ok(()),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    pub(super) fn on_loaded(&self, machine: SharePartition) {
        *self.machine.lock() = Some(machine);
        self.wake_sessions();
    }

    pub(super) fn on_stored(&self, stored_version: u64) {
        self.machine.lock().iter_mut().for_each(SharePartition::on_written);
        self.status.send_modify(|status| *status = Status { stored_version, is_failing: false, ..*status });
        self.wake_sessions();
    }

    pub(super) fn on_write_failed(&self) {
        self.status.send_modify(|status| status.is_failing = true);
    }

    pub(super) fn has_unstored_changes(&self, machine: &SharePartition) -> bool {
        self.status.borrow().stored_version < machine.version()
    }

    pub(super) fn has_sessions(&self) -> bool {
        !self.sessions.lock().is_empty()
    }

    /// Whether nothing would be lost or delayed by unloading.
    pub(super) fn is_unused(&self, machine: &SharePartition) -> bool {
        !self.has_sessions()
            && !self.has_unstored_changes(machine)
            && machine.in_flight() == 0
            && machine.pending_dead_letters().next().is_none()
    }

    pub(super) fn end(&self, cause: ErrorCode) {
        *self.machine.lock() = None;
        self.status.send_modify(|status| status.end = Some(cause));
        self.wake_sessions();
    }

    pub(super) async fn ended(&self) {
        drop(self.status.subscribe().wait_for(|status| status.end.is_some()).await);
    }

    pub(super) fn wake_sessions(&self) {
        self.sessions.lock().values().for_each(|session| session.notify_one());
    }

    pub(super) fn attach(self: &Arc<Self>, session: &Arc<Notify>) -> Attachment {
        let mut sessions = self.sessions.lock();
        let key = sessions.last_key_value().map_or(0, |(key, _)| key + 1);
        sessions.insert(key, Arc::clone(session));
        drop(sessions);
        let needed_version = self.update_quietly(|machine, _| machine.raise_version()).unwrap_or(0);
        Attachment { hosted: Arc::clone(self), key, needed_version }
    }
}

impl Attachment {
    /// Whether the session may acquire records now. Fails with the cause if the share partition has ended.
    pub(super) fn is_ready(&self) -> Result<bool, ErrorCode> {
        let status = *self.hosted.status.borrow();
        status.end.map_or(Ok(!status.is_failing && status.stored_version >= self.needed_version), Err)
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.hosted.sessions.lock().remove(&self.key);
        self.hosted.changes.send_replace(());
    }
}
