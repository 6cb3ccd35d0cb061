//! The leader's write path: appends client batches, waits for acknowledgements, and serves followers' subscriptions.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use vltava_host::task::block_in_place;
use vltava_peer::replica::Acknowledge;
use vltava_protocol::batch::{
    BatchHeader, IdCollector, Origin, TimestampType, ValidatedBatch, ValidationRules, batches, validate,
};
use vltava_replication::{
    AckState, Durability, FetchPosition, FollowerError, FollowerSubscription, IsrRejection, LeaderState,
    NotEnoughReplicas, ProducerBatch, SequenceCheck, TransactionError,
};
use vltava_storage::{ReadLimits, StorageError, WarmRead};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch, TimestampMs, mutation};

use super::status::Event;
use super::{
    Acks, AppendError, AppendOptions, Appended, FlushGroup, Partition, ProduceError, Role, State, StreamWaker,
};
use crate::dirty_set::DirtySet;
use crate::partition_config::PartitionConfig;

/// This replica is not the leader in the requested epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this replica is not the leader in the requested epoch")]
pub struct NotLeading;

/// The next update for a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerRead {
    /// Whole batches. Empty if the follower is at the log end.
    pub records: Bytes,
    /// Where the next read begins.
    pub next_offset: Offset,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    /// Every replica has flushed the records below this offset.
    pub replicated_offset: Offset,
    /// Whether the leader counts only the records that the follower has flushed.
    pub awaits_flush: bool,
    /// Whether more records are ready to send.
    pub has_more: bool,
}

/// Whether a read for a follower may block on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadSource {
    /// Read only from memory or the page cache.
    PageCache,
    /// Read from the disk if necessary.
    Disk,
}

/// Which replication throttles apply to a follower (KIP-73).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThrottledSides {
    pub leader: bool,
    pub follower: bool,
    /// The balancer's own, on the leader. The stream sets this.
    pub balancer: bool,
}

impl Partition {
    /// Validates and appends one batch from a client or a coordinator. Blocks for a write to the page cache. `records`
    /// holds exactly one batch (see `validate_produce_format`). Does not check transactions.
    pub fn append_as_leader(
        self: &Arc<Self>,
        records: &Bytes,
        options: &AppendOptions,
    ) -> Result<Appended, AppendError> {
        let appended = self
            .validate_inline(records, options)
            .and_then(|batch| self.append_validated(batch, options, &mut FlushGroup::default(), |_, _, _| Ok(())));
        appended.inspect_err(|error| self.on_append_rejected(error))
    }

    /// As [`Partition::append_as_leader`], but a transactional batch must be [verified](Partition::begin_verification).
    pub(crate) fn append_from_coordinator(
        self: &Arc<Self>,
        records: &Bytes,
        options: &AppendOptions,
    ) -> Result<Appended, ProduceError> {
        let batch = self.validate_inline(records, options)?;
        self.append_validated(batch, options, &mut FlushGroup::default(), |state, header, epoch| {
            self.check_transaction(state, header, epoch)
        })
    }

    /// As [`Partition::append_as_leader`], but a transactional batch must be [verified](Partition::begin_verification),
    /// and a batch that takes long to decompress does not block the calling thread.
    /// Nothing is appended if the future is dropped before it completes.
    pub async fn append_from_client(
        self: &Arc<Self>,
        records: &Bytes,
        options: &AppendOptions,
    ) -> Result<Appended, ProduceError> {
        let batch = self.validate_from_client(records, options, None).await?;
        self.append_checked(batch, options, None)
    }

    /// As [`Partition::append_from_client`], for records that another topic has accepted and this broker has compressed.
    /// `max.decompressed.message.bytes` does not apply.
    pub async fn append_copies(
        self: &Arc<Self>,
        records: &Bytes,
        options: &AppendOptions,
    ) -> Result<Appended, ProduceError> {
        self.wait_for_short_queue().await;
        let mut rules =
            self.validation_rules(options, records.len()).inspect_err(|error| self.on_append_rejected(error))?;
        rules.max_decompressed_record_bytes = usize::MAX;
        let batch = self.context.validator.validate(records, rules, None).await.map_err(AppendError::from)?;
        self.append_checked(batch, options, None)
    }

    /// The first step of [`Partition::append_from_client`], for a caller with further checks of the records.
    pub async fn validate_from_client(
        &self,
        records: &Bytes,
        options: &AppendOptions,
        ids: Option<&mut IdCollector>,
    ) -> Result<ValidatedBatch, AppendError> {
        self.wait_for_short_queue().await;
        let rules =
            self.validation_rules(options, records.len()).inspect_err(|error| self.on_append_rejected(error))?;
        Ok(self.context.validator.validate(records, rules, ids).await?)
    }

    /// The second step of [`Partition::append_from_client`]. With `expected_end`, appends only if the log ends there.
    pub fn append_checked(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        options: &AppendOptions,
        expected_end: Option<Offset>,
    ) -> Result<Appended, ProduceError> {
        self.append_in_group(batch, options, expected_end, &mut FlushGroup::default())
    }

    /// As [`Partition::append_checked`], but leaves it to `group` to request the flush.
    pub fn append_in_group(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        options: &AppendOptions,
        expected_end: Option<Offset>,
        group: &mut FlushGroup,
    ) -> Result<Appended, ProduceError> {
        let appended = self.append_validated(batch, options, group, |state, header, epoch| {
            if expected_end.is_some_and(|end| end != state.role.offsets().log_end_offset) {
                return Err(ProduceError::Conflict);
            }
            self.check_transaction(state, header, epoch)
        });
        appended.inspect_err(|error| match error {
            ProduceError::Append(error) => self.on_append_rejected(error),
            ProduceError::Transaction(TransactionError::Unverified) => self.on_interrupted(),
            ProduceError::Transaction(_) | ProduceError::Conflict => {}
        })
    }

    fn validate_inline(&self, records: &Bytes, options: &AppendOptions) -> Result<ValidatedBatch, AppendError> {
        Ok(validate(records, &self.validation_rules(options, records.len())?)?)
    }

    fn on_append_rejected(&self, error: &AppendError) {
        if let AppendError::NotLeader | AppendError::NotEnoughReplicas(_) | AppendError::DiskFull = error {
            self.on_interrupted();
        }
    }

    /// Records the rejection of a batch that its producer will retry.
    pub fn on_interrupted(&self) {
        let state = &mut *self.state.lock();
        state.sequence_gaps.on_interrupted(state.role.offsets().log_end_offset);
    }

    /// Fails early if the append would be rejected anyway, which saves the cost of validation.
    fn validation_rules(&self, options: &AppendOptions, size: usize) -> Result<ValidationRules, AppendError> {
        let state = self.state.lock();
        self.admit(&state, options, size)?;
        let time = self.context.clock.read();
        let mut rules = state.config.validation_rules(options.origin, time.latest);
        if time.awaits_reading && rules.timestamp_type == TimestampType::LogAppendTime {
            return Err(AppendError::NotLeader);
        }
        // A producer may agree with either of two disputed clocks.
        let disputed_ms = time.latest.value().saturating_sub(time.now.value());
        rules.timestamp_before_max_ms = rules.timestamp_before_max_ms.saturating_add(disputed_ms);
        Ok(rules)
    }

    fn append_validated<E: From<AppendError>>(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        options: &AppendOptions,
        group: &mut FlushGroup,
        check: impl FnOnce(&mut State, &BatchHeader, LeaderEpoch) -> Result<(), E>,
    ) -> Result<Appended, E> {
        let size = batch.header.size();
        let (appended, must_flush) = {
            let mut state = self.state.lock();
            let leader_epoch = self.admit(&state, options, size)?.leader_epoch();
            check(&mut state, &batch.header, leader_epoch)?;
            // The group coordinator writes a producer's offsets without sequence numbers.
            let has_sequence = options.origin == Origin::Client || !batch.header.is_transactional();
            if has_sequence && let Some(first) = check_sequence(&mut state, &batch.header, leader_epoch)? {
                return Ok(first);
            }
            self.append(&mut state, batch, leader_epoch)?
        };
        if must_flush {
            group.add(self, size);
        }
        Ok(appended)
    }

    /// Waits until `appended` satisfies `acks`. [`Acks::Leader`] waits for the leader's own log, as its durability mode
    /// requires, and [`Acks::All`] for the high watermark. During and after a handover, both do.
    /// The caller sets the timeout.
    ///
    /// Fails with NOT_LEADER_OR_FOLLOWER if this replica has lost the leadership, or may have lost it without knowing.
    /// Fails with NOT_ENOUGH_REPLICAS_AFTER_APPEND if the ISR is below `min.insync.replicas`, or too many of its
    /// members are dead.
    pub async fn wait_for_acks(&self, acks: Acks, appended: &Appended) -> Result<(), ErrorCode> {
        self.wait_until_acknowledged(acks, appended, true).await
    }

    /// Like [`Partition::wait_for_acks`] with [`Acks::Leader`], but a planned election does not make it wait for the followers. Its
    /// success alone therefore acknowledges nothing.
    pub async fn wait_for_own_log(&self, appended: &Appended) -> Result<(), ErrorCode> {
        self.wait_until_acknowledged(Acks::Leader, appended, false).await
    }

    async fn wait_until_acknowledged(
        &self,
        acks: Acks,
        appended: &Appended,
        heeds_plans: bool,
    ) -> Result<(), ErrorCode> {
        loop {
            // It sees every `notify_waiters` from here on, so no change is missed.
            let changed = self.acknowledged.notified();
            if let ControlFlow::Break(outcome) = self.check_acks(acks, appended, heeds_plans) {
                return outcome;
            }
            changed.await;
            self.wait_for_short_queue().await;
        }
    }

    /// Handles a follower's subscription. If the logs match, `id` is marked in `dirty` whenever there is something to
    /// send.
    pub(crate) fn on_follower_subscribed(
        &self,
        subscription: &FollowerSubscription,
        dirty: &Arc<DirtySet>,
        id: u32,
    ) -> Result<FetchPosition, ErrorCode> {
        let has_other_batch = self.has_other_batch(subscription)?;
        let now_ms = self.context.now_ms();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if self.is_unusable() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let Some(log) = &state.log else { return Err(ErrorCode::KafkaStorageError) };
        let leader = match &mut state.role {
            Role::Leader(leader) => leader,
            // This broker may not have learned of its own election yet.
            Role::Follower(follower) if follower.leader_epoch() < subscription.leader_epoch => {
                return Err(ErrorCode::UnknownLeaderEpoch);
            }
            Role::Follower(_) => return Err(ErrorCode::NotLeaderOrFollower),
        };
        let follower = subscription.follower;
        if subscription.leader_epoch == leader.leader_epoch()
            && !leader.is_in_sync(follower, subscription.broker_epoch)
            && !mutation::is_off("completeness")
            && let Err(reason) = state.completeness.on_subscribe(subscription, log.log_start_offset())
        {
            tracing::warn!(
                partition = %self.name, %follower, %reason, "a follower's log is incomplete and must be reset"
            );
            return Err(ErrorCode::PositionOutOfRange);
        }
        let epochs = log.epochs().with_start_epoch(log.start_epoch(), subscription.last_fetched_epoch);
        let (position, actions) =
            leader.on_subscribe(subscription, &epochs, has_other_batch, now_ms).map_err(FollowerError::code)?;
        if matches!(position, FetchPosition::OutOfRange { .. }) && subscription.fetch_offset < log.log_start_offset() {
            if !leader.on_follower_below_start(follower, now_ms) {
                return Err(ErrorCode::OffsetNotAvailable);
            }
            self.accept_log_start(state);
        }
        if position == FetchPosition::Matches {
            state.streams.insert(follower, StreamWaker { dirty: Arc::clone(dirty), subscription: id });
        }
        self.execute_leader_actions(&mut guard, actions);
        // The follower has reported its log start offset, which may move the low watermark.
        self.wake_waiters(&guard);
        Ok(position)
    }

    /// Whether a follower from outside the ISR ends with a batch that differs from this log's at the same offset.
    fn has_other_batch(&self, subscription: &FollowerSubscription) -> Result<bool, ErrorCode> {
        let FollowerSubscription { follower, broker_epoch, fetch_offset, last_checksum, .. } = *subscription;
        let state = self.state.lock();
        let (Role::Leader(leader), Some(log), Some(checksum)) = (&state.role, &state.log, last_checksum) else {
            return Ok(false);
        };
        let is_last_batch = fetch_offset == log.log_end_offset() && log.last_checksum() == last_checksum;
        if is_last_batch || leader.is_in_sync(follower, broker_epoch) {
            return Ok(false);
        }
        let reader = log.reader();
        drop(state);
        // The read would hold up the stream's partitions on other disks.
        if self.disk().hangs() {
            return Err(ErrorCode::KafkaStorageError);
        }
        // A follower must not give up its records because of an error here.
        Ok(block_in_place(|| reader.has_other_batch(fetch_offset.plus(-1), checksum)).unwrap_or(false))
    }

    /// Ends a follower's subscription.
    pub(crate) fn on_follower_unsubscribed(&self, follower: BrokerId, dirty: &Arc<DirtySet>, id: u32) {
        let mut state = self.state.lock();
        if state.streams.get(&follower).is_some_and(|stream| stream.is(dirty, id)) {
            state.streams.remove(&follower);
            if let Role::Leader(leader) = &mut state.role {
                leader.on_unsubscribed(follower);
            }
        }
    }

    /// Handles a follower's acknowledgement. `dirty` and the acknowledgement's id identify the subscription.
    ///
    /// Only the follower's latest subscription counts. A delayed message from an earlier stream may describe a log that
    /// has since been wiped or reset.
    pub(crate) fn on_follower_acknowledged(
        &self,
        follower: BrokerId,
        leader_epoch: LeaderEpoch,
        acknowledge: &Acknowledge,
        dirty: &Arc<DirtySet>,
    ) -> Result<(), ErrorCode> {
        let Acknowledge { id, log_end_offset, durable_offset, log_start_offset } = *acknowledge;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.streams.get(&follower).is_some_and(|stream| !stream.is(dirty, id)) {
            return Ok(());
        }
        let own_log_start = state.durable_log_start();
        let Role::Leader(leader) = &mut state.role else { return Err(ErrorCode::NotLeaderOrFollower) };
        leader.check_leader_epoch(Some(leader_epoch)).map_err(vltava_replication::FencingError::code)?;
        let low_watermark = leader.low_watermark(own_log_start);
        leader.on_follower_log_start(follower, log_start_offset).map_err(FollowerError::code)?;
        let has_low_watermark_moved = leader.low_watermark(own_log_start) != low_watermark;
        let actions = leader
            .on_acknowledged(follower, log_end_offset, durable_offset, self.context.now_ms())
            .map_err(FollowerError::code)?;
        self.execute_leader_actions(&mut guard, actions);
        if has_low_watermark_moved {
            self.wake_waiters(&guard);
        }
        Ok(())
    }

    /// The throttles that apply to a follower that is catching up: it is outside the ISR, and the record at
    /// `next_offset` is committed. `None` for any other follower, because writes may be waiting for it.
    pub(crate) fn catch_up_throttles(&self, follower: BrokerId, next_offset: Offset) -> Option<ThrottledSides> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else { return None };
        if leader.offsets().high_watermark <= next_offset || leader.isr().contains(&follower) {
            return None;
        }
        let topic = &state.config.topic;
        let partition = self.id.partition;
        Some(ThrottledSides {
            leader: topic.leader_throttled_replicas.contains(partition, self.context.node_id),
            follower: topic.follower_throttled_replicas.contains(partition, follower),
            balancer: false,
        })
    }

    /// Reads from `next_offset` for a follower. Returns `None` if the read would block and `source` does not allow
    /// that.
    pub(crate) fn read_for_follower(
        &self,
        leader_epoch: LeaderEpoch,
        next_offset: Offset,
        max_bytes: usize,
        source: ReadSource,
    ) -> Result<Option<FollowerRead>, ErrorCode> {
        loop {
            let (reader, offsets, deleted_below, replicated_offset, awaits_flush, recent) = {
                let state = self.state.lock();
                if self.is_unusable() {
                    return Err(ErrorCode::KafkaStorageError);
                }
                let Some(log) = &state.log else { return Err(ErrorCode::KafkaStorageError) };
                let (deleted_below, replicated_offset) = match &state.role {
                    Role::Leader(leader) if leader.leader_epoch() == leader_epoch => {
                        // A follower that copies this log lacks the same tombstones, and must know that as a leader.
                        let removed_below = state.completeness.tombstones_removed_below();
                        (leader.deleted_below(), leader.replicated_offset().max(removed_below))
                    }
                    Role::Leader(_) => return Err(ErrorCode::FencedLeaderEpoch),
                    Role::Follower(_) => return Err(ErrorCode::NotLeaderOrFollower),
                };
                let offsets = state.role.offsets();
                let is_missing = next_offset < offsets.log_end_offset;
                let recent =
                    is_missing.then(|| log.read_recent(next_offset, offsets.log_end_offset, max_bytes)).flatten();
                let reader = (is_missing && recent.is_none()).then(|| log.reader());
                let awaits_flush = state.config.replication.durability == Durability::Flush;
                (reader, offsets, deleted_below, replicated_offset, awaits_flush, recent)
            };
            if next_offset < offsets.log_start_offset {
                // Retention has passed the follower. It subscribes again and learns the log start offset.
                return Err(ErrorCode::OffsetOutOfRange);
            }
            let (end_offset, records) = match (recent, reader) {
                (Some(recent), _) => (recent.next_offset(), recent.into_bytes()),
                (None, None) => (next_offset, Bytes::new()),
                (None, Some(reader)) => {
                    let limits = ReadLimits { max_bytes, end_offset: offsets.log_end_offset, at_least_one_batch: true };
                    let read = match source {
                        ReadSource::PageCache => reader.read_warm(next_offset, limits, usize::MAX, usize::MAX),
                        ReadSource::Disk => reader.read(next_offset, limits).map(WarmRead::Bytes),
                    };
                    match read {
                        Ok(WarmRead::Bytes(records)) => {
                            let last = batches(&records).filter_map(Result::ok).last();
                            (last.map_or(next_offset, |batch| batch.header.next_offset()), records)
                        }
                        Ok(WarmRead::Cold | WarmRead::Region(_)) => return Ok(None),
                        Err(StorageError::Truncated) => continue,
                        Err(error) => return Err(self.on_read_error(&error)),
                    }
                }
            };
            return Ok(Some(FollowerRead {
                next_offset: end_offset,
                high_watermark: offsets.high_watermark,
                log_start_offset: deleted_below,
                replicated_offset,
                awaits_flush,
                has_more: end_offset < offsets.log_end_offset,
                records,
            }));
        }
    }

    /// Counts an accepted ISR change for the metrics. The change itself takes effect when its image is applied.
    pub(crate) fn on_isr_accepted(&self, leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch, isr: &[BrokerId]) {
        let state = self.state.lock();
        if let Role::Leader(leader) = &state.role
            && leader.leader_epoch() == leader_epoch
            && leader.partition_epoch() < partition_epoch
        {
            match isr.len().cmp(&leader.isr().len()) {
                std::cmp::Ordering::Less => self.context.isr_shrinks.fetch_add(1, Ordering::Relaxed),
                std::cmp::Ordering::Greater => self.context.isr_expansions.fetch_add(1, Ordering::Relaxed),
                std::cmp::Ordering::Equal => 0,
            };
        }
    }

    /// Handles an ISR change that the controller rejected or did not answer.
    pub(crate) fn on_isr_rejected(
        &self,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        code: Option<ErrorCode>,
    ) {
        let rejection = IsrRejection::from_code(code);
        let mut state = self.state.lock();
        if let Role::Leader(leader) = &mut state.role {
            // A newer leader epoch exists, so stop serving now. The image with that epoch may arrive much later, while
            // the session is still valid. Once this replica has left the ISR the new leader commits without it, and its
            // answers would be stale.
            if code == Some(ErrorCode::FencedLeaderEpoch) && leader_epoch == leader.leader_epoch() {
                self.transition(Event::Deposed);
            }
            let actions = leader.on_isr_rejected(leader_epoch, partition_epoch, rejection, self.context.now_ms());
            self.execute_leader_actions(&mut state, actions);
        }
    }

    /// Checks that an append may proceed: leadership, session, leader epoch, `min.insync.replicas` for acks=all, and
    /// free space.
    pub(super) fn admit<'a>(
        &self,
        state: &'a State,
        options: &AppendOptions,
        bytes: usize,
    ) -> Result<&'a LeaderState, AppendError> {
        if state.is_restoring() {
            return Err(AppendError::NotLeader);
        }
        self.admit_even_if_restoring(state, options, bytes)
    }

    pub(super) fn admit_even_if_restoring<'a>(
        &self,
        state: &'a State,
        options: &AppendOptions,
        bytes: usize,
    ) -> Result<&'a LeaderState, AppendError> {
        self.check_not_removed().map_err(|_| AppendError::NotLeader)?;
        if state.log.is_none() || self.is_unusable() {
            return Err(AppendError::Offline);
        }
        let Role::Leader(leader) = &state.role else { return Err(AppendError::NotLeader) };
        if !self.is_serving() {
            return Err(match self.too_few_alive(leader) {
                Some(too_few) if options.acks == Acks::All => AppendError::NotEnoughReplicas(too_few),
                _ => AppendError::NotLeader,
            });
        }
        leader.check_leader_epoch(options.leader_epoch)?;
        if options.acks == Acks::All {
            leader.check_min_in_sync_replicas()?;
        }
        if !self.disk.read().room.admits_on_leader(options.origin.into(), bytes) {
            return Err(AppendError::DiskFull);
        }
        Ok(leader)
    }

    /// For a leader whose session has expired: the error to return if no other leader can be elected and too few ISR
    /// members are alive.
    fn too_few_alive(&self, leader: &LeaderState) -> Option<NotEnoughReplicas> {
        leader.too_few_alive(&*self.context.isolated()?, self.context.now_ms())
    }

    pub(super) fn append(
        self: &Arc<Self>,
        state: &mut parking_lot::MutexGuard<'_, State>,
        mut batch: ValidatedBatch,
        leader_epoch: LeaderEpoch,
    ) -> Result<(Appended, bool), AppendError> {
        let log = state.log.as_mut().expect("an append was admitted");
        batch.stamp(log.log_end_offset(), leader_epoch);
        let bytes = batch.to_bytes().freeze();
        let appended = log.append_shared_as_leader(&bytes).map_err(|error| self.on_append_failed(error))?;
        assert_eq!(log.log_end_offset(), appended.last_offset.plus(1), "the log ends right after the appended batch");
        let must_flush = self.on_leader_appended(state, bytes.len(), appended.rolled);
        let records = appended.last_offset.value() + 1 - appended.base_offset.value();
        self.traffic.produced_records.fetch_add(records.unsigned_abs(), Ordering::Relaxed);
        let appended = Appended {
            base_offset: appended.base_offset,
            last_offset: appended.last_offset,
            log_append_time: log_append_time(&batch.header),
            log_start_offset: state.log_start_offset(),
            leader_epoch,
            duplicate: false,
        };
        Ok((appended, must_flush))
    }

    pub(super) fn on_append_failed(&self, error: StorageError) -> AppendError {
        self.disk.read().on_error(&error);
        if error.is_full() { AppendError::DiskFull } else { error.into() }
    }

    /// Starts the replication of what was appended to the log. Returns whether the log must be flushed.
    pub(super) fn on_leader_appended(
        self: &Arc<Self>,
        state: &mut parking_lot::MutexGuard<'_, State>,
        bytes: usize,
        has_rolled: bool,
    ) -> bool {
        self.disk.read().room.on_appended(bytes);
        self.traffic.produced_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let log_end_offset = state.log.as_ref().expect("an append was admitted").log_end_offset();
        let now_ms = self.context.now_ms();
        let Role::Leader(leader) = &mut state.role else { unreachable!("an append was admitted") };
        let actions = leader.on_appended(log_end_offset, now_ms);
        let durable_offset = leader.offsets().durable_offset;
        for stream in state.streams.values() {
            stream.mark();
        }
        state.unflushed_since_ms.get_or_insert(now_ms);
        self.execute_leader_actions(state, actions);
        must_flush(&state.config, log_end_offset, durable_offset, has_rolled)
    }

    fn check_acks(&self, acks: Acks, appended: &Appended, heeds_plans: bool) -> ControlFlow<Result<(), ErrorCode>> {
        if acks == Acks::None {
            return ControlFlow::Break(Ok(()));
        }
        let end_offset = appended.last_offset.plus(1);
        let mut state = self.state.lock();
        if let Err(removed) = self.check_not_removed() {
            return ControlFlow::Break(Err(removed));
        }
        if state.log.is_none() || self.is_unusable() {
            return ControlFlow::Break(Err(ErrorCode::KafkaStorageError));
        }
        let leader = match &state.role {
            // A new epoch with the same leader, as after a reassignment, truncates nothing.
            Role::Leader(leader) if state.leader_since_epoch <= appended.leader_epoch => leader,
            Role::Leader(_) | Role::Follower(_) => return ControlFlow::Break(Err(ErrorCode::NotLeaderOrFollower)),
        };
        let expects_election =
            || self.has_handed_over(leader.leader_epoch()) || (heeds_plans && leader.is_handing_over());
        if (acks == Acks::Leader && !expects_election()) || mutation::is_off("acks-all") {
            let offsets = leader.offsets();
            let durability = state.config.replication.durability;
            let acknowledged = durability.acknowledged(offsets.log_end_offset, offsets.durable_offset);
            if acknowledged < end_offset {
                return ControlFlow::Continue(());
            }
            // `wait_for_own_log` acknowledges nothing, and an acks=all request that times out uses it too.
            if heeds_plans {
                state.integrity.on_acknowledged_alone(end_offset);
            }
            return ControlFlow::Break(Ok(()));
        }
        match leader.ack_state(end_offset) {
            AckState::Pending if self.too_few_alive(leader).is_some() => {
                ControlFlow::Break(Err(ErrorCode::NotEnoughReplicasAfterAppend))
            }
            // Respond now, because clients send nothing to the next leader until they have this response.
            AckState::Pending if self.context.may_miss_elections() && !self.is_serving() => {
                ControlFlow::Break(Err(ErrorCode::NotLeaderOrFollower))
            }
            AckState::Pending => ControlFlow::Continue(()),
            AckState::Committed => ControlFlow::Break(Ok(())),
            AckState::NotEnoughReplicas => ControlFlow::Break(Err(ErrorCode::NotEnoughReplicasAfterAppend)),
        }
    }
}

/// Checks an idempotent producer's epoch and sequence. For a duplicate batch, returns the result of the original
/// append.
fn check_sequence(
    state: &mut State,
    header: &BatchHeader,
    leader_epoch: LeaderEpoch,
) -> Result<Option<Appended>, AppendError> {
    if !header.has_producer_id() || header.is_control() {
        return Ok(None);
    }
    let log = state.log.as_ref().expect("an append was admitted");
    let batch = ProducerBatch {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_sequence: header.last_sequence(),
        base_offset: Offset(0),
        last_offset: Offset(0),
        timestamp: header.max_timestamp,
        is_transactional: header.is_transactional(),
    };
    Ok(match state.sequence_gaps.check(&batch, log.producers())? {
        SequenceCheck::New => None,
        SequenceCheck::Duplicate(first) => Some(Appended {
            base_offset: first.base_offset,
            last_offset: first.last_offset,
            log_append_time: log_append_time(&BatchHeader { max_timestamp: first.timestamp, ..*header }),
            log_start_offset: state.log_start_offset(),
            leader_epoch,
            duplicate: true,
        }),
    })
}

fn log_append_time(header: &BatchHeader) -> TimestampMs {
    match header.timestamp_type() {
        TimestampType::CreateTime => TimestampMs::NONE,
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}

/// Whether an append needs a flush. In `flush` mode it always does. Otherwise `flush.messages` and a segment roll
/// trigger one. [`Partition::on_tick`] handles `flush.ms`.
pub(super) fn must_flush(
    config: &PartitionConfig,
    log_end_offset: Offset,
    durable_offset: Offset,
    rolled: bool,
) -> bool {
    let unflushed = log_end_offset.value() - durable_offset.value();
    config.replication.durability == Durability::Flush || rolled || config.topic.flush_messages <= unflushed
}
