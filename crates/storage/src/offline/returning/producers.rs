//! Lets Kafka recognize every batch that a running producer may retry.
//!
//! Vltava may stop with five unacknowledged batches of a producer in a log. Kafka loads only the last one from a producer
//! snapshot, and would answer a retry of the others with OUT_OF_ORDER_SEQUENCE_NUMBER. It keeps five of those that it
//! replays, so it gets an earlier snapshot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use vltava_replication::{ProducerSnapshotEntry, ProducerStates};
use vltava_types::{Offset, Sequence};

use super::{ReturningLog, exists, list};
use crate::StorageError;
use crate::file::names::{SNAPSHOT_SUFFIX, file_path, numbered_file};
use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::state::producer_snapshot;

/// Kafka's first start replays about this much of a log at most.
const MAX_REPLAY_BYTES: u64 = 8 << 20;

pub(super) struct EarlierSnapshot {
    pub offset: Offset,
    /// `None` if the log has a snapshot at that offset.
    pub contents: Option<Vec<u8>>,
    /// Kafka would prefer these.
    pub later: Vec<PathBuf>,
}

/// `None` if the snapshot at the log's end has all that Kafka could learn.
pub(super) fn earlier_snapshot(log: &ReturningLog) -> Result<Option<EarlierSnapshot>, StorageError> {
    let Some(active) = log.segments.last() else { return Ok(None) };
    let (Some(directory), Some((base_offset, _))) = (active.parent(), numbered_file(active)) else { return Ok(None) };
    let latest = file_path(directory, log.end_offset, SNAPSHOT_SUFFIX);
    let states = if exists(&latest)? { producer_snapshot::read(&latest)? } else { None };
    let Some(states) = states else { return Ok(None) };
    // Kafka deletes a snapshot at the log start offset, which loses nothing only at offset 0.
    let is_usable = |offset: &Offset| base_offset <= *offset && (log.start_offset < *offset || *offset == Offset(0));
    let forgotten = forgotten_batches(&states).into_iter().filter(is_usable).collect();
    let Some(offset) = replay_start(directory, base_offset, &forgotten)? else { return Ok(None) };

    let is_later = |path: &PathBuf| numbered_file(path).is_some_and(|it| offset < it.0 && it.1 == SNAPSHOT_SUFFIX);
    let is_present = exists(&file_path(directory, offset, SNAPSHOT_SUFFIX))?;
    Ok(Some(EarlierSnapshot {
        offset,
        contents: (!is_present).then(|| producer_snapshot::encode(&states_at(&states, offset))),
        later: list(directory)?.into_iter().filter(is_later).collect(),
    }))
}

/// The base offsets of the retained batches that are not the last of their producers.
fn forgotten_batches(states: &ProducerStates) -> BTreeSet<Offset> {
    let entries = Vec::from_iter(states.snapshot());
    let earlier = entries.windows(2).filter(|pair| pair[0].producer_id == pair[1].producer_id);
    earlier.map(|pair| pair[0].last_offset.plus(-i64::from(pair[0].offset_delta))).collect()
}

/// The first of `offsets` that is near the segment's end, and that no transaction marker follows. The snapshot at the
/// end does not say where a marker's transaction began.
fn replay_start(
    directory: &Path,
    base_offset: Offset,
    offsets: &BTreeSet<Offset>,
) -> Result<Option<Offset>, StorageError> {
    let segment = Segment::for_reading(directory, base_offset)?;
    for &first in offsets {
        let mut scan = segment.scan_near(first, Scan::SHORT)?;
        if scan.position() + MAX_REPLAY_BYTES < segment.size() {
            continue;
        }
        let mut start = first;
        while let Some(batch) = scan.next()? {
            if batch.header.is_control() {
                start = start.max(batch.header.next_offset());
            }
        }
        return Ok(offsets.range(start..).next().copied());
    }
    Ok(None)
}

/// Replaying the log from `offset` turns the result into `states`. The log must have no marker from there on.
fn states_at(states: &ProducerStates, offset: Offset) -> ProducerStates {
    let mut earlier = ProducerStates::default();
    for entry in states.snapshot() {
        earlier.load(&ProducerSnapshotEntry {
            last_sequence: if entry.last_offset < offset { entry.last_sequence } else { Sequence::NONE },
            current_txn_first_offset: entry.current_txn_first_offset.filter(|first| *first < offset),
            ..entry
        });
    }
    earlier
}
