//! One replica on this broker: its log, its role, and the lock that orders all changes to them.
//!
//! Slow work runs outside the lock: reads use a snapshot of the log, and flushes use file handles.
//! [`vltava_replication`] makes the replication decisions, and this module executes them.
//!
//! - `role` applies leader changes, and `leader` and `follower` hold the two write paths.
//! - `read` serves fetches and offset queries, and `watcher` tells fetches what has changed.
//! - `backup` takes the snapshots of backup points, and fills a log from one.
//! - `tiering` joins the local log to the records in the object store.
//! - `status` decides whether the replica is online and serves clients.
//! - `corruption` decides when a corrupt log is reset and when it is kept.
//! - `evidence` reports the log to elections, and guards its records against a leader that lacks them.
//!   `reports` queues what it tells the controller.
//! - `maintenance`, `cleaning` and `relocation` do retention, checkpoints and flushes; compaction; and moves between
//!   disks.
//!
//! An idle partition gets no timer ticks, and its files are closed while unused.

mod append;
mod authority;
mod backup;
mod cleaning;
mod context;
mod corruption;
mod debugging;
mod evidence;
mod flush_group;
mod follower;
mod former_leaders;
mod impaired;
#[cfg(vltava_sim)]
mod inspection;
mod later_epochs;
mod leader;
mod lock;
mod maintenance;
mod mirroring;
mod read;
mod relocation;
mod reports;
mod role;
mod status;
mod tiering;
mod transactions;
mod watcher;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::Notify;
use vltava_replication::integrity::ReplicaIntegrity;
use vltava_replication::{
    Completeness, DiscardPolicy, Durability, FollowerState, LogOffsets, SequenceGapTracker, TransactionGate,
};
use vltava_storage::{Log, PartitionName};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};

use crate::dirty_set::DirtySet;
use crate::disk::Disk;
use crate::partition_config::PartitionConfig;

pub use append::{Acks, AppendError, AppendOptions, Appended, ProduceError};
pub use backup::{Cut, RefillPosition};
pub(crate) use cleaning::AfterFailure;
pub use context::PartitionContext;
pub use corruption::{CorruptionResponse, corruption_response};
pub use debugging::ReplicaView;
pub(crate) use evidence::reason_to_keep;
pub use flush_group::FlushGroup;
pub use follower::LeaderUpdateError;
#[cfg(vltava_sim)]
pub use inspection::{Inspection, InspectionSummary, LeaderInspection};
pub use leader::{FollowerRead, NotLeading};
pub(crate) use leader::{ReadSource, ThrottledSides};
use lock::PartitionLock;
pub(crate) use maintenance::IdleMark;
pub use mirroring::MirrorPosition;
pub use read::{FetchResult, Isolation, ReadMode, ReadRequest, ReadResult};
pub(crate) use relocation::{COPY_BYTES, RelocationError};
use role::Role;
use status::{Event, Status};
pub use tiering::{RemoteRead, RemoteReader, Tier, TierPosition};
pub use transactions::{OpenTransactions, marker_batch};
pub use watcher::Watcher;

/// The partition's leader, as far as this replica knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    /// Whether this replica is the leader.
    pub is_local: bool,
}

/// The replication health of a partition that this broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// The ISR size minus `min.insync.replicas`. While it is negative, acks=all is rejected.
    pub spare_in_sync_replicas: isize,
    /// The lag in offsets of each follower that has subscribed in this leader epoch.
    pub follower_lags: Vec<(BrokerId, i64)>,
}

/// One hosted replica.
pub struct Partition {
    id: TopicPartition,
    name: PartitionName,
    /// Changes when the log is moved. Lock order: `state` first, then `disk`.
    disk: RwLock<Arc<Disk>>,
    context: Arc<PartitionContext>,
    /// Locked only within [`Partition::status`] and [`Partition::transition`], never over I/O.
    status: Mutex<Status>,
    /// `None` on a follower.
    successors: Mutex<Option<authority::Successors>>,
    weak_self: Weak<Partition>,
    state: PartitionLock<State>,
    /// Notifies all waiting produce requests whenever their outcome may have changed.
    acknowledged: Notify,
    watchers: watcher::Watchers,
    /// The last leader epoch that the controller has ended by a handover. A slow disk may hold the partition lock.
    handed_over_in: AtomicI32,
    /// See [`Partition::is_out_of_sync`].
    is_out_of_sync: AtomicBool,
    /// See [`Partition::check_not_removed`]. It is set before the log is taken.
    removal: OnceLock<ErrorCode>,
    traffic: Traffic,
    read_bytes: AtomicU64,
}

/// What clients wrote and read since this replica was opened.
#[derive(Debug, Default)]
pub struct Traffic {
    pub produced_records: AtomicU64,
    pub produced_bytes: AtomicU64,
    pub fetched_bytes: AtomicU64,
}

/// The mutable state, guarded by the partition lock.
struct State {
    /// `None` once the log is closed: its disk failed, or the partition was deleted. See [`Partition::take_log`].
    log: Option<Log>,
    role: Role,
    /// On a leader: the first of its consecutive leader epochs. The log has not been truncated since.
    leader_since_epoch: LeaderEpoch,
    former_leaders: former_leaders::FormerLeaders,
    config: Arc<PartitionConfig>,
    /// `None` unless the topic is tiered.
    tier: Option<Tier>,
    /// See `RemoteImage::restored_in`.
    restored_in: Option<LeaderEpoch>,
    /// The log start offset in the checkpoint file.
    checkpointed_log_start: Offset,
    /// The readers that wait for a change, by subscription id.
    waiters: BTreeMap<u64, Arc<Notify>>,
    next_waiter: u64,
    /// On a leader: the streams of the followers that subscribed in this epoch.
    streams: BTreeMap<BrokerId, StreamWaker>,
    /// The compaction history that subscriptions are checked against whenever this replica leads.
    completeness: Completeness,
    /// On a leader: the producers whose batches may overtake a retry.
    sequence_gaps: SequenceGapTracker,
    /// On a leader: which producers may append to a transaction.
    transactions: TransactionGate,
    /// On a leader: a leader epoch and high watermark, and the end of the last data batch below it. It saves lag
    /// queries a disk read.
    end_of_data: Option<((LeaderEpoch, Offset), Offset)>,
    /// On a follower: the subscription to the leader, which carries acknowledgements.
    upstream: Option<StreamWaker>,
    discard_policy: DiscardPolicy,
    integrity: ReplicaIntegrity,
    #[cfg(vltava_sim)]
    resets: u64,
    /// Whether `acks=1` requests may be waiting for a planned election. They are woken if it does not come.
    was_handing_over: bool,
    /// Since when the log has had unflushed records, for `flush.ms`.
    unflushed_since_ms: Option<i64>,
}

impl State {
    /// The log start offset that survives a crash.
    fn durable_log_start(&self) -> Offset {
        self.checkpointed_log_start.min(self.role.offsets().log_start_offset)
    }
}

/// A handle that wakes one subscription of a replica stream.
#[derive(Clone)]
struct StreamWaker {
    dirty: Arc<DirtySet>,
    subscription: u32,
}

impl StreamWaker {
    fn mark(&self) {
        self.dirty.mark(self.subscription);
    }

    fn is(&self, dirty: &Arc<DirtySet>, subscription: u32) -> bool {
        Arc::ptr_eq(&self.dirty, dirty) && self.subscription == subscription
    }
}

/// The replica is offline on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica is offline")]
pub struct ReplicaOffline;

impl Partition {
    /// Creates a replica from an open log. It is a follower without a leader until an image gives it a role.
    #[must_use]
    pub fn new(
        id: TopicPartition,
        name: PartitionName,
        mut log: Log,
        high_watermark: Offset,
        config: Arc<PartitionConfig>,
        disk: Arc<Disk>,
        context: Arc<PartitionContext>,
    ) -> Arc<Self> {
        config.configure(&mut log);
        Self::remove_flushed_marker_in_page_cache_mode(&config, &disk);
        let offsets = LogOffsets {
            log_start_offset: log.log_start_offset(),
            high_watermark: high_watermark.clamp(log.log_start_offset(), log.log_end_offset()),
            durable_offset: log.recovery_point(),
            log_end_offset: log.log_end_offset(),
        };
        log.producers_mut().on_high_watermark(offsets.high_watermark);
        let is_unflushed = log.begin_flush().is_some();
        let role = Role::Follower(FollowerState::new(context.node_id, None, LeaderEpoch::NONE, offsets));
        let checkpointed_log_start = log.missing_from().unwrap_or(offsets.log_start_offset);
        let mut completeness = Completeness::default();
        completeness.on_cleaning(disk.log_dir.tombstones_removed_below(&name));
        let integrity = ReplicaIntegrity::new(disk.log_dir.last_run(&name), offsets, log.epochs());
        let state = State {
            log: Some(log),
            role,
            leader_since_epoch: LeaderEpoch::NONE,
            former_leaders: former_leaders::FormerLeaders::new(),
            config,
            tier: None,
            restored_in: None,
            checkpointed_log_start,
            waiters: BTreeMap::new(),
            next_waiter: 0,
            streams: BTreeMap::new(),
            completeness,
            sequence_gaps: SequenceGapTracker::default(),
            transactions: TransactionGate::default(),
            end_of_data: None,
            upstream: None,
            discard_policy: DiscardPolicy::default(),
            integrity,
            #[cfg(vltava_sim)]
            resets: 0,
            was_handing_over: false,
            unflushed_since_ms: None,
        };
        let partition = Arc::new_cyclic(|weak_self| Self {
            id,
            name,
            disk: RwLock::new(disk),
            context,
            status: Mutex::new(Status::OPENED),
            successors: Mutex::default(),
            weak_self: Weak::clone(weak_self),
            state: PartitionLock::new(state),
            acknowledged: Notify::new(),
            watchers: watcher::Watchers::default(),
            handed_over_in: AtomicI32::new(LeaderEpoch::NONE.value()),
            is_out_of_sync: AtomicBool::new(false),
            removal: OnceLock::new(),
            traffic: Traffic::default(),
            read_bytes: AtomicU64::new(0),
        });
        if is_unflushed {
            // Recovery could not flush because the disk was full, and no append may follow to trigger a flush.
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
            Role::Leader(state) => {
                Leadership { leader: Some(self.context.node_id), leader_epoch: state.leader_epoch(), is_local: true }
            }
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

    /// The partition's replication health, if this broker leads it.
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

    /// Whether the controller may elect this replica or count it as in sync. Heartbeats call this for every partition.
    /// It does not take the partition lock, so that one slow disk cannot make the broker's session expire.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.status().is_online() && !self.has_disk_failed()
    }

    /// The first offset in either tier.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.state.lock().log_start_offset()
    }

    /// The first offset on this replica's disk.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        self.state.lock().role.offsets().log_start_offset
    }

    /// This replica's high watermark. A new leader's may be lower than the previous leader's; see
    /// [`Partition::latest_offset`].
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.state.lock().role.offsets().high_watermark
    }

    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.state.lock().role.offsets().log_end_offset
    }

    /// Removes the directory's flushed marker if `config` acknowledges records from the page cache. Call this before
    /// `config` takes effect.
    pub(super) fn remove_flushed_marker_in_page_cache_mode(config: &PartitionConfig, disk: &Disk) {
        if config.replication.durability == Durability::PageCache
            && let Err(error) = disk.log_dir.remove_flushed_marker()
        {
            disk.on_error(&error);
        }
    }

    /// All records below this offset are flushed.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.state.lock().role.offsets().durable_offset
    }

    /// The total size of the segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.state.lock().log.as_ref().map_or(0, Log::size_bytes)
    }

    /// Wakes `waiter` (`notify_one`) whenever the high watermark, last stable offset, log start offset, low watermark
    /// or leadership changes, until the subscription is dropped. Subscribe first and then check, so that no change is
    /// missed.
    #[must_use]
    pub fn subscribe(self: &Arc<Self>, waiter: &Arc<Notify>) -> Subscription {
        let mut state = self.state.lock();
        let id = state.next_waiter;
        state.next_waiter += 1;
        state.waiters.insert(id, Arc::clone(waiter));
        Subscription { partition: Arc::clone(self), id }
    }

    /// Asks the flusher to flush the log.
    fn mark_dirty(&self) {
        if let Some(partition) = self.weak_self.upgrade() {
            self.disk.read().flusher.mark_dirty(partition);
        }
    }

    /// Schedules a timer tick if time alone can change something: a follower may start to lag or join the ISR, a flush
    /// may become due, or a repair is pending. Call this after every change.
    fn schedule_tick_unless_idle(&self, state: &State) {
        let is_role_idle = match &state.role {
            Role::Leader(leader) => leader.is_idle(),
            Role::Follower(_) => true,
        };
        let awaits_flush = state.unflushed_since_ms.is_some() && state.config.topic.flush_ms < i64::MAX;
        if !is_role_idle || awaits_flush || self.needs_repair() {
            self.schedule_tick();
        }
    }

    fn schedule_tick(&self) {
        if self.transition(Event::TickScheduled) {
            self.context.scheduled.lock().push(Weak::clone(&self.weak_self));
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

    /// Requests an immediate checkpoint if the log start offset has changed. DeleteRecords and ISR expansion wait for
    /// it.
    fn checkpoint_log_start_if_moved(&self, state: &State) {
        if state.checkpointed_log_start != state.role.offsets().log_start_offset {
            self.context.log_starts_moved.notify_one();
        }
    }

    /// Accepts the log's actual start, although its first records may be [missing](Log::missing_from). Called when no
    /// other replica can supply them.
    fn accept_log_start(&self, state: &mut State) {
        if state.log.as_mut().is_some_and(Log::accept_start) {
            if let Role::Leader(leader) = &mut state.role {
                leader.accept_log_start();
            }
            self.wake_all(state);
            self.checkpoint_log_start_if_moved(state);
        }
        let leader_epoch = role::current_epoch(state);
        if state.log.as_mut().is_some_and(|log| log.set_start_epoch_if_unknown(leader_epoch)) {
            self.context.log_starts_moved.notify_one();
        }
    }

    /// Wakes all readers, replica streams and waiting produce requests.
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
        self.watchers.notify(self.id);
        for waiter in state.waiters.values() {
            waiter.notify_one();
        }
    }

    /// Calls `inspect` with the log and the high watermark, if the log is usable.
    pub(crate) fn with_log<T>(&self, inspect: impl FnOnce(&Log, Offset) -> T) -> Option<T> {
        let state = self.state.lock();
        let high_watermark = state.role.offsets().high_watermark;
        state.log.as_ref().filter(|_| !self.is_unusable()).map(|log| inspect(log, high_watermark))
    }

    fn status(&self) -> Status {
        *self.status.lock()
    }

    /// Applies `event` to the replica's status. Returns whether the status changed.
    fn transition(&self, event: Event) -> bool {
        let mut status = self.status.lock();
        let before = *status;
        *status = before.after(event);
        if before.is_serving() && !status.is_serving() {
            self.watchers.notify(self.id);
        }
        *status != before
    }
}

/// A waiter's registration with a partition. It ends when dropped.
pub struct Subscription {
    partition: Arc<Partition>,
    id: u64,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.partition.state.lock().waiters.remove(&self.id);
    }
}
