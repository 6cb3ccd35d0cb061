//! A follower's state of one partition: its leader, its offsets, and when it must truncate or reset its log.
//!
//! A follower never truncates to its own high watermark. That value lags the leader's, so the follower could drop
//! committed records and then be elected (KIP-101). Instead it subscribes with its log end offset and last epoch, and
//! the leader answers in one of three ways:
//! - The logs match, and the leader sends batches.
//! - The logs diverge. The follower truncates to where the leader's epoch ends, and subscribes again.
//! - The position is out of range. The follower truncates, or resets its log if the two logs do not overlap.
//!
//! A reset deletes all records and starts an empty log, which the follower then fetches again.

use vltava_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, mutation};

use crate::epoch_cache::{EpochCache, EpochEndOffset};
use crate::leader::{FollowerSubscription, LogOffsets};

/// An action that the owner of a [`FollowerState`] must execute. Several actions are executed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Truncate the log to this offset, call [`FollowerState::on_truncated`], and subscribe again.
    TruncateTo(Offset),
    /// Reset the log: delete all records and start an empty log at this offset. Then call [`FollowerState::on_reset`]
    /// and subscribe again. The leader cannot continue the local log.
    RestartAt(Offset),
    /// Append the received batches and call [`FollowerState::on_appended`].
    Append,
    /// The records below this offset are committed.
    AdvanceHighWatermark(Offset),
    /// The leader has deleted the records below this offset. Delete them here too.
    AdvanceLogStart(Offset),
}

/// Why a follower drops a message from a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderMessageError {
    /// The message belongs to another leader epoch, so nothing in it may be used (KIP-320).
    #[error("the message has leader epoch {found}, but the current leader epoch is {current}")]
    OtherEpoch { current: LeaderEpoch, found: LeaderEpoch },
    /// The batches overlap the local log.
    #[error("the batches start at offset {base_offset}, below the log end offset {log_end_offset}")]
    NotContiguous { log_end_offset: Offset, base_offset: Offset },
}

/// A follower's state of one partition, for one leader epoch. Owns no file, socket or clock.
///
/// Invariants: `log_start_offset <= high_watermark <= log_end_offset`; `durable_offset <= log_end_offset`. A truncation
/// goes below the high watermark only as [`crate::DiscardPolicy`] allows.
#[derive(Clone, Debug)]
pub struct FollowerState {
    broker_id: BrokerId,
    /// `None` while the partition has no leader.
    leader: Option<BrokerId>,
    leader_epoch: LeaderEpoch,
    offsets: LogOffsets,
}

impl FollowerState {
    /// Starts following. The log may have a tail that the leader lacks. It is kept until the leader's response to the
    /// first subscription says where to truncate (KIP-101).
    #[must_use]
    pub fn new(broker_id: BrokerId, leader: Option<BrokerId>, leader_epoch: LeaderEpoch, offsets: LogOffsets) -> Self {
        let state = Self { broker_id, leader, leader_epoch, offsets };
        state.check_invariants();
        state
    }

    #[must_use]
    pub const fn leader(&self) -> Option<BrokerId> {
        self.leader
    }

    #[must_use]
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    #[must_use]
    pub const fn offsets(&self) -> LogOffsets {
        self.offsets
    }

    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.offsets.high_watermark
    }

    /// Builds the subscription to send to the leader. `durable_log_start` is the checkpointed log start offset.
    #[must_use]
    pub fn subscription(
        &self,
        epochs: &EpochCache,
        broker_epoch: BrokerEpoch,
        stream: u64,
        durable_log_start: Offset,
    ) -> FollowerSubscription {
        FollowerSubscription {
            follower: self.broker_id,
            broker_epoch,
            stream,
            leader_epoch: self.leader_epoch,
            fetch_offset: self.offsets.log_end_offset,
            last_fetched_epoch: epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            durable_offset: self.offsets.durable_offset,
            log_start_offset: durable_log_start,
            missing_below: Offset(0),
            last_checksum: None,
        }
    }

    /// Handles a diverging epoch from the leader (KIP-279). One round may not be enough: the caller truncates and
    /// subscribes again with its new last epoch until the logs match. Each round removes an epoch or is the last one,
    /// so this terminates.
    pub fn on_diverging(
        &self,
        leader_epoch: LeaderEpoch,
        diverging: EpochEndOffset,
        epochs: &EpochCache,
    ) -> Result<FollowerAction, LeaderMessageError> {
        self.check_epoch(leader_epoch)?;
        let log_end_offset = self.offsets.log_end_offset;
        let truncation_offset = match epochs.end_offset_for(diverging.epoch, log_end_offset) {
            // Both logs have this epoch. They match up to the lower of its two end offsets.
            Some(local) if local.epoch == diverging.epoch => local.end_offset.min(diverging.end_offset),
            // This log lacks the epoch. Its older epochs may match, and its newer ones cannot.
            Some(local) => local.end_offset,
            None => diverging.end_offset,
        };
        if truncation_offset < self.offsets.log_start_offset {
            return Ok(FollowerAction::RestartAt(truncation_offset));
        }
        Ok(FollowerAction::TruncateTo(truncation_offset.min(log_end_offset)))
    }

    /// Handles [`crate::FetchPosition::OtherBatch`]: no record of the last epoch is known to be the leader's. The caller
    /// subscribes again, so that the epoch before is checked too.
    pub fn on_other_batch(
        &self,
        leader_epoch: LeaderEpoch,
        epochs: &EpochCache,
    ) -> Result<FollowerAction, LeaderMessageError> {
        self.check_epoch(leader_epoch)?;
        let LogOffsets { log_start_offset, log_end_offset, .. } = self.offsets;
        let last = epochs.entries().iter().rfind(|entry| entry.start_offset < log_end_offset);
        Ok(FollowerAction::TruncateTo(last.map_or(log_start_offset, |last| last.start_offset.max(log_start_offset))))
    }

    /// Handles an out-of-range response: the leader's log does not contain this log's end offset, or the leader does
    /// not know this log's last epoch.
    pub fn on_out_of_range(
        &self,
        leader_epoch: LeaderEpoch,
        leader_log_start_offset: Offset,
        leader_log_end_offset: Offset,
        epochs: &EpochCache,
    ) -> Result<FollowerAction, LeaderMessageError> {
        self.check_epoch(leader_epoch)?;
        if self.offsets.log_end_offset < leader_log_start_offset
            || leader_log_end_offset < self.offsets.log_start_offset
        {
            return Ok(FollowerAction::RestartAt(leader_log_start_offset));
        }
        if leader_log_end_offset < self.offsets.log_end_offset {
            return Ok(FollowerAction::TruncateTo(leader_log_end_offset));
        }
        // The log end offset is within the leader's log, so the leader does not know the last epoch. The batch CRC does
        // not cover the epoch, so it must be corrupt: drop all records of that epoch. Without a truncation the follower
        // would repeat the same subscription forever.
        match epochs.latest() {
            Some(latest) if latest.start_offset <= self.offsets.log_start_offset => {
                Ok(FollowerAction::RestartAt(leader_log_start_offset))
            }
            Some(latest) => Ok(FollowerAction::TruncateTo(latest.start_offset.min(self.offsets.log_end_offset))),
            None => Ok(FollowerAction::TruncateTo(self.offsets.log_end_offset)),
        }
    }

    /// Checks batches that start at `base_offset`. They may start after the log end offset, because compaction leaves
    /// gaps.
    pub fn on_batches(
        &self,
        leader_epoch: LeaderEpoch,
        base_offset: Offset,
    ) -> Result<FollowerAction, LeaderMessageError> {
        self.check_epoch(leader_epoch)?;
        let LogOffsets { log_start_offset, log_end_offset, .. } = self.offsets;
        if log_end_offset <= base_offset {
            return Ok(FollowerAction::Append);
        }
        if log_start_offset == log_end_offset {
            // This log is empty and starts at the leader's log start offset, which DeleteRecords put inside a batch.
            return Ok(FollowerAction::RestartAt(base_offset));
        }
        Err(LeaderMessageError::NotContiguous { log_end_offset, base_offset })
    }

    /// Returns a truncation if the next batches have an older `epoch` than the last local record. Epochs never decrease
    /// within a log, so the local epoch is corrupt, which the batch CRC cannot detect. All records of that epoch are
    /// dropped.
    #[must_use]
    pub fn truncation_for_older_epoch(&self, epoch: LeaderEpoch, epochs: &EpochCache) -> Option<FollowerAction> {
        let last = epochs.epoch_of(self.offsets.log_end_offset.plus(-1)).filter(|last| epoch < *last)?;
        Some(FollowerAction::TruncateTo(epochs.start_offset_of(last)?))
    }

    /// Applies the leader's high watermark and log start offset. The leader sends them with batches or alone.
    pub fn on_leader_offsets(
        &mut self,
        leader_epoch: LeaderEpoch,
        leader_high_watermark: Offset,
        leader_log_start_offset: Offset,
    ) -> Result<Vec<FollowerAction>, LeaderMessageError> {
        self.check_epoch(leader_epoch)?;
        let mut actions = vec![];
        let high_watermark = leader_high_watermark.min(self.offsets.log_end_offset);
        if self.offsets.high_watermark < high_watermark {
            self.offsets.high_watermark = high_watermark;
            actions.push(FollowerAction::AdvanceHighWatermark(high_watermark));
        }
        // Local retention may be ahead of the leader's, and the log start offset must not decrease.
        let log_start_offset = leader_log_start_offset.min(self.offsets.high_watermark);
        if self.offsets.log_start_offset < log_start_offset && !mutation::is_off("follower-log-start") {
            self.offsets.log_start_offset = log_start_offset;
            actions.push(FollowerAction::AdvanceLogStart(log_start_offset));
        }
        self.check_invariants();
        Ok(actions)
    }

    /// Records an append to the local log.
    pub fn on_appended(&mut self, log_end_offset: Offset) {
        assert!(self.offsets.log_end_offset <= log_end_offset, "an append never shrinks a log");
        self.offsets.log_end_offset = log_end_offset;
    }

    /// Records that the local log is flushed up to `durable_offset`.
    pub fn on_flushed(&mut self, durable_offset: Offset) {
        self.offsets.durable_offset = self.offsets.durable_offset.max(durable_offset.min(self.offsets.log_end_offset));
    }

    /// Records a truncation. Returns whether it removed committed records.
    pub fn on_truncated(&mut self, log_end_offset: Offset) -> bool {
        let lost_committed = log_end_offset < self.offsets.high_watermark;
        self.offsets.log_end_offset = log_end_offset;
        self.offsets.durable_offset = self.offsets.durable_offset.min(log_end_offset);
        self.offsets.high_watermark = self.offsets.high_watermark.min(log_end_offset);
        // Truncation removes whole batches, so it can end below a log start offset that was inside a batch.
        self.offsets.log_start_offset = self.offsets.log_start_offset.min(log_end_offset);
        self.check_invariants();
        lost_committed
    }

    /// Records that the log was replaced by an empty one.
    pub fn on_reset(&mut self, log_start_offset: Offset) {
        self.offsets = LogOffsets {
            log_start_offset,
            high_watermark: log_start_offset,
            durable_offset: log_start_offset,
            log_end_offset: log_start_offset,
        };
    }

    /// Records that local retention raised the log start offset.
    pub fn on_log_start_advanced(&mut self, log_start_offset: Offset) {
        self.offsets.log_start_offset = self.offsets.log_start_offset.max(log_start_offset);
        self.check_invariants();
    }

    /// Fails for a message of another leader epoch.
    pub fn check_epoch(&self, found: LeaderEpoch) -> Result<(), LeaderMessageError> {
        if found == self.leader_epoch || mutation::is_off("follower-epoch-check") {
            return Ok(());
        }
        Err(LeaderMessageError::OtherEpoch { current: self.leader_epoch, found })
    }

    fn check_invariants(&self) {
        assert!(self.offsets.log_start_offset <= self.offsets.high_watermark);
        assert!(self.offsets.high_watermark <= self.offsets.log_end_offset);
        assert!(self.offsets.durable_offset <= self.offsets.log_end_offset);
    }
}
