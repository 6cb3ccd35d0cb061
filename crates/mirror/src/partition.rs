//! A mirrored partition on its leader. This state lives for one leader epoch, and only its flag is replicated.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_admin_messages::mirrors::messages;
use vltava_admin_messages::mirrors::status::{PartitionStatus, State, Verification};
use vltava_host::clock;
use vltava_metadata::mirrors::{MirroredTopic, PartitionFlag, Phase};
use vltava_replica::partition::{Isolation, MirrorPosition, Partition, ReadRequest};
use vltava_types::{LeaderEpoch, Offset};

use crate::batches::source_producer_id;
use crate::cursor::{Cursor, Divergence, Step};

/// A source broker with stale metadata can look diverged. Nothing is copied meanwhile.
const DIVERGENCE_GRACE: Duration = Duration::from_secs(10);

/// The time before a partition is tried again, and between the offset queries of one that is not being copied.
pub const BACKOFF: Duration = Duration::from_millis(500);

/// The time before records that were held back are fetched again.
const HOLD_BACKOFF: Duration = Duration::from_secs(3);

/// A partition counts as caught up for this long after the fetch that showed it.
const FRESHNESS: Duration = Duration::from_secs(3);

pub const READ_BYTES: usize = 1 << 20;

pub struct LedPartition {
    pub replica: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    /// Its phase is not kept current; [`LedPartition::position`] has that.
    pub topic: MirroredTopic,
    /// Never held over I/O.
    pub state: Mutex<Progress>,
}

#[derive(Default)]
pub struct Progress {
    pub cursor: Cursor,
    /// As in the image.
    pub flag: Option<PartitionFlag>,
    /// The flag of a stop, until the image has it.
    stop: Option<PartitionFlag>,
    pub error: Option<String>,
    pub diverged_since: Option<Instant>,
    /// The source has looked diverged, and has not continued the log since.
    pub is_suspect: bool,
    pub retry_at: Option<Instant>,
    /// Fetches list the partition that has waited longest first.
    pub served_at: Option<Instant>,
    /// How often the log has needed verification, and how many of these times a comparison has covered.
    pub verifications_needed: u64,
    pub verifications_passed: u64,
    /// A comparison must reach this offset to cover them.
    pub unverified_end: Offset,
    /// The source has deleted the records below this offset, and the remote log here must follow.
    pub trim_to: Offset,
    /// The schema ids of the source's records below this offset are safe here.
    pub schemas_checked_end: Offset,
    /// The offset of the record with which a forced promotion has made the registry skip ids.
    pub skipped_ids_at: Option<Offset>,
    pub requested_run: Option<i64>,
    pub verification: Option<Verification>,
    pub verified_offsets: i64,
}

impl LedPartition {
    pub fn new(replica: Arc<Partition>, leader_epoch: LeaderEpoch, topic: MirroredTopic) -> Self {
        Self { replica, leader_epoch, topic, state: Mutex::default() }
    }

    pub fn topic_name(&self) -> &str {
        &self.replica.name().topic
    }

    pub fn index(&self) -> i32 {
        self.replica.id().partition.value()
    }

    pub fn position(&self) -> Option<MirrorPosition> {
        self.replica.mirror_position(self.leader_epoch)
    }

    /// A consumer's read of either tier.
    pub const fn read_request(&self, offset: Offset, isolation: Isolation) -> ReadRequest {
        ReadRequest {
            offset,
            max_bytes: READ_BYTES,
            max_copied_bytes: READ_BYTES,
            at_least_one_batch: true,
            isolation,
            current_leader_epoch: Some(self.leader_epoch),
            last_fetched_epoch: None,
            allow_follower: false,
        }
    }

    pub fn on_flag(&self, flag: Option<&PartitionFlag>) {
        let mut state = self.state.lock();
        if state.flag.as_ref() == flag {
            return;
        }
        if let Some(PartitionFlag::Stopped { .. }) = state.flag {
            (state.cursor, state.stop, state.error, state.diverged_since) = Default::default();
        }
        state.verifications_needed +=
            u64::from(matches!(flag, Some(PartitionFlag::Unverified | PartitionFlag::Suspect)));
        state.is_suspect |= flag == Some(&PartitionFlag::Suspect);
        // Any other flag may have replaced that of an empty copy.
        state.cursor.began_empty |= flag.is_some();
        state.flag = flag.cloned();
    }

    /// Records an error that may pass.
    pub fn fail(&self, error: impl ToString) {
        let mut state = self.state.lock();
        state.cursor.interrupt();
        state.schemas_checked_end = Offset(0);
        state.error = Some(error.to_string());
        state.retry_at = Some(Instant::now() + BACKOFF);
    }

    /// Records why fetched records are not appended. The other partitions go first in the next fetch.
    pub fn hold(&self, reason: String) {
        self.fail(reason);
        let mut state = self.state.lock();
        let now = Instant::now();
        (state.served_at, state.retry_at) = (Some(now), Some(now + HOLD_BACKOFF));
    }

    /// Stops the partition if the source has looked diverged for long enough.
    pub fn diverge(&self, divergence: &Divergence) {
        self.fail(divergence);
        let mut state = self.state.lock();
        state.is_suspect |= !divergence.leaves_a_prefix();
        // Stale metadata cannot explain a lost marker.
        let is_certain = matches!(divergence, Divergence::LostMarker(_));
        if is_certain || state.diverged_since.get_or_insert_with(Instant::now).elapsed() >= DIVERGENCE_GRACE {
            state.stop(divergence.to_string(), divergence.leaves_a_prefix());
        }
    }

    /// Offline if this broker no longer serves the partition.
    pub fn status(&self, is_paused: bool) -> PartitionStatus {
        let topic = self.topic_name().to_owned();
        let partition = self.index();
        let leader_epoch = self.leader_epoch.value();
        PartitionStatus { topic, partition, leader_epoch, ..self.progress(is_paused).unwrap_or_default() }
    }

    fn progress(&self, is_paused: bool) -> Option<PartitionStatus> {
        let MirrorPosition { phase, offsets, log_start_offset, open_transactions, is_settled, .. } = self.position()?;
        let progress = self.state.lock();
        let cursor = &progress.cursor;
        let is_copied = cursor.source.as_ref().is_some_and(|source| source.end <= offsets.high_watermark);
        let is_current = is_copied && cursor.caught_up_at.is_some_and(|at| at.elapsed() < FRESHNESS);
        let promoting = "a promotion has suspended copying; if it was interrupted, promote again or resume the mirror";
        let forced = "a forced promotion has ended copying; if it was interrupted, promote again with --force";
        let (state, reason) = match (progress.stop_reason(), progress.error.as_deref()) {
            (Some(reason), _) => (State::Stopped, Some(reason)),
            _ if phase == Phase::Aborting => (State::Promoting, Some(forced)),
            _ if phase != Phase::Mirroring => (State::Promoting, Some(promoting)),
            (_, Some(error)) => (State::Failing, Some(error)),
            _ if is_paused => (State::Paused, None),
            _ if cursor.step != Step::Copy => (State::Starting, None),
            _ if !is_current => (State::Copying, None),
            _ if progress.is_unverified() => (State::Verifying, progress.verification_error()),
            _ => (State::CaughtUp, None),
        };
        // Offsets that are old and all copied say nothing about the lag.
        let is_known = !is_copied || !matches!(state, State::Copying | State::Failing);
        let open = open_transactions.iter().filter_map(|producer| {
            Some((source_producer_id(producer.producer_id), producer.current_txn_first_offset?.value()))
        });
        let must_skip_ids = phase == Phase::Aborting
            && self.topic_name() == SCHEMAS_TOPIC
            && progress.skipped_ids_at.is_none_or(|offset| offsets.high_watermark <= offset);
        Some(PartitionStatus {
            state,
            reason: reason.map(str::to_owned),
            phase: match phase {
                Phase::Mirroring => messages::Phase::Mirroring,
                Phase::Frozen { attempt } => messages::Phase::Frozen { attempt },
                Phase::Aborting => messages::Phase::Aborting,
            },
            log_start_offset: log_start_offset.value(),
            high_watermark: offsets.high_watermark.value(),
            is_settled: is_settled && !must_skip_ids,
            is_unverified: progress.is_unverified(),
            has_diverged: progress.stop_flag().map_or(progress.is_suspect, PartitionFlag::has_diverged),
            open_transactions: open.collect(),
            source: cursor
                .source
                .as_ref()
                .filter(|_| is_known)
                .map(|source| (source.start.value(), source.end.value())),
            lag_ms: if is_current { Some(0) } else { lag_ms(cursor, is_copied) },
            has_caught_up: cursor.caught_up_at.is_some(),
            verified_offsets: progress.verified_offsets,
            verification: progress.verification.clone(),
            ..PartitionStatus::default()
        })
    }
}

impl Progress {
    /// The first reason stays.
    pub fn stop(&mut self, reason: String, is_prefix: bool) {
        self.stop.get_or_insert(PartitionFlag::Stopped { reason, is_prefix });
    }

    pub fn stop_reason(&self) -> Option<&str> {
        let PartitionFlag::Stopped { reason, .. } = self.stop_flag()? else { return None };
        Some(reason)
    }

    pub const fn is_unverified(&self) -> bool {
        self.is_suspect || self.verifications_passed < self.verifications_needed
    }

    /// The flag that the image should have.
    pub fn wanted_flag(&self, high_watermark: Offset) -> Option<PartitionFlag> {
        match self.stop_flag() {
            Some(stop) => Some(stop.clone()),
            None if self.is_suspect => Some(PartitionFlag::Suspect),
            None if self.is_unverified() => Some(PartitionFlag::Unverified),
            None => (self.cursor.began_empty && high_watermark == Offset(0)).then_some(PartitionFlag::Empty),
        }
    }

    fn stop_flag(&self) -> Option<&PartitionFlag> {
        self.flag.as_ref().filter(|flag| matches!(flag, PartitionFlag::Stopped { .. })).or(self.stop.as_ref())
    }

    fn verification_error(&self) -> Option<&str> {
        self.verification.as_ref()?.error.as_deref()
    }
}

/// The time since the copy last caught up. While it works through a backlog, the age of its last record if that is less.
fn lag_ms(cursor: &Cursor, is_copied: bool) -> Option<i64> {
    let since_caught_up = cursor.caught_up_at.and_then(|at| i64::try_from(at.elapsed().as_millis()).ok());
    let age = cursor.last_timestamp.map(|time| clock::now().0 - time.0).filter(|age| *age >= 0 && !is_copied);
    since_caught_up.into_iter().chain(age).min()
}
