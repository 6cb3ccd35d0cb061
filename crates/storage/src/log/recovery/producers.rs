//! Rebuilds the producer state of a log from a snapshot and the batches after it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use vltava_host::fs::{self, FileExt};
use vltava_replication::ProducerStates;
use vltava_types::Offset;

use crate::error::AtPath;
use crate::file::names::{SNAPSHOT_SUFFIX, file_path};
use crate::log::replay_producer;
use crate::segment::Segment;
use crate::segment::scan::{Scan, ScannedBatch};
use crate::state::producer_snapshot;
use crate::{AbortedTransaction, StorageError};

/// What [`load_producers`] found.
#[derive(Default)]
pub(crate) struct LoadedProducers {
    pub producers: ProducerStates,
    /// The offset of the snapshot, or the start of the first segment.
    pub replayed_from: Offset,
    pub replayed_bytes: u64,
    /// The transactions that the replayed markers aborted.
    pub aborted: Vec<AbortedTransaction>,
    /// The first offset that could not be replayed because of corruption.
    pub corrupt_from: Option<Offset>,
}

/// Consecutive batches of the last scanned segment that have passed their CRC. The replay need not read them again.
#[derive(Default)]
pub(crate) struct VerifiedBatches {
    segment: Offset,
    batches: Vec<ScannedBatch>,
}

impl VerifiedBatches {
    /// Takes about 5 MiB of memory.
    const MAX_COUNT: usize = if cfg!(vltava_sim) { 3 } else { 1 << 16 };

    /// Starts over after a gap, and at the limit.
    pub(super) fn push(&mut self, segment: &Segment, batch: ScannedBatch) {
        let follows = self.batches.last().is_some_and(|last| last.end() == batch.position);
        if !follows || self.segment != segment.base_offset || self.batches.len() == Self::MAX_COUNT {
            self.segment = segment.base_offset;
            self.batches.clear();
        }
        self.batches.push(batch);
    }

    /// Those from the position `start` on, if they end at `end`.
    fn within(&self, segment: &Segment, start: u64, end: u64) -> &[ScannedBatch] {
        if self.segment != segment.base_offset || self.batches.last().is_none_or(|last| last.end() != end) {
            return &[];
        }
        &self.batches[self.batches.partition_point(|batch| batch.position < start)..]
    }
}

/// Loads the newest valid snapshot and replays the batch headers after it. On the way, removes snapshots that are torn
/// or lie outside the log. Corrupt batches are skipped, and reported unless they are below the log start offset.
///
/// `offsets` runs from the log start offset to the log end offset. `end` is the position in the last segment where the
/// log ends.
pub(crate) fn load_producers(
    directory: &Path,
    snapshots: &mut BTreeSet<Offset>,
    segments: &[Arc<Segment>],
    end: u64,
    offsets: Range<Offset>,
    verified: &VerifiedBatches,
) -> Result<LoadedProducers, StorageError> {
    let mut producers = ProducerStates::default();
    let mut from = segments[0].base_offset;
    while let Some(newest) = snapshots.last().copied() {
        let path = file_path(directory, newest, SNAPSHOT_SUFFIX);
        // A snapshot below the first segment is useless: the batches between the two are gone.
        if (segments[0].base_offset..=offsets.end).contains(&newest)
            && let Some(snapshot) = producer_snapshot::read(&path)?
        {
            producers = snapshot;
            from = from.max(newest);
            break;
        }
        fs::remove_file(&path).at(&path)?;
        snapshots.remove(&newest);
    }
    let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
    let mut loaded = LoadedProducers { producers, replayed_from: from, ..LoadedProducers::default() };
    for (index, segment) in segments.iter().enumerate().skip(first) {
        let next = segments.get(index + 1);
        let (end, end_offset) = next.map_or((end, offsets.end), |next| (segment.size(), next.base_offset));
        let mut next_offset = segment.base_offset.max(from);
        while next_offset < end_offset {
            match replay_segment(&mut loaded, segment, end, verified, &mut next_offset) {
                Err(StorageError::Corrupt { .. }) => {
                    let next = segment.next_batch_after(next_offset, end)?.unwrap_or(end_offset);
                    if offsets.start < next {
                        loaded.corrupt_from.get_or_insert(next_offset);
                    }
                    next_offset = next;
                }
                replayed => {
                    replayed?;
                    break;
                }
            }
        }
    }
    Ok(loaded)
}

/// Replays the batches from `next_offset` up to the position `end`, and advances `next_offset` past each one.
fn replay_segment(
    loaded: &mut LoadedProducers,
    segment: &Segment,
    end: u64,
    verified: &VerifiedBatches,
    next_offset: &mut Offset,
) -> Result<(), StorageError> {
    let Some(start) = segment.find(*next_offset, end)? else { return Ok(()) };
    let verified = verified.within(segment, start.position, end);
    let mut replay = |batch: &ScannedBatch| {
        replay_stored(loaded, segment, batch)?;
        loaded.replayed_bytes += batch.size();
        *next_offset = batch.header.next_offset();
        Ok(())
    };
    let mut scan = segment.scan(start.position, verified.first().map_or(end, |first| first.position), Scan::LONG);
    while let Some(batch) = scan.next()? {
        if batch.header.is_control() && !scan.crc_is_valid(&batch)? {
            // A commit marker and an abort marker differ in a single bit.
            return Err(segment.crc_error(&batch));
        }
        replay(&batch)?;
    }
    verified.iter().try_for_each(replay)
}

fn replay_stored(loaded: &mut LoadedProducers, segment: &Segment, batch: &ScannedBatch) -> Result<(), StorageError> {
    /// Far more than a transaction marker takes.
    const MAX_CONTROL_BATCH: u64 = 64 << 10;
    let mut bytes = Vec::new();
    if batch.header.is_control() && batch.header.has_producer_id() && batch.size() <= MAX_CONTROL_BATCH {
        bytes.resize(batch.header.size(), 0);
        segment.file().handle()?.read_exact_at(&mut bytes, batch.position).at(segment.path())?;
    }
    loaded.aborted.extend(replay_producer(&mut loaded.producers, &batch.header, &bytes));
    Ok(())
}
