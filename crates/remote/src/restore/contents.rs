//! Finds the segments that make up a partition in the source: its tiered ones, and then those of a backup point.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::BytesMut;
use vltava_metadata::remote::{Generation, RestoreSource};
use vltava_protocol::batch::stamp;
use vltava_replica::partition::marker_batch;
use vltava_storage::{AbortedTransaction, PartitionName};
use vltava_types::{EndTxnMarker, LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TimestampMs};

use super::selection;
use crate::backup::point::Entry;
use crate::document;
use crate::layout::{self, SegmentKeys};
use crate::manifest::Manifest;
use crate::store::{Store, StoreError};
use crate::sweeper::notice;
use crate::uploader::Upload;

/// Stands in a [`RestoreSource`] for a topic that was not tiered.
pub const UNTIERED: Generation = Generation(u64::MAX);

pub struct SourcePartition<'a> {
    pub topic: RestoreSource,
    pub name: &'a PartitionName,
    /// The partition's entry in a backup point, if one is restored.
    pub entry: Option<&'a Entry>,
}

pub struct Piece {
    pub offsets: Range<Offset>,
    pub keys: SegmentKeys,
    /// Its manifest lacks the transactions that were aborted after its upload.
    pub is_of_backup: bool,
}

/// The pieces that hold `offsets`, oldest first. The source may still be running, so later leaders' uploads are ignored.
pub async fn pieces(
    store: &dyn Store,
    SourcePartition { topic, name, entry }: SourcePartition<'_>,
    offsets: Range<Offset>,
    leader_epoch: LeaderEpoch,
) -> Result<Vec<Piece>, StoreError> {
    let tiered_end = entry.map_or(offsets.end, |entry| Offset(entry.tiered_end));
    let mut pieces = vec![];
    if offsets.start < tiered_end {
        let directory = layout::partition_directory(topic.store_id, name, topic.generation);
        let mut stored = selection::complete(&notice::list_own(store, &directory).await?);
        stored.retain(|id| id.leader_epoch < leader_epoch);
        pieces.extend(selection::choose(stored, offsets.start, tiered_end).into_iter().map(|id| Piece {
            offsets: id.base_offset..id.end_offset,
            keys: SegmentKeys::new(&directory, id),
            is_of_backup: false,
        }));
    }
    let Some(entry) = entry else { return Ok(pieces) };
    pieces.extend(entry.segments.iter().filter(|it| offsets.start.0 < it.end).map(|it| Piece {
        offsets: Offset(it.base).max(tiered_end)..Offset(it.end),
        keys: entry.keys(topic.store_id, it),
        is_of_backup: true,
    }));
    Ok(pieces)
}

/// The aborted transactions of the backup's pieces and of [`closing`], in the order of their markers.
pub async fn aborted(
    store: &dyn Store,
    pieces: &[Piece],
    entry: &Entry,
) -> Result<Vec<AbortedTransaction>, StoreError> {
    let mut all = BTreeMap::from_iter(closed(entry).map(|it| (it.last_offset, it)));
    for piece in pieces.iter().filter(|piece| piece.is_of_backup) {
        let manifest: Manifest = document::read(store, &piece.keys.manifest).await?;
        let listed = manifest.aborted.into_iter().map(AbortedTransaction::from);
        all.extend(listed.filter(|it| it.last_offset.0 < entry.end_offset).map(|it| (it.last_offset, it)));
    }
    Ok(all.into_values().collect())
}

/// The segment that aborts the transactions that were open at the point, if there were any.
pub fn closing(entry: &Entry) -> Option<Upload> {
    let mut bytes = BytesMut::new();
    for (open, offset) in entry.open_transactions.iter().zip(entry.end_offset..) {
        let producer =
            ProducerIdAndEpoch { id: ProducerId(open.producer_id), epoch: ProducerEpoch(open.producer_epoch) };
        let marker =
            EndTxnMarker { producer, is_commit: false, bumps_epoch: false, coordinator_epoch: 0, serial: None };
        let mut batch = BytesMut::from(marker_batch(&marker, TimestampMs(entry.taken_at)));
        stamp::set_base_offset(&mut batch, Offset(offset));
        stamp::set_partition_leader_epoch(&mut batch, LeaderEpoch(entry.last_epoch));
        bytes.extend_from_slice(&batch);
    }
    let bytes = Some(bytes.freeze()).filter(|bytes| !bytes.is_empty())?;
    let mut manifest = Manifest {
        base_offset: entry.end_offset,
        uploaded_at: entry.taken_at,
        leader_epochs: vec![(entry.last_epoch, entry.end_offset)],
        aborted: closed(entry).map(Into::into).collect(),
        blocks: vec![],
    };
    manifest.add_block(&bytes);
    Some(Upload { manifest, blocks: vec![bytes] })
}

fn closed(entry: &Entry) -> impl Iterator<Item = AbortedTransaction> {
    let open = &entry.open_transactions;
    (entry.end_offset..).zip(open.iter().enumerate()).map(move |(offset, (index, it))| AbortedTransaction {
        producer_id: ProducerId(it.producer_id),
        first_offset: Offset(it.first_offset),
        last_offset: Offset(offset),
        last_stable_offset: Offset(open.get(index + 1).map_or(offset + 1, |next| next.first_offset)),
    })
}
