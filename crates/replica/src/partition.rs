//! One hosted replica: the owner of its log and of its role.
//!
//! Everything that changes a partition goes through one lock, so that its order needs no argument. What takes long
//! happens outside of it: reads work on a snapshot of the log, flushes on file handles. Decisions are those of
//! [`vltava_replication`]; this module executes them.

mod append;
mod cleaning;
mod damage;
mod follower;
#[cfg(vltava_sim)]
mod inspection;
mod leader;
mod lock;
mod read;
mod recent;
mod relocation;
mod role;
mod status;
mod surroundings;
mod transactions;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::Notify;
use vltava_host::clock;
use vltava_metadata::controller::LogEnd;
use vltava_replication::{Completeness, Durability, FollowerState, LogOffsets, Resumption, TransactionGate};
use vltava_storage::{Log, PartitionName};
use vltava_types::{BrokerId, LeaderEpoch, Offset, TimestampMs, TopicPartition};

use crate::dirty_set::DirtySet;
use crate::disk::Disk;
use crate::partition_config::PartitionConfig;

pub use append::{Acks, AppendError, AppendOptions, Appended, ProduceError};
pub(crate) use cleaning::AfterFailure;
pub use damage::{Damage, on_damage};
pub use follower::LeaderNewsError;
#[cfg(vltava_sim)]
pub use inspection::{Glance, Inspection, Leads};
pub use leader::{FollowerRead, NotLeading};
pub(crate) use leader::{Reach, ThrottledSides};
use lock::PartitionLock;
pub use read::{FetchResult, Isolation, ReadRequest, ReadResult};
pub(crate) use relocation::{COPY_BYTES, RelocationError};
use role::Role;
use status::{Event, Status};
pub use surroundings::Surroundings;
pub use transactions::OpenTransactions;

/// Who leads, as this replica knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    /// Whether this replica is the leader.
    pub is_local: bool,
}

/// How well a partition that is led here is replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Members of the ISR beyond `min.insync.replicas`; below zero acks=all is refused.
    pub spare_in_sync_replicas: isize,
    /// Offsets that followers have yet to store. Those that have not come to this leader yet are not in it.
    pub follower_lags: Vec<(BrokerId, i64)>,
}

/// One hosted replica.
pub struct Partition {
    id: TopicPartition,
    name: PartitionName,
    /// Another one after the log was moved. Taken within the lock of `state`, never around it.
    disk: RwLock<Arc<Disk>>,
    surroundings: Arc<Surroundings>,
    /// Locked only within [`Partition::status`] and [`Partition::transition`], never over I/O.
    status: Mutex<Status>,
    myself: Weak<Partition>,
    state: PartitionLock<State>,
    /// Rung, for everybody, whenever an acknowledgement may have become possible or impossible.
    acknowledged: Notify,
    traffic: Traffic,
}

/// What clients wrote and read since this replica was opened.
#[derive(Debug, Default)]
pub struct Traffic {
    pub produced_records: AtomicU64,
    pub produced_bytes: AtomicU64,
    pub fetched_bytes: AtomicU64,
}

/// What changes, in one place and under one lock.
struct State {
    /// `None` once the replica was given up: its disk failed, its log is corrupt, or the partition was deleted. See
    /// [`Partition::take_log`].
    log: Option<Log>,
    role: Role,
    /// As a leader: the first epoch since this replica followed last. Nothing was cut off its log since.
    leads_since: LeaderEpoch,
    config: Arc<PartitionConfig>,
    /// The log start as the checkpoint file has it.
    checkpointed_log_start: Offset,
    /// Readers that wait for news, by subscription.
    waiters: BTreeMap<u64, Arc<Notify>>,
    next_waiter: u64,
    /// As a leader: the streams of the followers that subscribed in this epoch.
    streams: BTreeMap<BrokerId, Listener>,
    /// What followers are held against whenever this replica leads.
    completeness: Completeness,
    /// As a leader: whose batches may come ahead of a retry.
    resumption: Resumption,
    /// As a leader: which producers may append to a transaction.
    transactions: TransactionGate,
    /// As a leader: a leader epoch and high watermark, and where the data below it ends. Spares lag queries the disk.
    end_of_data: Option<((LeaderEpoch, Offset), Offset)>,
    /// As a follower: the stream to the leader, for acknowledgements.
    upstream: Option<Listener>,
    /// The records last read for a follower, which the other followers are about to need.
    last_chunk: Option<leader::Chunk>,
    /// As a leader: what was appended last in this epoch.
    recent: recent::RecentBatches,
    /// Since when there have been records that are not on disk, for `flush.ms`.
    unflushed_since_ms: Option<i64>,
}

impl State {
    /// What [`recent::RecentBatches::read`] finds in the active segment. Compaction may have changed the others.
    fn read_recent(&self, offset: Offset, end_offset: Offset, max_bytes: usize) -> Option<recent::Run> {
        let is_active = self.log.as_ref()?.active_base_offset() <= offset;
        is_active.then(|| self.recent.read(offset, end_offset, max_bytes))?
    }

    /// What lies below is gone, even after a crash.
    fn durable_log_start(&self) -> Offset {
        self.checkpointed_log_start.min(self.role.offsets().log_start_offset)
    }
}

/// Somebody who wants to hear that a subscription has news.
#[derive(Clone)]
struct Listener {
    dirty: Arc<DirtySet>,
    subscription: u32,
}

impl Listener {
    fn mark(&self) {
        self.dirty.mark(self.subscription);
    }

    fn is(&self, dirty: &Arc<DirtySet>, subscription: u32) -> bool {
        Arc::ptr_eq(&self.dirty, dirty) && self.subscription == subscription
    }
}

/// The replica was given up on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica is offline")]
pub struct ReplicaOffline;

impl Partition {
    /// A replica over an open log. It follows nobody until the first image says otherwise.
    #[must_use]
    pub fn new(
        id: TopicPartition,
        name: PartitionName,
        mut log: Log,
        high_watermark: Offset,
        config: Arc<PartitionConfig>,
        disk: Arc<Disk>,
        surroundings: Arc<Surroundings>,
    ) -> Arc<Self> {
        config.configure(&mut log);
        Self::withdraw_voucher_if_cached(&config, &disk);
        let offsets = LogOffsets {
            log_start_offset: log.log_start_offset(),
            high_watermark: high_watermark.clamp(log.log_start_offset(), log.log_end_offset()),
            durable_offset: log.recovery_point(),
            log_end_offset: log.log_end_offset(),
        };
        log.producers_mut().on_high_watermark(offsets.high_watermark);
        let is_unflushed = log.begin_flush().is_some();
        let role = Role::Follower(FollowerState::new(surroundings.node_id, None, LeaderEpoch::NONE, offsets));
        let checkpointed_log_start = log.missing_from().unwrap_or(offsets.log_start_offset);
        let state = State {
            log: Some(log),
            role,
            leads_since: LeaderEpoch::NONE,
            config,
            checkpointed_log_start,
            waiters: BTreeMap::new(),
            next_waiter: 0,
            streams: BTreeMap::new(),
            completeness: Completeness::default(),
            resumption: Resumption::default(),
            transactions: TransactionGate::default(),
            end_of_data: None,
            upstream: None,
            last_chunk: None,
            recent: recent::RecentBatches::default(),
            unflushed_since_ms: None,
        };
        let partition = Arc::new_cyclic(|myself| Self {
            id,
            name,
            disk: RwLock::new(disk),
            surroundings,
            status: Mutex::new(Status::OPENED),
            myself: Weak::clone(myself),
            state: PartitionLock::new(state),
            acknowledged: Notify::new(),
            traffic: Traffic::default(),
        });
        if is_unflushed {
            // Recovery had no room for that, and nobody else may ever ask for it.
            partition.mark_dirty();
        }
        partition
    }

    #[must_use]
    pub const fn id(&self) -> TopicPartition {
        self.id
    }

    /// Topic name and index.
    #[must_use]
    pub const fn name(&self) -> &PartitionName {
        &self.name
    }

    #[must_use]
    pub const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// The disk that holds the log.
    #[must_use]
    pub fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.disk.read())
    }

    #[must_use]
    pub fn leadership(&self) -> Leadership {
        match &self.state.lock().role {
            Role::Leader(state) => Leadership {
                leader: Some(self.surroundings.node_id),
                leader_epoch: state.leader_epoch(),
                is_local: true,
            },
            Role::Follower(state) => {
                Leadership { leader: state.leader(), leader_epoch: state.leader_epoch(), is_local: false }
            }
        }
    }

    /// The epoch under which this replica leads, if it does.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let leadership = self.leadership();
        leadership.is_local.then_some(leadership.leader_epoch)
    }

    /// How well the partition is replicated, if this broker leads it.
    #[must_use]
    pub fn replication(&self) -> Option<Replication> {
        match &self.state.lock().role {
            Role::Leader(leader) => Some(Replication {
                spare_in_sync_replicas: leader.spare_in_sync_replicas(),
                follower_lags: leader.follower_lags().collect(),
            }),
            Role::Follower(_) => None,
        }
    }

    /// Whether the replica works: its disk and log are sound, and everybody knows what is in it. Heartbeats ask this of every
    /// partition, and the session must not end because one of them waits for its disk: the lock is not taken.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.status().is_online() && !self.has_disk_failed()
    }

    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.state.lock().role.offsets().log_start_offset
    }

    /// As this replica knows it; a new leader's may lie behind (see [`Partition::latest_offset`]).
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.state.lock().role.offsets().high_watermark
    }

    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.state.lock().role.offsets().log_end_offset
    }

    /// How far the log reaches, if it works, and nobody is busy with it: heartbeats tell of it, which cannot wait.
    pub(crate) fn log_end(&self, leader_epoch: LeaderEpoch) -> Option<LogEnd> {
        if !self.is_online() {
            return None;
        }
        let state = self.state.try_lock()?;
        let log = state.log.as_ref()?;
        // Under the lock, as whoever is about to empty the log notes it first.
        let is_whole = !self.disk.read().log_dir.is_doubtful(&self.name);
        // Not the latest epoch: its leader may have written nothing.
        let last_epoch = log.epochs().epoch_of(log.log_end_offset().plus(-1)).unwrap_or(LeaderEpoch::NONE);
        Some(LogEnd { partition: self.id, leader_epoch, last_epoch, log_end_offset: log.log_end_offset(), is_whole })
    }

    /// In the mode that is about to be in force, what is acknowledged may be in the page cache only.
    pub(super) fn withdraw_voucher_if_cached(config: &PartitionConfig, disk: &Disk) {
        if config.replication.durability == Durability::PageCache
            && let Err(error) = disk.log_dir.withdraw_voucher()
        {
            disk.on_error(&error);
        }
    }

    /// Everything below is on disk.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.state.lock().role.offsets().durable_offset
    }

    /// Bytes of all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.state.lock().log.as_ref().map_or(0, Log::size_bytes)
    }

    /// Has `waiter` woken (`notify_one`) whenever high watermark, last stable offset, log start, low watermark or
    /// leadership change, until the subscription is dropped. Subscribe first and check then, and no change is missed.
    #[must_use]
    pub fn subscribe(self: &Arc<Self>, waiter: &Arc<Notify>) -> Subscription {
        let mut state = self.state.lock();
        let id = state.next_waiter;
        state.next_waiter += 1;
        state.waiters.insert(id, Arc::clone(waiter));
        Subscription { partition: Arc::clone(self), id }
    }

    /// Has the log flushed soon.
    fn mark_dirty(&self) {
        if let Some(partition) = self.myself.upgrade() {
            self.disk.read().flusher.mark_dirty(partition);
        }
    }

    /// To be called after every change that may make time matter: a follower may become late or join, or a flush become
    /// due.
    fn stir_unless_at_rest(&self, state: &State) {
        let is_role_at_rest = match &state.role {
            Role::Leader(leader) => leader.is_at_rest(),
            Role::Follower(_) => true,
        };
        let awaits_flush = state.unflushed_since_ms.is_some() && state.config.topic.flush_ms < i64::MAX;
        if !is_role_at_rest || awaits_flush || self.is_damaged() {
            self.stir();
        }
    }

    fn stir(&self) {
        if self.transition(Event::TickScheduled) {
            self.surroundings.restless.lock().push(Weak::clone(&self.myself));
        }
    }

    fn on_log_start_moved(&self, state: &mut MutexGuard<'_, State>, log_start_offset: Offset) {
        if log_start_offset <= state.role.offsets().log_start_offset {
            return;
        }
        match &mut state.role {
            Role::Leader(leader) => leader.on_log_start_advanced(log_start_offset),
            Role::Follower(follower) => follower.on_log_start_advanced(log_start_offset),
        }
        self.wake_all(state);
    }

    /// Has a log start that others wait for checkpointed at once.
    fn checkpoint_log_start_if_moved(&self, state: &State) {
        if state.checkpointed_log_start != state.role.offsets().log_start_offset {
            self.surroundings.log_starts_moved.notify_one();
        }
    }

    /// No leader has what the log may be [missing](Log::missing_from): it begins where it does.
    fn accept_log_start(&self, state: &mut State) {
        if state.log.as_mut().is_some_and(Log::accept_start) {
            self.checkpoint_log_start_if_moved(state);
        }
    }

    /// Wakes everybody who may want to look again.
    fn wake_all(&self, state: &State) {
        self.wake_waiters(state);
        for stream in state.streams.values() {
            stream.mark();
        }
        if let Some(upstream) = &state.upstream {
            upstream.mark();
        }
        self.acknowledged.notify_waiters();
    }

    fn wake_waiters(&self, state: &State) {
        for waiter in state.waiters.values() {
            waiter.notify_one();
        }
    }

    /// Looks at the log and the high watermark, if the replica works.
    pub(crate) fn with_log<T>(&self, look: impl FnOnce(&Log, Offset) -> T) -> Option<T> {
        let state = self.state.lock();
        let high_watermark = state.role.offsets().high_watermark;
        state.log.as_ref().filter(|_| !self.is_unusable()).map(|log| look(log, high_watermark))
    }

    /// Whether clients may be answered, also from what is remembered of the log.
    pub fn is_serving(&self) -> bool {
        self.surroundings.is_serving() && self.status().is_serving() && !self.has_disk_failed()
    }

    fn status(&self) -> Status {
        *self.status.lock()
    }

    /// Applies `event` to the replica's status. Returns whether the status changed.
    fn transition(&self, event: Event) -> bool {
        let mut status = self.status.lock();
        let before = *status;
        *status = before.after(event);
        *status != before
    }
}

/// A waiter's registration with a partition; ends when dropped.
pub struct Subscription {
    partition: Arc<Partition>,
    id: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.partition.state.lock().waiters.remove(&self.id);
    }
}

/// Wall-clock time, for timestamps in records.
fn wall_clock() -> TimestampMs {
    clock::now()
}
