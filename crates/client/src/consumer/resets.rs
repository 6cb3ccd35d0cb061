//! Reports of positions that the log no longer has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_types::{Offset, TopicId};

use super::{ConsumeError, Consumer, TopicPartition};
use crate::ClusterView;

/// A consumer could not continue at its position. See [`Consumer::take_position_resets`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PositionReset {
    pub partition: TopicPartition,
    /// The position that was lost.
    pub from: Offset,
    /// Where the consumer continues. With `auto.offset.reset=none` it stays, and this is the offset to seek to.
    pub to: Offset,
    pub cause: ResetCause,
}

/// Why a position was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetCause {
    /// The offset is outside the log, usually because retention has deleted records that were not read yet.
    OutOfRange,
    /// The log has lost records that were read, as after an unclean leader election (KIP-320).
    Truncation,
}

impl Consumer {
    /// The positions that were lost since the last call: the newest of each partition. Each was also logged.
    pub fn take_position_resets(&mut self) -> Vec<PositionReset> {
        self.positions.take_resets()
    }

    /// If an offset of one of these partitions is out of range, the consumer continues at the log's start, whatever
    /// `auto.offset.reset` says. Replaces the partitions of the previous call.
    pub fn set_resets_to_earliest(&mut self, partitions: BTreeSet<TopicPartition>) {
        self.positions.resets_to_earliest = partitions;
    }

    /// Asks a broker for the ids of the assigned topics that exist. A topic that was deleted and created again has a new
    /// one. Nothing else shows that if its new log has already passed the consumer's position.
    pub async fn topic_ids(&mut self) -> Result<BTreeMap<String, TopicId>, ConsumeError> {
        let mut topics: Vec<_> = self.assignment().map(|partition| partition.topic.clone()).collect();
        topics.dedup();
        let mut view = ClusterView::default();
        view.update(&self.network.metadata(Some(&topics), false).await?);
        Ok(view.topics().map(|(name, topic)| (name.to_owned(), topic.id)).collect())
    }
}

impl fmt::Display for PositionReset {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = &self.partition;
        let from = self.from.0;
        let to = self.to.0;
        match self.cause {
            ResetCause::OutOfRange => {
                write!(formatter, "offset {from} of {partition} is out of range; the consumer continues at offset {to}")
            }
            ResetCause::Truncation => write!(
                formatter,
                "the log of {partition} was truncated at offset {to}, below the consumer's position {from}; the records \
                 between them no longer exist"
            ),
        }
    }
}
