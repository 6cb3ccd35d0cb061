//! Log compaction: keeps the last record of each key, like Kafka's log cleaner.
//!
//! Pure functions make the decisions. [`cleanable_range`] and [`dirtiest`] choose what to clean. [`retention`] decides
//! which batches and records to keep, and [`transactions`] tracks aborted data. A [`CleaningPass`] does the reading and
//! writing, and [`Log::replace_segments`] swaps the result in (see [`swap`]). The owner of the logs chooses a log, runs
//! the pass, and writes `cleaner-offset-checkpoint`.
//!
//! Invariants:
//! - Compaction changes neither the offset, timestamp or bytes of a retained record, nor the offset range of a batch.
//! - A tombstone is never removed before the records that it deletes. Segments are cleaned oldest first, and an
//!   interrupted pass is repeated from the same first dirty offset.
//! - A tombstone is removed only if its key was mapped since the log was opened. A checkpoint that is too high
//!   therefore revives no deleted value.
//!
//! Every replica compacts its own log, from a snapshot of the segments.

mod gaps;
mod groups;
mod offset_map;
mod pass;
mod range;
mod retention;
mod swap;
mod transactions;

use std::sync::Arc;

use vltava_types::{Offset, TimestampMs};

pub(crate) use gaps::empty_batch_at;
pub use offset_map::OffsetMapLimits;
pub use pass::{CleanedUpTo, CleanerOptions, CleaningError, CleaningPass, CleaningStats, CleaningStep};
pub use range::{CleanableRange, LogFacts, SegmentFacts, cleanable_range, dirtiest};
pub use swap::CleanedSegment;
pub(crate) use swap::finish_interrupted_swaps;

use crate::segment::transaction_index::overlapping;
use crate::{Log, StorageError};
use pass::PassLog;

impl Log {
    /// Rolls the active segment if its first record has waited for longer than `max.compaction.lag.ms`, and returns
    /// whether it did. The active segment is never cleaned, and in an idle log no append rolls it.
    pub fn roll_for_compaction(&mut self, now: TimestampMs) -> Result<bool, StorageError> {
        let is_overdue = |age_ms| age_ms > self.config.max_compaction_lag_ms;
        if !self.config.is_compacted || !self.active.age_ms(now.value()).is_some_and(is_overdue) {
            return Ok(false);
        }
        self.roll(self.log_end_offset).map(|()| true)
    }

    /// Collects the input of [`cleanable_range`]. Segments below `cleaned_up_to` are not read.
    pub fn cleaning_facts(
        &self,
        last_stable_offset: Offset,
        cleaned_up_to: Option<Offset>,
    ) -> Result<LogFacts, StorageError> {
        let config = &self.config;
        // Only this setting requires reading a segment.
        let has_max_lag = config.max_compaction_lag_ms < i64::MAX;
        let mut segments = Vec::with_capacity(self.segments.len());
        for (index, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(index + 1).map(|next| next.base_offset);
            let is_dirty = next.is_some_and(|next| cleaned_up_to.is_none_or(|cleaned| cleaned < next));
            let info = segment.info();
            let first_timestamp = if has_max_lag && is_dirty { segment.first_timestamp()? } else { None };
            segments.push(SegmentFacts {
                base_offset: info.base_offset,
                size_bytes: info.size_bytes,
                largest_timestamp: info.largest_timestamp,
                first_timestamp: first_timestamp.map(TimestampMs),
            });
        }
        Ok(LogFacts {
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            last_stable_offset,
            segments,
            min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: config.min_compaction_lag_ms,
            max_compaction_lag_ms: config.max_compaction_lag_ms,
        })
    }

    /// Begins a pass over `range`, which [`cleanable_range`] must have returned for the log's current state.
    #[must_use]
    pub fn begin_cleaning(
        &self,
        range: CleanableRange,
        last_stable_offset: Offset,
        options: CleanerOptions,
        now: TimestampMs,
    ) -> CleaningPass {
        let log = PassLog {
            directory: self.directory.clone(),
            config: Arc::clone(&self.config),
            segments: Vec::clone(&self.segments),
            aborted: overlapping(&self.segments, self.segments[0].base_offset..last_stable_offset),
            producers: self.producers.last_records(),
            epochs: Arc::clone(&self.epochs),
            tombstones_mapped_below: Arc::clone(&self.tombstones_mapped_below),
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncation_count(),
            deletion_guard: self.deletion_guard.clone(),
        };
        let seeds = [vltava_host::random::u64(), vltava_host::random::u64()];
        CleaningPass::new(log, range, options, now, seeds)
    }
}
