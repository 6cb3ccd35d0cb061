//! One cleaning pass over one log. It reads the dirty section into an offset map. Then it rewrites every segment from
//! the start of the log to the end of the mapped section, without the superseded records.
//!
//! A pass works on a snapshot of the log's segments, without the owner's lock. Only [`crate::Log::replace_segments`]
//! needs the lock. A step reads about one buffer, so that the caller can throttle between steps. A truncation aborts
//! the pass.

mod mapping;
mod output;
mod reading;
mod sizing;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch::{BatchHeader, MAX_BUFFERED_DECOMPRESSED_BYTES, RecordError, empty_batch, retain_records};
use vltava_replication::{EpochCache, LastRecord};
use vltava_types::{Offset, ProducerId, TimestampMs};

use output::{Changes, CleanedChunk, Output};
use reading::{Chunk, Cursor, ReadBatch};

use super::gaps::last_batches_of_epochs;
use super::groups::{GroupLimits, SegmentSizes, group_segments};
use super::offset_map::{OffsetMap, OffsetMapLimits};
use super::range::CleanableRange;
use super::retention::{BatchContext, RecordFacts, RecordsFate, batch_fate, is_retained, new_delete_horizon};
use super::swap::{CleanedSegment, remove_cleaned};
use super::transactions::CleanedTransactions;
use crate::error::AtPath;
use crate::log::deletion_guard::DeletionGuard;
use crate::segment::Segment;
use crate::{AbortedTransaction, LogConfig, StorageError};

/// The limit for a decompressed batch, which is held in memory while it is filtered. It exceeds the limit for produced
/// batches: a delete horizon can add up to ten bytes to each record, and a record has at least seven.
const MAX_UNCOMPRESSED_BYTES: usize = 3 * MAX_BUFFERED_DECOMPRESSED_BYTES;

/// The memory limits of one cleaner.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerOptions {
    pub map: OffsetMapLimits,
    /// `log.cleaner.io.buffer.size`: how much a step reads. A larger batch is read whole.
    pub io_buffer_bytes: usize,
}

/// Why a pass ended early. The segments that it has already replaced remain valid.
#[derive(Debug, thiserror::Error)]
pub enum CleaningError {
    /// The log was truncated during the pass. Try again later.
    #[error("the log was truncated during its cleaning")]
    Truncated,
    /// The log was deleted during the pass.
    #[error("the log was deleted during its cleaning")]
    Deleted,
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The batch passes its CRC, but its records are malformed or too large when decompressed.
    #[error("the batch at offset {offset} cannot be cleaned: {error}")]
    Batch { offset: Offset, error: RecordError },
    #[error(
        "the batch at offset {offset} has more keys than the {keys} that fit into a cleaner's share of \
         log.cleaner.dedupe.buffer.size"
    )]
    MapTooSmall { offset: Offset, keys: usize },
    #[error("the segment at offset {base_offset} would outgrow 2 GiB with the delete horizons of its tombstones")]
    SegmentTooLarge { base_offset: Offset },
}

/// The result of a step.
#[derive(Debug)]
pub enum CleaningStep {
    /// The step read and wrote this many bytes in total.
    Worked { bytes: u64 },
    /// Pass this to [`crate::Log::replace_segments`]. If that returns false, the pass is over.
    Replace(CleanedSegment),
    /// The pass is complete. Write the cleaner checkpoint.
    Done(CleanedUpTo),
}

/// The end offset of a completed pass, to be written to `cleaner-offset-checkpoint`.
#[derive(Debug)]
pub struct CleanedUpTo {
    offset: Offset,
    truncations: Arc<AtomicU64>,
    truncations_seen: u64,
}

impl CleanedUpTo {
    /// The exclusive end of the clean section. `None` if the log has been truncated since.
    #[must_use]
    pub fn offset_unless_stale(&self) -> Option<Offset> {
        (self.truncations.load(Ordering::Acquire) == self.truncations_seen).then_some(self.offset)
    }
}

/// What a pass read and wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningStats {
    pub bytes_read: u64,
    pub bytes_written: u64,
    /// The number of distinct keys in the mapped section.
    pub keys: usize,
    /// The total size of the cleaned segments, before and after cleaning.
    pub bytes_before: u64,
    pub bytes_after: u64,
}

/// A cleaning pass in progress. Created by [`crate::Log::begin_cleaning`].
#[derive(Debug)]
pub struct CleaningPass {
    pub(super) log: PassLog,
    range: CleanableRange,
    options: CleanerOptions,
    now: TimestampMs,
    map: OffsetMap,
    /// The start of the mapped section. Below the first dirty offset, only tombstones are mapped.
    mapped_start: Offset,
    /// The end of the mapped section.
    mapped_end: Offset,
    /// Only tombstones and markers below this offset may be removed: see [`CleaningPass::keep_deletions_from`].
    replicated_offset: Offset,
    phase: Phase,
    /// The groups of segments that remain to be cleaned. `None` until mapping is complete.
    groups: Option<VecDeque<Range<usize>>>,
    /// The transactions at the start of the first group, from which that group can be read again.
    group_transactions: CleanedTransactions,
    /// The size of the first group's cleaned segment, if it was measured: see [`sizing`].
    measured_bytes: Option<u64>,
    /// The base offset of the cleaned segment being written, so that [`CleaningPass::abandon`] can remove it.
    writing: Option<Offset>,
    /// A segment was replaced, and the directory has not been flushed since.
    has_replaced: bool,
    stats: CleaningStats,
}

/// The log as it was when the pass began.
#[derive(Debug)]
pub(super) struct PassLog {
    pub directory: PathBuf,
    pub config: Arc<LogConfig>,
    /// Cleaned segments are removed from this list: see [`CleaningPass::take_first_group`].
    pub segments: Vec<Arc<Segment>>,
    /// The aborted transactions with records below the last stable offset. Their markers may lie above it.
    pub aborted: Vec<AbortedTransaction>,
    pub producers: BTreeMap<ProducerId, LastRecord>,
    pub epochs: Arc<EpochCache>,
    pub tombstones_mapped_below: Arc<AtomicI64>,
    pub truncations: Arc<AtomicU64>,
    pub truncations_seen: u64,
    pub deletion_guard: DeletionGuard,
}

#[derive(Debug)]
enum Phase {
    Map {
        cursor: Cursor,
        transactions: CleanedTransactions,
    },
    /// Cleans the first remaining group without writing, and counts the bytes that it keeps.
    Measure {
        cursor: Cursor,
        transactions: CleanedTransactions,
        changes: Changes,
        bytes: u64,
    },
    /// Cleans the first remaining group.
    Clean {
        cursor: Cursor,
        transactions: CleanedTransactions,
        output: Option<Box<Output>>,
    },
    Done,
}

impl CleaningPass {
    pub(super) fn new(
        log: PassLog,
        range: CleanableRange,
        options: CleanerOptions,
        now: TimestampMs,
        seeds: [u64; 2],
    ) -> Self {
        let mapped_start = Offset(log.tombstones_mapped_below.load(Ordering::Acquire)).min(range.first_dirty_offset);
        let count = |start: Offset, end: Offset| u64::try_from(end.value() - start.value()).unwrap_or(0);
        let tombstones = count(mapped_start, range.first_dirty_offset).min(range.clean_bytes + range.dirty_bytes);
        let map = OffsetMap::new(options.map, tombstones + count(range.first_dirty_offset, range.end_offset), seeds);
        let mut pass = Self {
            log,
            range,
            options,
            now,
            map,
            mapped_start,
            mapped_end: range.end_offset,
            replicated_offset: Offset(i64::MAX),
            phase: Phase::Done,
            groups: None,
            group_transactions: CleanedTransactions::default(),
            measured_bytes: None,
            writing: None,
            has_replaced: false,
            stats: CleaningStats::default(),
        };
        pass.phase = pass.begin_mapping();
        pass
    }

    /// Keeps tombstones and transaction markers from `replicated_offset` on, however old they are. Some replica has not
    /// stored them yet. If it missed them, it would keep the deleted records or the open transaction forever.
    #[must_use]
    pub const fn keep_deletions_from(mut self, replicated_offset: Offset) -> Self {
        self.replicated_offset = replicated_offset;
        self
    }

    #[must_use]
    pub const fn stats(&self) -> CleaningStats {
        self.stats
    }

    /// Performs the next step. Blocks on the disk.
    pub fn step(&mut self) -> Result<CleaningStep, CleaningError> {
        let before = self.stats.bytes_read + self.stats.bytes_written;
        let deletion_guard = self.log.deletion_guard.clone();
        let step = deletion_guard.unless_deleted(|| self.try_step()).ok_or(CleaningError::Deleted)?;
        // Discard the result, even an error, if the log was truncated during the step.
        if self.log.truncations.load(Ordering::Acquire) != self.log.truncations_seen {
            return Err(CleaningError::Truncated);
        }
        Ok(step?.unwrap_or(CleaningStep::Worked { bytes: self.stats.bytes_read + self.stats.bytes_written - before }))
    }

    /// Ends a pass early, and removes its unfinished segment.
    pub fn abandon(mut self) -> Result<(), StorageError> {
        self.remove_output()
    }

    fn remove_output(&mut self) -> Result<(), StorageError> {
        let Some(base_offset) = self.writing.take() else { return Ok(()) };
        self.log.deletion_guard.unless_deleted(|| remove_cleaned(&self.log.directory, base_offset)).unwrap_or(Ok(()))
    }

    fn try_step(&mut self) -> Result<Option<CleaningStep>, CleaningError> {
        if std::mem::take(&mut self.has_replaced) {
            // Until this sync, a crash can restore the `.swap` names, and recovery completes the swap.
            fs::sync_dir(&self.log.directory).at(&self.log.directory)?;
        }
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Map { cursor, transactions } => self.map_step(cursor, transactions),
            Phase::Measure { cursor, transactions, changes, bytes } => {
                self.measure_step(cursor, transactions, changes, bytes).map(|()| None)
            }
            Phase::Clean { cursor, transactions, output } => self.clean_step(cursor, transactions, output),
            Phase::Done => {
                let PassLog { tombstones_mapped_below, truncations, truncations_seen, .. } = &self.log;
                tombstones_mapped_below.store(self.mapped_end.value(), Ordering::Release);
                let truncations = Arc::clone(truncations);
                let truncations_seen = *truncations_seen;
                let offset = self.mapped_end.max(self.range.first_dirty_offset);
                let cleaned = CleanedUpTo { offset, truncations, truncations_seen };
                Ok(Some(CleaningStep::Done(cleaned)))
            }
        }
    }

    fn begin_cleaning(&mut self) -> Phase {
        self.stats.keys = self.map.key_count();
        let sources = &self.log.segments[..self.segments_below(self.mapped_end)];
        let sizes: Vec<_> = sources
            .iter()
            .map(|segment| SegmentSizes {
                base_offset: segment.base_offset,
                bytes: segment.size(),
                offset_index_bytes: segment.offset_index.len() * 8,
                time_index_bytes: segment.time_index.len() * 12,
            })
            .collect();
        let end_offset = self.log.segments[sources.len()].base_offset;
        let limits = GroupLimits {
            segment_bytes: u64::from(self.log.config.segment_bytes),
            index_bytes: u64::from(self.log.config.segment_index_bytes),
        };
        let mut groups: VecDeque<_> = group_segments(&sizes, end_offset, limits).into();
        // Skip groups without batches: recovery identifies the sources of a cleaned segment by its last batch.
        groups.retain(|group| sizes[group.clone()].iter().any(|segment| segment.bytes > 0));
        self.groups = Some(groups);
        self.clean_first_group(self.transactions_from(self.log.segments[0].base_offset))
    }

    fn clean_first_group(&mut self, transactions: CleanedTransactions) -> Phase {
        let segment = self.first_group().map_or(0, |group| group.start);
        self.group_transactions = transactions.clone();
        self.measured_bytes = None;
        Phase::Clean { cursor: Cursor { segment, position: 0 }, transactions, output: None }
    }

    fn first_group(&self) -> Option<Range<usize>> {
        self.groups.as_ref()?.front().cloned()
    }

    fn transactions_from(&self, offset: Offset) -> CleanedTransactions {
        CleanedTransactions::new(&self.log.aborted, offset)
    }

    /// The number of segments that begin below the offset, excluding the active segment, which is never cleaned.
    fn segments_below(&self, offset: Offset) -> usize {
        let below = self.log.segments.partition_point(|segment| segment.base_offset < offset);
        below.min(self.log.segments.len() - 1)
    }

    fn clean_step(
        &mut self,
        mut cursor: Cursor,
        mut transactions: CleanedTransactions,
        output: Option<Box<Output>>,
    ) -> Result<Option<CleaningStep>, CleaningError> {
        let Some(group) = self.first_group() else { return Ok(None) };
        let mut output = match output {
            Some(output) => output,
            None => {
                self.writing = Some(self.log.segments[group.start].base_offset);
                Box::new(Output::create(&self.log, &group)?)
            }
        };
        let Some(chunk) = self.read_chunk(&mut cursor, group.end)? else {
            let step = self.finish_group(&output, transactions.take_aborted_with_data())?;
            self.phase = self.clean_first_group(transactions);
            return Ok(step);
        };
        let cleaned = self.clean_chunk(&chunk, &group, &mut transactions, &mut output.changes)?;
        output.write(&cleaned, self.log.config.index_interval_bytes)?;
        self.stats.bytes_written += cleaned.bytes.len() as u64;
        self.phase = Phase::Clean { cursor, transactions, output: Some(output) };
        Ok(None)
    }

    fn clean_chunk(
        &self,
        chunk: &Chunk,
        group: &Range<usize>,
        transactions: &mut CleanedTransactions,
        changes: &mut Changes,
    ) -> Result<CleanedChunk, CleaningError> {
        let last_batch_end = last_batch_end(&self.log.segments, group);
        let mut cleaned = CleanedChunk { bytes: Vec::with_capacity(chunk.bytes.len()), headers: Vec::new() };
        for batch in chunk.batches(&self.log)? {
            let is_discardable = batch.is_discardable(transactions)?;
            let next_epoch = self.log.epochs.epoch_of(batch.header.next_offset());
            let ends_epoch = next_epoch.is_some_and(|next| batch.header.partition_leader_epoch < next);
            let is_last = ends_epoch || batch.end == last_batch_end;
            let is_replicated = batch.header.next_offset() <= self.replicated_offset;
            let context = BatchContext { is_discardable, is_last, is_replicated, now: self.now };
            let kept = self.clean_batch(&batch, context)?;
            changes.is_changed |= kept.as_ref() != Some(&batch.bytes);
            changes.drops_marker |= batch.header.is_control() && kept.is_none();
            let gap = std::mem::replace(&mut changes.source_end, batch.header.next_offset())..batch.header.base_offset;
            for kept in last_batches_of_epochs(&self.log.epochs, gap).inspect(|_| changes.is_changed = true).chain(kept)
            {
                let header = BatchHeader::parse(&kept).expect("the batch was written or checked here");
                cleaned.headers.push((cleaned.bytes.len() as u64, header));
                cleaned.bytes.extend_from_slice(&kept);
            }
        }
        Ok(cleaned)
    }

    /// The cleaned batch, or `None` if the batch is removed.
    fn clean_batch(&self, batch: &ReadBatch, context: BatchContext) -> Result<Option<Bytes>, CleaningError> {
        let header = &batch.header;
        if header.base_offset >= self.mapped_end {
            // The batch is past the mapped section, in a segment that is only partly mapped.
            return Ok(Some(batch.bytes.clone()));
        }
        let fate = batch_fate(header, context, &self.log.producers);
        let is_past_horizon = context.is_past_horizon(header);
        let retained = match fate.records {
            RecordsFate::DropAll => None,
            RecordsFate::KeepAll | RecordsFate::ByKey => {
                let retained = retain_records(&batch.bytes, MAX_UNCOMPRESSED_BYTES, |record| {
                    let facts = RecordFacts {
                        offset: record.offset,
                        has_key: record.key.is_some(),
                        has_value: record.value.is_some(),
                        latest_of_key: record.key.as_ref().and_then(|key| self.map.get(key)),
                    };
                    fate.records == RecordsFate::KeepAll || is_retained(&facts, self.mapped_end, is_past_horizon)
                });
                let retained = retained.map_err(|error| CleaningError::Batch { offset: header.base_offset, error })?;
                Some(retained).filter(|retained| !retained.is_empty())
            }
        };
        Ok(match retained {
            Some(retained) => {
                let delete_retention_ms = self.log.config.delete_retention_ms;
                let has_tombstones = retained.has_tombstones();
                let horizon = new_delete_horizon(header, has_tombstones, fate, delete_retention_ms, self.now);
                Some(retained.into_batch(horizon))
            }
            None => fate.stays_empty.then(|| empty_batch(header)),
        })
    }

    /// Removes the group just cleaned from the snapshot, and returns its segments. A deleted file takes up space while
    /// it is open, so a pass that held all its sources would need free space for a second copy of the log.
    fn take_first_group(&mut self) -> Vec<Arc<Segment>> {
        let groups = self.groups.as_mut().expect("everything is mapped");
        let group = groups.pop_front().expect("a group was cleaned");
        for later in groups {
            *later = later.start - group.end..later.end - group.end;
        }
        self.log.segments.drain(..group.end).skip(group.start).collect()
    }

    fn finish_group(
        &mut self,
        output: &Output,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<Option<CleaningStep>, CleaningError> {
        let sources = self.take_first_group();
        let before: u64 = sources.iter().map(|segment| segment.size()).sum();
        let after = output.segment.size();
        self.stats.bytes_before += before;
        self.stats.bytes_after += after;
        // From here on, this function or `Log::replace_segments` is responsible for the cleaned files.
        self.writing = None;
        if sources.len() == 1 && !output.changes.is_changed {
            remove_cleaned(&self.log.directory, output.segment.base_offset)?;
            return Ok(None);
        }
        output.flush()?;
        self.has_replaced = true;
        let drops_marker = output.changes.drops_marker;
        let truncations_seen = self.log.truncations_seen;
        Ok(Some(CleaningStep::Replace(CleanedSegment { sources, aborted, drops_marker, truncations_seen })))
    }
}

/// Where the last batch of a group ends.
fn last_batch_end(segments: &[Arc<Segment>], group: &Range<usize>) -> Cursor {
    let segment = group.clone().rev().find(|index| segments[*index].size() > 0).expect("groups have batches");
    Cursor { segment, position: segments[segment].size() }
}
