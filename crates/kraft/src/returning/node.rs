//! What a stopped node has found in its own directories.

use std::collections::BTreeMap;

use vltava_coordinator::records::LogRecord;
use vltava_replication::EpochCache;
use vltava_types::{BrokerEpoch, DirectoryId, LeaderEpoch, Offset, TopicPartition};

use super::settings::Introduction;
use crate::LogEnd;

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub metadata_end: LogEnd,
    /// Of its log directories. Empty for a dedicated controller.
    pub directory_ids: Vec<DirectoryId>,
    /// The epoch with which every log directory was closed cleanly.
    pub clean_epoch: Option<BrokerEpoch>,
    pub logs: BTreeMap<TopicPartition, Log>,
    pub introduction: Introduction,
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    pub directory_id: DirectoryId,
    /// By the checkpoint. It ignores tiered storage, and may lag behind `first_segment`.
    pub start_offset: Offset,
    pub first_segment: Offset,
    pub end_offset: Offset,
    /// The last ones.
    pub epochs: EpochCache,
    /// It is corrupt, or may lack records that it has acknowledged.
    pub is_doubtful: bool,
    /// Only in `__consumer_offsets`.
    pub queue_records: Vec<LogRecord>,
}

impl Log {
    /// The log start offset that Kafka would have.
    pub(super) fn first_offset(&self) -> Offset {
        self.start_offset.max(self.first_segment)
    }

    /// Of the last record. A leader begins its epoch before it has one.
    pub(super) fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.epoch_of(self.end_offset.plus(-1)).unwrap_or_else(|| self.latest_epoch())
    }

    pub(super) fn latest_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }

    pub(super) fn end_of_epoch(&self, epoch: LeaderEpoch) -> Offset {
        self.epochs.end_offset_for(epoch, self.end_offset).map_or(self.end_offset, |found| found.end_offset)
    }
}
