//! What brokers report about their logs, and how two reported logs relate to each other.

use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::controller::LogEnd;
use crate::elections::{LogPosition, is_later_epoch};

/// The part of a heartbeat that protects intact replicas from a damaged one. Each list but `successors` has at
/// most [`LogEnd::MAX_IN_HEARTBEAT`] entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEvidence {
    /// One for each of the heartbeat's log ends, in the same order. Empty if the broker's release sends none.
    pub histories: Vec<LogHistory>,
    /// The replicas that refuse to truncate for the leader of this epoch, because the records may be committed.
    pub refusals: Vec<(TopicPartition, LeaderEpoch)>,
    /// The offline replicas whose log is on none of the broker's disks, or cannot be opened.
    pub lost: Vec<TopicPartition>,
    /// The replicas that have committed records which no other replica has.
    pub sole_copies: Vec<TopicPartition>,
    /// The replicas that are overruled or have a fork point, and whose log now matches that of the leader of this epoch.
    pub matches: Vec<(TopicPartition, LeaderEpoch)>,
    /// The deletions that this broker has made as a leader. See [`crate::ElectionState::deleted`].
    pub deletions: Vec<(TopicPartition, (LeaderEpoch, LogPosition))>,
    /// What the leader of this epoch reports for [`crate::ElectionState::unreported_fork`].
    pub fork_points: Vec<(TopicPartition, (LeaderEpoch, LogPosition))>,
    /// From a broker that stops: the most up-to-date follower of each partition in which another one, or all, may lack
    /// `acks=1` records.
    pub successors: Vec<(TopicPartition, BrokerId)>,
}

/// What an election needs to know about a log besides its [`LogEnd`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogHistory {
    /// The last [`LogHistory::MAX_EPOCHS`] epochs that have records, with their start offsets, oldest first.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// For a log that deletions have emptied, an epoch that none of its records exceeded.
    pub start_epoch: Option<LeaderEpoch>,
    /// The high watermark, after the epoch of the record below it. The epoch is [`LeaderEpoch::NONE`] if that record
    /// is deleted.
    pub committed: Option<(LeaderEpoch, Offset)>,
    /// The records below this offset were deleted on purpose.
    pub deleted_below: Offset,
    /// The log's first offset if it may have lost the records below. Otherwise 0.
    pub missing_below: Offset,
    /// The log has not been reset or replaced since the replica was last in sync.
    pub is_original: bool,
    /// The replica refused to truncate for the last leader.
    pub has_refused: bool,
}

impl LogHistory {
    pub const MAX_EPOCHS: usize = 16;
}

/// One replica's report for an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::controller) struct ReportedLog {
    pub(in crate::controller) end: LogEnd,
    pub(super) history: LogHistory,
    /// The report as it was made, if the log has a later epoch than the partition.
    pub(in crate::controller) later: Option<Box<Self>>,
}

/// Stands in for a report that an election disregards.
pub(super) static BLANK_LOG: ReportedLog = ReportedLog {
    end: LogEnd {
        partition: TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) },
        leader_epoch: LeaderEpoch::NONE,
        last_epoch: LeaderEpoch::NONE,
        log_end_offset: Offset(0),
        is_whole: false,
    },
    history: LogHistory {
        epochs: vec![],
        start_epoch: None,
        committed: None,
        deleted_below: Offset(0),
        missing_below: Offset(0),
        is_original: false,
        has_refused: false,
    },
    later: None,
};

impl ReportedLog {
    /// A last epoch above the partition's comes from newer metadata, from another cluster, or from corruption, because no
    /// CRC covers a batch's epoch. It cannot be compared with the others, and is treated as no epoch.
    pub(in crate::controller) fn new(mut end: LogEnd, history: Option<&LogHistory>) -> Self {
        let mut history = history.cloned().unwrap_or_default();
        let later = is_later_epoch(end.last_epoch, end.leader_epoch)
            .then(|| Box::new(Self { end, history: history.clone(), later: None }));
        if end.leader_epoch < end.last_epoch {
            end.last_epoch = LeaderEpoch::NONE;
            history = LogHistory { epochs: vec![], committed: None, ..history };
        }
        history.start_epoch.take_if(|epoch| end.leader_epoch < *epoch);
        Self { end, history, later }
    }

    /// The last epoch and the end offset. A greater position is more up to date, as in a Raft election.
    pub(super) const fn position(&self) -> (LeaderEpoch, Offset) {
        (self.end.last_epoch, self.end.log_end_offset)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.end.last_epoch == LeaderEpoch::NONE
    }

    /// The last epoch that any record of this log can have had, if that is known.
    pub(super) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        if self.is_empty() { self.history.start_epoch } else { Some(self.end.last_epoch) }
    }

    /// Whether this log has a record of a later epoch than `epoch` below `end_offset`.
    pub(super) fn has_later_record(&self, epoch: LeaderEpoch, end_offset: Offset) -> bool {
        self.history.epochs.iter().any(|(own, start_offset)| epoch < *own && *start_offset < end_offset)
    }

    /// Whether this log has every record of `other`, apart from deleted ones.
    pub(super) fn contains(&self, other: &Self) -> bool {
        self.passes_through(other.position())
    }

    /// Whether this log has every record that `other` knows to be committed.
    pub(super) fn contains_committed(&self, other: &Self) -> bool {
        other.history.committed.is_none_or(|position| self.passes_through(position))
    }

    /// Two logs with a record of the same epoch at the same offset are equal up to there. A position before the
    /// reported epochs counts if it does not contradict them.
    fn passes_through(&self, (epoch, end_offset): (LeaderEpoch, Offset)) -> bool {
        let epochs = &self.history.epochs;
        let has_epoch = match epochs.iter().rfind(|(_, start_offset)| *start_offset < end_offset) {
            Some((own, _)) => *own == epoch,
            None => self.is_empty() || epoch <= epochs.first().map_or(self.end.last_epoch, |(first, _)| *first),
        };
        end_offset <= self.end.log_end_offset && (has_epoch || epoch == LeaderEpoch::NONE)
    }
}
