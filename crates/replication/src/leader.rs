//! The leader's state of one partition: the high watermark and the ISR.
//!
//! The invariant behind both is that every replica which the controller may elect without loss has every committed
//! record.
//!
//! # High watermark
//! The high watermark is the lowest acknowledged offset of the *maximal ISR*: the committed ISR plus the members of a
//! pending ISR change. A replica's acknowledged offset is its flushed offset in `flush` mode, and its log end offset in
//! `page-cache` mode.
//!
//! # ISR changes
//! The leader only proposes changes (AlterPartition), one at a time. The controller accepts one if the partition epoch
//! still matches, and the leader applies it when it arrives in a metadata image. Until then the controller may have
//! either ISR, so the leader waits for the members of both (KIP-497).
//!
//! # Eligible leader replicas (ELR, KIP-966)
//! The high watermark does not advance while the committed ISR is smaller than `min.insync.replicas`, or while the
//! controller has a candidate outside it. A replica that leaves the ISR therefore still has every committed record. The
//! controller keeps it in the ELR, and can elect it if the ISR becomes empty. DeleteRecords waits for it too.
//!
//! The leader ends that by proposing an ISR that is large enough, even an unchanged one. The controller thus learns
//! that the leader runs, and may commit without the other candidates (ADR 29).

mod impaired;
mod lost_start;
mod removals;
mod succession;

use std::collections::{BTreeMap, BTreeSet};

pub use vltava_types::Durability;
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch, mutation};

pub use self::impaired::required_without_slow_replica;
pub use self::lost_start::FirstRecords;
use self::lost_start::LostStart;
pub use self::removals::{FollowerRemoval, RemovalCause};
pub use self::succession::Succession;
use crate::epoch_cache::{EpochCache, EpochEndOffset};
use crate::fencing::{FencingError, check_leader_epoch};
use crate::isolated::IsolatedBroker;
use crate::min_isr::NotEnoughReplicas;

/// The settings that determine when a record is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationConfig {
    pub durability: Durability,
    /// `min.insync.replicas`, if it is set. The effective value is capped at [`PartitionAssignment::filled_replicas`].
    pub min_in_sync_replicas: Option<usize>,
    /// `replica.lag.time.max.ms`.
    pub lag_time_max_ms: i64,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: i64,
}

/// The offsets of the local log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOffsets {
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// All records below this offset are flushed.
    pub durable_offset: Offset,
    pub log_end_offset: Offset,
}

/// The partition's state in the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionAssignment {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    /// The replicas outside the ISR that the controller may elect even if they never follow this leader: the ELR, the
    /// last known ELR (KIP-966), and the former members whose log may return.
    pub other_candidates: Vec<BrokerId>,
    /// The replicas that a reassignment removes as soon as they have subscribed to this leader.
    pub removing_replicas: Vec<BrokerId>,
    pub departure: Departure,
    /// The number of replicas, without new ones that a reassignment is still filling. It caps `min.insync.replicas`.
    pub filled_replicas: usize,
    /// The minimum while `min.insync.replicas` is unset. It depends on the replication factor.
    pub default_min_in_sync_replicas: usize,
}

/// Whether the controller plans to replace the leader. It waits for the leader's confirmation: see
/// [`LeaderState::is_handing_over`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    None,
    /// Once more replicas are in the ISR.
    Planned,
    /// The ISR has a successor.
    Due,
    /// The controller has chosen this successor.
    To(BrokerId),
}

impl Departure {
    const fn is_due(self) -> bool {
        matches!(self, Self::Due | Self::To(_))
    }
}

/// The registration of a broker that hosts a replica, from the metadata image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerStatus {
    pub broker_epoch: BrokerEpoch,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
}

/// An action that the owner of a [`LeaderState`] must execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderAction {
    /// All records below this offset are now committed. Complete the waiting produce requests, and wake readers and
    /// followers.
    AdvanceHighWatermark(Offset),
    /// Send this AlterPartition request. An accepted change is applied by [`LeaderState::on_image`]. Report any other
    /// outcome to [`LeaderState::on_isr_rejected`].
    ProposeIsr(IsrProposal),
}

/// An AlterPartition request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: LeaderEpoch,
    /// The compare-and-set key: the epoch of the partition state that this proposal changes.
    pub partition_epoch: PartitionEpoch,
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
}

impl IsrProposal {
    fn members(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.new_isr.iter().map(|(id, _)| *id)
    }
}

/// A follower's request to receive all records from `fetch_offset` on. It corresponds to the first follower Fetch of a
/// leader epoch in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerSubscription {
    pub follower: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The number of the follower's stream, which increases while its process runs. It identifies delayed messages from
    /// an earlier stream.
    pub stream: u64,
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub fetch_offset: Offset,
    /// The epoch of the follower's last record, or [`LeaderEpoch::NONE`] if it has none.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower has flushed all records below this offset.
    pub durable_offset: Offset,
    /// The follower's checkpointed log start offset. Records below it stay deleted after a crash.
    pub log_start_offset: Offset,
    /// The follower's first offset if its log starts later than its checkpoint says, so that it may have lost the
    /// records below. Otherwise 0.
    pub missing_below: Offset,
    /// The CRC of the follower's last batch as it was produced, if that is known.
    pub last_checksum: Option<u32>,
}

/// How a follower's log relates to the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchPosition {
    /// The logs match up to the fetch offset, and the leader sends from there.
    Matches,
    /// The follower has records that the leader lacks. It truncates and subscribes again (the diverging epoch of
    /// KIP-595).
    Diverging(EpochEndOffset),
    /// The epochs match, but the follower's last batch is not the leader's. Metadata that was rolled back, or a copy of the
    /// cluster, has assigned its epoch a second time.
    OtherBatch,
    /// The fetch offset is outside the leader's log, or the leader does not know the follower's last epoch.
    OutOfRange { log_start_offset: Offset, log_end_offset: Offset },
}

/// Why the leader rejects a follower's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FollowerError {
    #[error(transparent)]
    Fenced(#[from] FencingError),
    #[error("broker {0} does not host a replica of this partition")]
    NotAReplica(BrokerId),
    #[error("broker epoch {found} is older than {current}")]
    StaleBrokerEpoch { current: BrokerEpoch, found: BrokerEpoch },
    #[error("broker {0} has already subscribed in a newer stream")]
    EarlierStream(BrokerId),
    #[error("broker {0} has lost records since it was proposed for the ISR")]
    Proposed(BrokerId),
    #[error("broker {0} acknowledged before it subscribed")]
    NotSubscribed(BrokerId),
    #[error("acknowledged offsets must satisfy durable offset <= log end offset <= {log_end_offset}")]
    AheadOfLeader { log_end_offset: Offset },
}

impl FollowerError {
    /// The Kafka error code.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Fenced(error) => error.code(),
            Self::NotAReplica(_) => ErrorCode::UnknownLeaderEpoch,
            Self::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
            Self::EarlierStream(_) => ErrorCode::InvalidFetchSessionEpoch,
            Self::Proposed(_) => ErrorCode::ReplicaNotAvailable,
            Self::NotSubscribed(_) => ErrorCode::InvalidRequest,
            Self::AheadOfLeader { .. } => ErrorCode::OffsetOutOfRange,
        }
    }
}

/// A new leader's high watermark may still be lower than the previous leader's (KIP-207).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the high watermark has not yet reached the start of this leader epoch")]
pub struct OffsetNotAvailable;

/// The state of an acks=all produce request after its append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckState {
    Pending,
    Committed,
    /// Committed, but the ISR has since shrunk below `min.insync.replicas`, so the records may have too few copies.
    NotEnoughReplicas,
}

/// What the leader does after a failed AlterPartition request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsrRejection {
    /// The controller did not apply the change. The leader returns to the committed ISR.
    NotApplied,
    /// The partition has changed or was deleted. An earlier attempt may have applied the proposal, so the leader keeps
    /// using the maximal ISR until the next image.
    AwaitImage,
    /// The outcome is unknown. The leader sends the same proposal again.
    Retry,
}

impl IsrRejection {
    /// Classifies the controller's error code. `None` means that no response arrived.
    #[must_use]
    pub const fn from_code(code: Option<ErrorCode>) -> Self {
        match code {
            Some(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted) => Self::NotApplied,
            Some(
                ErrorCode::FencedLeaderEpoch
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::NewLeaderElected,
            ) => Self::AwaitImage,
            _ => Self::Retry,
        }
    }
}

/// The controller may have no successor with space. Other ISR changes go on during this pause.
const CONFIRMATION_BACKOFF_MS: i64 = 5000;

/// The leader's state of one partition, for one leader epoch. Owns no file, socket or clock.
///
/// Times are milliseconds of any monotonic clock.
///
/// Invariants: `log_start_offset <= high_watermark <= log_end_offset`; `durable_offset <= log_end_offset`; the high
/// watermark never decreases; this broker is in the ISR.
#[derive(Clone, Debug)]
pub struct LeaderState {
    broker_id: BrokerId,
    assignment: PartitionAssignment,
    /// The log end offset at the election. Earlier leaders may have committed anything below it.
    leader_epoch_start_offset: Offset,
    config: ReplicationConfig,
    offsets: LogOffsets,
    /// The committed ISR, from the last image.
    isr: BTreeSet<BrokerId>,
    /// The pending ISR change; there is at most one. It stays pending until an image has a newer partition epoch or the
    /// controller definitely rejects it.
    proposed: Option<IsrProposal>,
    /// The followers that the last proposal has removed for a fault.
    removals: Vec<FollowerRemoval>,
    brokers: BTreeMap<BrokerId, BrokerStatus>,
    /// All replicas except this one.
    followers: BTreeMap<BrokerId, FollowerProgress>,
    lost_start: Option<Box<LostStart>>,
    last_append_ms: i64,
    /// The former leaders that may serve under a promise of this broker, and until when.
    promises: Vec<(BrokerId, i64)>,
    /// See [`LeaderState::is_handing_over`]. No record at or above this offset was acknowledged with `acks=1` alone.
    handover_offset: Option<Offset>,
    /// This broker is about to shut down, so the handover does not end.
    is_broker_stopping: bool,
    /// After a rejection, the ISR is not confirmed again before this time.
    next_confirmation_ms: i64,
}

/// What the leader knows of one follower in this leader epoch.
#[derive(Clone, Copy, Debug, Default)]
struct FollowerProgress {
    /// `None` until the follower has subscribed in this leader epoch with a log that matches the leader's.
    stored: Option<StoredOffsets>,
    /// The broker epoch and stream number of its latest subscription.
    last_stream: (BrokerEpoch, u64),
    /// Whether its subscription is open. Without one, the follower may have lost records that it acknowledged.
    is_subscribed: bool,
    /// When the follower was last caught up: it has acknowledged every record that the leader had at that time.
    last_caught_up_ms: i64,
    /// A log end offset of the leader, and the time of that sample. Once the follower acknowledges the offset, it
    /// counts as caught up as of that time. This keeps it in sync under continuous appends.
    end_offset_sample: Option<(Offset, i64)>,
    /// It was cut off, and has sent nothing since. Its subscription may still look open.
    is_cut: bool,
    /// When its report of a slow disk expires.
    slow_until_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
struct StoredOffsets {
    broker_epoch: BrokerEpoch,
    /// The acknowledged end offset. If the follower is in `flush` mode, all records below it are flushed.
    log_end_offset: Offset,
    durable_offset: Offset,
    log_start_offset: Offset,
}

impl LeaderState {
    /// Starts a leader epoch. The caller has already added the epoch to its epoch cache at the log end offset. It
    /// passes the high watermark that it had as a follower or read from the checkpoint.
    #[must_use]
    pub fn new(
        broker_id: BrokerId,
        assignment: PartitionAssignment,
        brokers: BTreeMap<BrokerId, BrokerStatus>,
        offsets: LogOffsets,
        config: ReplicationConfig,
        now_ms: i64,
    ) -> Self {
        let mut state = Self {
            broker_id,
            leader_epoch_start_offset: offsets.log_end_offset,
            config,
            offsets,
            isr: assignment.isr.iter().copied().collect(),
            proposed: None,
            removals: Vec::new(),
            brokers,
            followers: BTreeMap::new(),
            lost_start: None,
            last_append_ms: i64::MIN,
            promises: Vec::new(),
            handover_offset: None,
            is_broker_stopping: false,
            next_confirmation_ms: i64::MIN,
            assignment,
        };
        state.followers = state.initial_followers(now_ms);
        state.check_invariants();
        state
    }

    #[must_use]
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.assignment.leader_epoch
    }

    #[must_use]
    pub const fn partition_epoch(&self) -> PartitionEpoch {
        self.assignment.partition_epoch
    }

    #[must_use]
    pub const fn offsets(&self) -> LogOffsets {
        self.offsets
    }

    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.offsets.high_watermark
    }

    /// The committed ISR, from the last image.
    #[must_use]
    pub const fn isr(&self) -> &BTreeSet<BrokerId> {
        &self.isr
    }

    /// Every replica that the controller may have in the ISR: the committed ISR and the proposed one (KIP-497).
    pub fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let proposed = self.proposed.iter().flat_map(IsrProposal::members).filter(|id| !self.isr.contains(id));
        self.isr.iter().copied().chain(proposed)
    }

    /// Whether an ISR change is pending.
    #[must_use]
    pub const fn has_proposal(&self) -> bool {
        self.proposed.is_some()
    }

    /// A follower's log end offset and durable offset, if it has subscribed in this leader epoch.
    #[must_use]
    pub fn follower_offsets(&self, follower: BrokerId) -> Option<(Offset, Offset)> {
        let stored = self.followers.get(&follower)?.stored?;
        Some((stored.log_end_offset, stored.durable_offset))
    }

    /// The subscribed in-sync followers whose last reported log range contains `offset`, with their log end offsets.
    ///
    /// Each replica runs retention on its own. A consumer that was redirected to a follower with a higher log start
    /// offset would be sent back and forth forever.
    pub fn followers_with(&self, offset: Offset) -> impl Iterator<Item = (BrokerId, Offset)> + '_ {
        self.followers.iter().filter(|(id, follower)| self.isr.contains(id) && follower.is_subscribed).filter_map(
            move |(id, follower)| {
                let StoredOffsets { log_start_offset, log_end_offset, .. } = follower.stored?;
                (log_start_offset..=log_end_offset).contains(&offset).then_some((*id, log_end_offset))
            },
        )
    }

    /// The high watermark, for ListOffsets. Fails until it has reached the start of this leader epoch. Before that it
    /// may be lower than the previous leader's, and a client must never see it decrease.
    pub fn latest_offset(&self) -> Result<Offset, OffsetNotAvailable> {
        if self.offsets.high_watermark < self.leader_epoch_start_offset && !mutation::is_off("monotonic-offsets") {
            return Err(OffsetNotAvailable);
        }
        Ok(self.offsets.high_watermark)
    }

    /// Rejects a request that carries another leader epoch (KIP-320). `None` skips the check.
    pub fn check_leader_epoch(&self, requested: Option<LeaderEpoch>) -> Result<(), FencingError> {
        check_leader_epoch(requested, self.assignment.leader_epoch)
    }

    /// Checks `min.insync.replicas` against the committed ISR. An acks=all produce must pass this before its append.
    pub fn check_min_in_sync_replicas(&self) -> Result<(), NotEnoughReplicas> {
        let in_sync = self.isr.len();
        let required = self.required_in_sync_replicas();
        if in_sync < required { Err(NotEnoughReplicas { in_sync, required }) } else { Ok(()) }
    }

    /// The ISR size minus `min.insync.replicas`. While it is negative, acks=all is rejected.
    #[must_use]
    pub fn spare_in_sync_replicas(&self) -> isize {
        self.isr.len().cast_signed() - self.required_in_sync_replicas().cast_signed()
    }

    /// Whether there are other replicas, in sync or not.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    /// Whether a record of this epoch is committed although no follower has it.
    #[must_use]
    pub fn has_committed_alone(&self) -> bool {
        let copied = self.followers.values().filter_map(|follower| Some(follower.stored?.log_end_offset));
        self.isr.len() == 1
            && self.has_followers()
            && copied.fold(self.leader_epoch_start_offset, Offset::max) < self.offsets.high_watermark
    }

    /// The lag in offsets of each follower that has subscribed in this leader epoch.
    pub fn follower_lags(&self) -> impl Iterator<Item = (BrokerId, i64)> + '_ {
        self.followers.iter().filter_map(|(id, follower)| {
            let stored = follower.stored?.log_end_offset;
            Some((*id, (self.offsets.log_end_offset.value() - stored.value()).max(0)))
        })
    }

    /// Applies [`IsolatedBroker::too_few_alive`] to the maximal ISR. For a leader whose session has expired.
    #[must_use]
    pub fn too_few_alive(&self, isolated: &IsolatedBroker, now_ms: i64) -> Option<NotEnoughReplicas> {
        isolated.too_few_alive(self.maximal_isr(), self.required_in_sync_replicas(), now_ms)
    }

    /// The state of an acks=all produce whose records end at `end_offset`.
    #[must_use]
    pub fn ack_state(&self, end_offset: Offset) -> AckState {
        if self.offsets.high_watermark < end_offset {
            AckState::Pending
        } else if self.maximal_isr().count() < self.required_in_sync_replicas() {
            AckState::NotEnoughReplicas
        } else {
            AckState::Committed
        }
    }

    /// Records an append to the local log.
    pub fn on_appended(&mut self, log_end_offset: Offset, now_ms: i64) -> Vec<LeaderAction> {
        assert!(self.offsets.log_end_offset <= log_end_offset, "a leader's log never shrinks");
        for follower in self.followers.values_mut() {
            // A follower that had every record was caught up until now. Followers of an idle partition send nothing,
            // and must not count as lagging because of that.
            if follower.acknowledged(self.config.durability) == Some(self.offsets.log_end_offset) {
                follower.last_caught_up_ms = now_ms;
                follower.end_offset_sample = Some((log_end_offset, now_ms));
            }
        }
        self.offsets.log_end_offset = log_end_offset;
        self.last_append_ms = now_ms;
        self.advance_high_watermark(now_ms)
    }

    /// Records that the local log is flushed up to `durable_offset`.
    pub fn on_flushed(&mut self, durable_offset: Offset, now_ms: i64) -> Vec<LeaderAction> {
        self.offsets.durable_offset = self.offsets.durable_offset.max(durable_offset.min(self.offsets.log_end_offset));
        self.advance_high_watermark(now_ms)
    }

    /// Records that retention or DeleteRecords raised the log start offset. It must not exceed the high watermark.
    pub fn on_log_start_advanced(&mut self, log_start_offset: Offset) {
        self.accept_log_start();
        self.offsets.log_start_offset = self.offsets.log_start_offset.max(log_start_offset);
        self.check_invariants();
    }

    /// Whether the follower is in the ISR and `broker_epoch` is its current registration.
    #[must_use]
    pub fn is_in_sync(&self, follower: BrokerId, broker_epoch: BrokerEpoch) -> bool {
        self.isr.contains(&follower)
            && self.brokers.get(&follower).is_some_and(|status| status.broker_epoch == broker_epoch)
    }

    /// Handles a subscription. If the follower's log matches the leader's, its reported offsets count from now on.
    /// `has_other_batch` means that [`FollowerSubscription::last_checksum`] is not that of the leader's batch.
    pub fn on_subscribe(
        &mut self,
        subscription: &FollowerSubscription,
        epochs: &EpochCache,
        has_other_batch: bool,
        now_ms: i64,
    ) -> Result<(FetchPosition, Vec<LeaderAction>), FollowerError> {
        self.check_leader_epoch(Some(subscription.leader_epoch))?;
        let Some(progress) = self.followers.get_mut(&subscription.follower) else {
            return Err(FollowerError::NotAReplica(subscription.follower));
        };
        // A delayed subscription describes a log that may have been wiped or reset since (KIP-903).
        let (current, stream) = progress.last_stream;
        let found = subscription.broker_epoch;
        if found < current {
            return Err(FollowerError::StaleBrokerEpoch { current, found });
        }
        if found == current && subscription.stream < stream {
            return Err(FollowerError::EarlierStream(subscription.follower));
        }
        progress.last_stream = (found, subscription.stream);
        // A follower in the pending ISR change may have reset a corrupt log since. The controller rejects the change
        // only while the follower reports the replica offline, which it does until this subscription succeeds.
        // Accepting the subscription now could let the change admit an empty replica.
        let member = (subscription.follower, subscription.broker_epoch);
        let is_proposed = self.proposed.as_ref().is_some_and(|proposal| proposal.new_isr.contains(&member));
        let lacks_committed_records = subscription.fetch_offset < self.offsets.high_watermark;
        if is_proposed && lacks_committed_records && !self.isr.contains(&subscription.follower) {
            return Err(FollowerError::Proposed(subscription.follower));
        }
        let FollowerSubscription { fetch_offset, last_fetched_epoch, .. } = *subscription;
        let position = match fetch_position(epochs, self.offsets, fetch_offset, last_fetched_epoch) {
            FetchPosition::Matches if has_other_batch => FetchPosition::OtherBatch,
            position => position,
        };
        progress.is_subscribed = position == FetchPosition::Matches;
        if position != FetchPosition::Matches {
            // Its records beyond the divergence are not the leader's, so its offsets must not count.
            progress.stored = None;
            return Ok((position, vec![]));
        }
        if lacks_committed_records && !self.isr.contains(&subscription.follower) {
            // It may have been caught up seconds ago, but writes must not wait while it copies what it has missed.
            progress.start_catching_up();
        }
        // Count only flushed records, because the follower's durability mode may differ from the leader's. A follower
        // in `page-cache` mode acknowledges the rest next.
        let durable_offset = subscription.durable_offset.min(subscription.fetch_offset);
        progress.stored = Some(StoredOffsets {
            broker_epoch: subscription.broker_epoch,
            log_end_offset: durable_offset,
            durable_offset,
            log_start_offset: subscription.log_start_offset,
        });
        self.note_first_records(subscription);
        Ok((position, self.on_progress(subscription.follower, now_ms)))
    }

    /// Handles an acknowledgement. The follower has stored all records below `log_end_offset` as its own durability
    /// mode requires, and has flushed those below `durable_offset`.
    pub fn on_acknowledged(
        &mut self,
        follower: BrokerId,
        log_end_offset: Offset,
        durable_offset: Offset,
        now_ms: i64,
    ) -> Result<Vec<LeaderAction>, FollowerError> {
        let Some(progress) = self.followers.get_mut(&follower) else {
            return Err(FollowerError::NotAReplica(follower));
        };
        let Some(stored) = &mut progress.stored else { return Err(FollowerError::NotSubscribed(follower)) };
        // Wire input can be wrong, so this is an error and not an assertion.
        if self.offsets.log_end_offset < log_end_offset || log_end_offset < durable_offset {
            return Err(FollowerError::AheadOfLeader { log_end_offset: self.offsets.log_end_offset });
        }
        stored.log_end_offset = log_end_offset;
        stored.durable_offset = durable_offset;
        Ok(self.on_progress(follower, now_ms))
    }

    /// Records a follower's checkpointed log start offset.
    pub fn on_follower_log_start(&mut self, follower: BrokerId, log_start_offset: Offset) -> Result<(), FollowerError> {
        let Some(progress) = self.followers.get_mut(&follower) else {
            return Err(FollowerError::NotAReplica(follower));
        };
        let Some(stored) = &mut progress.stored else { return Err(FollowerError::NotSubscribed(follower)) };
        stored.log_start_offset = log_start_offset;
        Ok(())
    }

    /// The lowest log start offset among the replicas that may become leader, where `own` is this replica's.
    /// DeleteRecords waits for it, so that no election brings deleted records back.
    ///
    /// These are the replicas on unfenced brokers, plus the ELR and the last known ELR even if they are down. Any other
    /// replica must catch up with this leader before it can be elected. Returns `None` until all of them have reported
    /// their log start offsets.
    #[must_use]
    pub fn low_watermark(&self, own: Offset) -> Option<Offset> {
        if self.is_bound_by_promise() {
            return None;
        }
        let counts = |id: &BrokerId| {
            self.brokers.get(id).is_some_and(|status| !status.fenced) || self.assignment.other_candidates.contains(id)
        };
        let mut counting = self.followers.iter().filter(|(id, _)| counts(id)).map(|(_, follower)| follower);
        counting.try_fold(own, |least, follower| Some(least.min(follower.stored?.log_start_offset)))
    }

    /// The offset below which every replica, in sync or not, has flushed all records. It is 0 until every follower has
    /// subscribed in this leader epoch.
    ///
    /// Compaction keeps the tombstones from this offset on. A replica that missed one would keep the deleted record,
    /// and serve it again as leader.
    #[must_use]
    pub fn replicated_offset(&self) -> Offset {
        let stored = |follower: &FollowerProgress| follower.stored.map_or(Offset(0), |stored| stored.durable_offset);
        self.followers.values().map(stored).fold(self.offsets.log_end_offset, Offset::min)
    }

    /// Records that a follower's subscription has ended. If it is in the ISR, its acknowledged offsets still count.
    /// Otherwise it cannot join until it subscribes again.
    pub fn on_unsubscribed(&mut self, follower: BrokerId) {
        if let Some(progress) = self.followers.get_mut(&follower) {
            progress.is_subscribed = false;
        }
    }

    /// Applies a metadata image with the same leader epoch. This is also how an accepted ISR change takes effect.
    ///
    /// The ISR, the ELR and the configs are applied together, because the controller derives the ELR from the ISR and
    /// `min.insync.replicas`. A leader that combined the smaller ISR with an older, lower minimum would commit records
    /// that an ELR member lacks. With an older ELR, DeleteRecords would not wait for that member.
    pub fn on_image(
        &mut self,
        assignment: PartitionAssignment,
        brokers: BTreeMap<BrokerId, BrokerStatus>,
        config: ReplicationConfig,
        now_ms: i64,
    ) -> Vec<LeaderAction> {
        assert_eq!(assignment.leader_epoch, self.assignment.leader_epoch, "a new leader epoch needs a new LeaderState");
        let partition_epoch = assignment.partition_epoch;
        let is_rejection = self.assignment.partition_epoch < partition_epoch
            && assignment == PartitionAssignment { partition_epoch, ..self.assignment.clone() };
        self.brokers = brokers;
        self.config = config;
        if self.assignment.partition_epoch < assignment.partition_epoch {
            if assignment.departure != self.assignment.departure {
                self.next_confirmation_ms = i64::MIN;
            }
            self.proposed = None;
            self.isr = assignment.isr.iter().copied().collect();
            self.assignment = assignment;
            let known = std::mem::take(&mut self.followers);
            self.followers = self.initial_followers(now_ms);
            for (id, progress) in &mut self.followers {
                if let Some(known) = known.get(id) {
                    *progress = *known;
                }
            }
        }
        self.check_invariants();
        if is_rejection {
            // Only the partition epoch changed, which is how the controller rejects a proposal. Wait for the next tick
            // or acknowledgement before proposing again, or the leader and the controller would spin.
            return self.advance_high_watermark(now_ms);
        }
        self.after_isr_change(now_ms)
    }

    /// Applies an image in which brokers were registered, fenced, unfenced or began to shut down, and the partition did
    /// not change.
    pub fn on_brokers(&mut self, brokers: BTreeMap<BrokerId, BrokerStatus>, now_ms: i64) -> Vec<LeaderAction> {
        self.brokers = brokers;
        self.after_isr_change(now_ms)
    }

    /// Applies new configs when the partition did not change.
    pub fn on_config(&mut self, config: ReplicationConfig, now_ms: i64) -> Vec<LeaderAction> {
        self.config = config;
        self.advance_high_watermark(now_ms)
    }

    /// Handles a timer tick: proposes to add followers that have caught up, or to remove those that lag.
    pub fn on_tick(&mut self, now_ms: i64) -> Vec<LeaderAction> {
        self.expire_slow_reports(now_ms);
        self.expire_promises(now_ms);
        let mut actions = self.propose_expansion_or_removal(None, now_ms);
        if actions.is_empty() {
            actions = self.propose_shrinking(now_ms);
        }
        // The high watermark may have been waiting for a replica outside the ISR that now lags.
        actions.extend(self.advance_high_watermark(now_ms));
        actions
    }

    /// Whether [`LeaderState::on_tick`] has nothing to do until another event arrives: every ISR member has all
    /// records, and no other replica can join. An idle partition gets no timer ticks.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let removing = &self.assignment.removing_replicas;
        let is_idle = |(id, follower): (&BrokerId, &FollowerProgress)| {
            if follower.slow_until_ms.is_some() {
                false
            } else if self.isr.contains(id) {
                let acknowledged = follower.acknowledged(self.config.durability);
                acknowledged == Some(self.offsets.log_end_offset) && !removing.contains(id)
            } else {
                (!self.is_isr_eligible(*id) || removing.contains(id)) && !self.is_stopping_and_unaware(*id, follower)
            }
        };
        self.proposed.is_none()
            && self.lost_start.is_none()
            && self.promises.is_empty()
            && !self.assignment.departure.is_due()
            && !self.must_confirm_isr()
            && self.followers.iter().all(is_idle)
    }

    /// Handles the failure of the proposal that was based on `partition_epoch`. The caller pauses before it sends a
    /// retry.
    pub fn on_isr_rejected(
        &mut self,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        rejection: IsrRejection,
        now_ms: i64,
    ) -> Vec<LeaderAction> {
        // A newer image has already ended that proposal.
        if leader_epoch != self.assignment.leader_epoch || partition_epoch != self.assignment.partition_epoch {
            return vec![];
        }
        match rejection {
            IsrRejection::NotApplied => {
                self.proposed = None;
                self.next_confirmation_ms = now_ms + CONFIRMATION_BACKOFF_MS;
                self.advance_high_watermark(now_ms)
            }
            IsrRejection::AwaitImage => vec![],
            // Resend it with the original broker epochs. A follower that has restarted since must not join before the
            // leader has checked its log again (KIP-903).
            IsrRejection::Retry => self.proposed.iter().cloned().map(LeaderAction::ProposeIsr).collect(),
        }
    }

    fn required_in_sync_replicas(&self) -> usize {
        let minimum = self.config.min_in_sync_replicas.unwrap_or(self.assignment.default_min_in_sync_replicas);
        minimum.min(self.assignment.filled_replicas)
    }

    /// Whether only the candidates outside the ISR keep this leader from committing.
    fn must_confirm_isr(&self) -> bool {
        !self.assignment.other_candidates.is_empty() && self.check_min_in_sync_replicas().is_ok()
    }

    fn initial_followers(&self, now_ms: i64) -> BTreeMap<BrokerId, FollowerProgress> {
        let others = self.assignment.replicas.iter().filter(|id| **id != self.broker_id);
        // An ISR member gets at least `replica.lag.time.max.ms` to subscribe, and at least one session timeout. It may
        // be the previous leader, which serves clients until it learns of this epoch or its session expires. If records
        // were committed without it before then, it would report a lower latest offset than this leader. The same
        // applies to a broker in controlled shutdown, which the controller has already removed from the ISR.
        let grace_ms = (self.config.session_timeout_ms - self.config.lag_time_max_ms).max(0);
        others
            .map(|&id| {
                let may_have_led = self.isr.contains(&id) || self.is_stopping(id);
                let last_caught_up_ms = if may_have_led { now_ms + grace_ms } else { i64::MIN };
                (id, FollowerProgress { last_caught_up_ms, ..FollowerProgress::default() })
            })
            .collect()
    }

    fn is_stopping(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|status| status.in_controlled_shutdown && !status.fenced)
    }

    /// Whether the follower's broker is in controlled shutdown and has not subscribed yet, so that it may still act as
    /// the leader.
    fn is_stopping_and_unaware(&self, id: BrokerId, follower: &FollowerProgress) -> bool {
        follower.stored.is_none() && self.is_stopping(id)
    }

    fn on_progress(&mut self, follower: BrokerId, now_ms: i64) -> Vec<LeaderAction> {
        let log_end_offset = self.offsets.log_end_offset;
        let durability = self.config.durability;
        let progress = self.followers.get_mut(&follower).expect("the caller looked it up");
        if std::mem::take(&mut progress.is_cut) && !self.isr.contains(&follower) {
            progress.start_catching_up();
        }
        let acknowledged = progress.acknowledged(durability).expect("the caller stored it");
        if log_end_offset <= acknowledged {
            progress.last_caught_up_ms = progress.last_caught_up_ms.max(now_ms);
            progress.end_offset_sample = None;
        } else {
            match progress.end_offset_sample {
                Some((sampled, at_ms)) if sampled <= acknowledged => {
                    progress.last_caught_up_ms = progress.last_caught_up_ms.max(at_ms);
                    progress.end_offset_sample = Some((log_end_offset, now_ms));
                }
                Some(_) => {}
                None => progress.end_offset_sample = Some((log_end_offset, now_ms)),
            }
        }
        let proposals = self.propose_expansion_or_removal(Some(follower), now_ms);
        let advances = self.advance_high_watermark(now_ms);
        if proposals.is_empty() { advances } else { proposals.into_iter().chain(advances).collect() }
    }

    fn after_isr_change(&mut self, now_ms: i64) -> Vec<LeaderAction> {
        let mut actions = self.propose_expansion_or_removal(None, now_ms);
        actions.extend(self.advance_high_watermark(now_ms));
        actions
    }

    /// Raises the high watermark to the lowest acknowledged offset of the replicas that it waits for. It never
    /// decreases, because a consumer may have read up to it.
    fn advance_high_watermark(&mut self, now_ms: i64) -> Vec<LeaderAction> {
        if self.is_bound_by_promise() {
            return vec![];
        }
        let has_other_candidates = self.check_min_in_sync_replicas().is_err() || self.must_confirm_isr();
        if has_other_candidates && !mutation::is_off("strict-min-isr") {
            // They keep having every committed record (KIP-966).
            return vec![];
        }
        let durability = self.config.durability;
        let mut lowest = durability.acknowledged(self.offsets.log_end_offset, self.offsets.durable_offset);
        for (&id, follower) in &self.followers {
            let is_proposed = || self.proposed.iter().flat_map(IsrProposal::members).any(|member| member == id);
            let in_maximal_isr = match &self.proposed {
                Some(_) if mutation::is_off("maximal-isr") => self.isr.contains(&id),
                Some(_) if mutation::is_off("pending-shrink") => is_proposed(),
                _ => self.isr.contains(&id) || is_proposed(),
            };
            // Also wait for a caught-up follower outside the ISR: it must reach the high watermark before it can join.
            // And wait for a stopping broker that may still act as the leader.
            let is_awaited = || {
                (self.is_isr_eligible(id) && !mutation::is_off("maximal-isr")
                    || self.is_stopping_and_unaware(id, follower))
                    && follower.is_caught_up(&self.config, self.offsets.log_end_offset, now_ms)
            };
            if in_maximal_isr || is_awaited() {
                lowest = lowest.min(follower.acknowledged(durability).unwrap_or(self.offsets.high_watermark));
            }
        }
        if lowest <= self.offsets.high_watermark {
            return vec![];
        }
        self.offsets.high_watermark = lowest;
        self.check_invariants();
        vec![LeaderAction::AdvanceHighWatermark(lowest)]
    }

    /// Proposes an ISR expansion if one is possible, or else the removal of reassigned replicas. `reporter` is the
    /// follower whose message is being handled.
    fn propose_expansion_or_removal(&mut self, reporter: Option<BrokerId>, now_ms: i64) -> Vec<LeaderAction> {
        let actions = self.propose_expansion(reporter, now_ms);
        if actions.is_empty() { self.propose_removal() } else { actions }
    }

    /// Proposes to remove the replicas that a reassignment takes away, once they have subscribed in this leader epoch.
    /// One of them may be the previous leader, which serves clients until it learns of the election.
    fn propose_removal(&mut self) -> Vec<LeaderAction> {
        let removing = self.assignment.removing_replicas.iter().copied();
        let has_subscribed = |id: &BrokerId| self.followers.get(id).is_some_and(|follower| follower.stored.is_some());
        let removed: BTreeSet<BrokerId> = removing.filter(|id| self.isr.contains(id) && has_subscribed(id)).collect();
        if self.proposed.is_some() || removed.is_empty() {
            return vec![];
        }
        self.propose(self.isr.difference(&removed).copied().collect())
    }

    /// Proposes to add every follower that has reached both the high watermark and the start of this leader epoch. The
    /// follower must also be `reporter` or caught up, so that one that was removed for not responding stays out until
    /// it responds.
    fn propose_expansion(&mut self, reporter: Option<BrokerId>, now_ms: i64) -> Vec<LeaderAction> {
        if self.proposed.is_some() || self.is_bound_by_promise() {
            return vec![];
        }
        let removing = &self.assignment.removing_replicas;
        let may_join = |(id, follower): (&BrokerId, &FollowerProgress)| {
            let acknowledged = follower.acknowledged(self.config.durability)?;
            let has_committed_records = self.offsets.high_watermark.max(self.leader_epoch_start_offset) <= acknowledged
                || mutation::is_off("isr-join");
            // The follower may have been down during a DeleteRecords. As leader it would serve the deleted records.
            let has_reached_log_start = self.deleted_below() <= follower.stored?.log_start_offset;
            let is_alive =
                reporter == Some(*id) || follower.is_caught_up(&self.config, self.offsets.log_end_offset, now_ms);
            let is_complete = has_committed_records && has_reached_log_start;
            let is_wanted = !self.isr.contains(id) && !removing.contains(id) && self.is_isr_eligible(*id);
            (is_complete && is_alive && is_wanted).then_some(*id)
        };
        let joining: BTreeSet<BrokerId> = self.followers.iter().filter_map(may_join).collect();
        // A leader that only waits to be replaced confirms its ISR instead.
        let is_due = self.assignment.departure.is_due();
        if joining.is_empty() && !self.must_confirm_isr() && (!is_due || now_ms < self.next_confirmation_ms) {
            // A delayed duplicate of a rejected confirmation can still elect a successor.
            self.handover_offset.take_if(|_| !is_due && !self.is_broker_stopping);
            return vec![];
        }
        let isr = self.isr.union(&joining).copied().collect();
        if self.awaits_successors(&isr) { vec![] } else { self.propose(isr) }
    }

    /// Proposes to remove the followers that have not been caught up for `replica.lag.time.max.ms`.
    fn propose_shrinking(&mut self, now_ms: i64) -> Vec<LeaderAction> {
        if self.proposed.is_some() {
            return vec![];
        }
        let stays = |id: &BrokerId| {
            self.followers
                .get(id)
                .is_none_or(|follower| follower.is_caught_up(&self.config, self.offsets.log_end_offset, now_ms))
        };
        if self.isr.iter().all(stays) {
            return vec![];
        }
        let staying = self.isr.iter().copied().filter(stays).collect();
        self.propose_without_followers(staying, RemovalCause::Lagging, now_ms)
    }

    fn propose(&mut self, isr: BTreeSet<BrokerId>) -> Vec<LeaderAction> {
        let proposal = self.proposal(&isr);
        self.proposed = Some(proposal.clone());
        self.removals.clear();
        vec![LeaderAction::ProposeIsr(proposal)]
    }

    fn proposal(&self, isr: &BTreeSet<BrokerId>) -> IsrProposal {
        // Use the broker epoch under which the follower's log was checked. The controller then rejects a later
        // incarnation, which may have lost that log (KIP-903). A member that has not subscribed in this leader epoch is
        // in the ISR under the broker epoch of the current image.
        let with_epoch = |&id: &BrokerId| {
            let checked =
                self.followers.get(&id).and_then(|follower| follower.stored).map(|stored| stored.broker_epoch);
            let registered = self.brokers.get(&id).map(|status| status.broker_epoch);
            (id, checked.or(registered).unwrap_or(BrokerEpoch::NONE))
        };
        IsrProposal {
            leader_epoch: self.assignment.leader_epoch,
            partition_epoch: self.assignment.partition_epoch,
            new_isr: isr.iter().map(with_epoch).collect(),
        }
    }

    /// Whether the follower is subscribed and the controller would accept it into the ISR: its broker is unfenced, not
    /// stopping (KIP-841), and registered with the epoch of the subscription (KIP-903). This is unrelated to the ELR.
    fn is_isr_eligible(&self, id: BrokerId) -> bool {
        let Some(status) = self.brokers.get(&id) else { return false };
        let Some(follower) = self.followers.get(&id).filter(|follower| follower.is_subscribed) else { return false };
        let Some(stored) = follower.stored else { return false };
        !status.fenced
            && !status.in_controlled_shutdown
            && status.broker_epoch == stored.broker_epoch
            && !self.is_kept_out(follower)
    }

    fn check_invariants(&self) {
        assert!(self.offsets.log_start_offset <= self.offsets.high_watermark);
        assert!(self.offsets.high_watermark <= self.offsets.log_end_offset);
        assert!(self.offsets.durable_offset <= self.offsets.log_end_offset);
    }
}

impl FollowerProgress {
    fn acknowledged(&self, durability: Durability) -> Option<Offset> {
        self.stored.map(|stored| durability.acknowledged(stored.log_end_offset, stored.durable_offset))
    }

    fn is_caught_up(&self, config: &ReplicationConfig, log_end_offset: Offset, now_ms: i64) -> bool {
        self.acknowledged(config.durability) == Some(log_end_offset)
            || now_ms.saturating_sub(self.last_caught_up_ms) <= config.lag_time_max_ms
    }
}

/// Checks a fetcher's position against this log (KIP-279, KIP-595). The logs match if this log knows the fetcher's last
/// epoch, and that epoch does not end before the fetch offset.
#[must_use]
pub fn fetch_position(
    epochs: &EpochCache,
    offsets: LogOffsets,
    fetch_offset: Offset,
    last_fetched_epoch: LeaderEpoch,
) -> FetchPosition {
    let LogOffsets { log_start_offset, log_end_offset, .. } = offsets;
    let out_of_range = FetchPosition::OutOfRange { log_start_offset, log_end_offset };
    if last_fetched_epoch != LeaderEpoch::NONE && !mutation::is_off("divergence-check") {
        match epochs.end_offset_for(last_fetched_epoch, log_end_offset) {
            None => return out_of_range,
            Some(end) if end.epoch < last_fetched_epoch || end.end_offset < fetch_offset => {
                return FetchPosition::Diverging(end);
            }
            Some(_) => {}
        }
    }
    if fetch_offset < log_start_offset || log_end_offset < fetch_offset {
        return out_of_range;
    }
    FetchPosition::Matches
}
