//! What one replica knows about its own records, and the final decision about their removal.
//!
//! Keeping records and raising an alarm are separate decisions. A replica sets aside whatever *could* have been
//! acknowledged, even if that takes a disk which has lost flushed records without a trace. It raises an alarm only for
//! a [`Loss`], because every outage under load leaves tails that nobody has acknowledged.

use std::ops::Range;

use vltava_types::{LeaderEpoch, Offset, PartitionEpoch};

use super::{Discard, DiscardPolicy};
use crate::{Durability, EpochCache, FollowerAction, LogOffsets};

/// What the log of a removed replica holds that the remaining replicas may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovedLog {
    /// Nothing, so it may be deleted.
    Redundant,
    /// Records that nobody has acknowledged.
    Uncommitted,
    /// Records that may have been acknowledged.
    Diverged,
}

/// One replica's knowledge of its records, from the opening of its log on.
#[derive(Clone, Debug, Default)]
pub struct ReplicaIntegrity {
    history: History,
    /// The end of the records of earlier runs. It is unknown how they were acknowledged.
    inherited_below: Offset,
    /// The high watermark of those records is unknown too.
    lacks_high_watermark: bool,
    /// The end of the records that were acknowledged with `acks=1`, in this run or before the last shutdown.
    acknowledged_alone_below: Offset,
    /// The last epoch of a log that may have had unreplicated `acks=1` records at the last shutdown.
    stopped_in: Option<LeaderEpoch>,
    /// The last epochs in which the controller was told of a refusal, a match and a sole copy.
    refused_in: Option<LeaderEpoch>,
    matched_in: Option<LeaderEpoch>,
    sole_copy_in: Option<PartitionEpoch>,
}

/// What the marker files say about a log that is being opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    pub history: History,
    /// The broker stopped while the log may have had uncommitted records that were acknowledged with `acks=1`.
    pub has_unreplicated_tails: bool,
    /// The end of those records, if the marker has it.
    pub unreplicated_end: Option<Offset>,
    /// The checkpoint of high watermarks is missing or malformed.
    pub lacks_high_watermarks: bool,
}

/// The metadata under which a log was written. It becomes `Current` when the replica leads, or matches a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum History {
    #[default]
    Current,
    /// Apache Kafka's, which the current metadata continues. Kafka's files are still on the disk.
    Imported,
    /// Possibly metadata that was replaced or rolled back, and that may have committed any record of the log.
    Other,
}

/// A replica's log and partition at the time of a decision.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LogView<'a> {
    pub offsets: LogOffsets,
    pub epochs: &'a EpochCache,
    pub policy: DiscardPolicy,
    pub durability: Durability,
}

/// Why records that are set aside may have been acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    #[error("they were written under metadata that has been replaced")]
    OtherHistory,
    #[error("a leader has lost its first records")]
    LostStart,
    #[error("they are below the high watermark")]
    Committed,
    #[error("this replica has acknowledged records with acks=1")]
    AcknowledgedAlone,
    #[error("an election may have been unclean")]
    UncleanElection,
    #[error("an election after a crash was not verified, and the topic is in page-cache mode")]
    UnflushedWinner,
    #[error("an election was not verified, and this replica's high watermark is unknown")]
    UnknownHighWatermark,
    #[error("the remote log may have other records at their offsets")]
    RemoteLog,
}

impl<'a> LogView<'a> {
    #[must_use]
    pub const fn new(
        offsets: LogOffsets,
        epochs: &'a EpochCache,
        policy: DiscardPolicy,
        durability: Durability,
    ) -> Self {
        Self { offsets, epochs, policy, durability }
    }

    const fn records(&self) -> Range<Offset> {
        self.offsets.log_start_offset..self.offsets.log_end_offset
    }
}

/// The decisions.
impl ReplicaIntegrity {
    /// Checks an action that the leader of `leader_epoch` has caused.
    #[must_use]
    pub fn check(
        &self,
        action: FollowerAction,
        leader_epoch: LeaderEpoch,
        leader_high_watermark: Offset,
        log: &LogView<'_>,
    ) -> Discard {
        let mut policy = log.policy;
        // The image may not show the match yet.
        policy.fork_point.take_if(|_| Some(policy.unverified_epoch.min(leader_epoch)) <= self.matched_in);
        let has_expired = self.has_expired_in_kafka(action, log);
        // A leader whose log is empty cannot name a fork point.
        policy.fork_point.take_if(|it| has_expired && it.0 == LeaderEpoch::NONE && policy.unreported_fork.is_none());
        let discard = policy.check(action, leader_high_watermark, log.offsets, log.epochs);
        if has_expired { discard } else { self.keep_acknowledged_tail(action, discard, log) }
    }

    /// Checks the reset of a log that was not compared with the leader's.
    #[must_use]
    pub fn check_reset(&self, leader_high_watermark: Offset, log: &LogView<'_>) -> Discard {
        let discard = log.policy.check_uncompared(leader_high_watermark, log.records(), log.epochs);
        self.keep_acknowledged_tail(FollowerAction::RestartAt(Offset(0)), discard, log)
    }

    /// Checks the log of a replica that a reassignment has removed.
    #[must_use]
    pub fn check_removal(&self, log: &LogView<'_>) -> RemovedLog {
        let Some(from) = log.policy.kept_after_removal(log.records(), log.epochs) else { return RemovedLog::Redundant };
        self.loss(from, log).map_or(RemovedLog::Uncommitted, |_| RemovedLog::Diverged)
    }

    /// Checks a log that a start has found without a replica. It is compared with no leader's, so nothing shows that its
    /// last `acks=1` records have survived. They do not matter if the topic was deleted.
    #[must_use]
    pub fn check_removal_at_start(&self, log: &LogView<'_>, topic_exists: bool) -> RemovedLog {
        let has_tail = self.unreplicated_end(log.offsets.high_watermark).is_some();
        if has_tail && topic_exists { RemovedLog::Diverged } else { self.check_removal(log) }
    }

    /// Why it raises an alarm to set aside the records from this offset on. The first row that applies decides.
    ///
    /// Without a cause, they are above the high watermark, and each later leader was a candidate that had flushed
    /// whatever it acknowledged. So they were not committed, unless that leader's disk was rolled back unnoticed.
    #[must_use]
    pub fn loss(&self, from: Offset, log: &LogView<'_>) -> Option<Loss> {
        let policy = &log.policy;
        let is_unverified = policy.fork_point.is_some() || policy.predates_unverified_election(from, log.epochs);
        let may_be_unclean = policy.unclean_epoch.is_none_or(|unclean| log.epochs.epoch_of(from) < Some(unclean));
        let lacks_high_watermark = self.lacks_high_watermark && from < self.inherited_below;
        #[rustfmt::skip]
        let table = [
            (Loss::OtherHistory,         self.history != History::Current),
            (Loss::LostStart,            from < policy.missing_below),
            (Loss::Committed,            from < log.offsets.high_watermark),
            (Loss::AcknowledgedAlone,    from < self.acknowledged_alone_below),
            (Loss::UncleanElection,      is_unverified && may_be_unclean),
            (Loss::UnflushedWinner,      is_unverified && log.durability == Durability::PageCache),
            (Loss::UnknownHighWatermark, is_unverified && lacks_high_watermark),
        ];
        table.into_iter().find_map(|(loss, applies)| applies.then_some(loss))
    }

    /// Whether this replica may have acknowledged the record at `offset` with `acks=1`, before a handover or a shutdown.
    #[must_use]
    pub fn may_have_acknowledged_alone(&self, offset: Offset, log: &LogView<'_>) -> bool {
        let is_kept = |epoch| epoch < log.policy.handover_epoch || Some(epoch) <= self.stopped_in;
        offset < self.acknowledged_alone_below.max(self.inherited_below)
            && log.epochs.epoch_of(offset).is_some_and(is_kept)
    }

    /// What a shutdown records as [`LastRun::unreplicated_end`].
    #[must_use]
    pub fn unreplicated_end(&self, high_watermark: Offset) -> Option<Offset> {
        Some(self.acknowledged_alone_below).filter(|end| high_watermark < *end)
    }

    /// Whether the replica refused to truncate in the epoch before this one.
    #[must_use]
    pub fn has_refused_before(&self, leader_epoch: LeaderEpoch) -> bool {
        self.refused_in.is_some_and(|epoch| epoch.value() + 1 == leader_epoch.value())
    }

    /// Whether `action` drops an imported log that the leader's retention has overtaken, as Kafka would have done.
    fn has_expired_in_kafka(&self, action: FollowerAction, log: &LogView<'_>) -> bool {
        let (FollowerAction::RestartAt(start) | FollowerAction::AdvanceLogStart(start)) = action else { return false };
        // An import gives each replica a fork point, so metadata without one is not the imported one.
        let follows_import = log.policy.fork_point.is_some() && log.policy.unclean_epoch == Some(LeaderEpoch(0));
        self.history == History::Imported && follows_import && log.offsets.log_end_offset <= start
    }

    /// Extends `discard` to the tail that `action` removes, if this replica may have acknowledged some of it alone, or
    /// in another history.
    fn keep_acknowledged_tail(&self, action: FollowerAction, discard: Discard, log: &LogView<'_>) -> Discard {
        let LogOffsets { log_start_offset, high_watermark, log_end_offset, .. } = log.offsets;
        let is_current = self.history == History::Current;
        let shared_below = if is_current { high_watermark } else { log_start_offset };
        let from = match action {
            FollowerAction::TruncateTo(offset) => offset.max(log_start_offset),
            FollowerAction::RestartAt(_) => shared_below,
            // The logs share no offset, so they have not been compared.
            FollowerAction::AdvanceLogStart(offset) if log_end_offset <= offset => shared_below,
            _ => return discard,
        };
        if log_end_offset <= from || (is_current && !self.may_have_acknowledged_alone(from, log)) {
            return discard;
        }
        match discard {
            Discard::Allowed => Discard::AfterSettingAside(from..log_end_offset),
            Discard::AfterSettingAside(kept) => Discard::AfterSettingAside(kept.start.min(from)..log_end_offset),
            Discard::Refused | Discard::Postponed => discard,
        }
    }
}

/// The events. One that returns true is to be reported to the controller.
impl ReplicaIntegrity {
    /// For a log that has just been opened.
    #[must_use]
    pub fn new(last_run: LastRun, offsets: LogOffsets, epochs: &EpochCache) -> Self {
        let LogOffsets { high_watermark, log_end_offset, .. } = offsets;
        assert!(high_watermark <= log_end_offset, "loading clamps the high watermark to the log");
        let tail_end = last_run.unreplicated_end.map_or(log_end_offset, |end| end.min(log_end_offset));
        let has_tail = last_run.has_unreplicated_tails && high_watermark < tail_end;
        Self {
            history: last_run.history,
            inherited_below: log_end_offset,
            lacks_high_watermark: last_run.lacks_high_watermarks,
            acknowledged_alone_below: if has_tail { tail_end } else { Offset(0) },
            stopped_in: epochs.epoch_of(log_end_offset.plus(-1)).filter(|_| has_tail),
            ..Self::default()
        }
    }

    pub fn on_acknowledged_alone(&mut self, end_offset: Offset) {
        self.acknowledged_alone_below = self.acknowledged_alone_below.max(end_offset);
    }

    pub fn on_truncated(&mut self, log_end_offset: Offset) {
        self.inherited_below = self.inherited_below.min(log_end_offset);
        self.acknowledged_alone_below = self.acknowledged_alone_below.min(log_end_offset);
    }

    /// The metadata was rolled back, or the leader has other records in one of the log's epochs.
    pub const fn on_other_history(&mut self) {
        self.history = History::Other;
    }

    pub const fn on_elected(&mut self) {
        self.history = History::Current;
    }

    /// The leader has accepted a subscription, so it knows what this log holds.
    pub fn on_matched(&mut self, leader_epoch: LeaderEpoch, policy: &DiscardPolicy) -> bool {
        self.history = History::Current;
        (policy.is_overruled || policy.fork_point.is_some())
            && self.matched_in.replace(leader_epoch) != Some(leader_epoch)
    }

    pub fn on_refused(&mut self, leader_epoch: LeaderEpoch) -> bool {
        self.refused_in.replace(leader_epoch) != Some(leader_epoch)
    }

    /// This leader has committed a record that no other replica has.
    pub fn on_committed_alone(&mut self, partition_epoch: PartitionEpoch) -> bool {
        self.sole_copy_in.replace(partition_epoch) != Some(partition_epoch)
    }
}
