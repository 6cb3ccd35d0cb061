//! What the worker knows about a sink that writes tables, and the decisions that follow from it.
//!
//! The destination stores offsets in the records' transactions, and the group gets them later. Each commit to the group
//! carries an epoch, which the destination stores too. A commit by anything else lacks it, and so takes effect.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vltava_client::TopicPartition;
use vltava_client::consumer::OffsetAndMetadata;
use vltava_connect_api::table_sink::{Removals, StoredOffset};
use vltava_types::Offset;

const METADATA_PREFIX: &str = "vltava-epoch-";

#[derive(Default)]
pub(super) struct CopyState {
    /// `None` unless the sink keeps one row for each key.
    pub(super) removals: Option<Removals>,
    pub(super) durable: Durable,
    /// As it was last stored.
    pub(super) stored: Durable,
    /// The assigned ones.
    pub(super) partitions: BTreeMap<TopicPartition, Partition>,
}

/// Stored with the source offsets. Like the group's offsets, it outlasts the connector.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Durable {
    /// Whether the group had no offsets at the first assignment.
    pub(super) is_new: Option<bool>,
    /// See [`TableSink::classify_tables`](vltava_connect_api::table_sink::TableSink::classify_tables).
    pub(super) copies: BTreeMap<String, bool>,
    pub(super) topics: BTreeMap<String, Topic>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Topic {
    pub(super) id: String,
    /// Whether the sink has applied records of an earlier topic with this name.
    pub(super) was_recreated: bool,
    /// Whether the sink may have rows that no record of the topic shows.
    pub(super) lacks_history: bool,
    /// By partition, a time before which no tombstone was written that the sink has yet to apply.
    pub(super) current_ms: BTreeMap<i32, i64>,
    /// By the checksum of a source's table, its last marker that was applied.
    pub(super) markers: BTreeMap<u32, AppliedMarker>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct AppliedMarker {
    pub(super) offset: i64,
    /// The sink has no row that its table wrote last before these offsets.
    pub(super) cut: Vec<i64>,
}

pub(super) struct Partition {
    pub(super) topic_id: Arc<str>,
    /// `None` until the group has it.
    pub(super) epoch: Option<i64>,
    /// The offset after the last record, if there was one or the group has an offset.
    pub(super) next: Option<Offset>,
    pub(super) doubt: Option<Doubt>,
    /// By a row's id, the last record ahead that deletes the row or has all its values.
    pub(super) repairs: HashMap<u128, i64>,
    /// How far `repairs` reaches.
    pub(super) repairs_end: i64,
}

/// Why a copy may be wrong if the sink goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("records were deleted before the sink read them")]
    Deleted,
    #[error("the topic was deleted and created again")]
    Recreated,
    #[error("the sink is so far behind that compaction may have removed tombstones")]
    Compacted,
}

impl CopyState {
    /// A restart must find a doubt again. Before a partition's first record, it is not known whether there is one.
    pub(super) fn may_commit(&self, partition: &TopicPartition, starts_at_earliest: bool) -> bool {
        let is_settled = |state: &Partition| state.doubt.is_none() && (state.next.is_some() || !starts_at_earliest);
        self.removals.is_none() || self.partitions.get(partition).is_some_and(is_settled)
    }
}

impl Partition {
    /// Also returns the offset to continue at, if the destination is ahead of the group.
    pub(super) fn resume(
        topic_id: Arc<str>,
        committed: Option<&OffsetAndMetadata>,
        stored: Option<&StoredOffset>,
    ) -> (Self, Option<Offset>) {
        let epoch = committed.and_then(|committed| {
            let epoch = committed.metadata.strip_prefix(METADATA_PREFIX)?.split_once('@')?.0.parse().ok()?;
            (committed.metadata == metadata(epoch, committed.offset)).then_some(epoch)
        });
        let committed = committed.map(|committed| committed.offset);
        let stored = stored.filter(|stored| Some(stored.epoch) == epoch).map(|stored| Offset(stored.offset));
        let ahead = stored.filter(|stored| Some(*stored) > committed);
        let next = ahead.or(committed);
        (Self { topic_id, epoch, next, doubt: None, repairs: HashMap::new(), repairs_end: 0 }, ahead)
    }
}

/// It repeats the offset, because a tool that moves an offset may keep the metadata.
pub(super) fn metadata(epoch: i64, offset: Offset) -> String {
    format!("{METADATA_PREFIX}{epoch}@{}", offset.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_offset_counts_only_after_the_sinks_own_commit() {
        let ahead = |offset, metadata: Option<String>| {
            let committed = metadata.map(|metadata| OffsetAndMetadata { offset: Offset(offset), metadata });
            let stored = StoredOffset { topic_id: "id".into(), partition: 0, epoch: 7, offset: 20 };
            Partition::resume("id".into(), committed.as_ref(), Some(&stored)).1
        };
        assert_eq!(ahead(10, Some(metadata(7, Offset(10)))), Some(Offset(20)));
        assert_eq!(ahead(30, Some(metadata(7, Offset(30)))), None);
        assert_eq!(ahead(10, Some(metadata(8, Offset(10)))), None);
        assert_eq!(ahead(5, Some(metadata(7, Offset(10)))), None);
        assert_eq!(ahead(10, Some(String::new())), None);
        assert_eq!(ahead(0, None), None);
    }
}
