//! The partition's side of compaction: finds the cleanable range and swaps in cleaned segments. Every replica compacts
//! its own log, and only committed records.

use vltava_storage::{
    CleanableRange, CleanedSegment, CleanedUpTo, CleanerOptions, CleaningError, CleaningPass, Log, StorageError,
    cleanable_range,
};
use vltava_types::{Offset, TimestampMs};

use super::read::last_stable_offset;
use super::status::Event;
use super::{Partition, Role, State};

/// What a failed pass means for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    /// Retry later: the log was truncated, moved or deleted, or its disk is full or has failed.
    TryLater,
    /// Another pass would fail too.
    Uncleanable,
}

impl Partition {
    /// The range that may be cleaned now, and `min.cleanable.dirty.ratio`. `None` if the topic is not compacted, or
    /// the log is unusable or being moved.
    pub(crate) fn cleanable_range(&self, now: TimestampMs) -> Option<(CleanableRange, f64)> {
        let range = {
            let state = self.state.lock();
            let log = self.compacted_log(&state)?;
            self.range_of(&state, log, now)
        };
        self.ok_or_report(range)
    }

    /// Whether the log is usable and its topic is compacted.
    pub(crate) fn is_compacted(&self) -> bool {
        self.state.lock().log.as_ref().is_some_and(|log| log.config().is_compacted && !self.is_unusable())
    }

    /// Starts a pass over the cleanable range, if one is due.
    pub(crate) fn begin_cleaning(&self, options: CleanerOptions, now: TimestampMs) -> Option<CleaningPass> {
        let mut state = self.state.lock();
        let log = self.compacted_log(&state)?;
        let (range, min_ratio) = match self.range_of(&state, log, now) {
            Ok(found) => found,
            Err(error) => {
                drop(state);
                self.on_read_error(&error);
                return None;
            }
        };
        if !range.is_due(min_ratio) {
            return None;
        }
        let last_stable_offset = last_stable_offset(log, state.role.offsets().high_watermark);
        let replicated_offset = match &state.role {
            Role::Leader(leader) => leader.replicated_offset(),
            Role::Follower(_) => self.status().replicated_offset,
        };
        let pass = log.begin_cleaning(range, last_stable_offset, options, now);
        state.completeness.on_cleaning(replicated_offset.min(last_stable_offset));
        let kept_from = state.completeness.tombstones_removed_below();
        let disk = self.disk();
        drop(state);
        if let Err(error) = disk.log_dir.checkpoint_kept_tombstones(&self.name, &range, kept_from) {
            disk.on_error(&error);
            // The pass still runs, because it may free the space that the checkpoint needs.
            return Some(pass.keep_deletions_from(Offset(0)));
        }
        Some(pass.keep_deletions_from(replicated_offset))
    }

    /// Records the leader's report that every replica has flushed the records below this offset.
    pub(crate) fn on_replicated(&self, replicated_offset: Offset) {
        self.transition(Event::Replicated(replicated_offset));
    }

    /// See [`Log::roll_for_compaction`]. After an error, the next call tries again.
    pub(crate) fn roll_for_compaction(&self, now: TimestampMs) {
        let mut state = self.state.lock();
        let is_cleanable = self.compacted_log(&state).is_some();
        match state.log.as_mut().filter(|_| is_cleanable).map(|log| log.roll_for_compaction(now)) {
            // Only flushed records are cleaned, and no append may follow to trigger a flush.
            Some(Ok(true)) => self.mark_dirty(),
            Some(Err(error)) => self.disk.read().on_error(&error),
            Some(Ok(false)) | None => {}
        }
    }

    /// Replaces the source segments with a cleaned one. Returns false if the log has changed or is being moved, which
    /// ends the pass.
    pub(crate) fn replace_segments(&self, cleaned: &CleanedSegment, now: TimestampMs) -> Result<bool, StorageError> {
        let mut state = self.state.lock();
        match &mut state.log {
            Some(log) if !self.is_unusable() => {
                // A partial swap leaves memory and disk inconsistent, so any failure is reported as a disk error.
                let outcome = log.replace_segments(cleaned, now);
                let replaced = outcome.inspect_err(|error| self.disk.read().on_error(error))?;
                if replaced {
                    // The new segment's files stay open until the log is fully flushed.
                    self.mark_dirty();
                }
                Ok(replaced)
            }
            _ => Ok(false),
        }
    }

    /// Checkpoints the progress of a completed pass.
    pub(crate) fn on_cleaned(&self, cleaned: &CleanedUpTo) {
        // A closed log's checkpoints have been removed, and must not be written again.
        let state = self.state.lock();
        if state.log.is_some()
            && let Err(error) = self.disk.read().log_dir.checkpoint_cleaned(&self.name, cleaned)
        {
            self.disk.read().on_error(&error);
        }
    }

    /// Handles a failed pass. Corruption and disk failures are treated as in any other read or write.
    pub(crate) fn on_cleaning_failed(&self, error: &CleaningError) -> AfterFailure {
        // A deletion or a move renames the directory during the pass, which then cannot find its files.
        let is_elsewhere = |log: &Log| match error {
            CleaningError::Storage(StorageError::Io { path, .. }) => !path.starts_with(log.directory()),
            _ => false,
        };
        if self.state.lock().log.as_ref().is_none_or(is_elsewhere) {
            return AfterFailure::TryLater;
        }
        match error {
            CleaningError::Truncated | CleaningError::Deleted | CleaningError::Storage(StorageError::Truncated) => {
                AfterFailure::TryLater
            }
            CleaningError::Storage(error) if error.is_full() => {
                self.disk.read().on_error(error);
                tracing::warn!(
                    name: "every-30-seconds",
                    partition = %self.name, %error, "not enough free space to compact the log; will retry"
                );
                AfterFailure::TryLater
            }
            CleaningError::Storage(error) => {
                self.on_read_error(error);
                if error.is_io() { AfterFailure::TryLater } else { AfterFailure::Uncleanable }
            }
            CleaningError::Batch { .. } | CleaningError::MapTooSmall { .. } | CleaningError::SegmentTooLarge { .. } => {
                AfterFailure::Uncleanable
            }
        }
    }

    /// The number of truncations. A truncation may remove whatever made the log uncleanable.
    pub(crate) fn truncation_count(&self) -> u64 {
        self.state.lock().log.as_ref().map_or(0, Log::truncation_count)
    }

    fn compacted_log<'a>(&self, state: &'a State) -> Option<&'a Log> {
        state.log.as_ref().filter(|log| log.config().is_compacted && !self.is_unusable() && !log.is_being_copied())
    }

    fn range_of(&self, state: &State, log: &Log, now: TimestampMs) -> Result<(CleanableRange, f64), StorageError> {
        let cleaned_up_to = self.disk.read().log_dir.cleaned_up_to(&self.name);
        let last_stable_offset = last_stable_offset(log, state.role.offsets().high_watermark);
        // A swap is durable at once, so the records that supersede the dropped ones must already be flushed.
        let facts = log.cleaning_facts(last_stable_offset.min(log.recovery_point()), cleaned_up_to)?;
        Ok((cleanable_range(&facts, cleaned_up_to, now), facts.min_cleanable_dirty_ratio))
    }

    /// Reports an error as a read error. Call it without the partition lock, which the handling of corruption takes.
    fn ok_or_report<T>(&self, found: Result<T, StorageError>) -> Option<T> {
        match found {
            Ok(found) => Some(found),
            Err(error) => {
                self.on_read_error(&error);
                None
            }
        }
    }
}
