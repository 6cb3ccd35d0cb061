//! Joins a replica's log to its partition's remote log (ADR 18).
//!
//! Storage and replication know only the local log, and their log start offset is the local one. Clients see the remote
//! log's. Nothing here waits for the object store.
//!
//! Invariant: an election never shortens a remote log. A new leader that lacks its records continues after them.

use std::borrow::Cow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::MutexGuard;
use vltava_host::task::block_in_place;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::TopicConfig;
use vltava_metadata::controller::remote::RemoteLeader;
use vltava_metadata::remote::{Generation, RemoteLog};
use vltava_peer::replica::UpdateKind;
use vltava_replication::integrity::Loss;
use vltava_replication::{EpochCache, EpochEntry, FollowerAction, FollowerState, FollowerSubscription, ProducerStates};
use vltava_storage::{
    AbortedTransaction, Log, LogReader, ReadLimits, SegmentInfo, StorageError, decode_producers, encode_producers,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs, TopicPartition, mutation};

use super::follower::following;
use super::read::last_stable_offset;
use super::role::current_epoch;
use super::{
    FetchResult, Isolation, LeaderUpdateError, Partition, ReadRequest, ReadResult, ReplicaOffline, Role, State,
};

/// What an image says about a tiered partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tier {
    pub generation: Generation,
    /// `None` before the first upload or deletion.
    pub log: Option<Arc<RemoteLog>>,
    /// The partition's leader epoch in that image.
    leader_epoch: LeaderEpoch,
}

/// A tiered partition on its leader, at one instant.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TierPosition {
    pub leader: RemoteLeader,
    pub tier: Tier,
    pub config: TopicConfig,
    pub reader: LogReader,
    /// The local segments, oldest first.
    pub segments: Vec<SegmentInfo>,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
}

/// The cache of downloaded records.
pub trait RemoteReader: Send + Sync {
    /// Reads from an offset within the remote log, without waiting. `None` if the records are not downloaded yet. The
    /// reader then calls [`Partition::wake_readers`] later.
    fn read(
        &self,
        partition: &Arc<Partition>,
        tier: &Tier,
        offset: Offset,
        limits: ReadLimits,
    ) -> Result<Option<RemoteRead>, ErrorCode>;
}

/// Whole batches of one remote segment, and the aborted transactions that overlap them.
#[derive(Clone, Debug, Default)]
pub struct RemoteRead {
    pub records: Bytes,
    pub aborted: Vec<AbortedTransaction>,
}

impl Tier {
    /// `None` unless the topic is tiered.
    #[must_use]
    pub fn of(image: &ClusterImage, id: TopicPartition) -> Option<Self> {
        Some(Self {
            leader_epoch: image.partition(id.topic_id, id.partition).map_or(LeaderEpoch::NONE, |it| it.leader_epoch),
            generation: *image.remote.topics.get(&id.topic_id)?,
            log: image.remote.logs.get(&id).cloned(),
        })
    }

    /// Every record below this offset is uploaded or deleted.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.log.as_ref().map_or(Offset(0), |log| log.end_offset())
    }
}

impl TierPosition {
    /// The first offset in either tier.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.tier.log.as_ref().map_or(self.reader.log_start_offset(), |log| log.start_offset())
    }

    /// The first offset that is waiting for its upload.
    #[must_use]
    pub fn pending_offset(&self) -> Offset {
        self.tier.end_offset().max(self.reader.log_start_offset())
    }
}

impl State {
    /// The first offset in either tier.
    pub(super) fn log_start_offset(&self) -> Offset {
        self.remote_log().map_or_else(|| self.role.offsets().log_start_offset, RemoteLog::start_offset)
    }

    /// Local retention may delete the records below this offset. See [`Partition::confirmed_end`].
    pub(super) fn deletable_end(&self, confirmed_end: Offset) -> Offset {
        let offsets = self.role.offsets();
        // The log gets new configs after the partition does, and the tier changes in a step of its own.
        let has_other_config = self.log.as_ref().is_some_and(|log| *log.config() != self.config.log);
        let is_tiered = self.tier.is_some() || self.config.topic.tiering.is_some();
        if !(is_tiered || has_other_config) || mutation::is_off("remote-upload-before-deletion") {
            return offsets.high_watermark;
        }
        let end = self.remote_log().map_or(Offset(0), |log| {
            // Another cluster may have deleted the objects of unmoved segments.
            let is_stored = log.last_unmoved().is_none_or(|last| last.id.end_offset <= offsets.log_start_offset);
            if is_stored { confirmed_end.clamp(log.start_offset(), log.end_offset()) } else { log.start_offset() }
        });
        // Other records may have been uploaded at the offsets of abandoned ones.
        end.min(self.abandoned_from().unwrap_or(end)).clamp(offsets.log_start_offset, offsets.high_watermark)
    }

    fn abandoned_from(&self) -> Option<Offset> {
        let log = self.log.as_ref()?;
        self.discard_policy.abandoned_from(log.log_start_offset()..log.log_end_offset(), log.epochs())
    }

    /// The epochs of the local log, or of both tiers if `epoch` precedes the local ones.
    pub(super) fn epochs_since<'a>(&self, log: &'a Log, epoch: LeaderEpoch) -> Cow<'a, EpochCache> {
        let local = log.epochs().entries();
        let is_older = || epoch != LeaderEpoch::NONE && local.first().is_none_or(|first| epoch < first.epoch);
        let Some(remote) = self.remote_log().filter(|_| is_older()) else { return Cow::Borrowed(log.epochs()) };
        let floor = remote.epochs().partition_point(|(uploaded, _)| *uploaded <= epoch).saturating_sub(1);
        // A lookup needs only the epoch and its successor.
        let older = remote.epochs()[floor..].iter().take(2).filter(|(_, start)| *start < log.log_start_offset());
        let older = older.map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset });
        Cow::Owned(EpochCache::from_entries(older.chain(local.first().copied())))
    }

    /// The offset with the epoch of its record, as ListOffsets returns it.
    pub(super) fn with_epoch(&self, log: &Log, offset: Offset) -> (Offset, LeaderEpoch) {
        let epoch = log.epochs().epoch_of(offset).or_else(|| self.remote_log()?.epoch_of(offset));
        (offset, epoch.unwrap_or(LeaderEpoch::NONE))
    }

    pub(super) fn remote_log(&self) -> Option<&RemoteLog> {
        self.tier.as_ref()?.log.as_deref()
    }
}

impl Partition {
    /// `None` unless the topic is tiered. Fails unless this replica serves as the leader.
    pub fn tier_position(&self, current_leader_epoch: Option<LeaderEpoch>) -> Result<Option<TierPosition>, ErrorCode> {
        let state = self.state.lock();
        let log = self.readable(&state, current_leader_epoch, false)?;
        let high_watermark = state.role.offsets().high_watermark;
        Ok(state.tier.clone().map(|tier| TierPosition {
            leader: RemoteLeader {
                partition: self.id,
                generation: tier.generation,
                leader_epoch: current_epoch(&state),
            },
            tier,
            config: state.config.topic.clone(),
            reader: log.reader(),
            segments: log.segments(),
            high_watermark,
            last_stable_offset: last_stable_offset(log, high_watermark),
        }))
    }

    /// Whether the object store may lack records that the image lists as uploaded.
    #[must_use]
    pub fn has_unconfirmed_uploads(&self) -> bool {
        self.context.unconfirmed_uploads.lock().as_ref().is_none_or(|all| all.contains_key(&self.id))
    }

    /// The object store has this replica's uploaded records below this offset. A missing segment that is no longer on
    /// this disk does not lower it.
    pub(super) fn confirmed_end(&self, state: &State) -> Offset {
        let is_claimed = self.context.is_store_claimed.load(Ordering::Acquire);
        let unconfirmed = self.context.unconfirmed_uploads.lock();
        let Some(unconfirmed) = unconfirmed.as_ref().filter(|_| is_claimed) else { return Offset(0) };
        let start = state.role.offsets().log_start_offset.max(state.log_start_offset());
        let first = unconfirmed.get(&self.id).into_iter().flatten().find(|offsets| start < offsets.end);
        first.map_or(Offset(i64::MAX), |offsets| offsets.start)
    }

    /// ListOffsets with timestamp -4.
    pub fn earliest_local_offset(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        let state = self.state.lock();
        let log = self.readable(&state, current_leader_epoch, false)?;
        Ok(state.with_epoch(log, log.log_start_offset().max(state.log_start_offset())))
    }

    /// Tells the subscribers that a download has ended.
    pub fn wake_readers(&self) {
        self.wake_waiters(&self.state.lock());
    }

    /// [`Partition::wake_readers`], unless that would wait for the partition's lock.
    #[must_use]
    pub fn try_wake_readers(&self) -> bool {
        self.state.try_lock().inspect(|state| self.wake_waiters(state)).is_some()
    }

    /// Call this before the same image's role is set.
    pub(crate) fn set_tier(&self, tier: Option<Tier>) {
        let mut state = self.state.lock();
        let log_start_offset = state.log_start_offset();
        state.tier = tier;
        if state.log_start_offset() != log_start_offset {
            self.follow_remote_start(&mut state);
            self.wake_waiters(&state);
        }
    }

    /// Lets a leader's log start no earlier than the remote log. Followers learn the offset from their leader.
    pub(super) fn follow_remote_start(&self, state: &mut MutexGuard<'_, State>) {
        // A successor may have deleted other records at the offsets of this log.
        if state.tier.as_ref().is_some_and(|tier| current_epoch(state) < tier.leader_epoch) {
            return;
        }
        let offset = state.log_start_offset().min(state.role.offsets().high_watermark);
        if let State { role: Role::Leader(_), log: Some(log), .. } = &mut **state
            && let Ok(true) = log.advance_log_start_offset(offset)
        {
            self.on_log_start_moved(state, offset);
            self.checkpoint_log_start_if_moved(state);
        }
    }

    /// Prepares a new leader. If an unclean election or a lost disk has left it without the uploaded records, its log
    /// starts again after them. An uploaded record therefore never changes. After an error the disk is offline.
    pub(super) fn continue_remote_log(
        &self,
        state: &mut MutexGuard<'_, State>,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ReplicaOffline> {
        let (Some(log), Some(remote)) = (&state.log, state.remote_log()) else { return Ok(()) };
        let offset = remote.end_offset();
        let log_end_offset = log.log_end_offset();
        let last_epoch = remote.epoch_of(offset.plus(-1));
        let diverges = last_epoch.is_some_and(|epoch| log.epochs().contradicts(offset.plus(-1), epoch));
        let go_offline = |error: StorageError| {
            self.on_write_failed(&error.into_disk_failure());
            ReplicaOffline
        };
        // Below the start of the remote log, epochs cannot show a divergence.
        let tail = Some(state.role.offsets().high_watermark)
            .filter(|from| state.integrity.may_have_acknowledged_alone(*from, &state.view(log)));
        let abandoned_from = state.abandoned_from().into_iter().chain(tail).min();
        let abandoned_from = abandoned_from.filter(|from| *from < remote.start_offset());
        if (offset <= log_end_offset && !diverges) || mutation::is_off("remote-continue") {
            let uncompared = abandoned_from.filter(|_| last_epoch.is_none());
            return uncompared.map_or(Ok(()), |from| {
                self.set_aside_diverged(log, from..offset, Loss::RemoteLog).map_err(go_offline)
            });
        }
        if state.restored_in.is_none_or(|epoch| epoch < leader_epoch) {
            tracing::warn!(partition = %self.name, %log_end_offset, %offset, "the new leader lacks uploaded records, and continues after them");
        }
        let uploaded = remote.epochs().iter().map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset });
        let shared = remote.start_offset()..offset.min(log_end_offset);
        let diverges_at = log.epochs().first_difference(&EpochCache::from_entries(uploaded), shared);
        let kept = abandoned_from
            .or(diverges_at)
            .map_or(Ok(()), |from| self.set_aside_diverged(log, from..log_end_offset, Loss::RemoteLog));
        let follower = FollowerState::new(self.context.node_id, None, leader_epoch, state.role.offsets());
        self.change_role(state, Role::Follower(follower));
        state.leader_since_epoch = leader_epoch;
        kept.and_then(|()| self.restart_log(state, offset, ProducerStates::default())).map_err(go_offline)
    }

    /// The leader's response to a follower that must or may skip uploaded records.
    pub(crate) fn moved_to_remote(&self, subscription: &FollowerSubscription) -> Option<UpdateKind> {
        let state = self.state.lock();
        let (remote, log, Role::Leader(leader)) = (state.remote_log()?, state.log.as_ref()?, &state.role) else {
            return None;
        };
        if leader.leader_epoch() != subscription.leader_epoch || self.is_unusable() {
            return None;
        }
        let FollowerSubscription { fetch_offset, last_fetched_epoch, .. } = *subscription;
        let local_start = log.log_start_offset();
        let may_skip = state.config.followers_skip_uploaded
            && fetch_offset == Offset(0)
            // If the follower becomes the leader, all replicas delete what it has skipped.
            && remote.end_offset() <= state.deletable_end(self.confirmed_end(&state));
        let offset = if may_skip { remote.end_offset().max(local_start) } else { local_start };
        // A follower that was truncated to this offset may keep producer state from a divergent history, or an open
        // transaction whose marker an unclean election lost. It has no record that it must keep.
        let may_differ = fetch_offset == local_start
            && local_start <= remote.end_offset()
            && last_fetched_epoch != LeaderEpoch::NONE
            && !leader.is_in_sync(subscription.follower, subscription.broker_epoch);
        (fetch_offset < offset || may_differ).then(|| {
            let below = if mutation::is_off("remote-producers") { Offset(0) } else { offset };
            UpdateKind::MovedToRemote { offset, producers: encode_producers(&log.producers().below(below)).into() }
        })
    }

    /// Starts an empty log at `offset`. The caller must then subscribe again.
    pub(crate) fn on_moved_to_remote(
        &self,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        producers: &[u8],
    ) -> Result<(), LeaderUpdateError> {
        let producers = decode_producers(producers).ok_or(LeaderUpdateError::CorruptProducers)?;
        let mut state = self.state.lock();
        if following(&mut state)?.leader_epoch() != leader_epoch {
            return Err(LeaderUpdateError::NotFollowing);
        }
        if state.log.is_none() {
            return Err(ReplicaOffline.into());
        }
        self.protect_records(&mut state, FollowerAction::RestartAt(offset), offset)?;
        tracing::info!(partition = %self.name, %offset, "skipping the records that are in the object store");
        Ok(self.restart_log(&mut state, offset, producers).inspect_err(|error| self.on_write_failed(error))?)
    }

    fn restart_log(&self, state: &mut State, offset: Offset, producers: ProducerStates) -> Result<(), StorageError> {
        let (Some(log), Role::Follower(follower)) = (&mut state.log, &mut state.role) else {
            unreachable!("the callers check the log and the role");
        };
        self.mark_possibly_incomplete()?;
        block_in_place(|| log.start_with_producers(offset, producers))?;
        follower.on_reset(offset);
        state.checkpointed_log_start = state.checkpointed_log_start.min(offset);
        self.checkpoint_log_start_if_moved(state);
        Ok(())
    }

    pub(super) fn fetch_remote(
        &self,
        tier: &Tier,
        request: &ReadRequest,
        read: ReadResult,
    ) -> Result<FetchResult, ErrorCode> {
        let reader = self.context.remote_reader.get().and_then(Weak::upgrade);
        let (reader, partition) = reader.zip(self.weak_self.upgrade()).ok_or(ErrorCode::KafkaStorageError)?;
        let is_filtered = request.isolation == Isolation::ReadCommitted;
        let limits = ReadLimits {
            max_bytes: request.max_bytes.min(request.max_copied_bytes),
            // Uploaded records are stable, but a new leader's offsets may not show that yet.
            end_offset: if is_filtered { read.last_stable_offset } else { read.high_watermark },
            at_least_one_batch: request.at_least_one_batch,
        };
        let found = reader.read(&partition, tier, request.offset, limits)?;
        let is_pending = found.is_none();
        let RemoteRead { records, aborted } = found.unwrap_or_default();
        let aborted = if is_filtered { aborted } else { vec![] };
        Ok(FetchResult { read: ReadResult { records, ..read }, aborted, is_pending, is_cold: false })
    }

    /// An estimate of an uploaded record's timestamp that needs no download: the largest of its segment.
    pub(super) fn remote_timestamp(&self, offset: Offset) -> Option<TimestampMs> {
        let timestamp = self.state.lock().remote_log()?.segment_from(offset)?.max_timestamp;
        (timestamp >= TimestampMs(0)).then_some(timestamp)
    }
}
