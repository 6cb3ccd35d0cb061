//! Keeps the records that a truncation or a reset is about to remove.
//!
//! A truncation shortens one segment in place and unlinks the later ones. So that one is copied, and the others get a
//! hard link. A reset unlinks every segment. A segment that may stay in the log is copied, because it can change.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_types::Offset;

use crate::error::none_if_corrupt;
use crate::file::names::name_of;
use crate::file::names::{LOG_SUFFIX, file_path};
use crate::segment::Segment;
use crate::set_aside::{SetAsideReason, build, copy, link};
use crate::state::partition_metadata;
use crate::{Log, LogDir, StorageError};

impl LogDir {
    /// Keeps at least the records at `offsets`, and returns the item's directory, or `None` if there are none. The log
    /// is unchanged, and may be corrupt. Durable on return. A retry returns the same item. After an error the caller
    /// must not remove the records.
    ///
    /// The caller then truncates the log at `offsets.start`, raises its start to `offsets.end`, or resets it. After
    /// [`SetAsideReason::CorruptLog`] for the whole log it must use [`Log::reset`].
    pub fn set_aside_records(
        &self,
        log: &Log,
        offsets: Range<Offset>,
        reason: SetAsideReason,
    ) -> Result<Option<PathBuf>, StorageError> {
        let is_reset = reason == SetAsideReason::CorruptLog && offsets.start <= log.log_start_offset;
        if !is_reset && offsets.start >= offsets.end.min(log.log_end_offset) {
            return Ok(None);
        }
        let first = log.segments.partition_point(|segment| segment.base_offset <= offsets.start).saturating_sub(1);
        let is_kept = |segment: &&Arc<Segment>| segment.size() > 0 && (is_reset || segment.base_offset < offsets.end);
        let segments: Vec<_> = log.segments[first..].iter().filter(is_kept).collect();
        if segments.is_empty() {
            return Ok(None);
        }
        let is_tail = log.log_start_offset < offsets.start && log.log_end_offset <= offsets.end;
        let at_end = log.segments.iter().rfind(|segment| segment.base_offset <= offsets.end);
        let surviving = at_end.filter(|_| !is_tail).map(|segment| segment.base_offset);
        let id = fingerprint(log, &segments, &offsets, reason);
        let fill = |item: &Path| {
            for segment in segments {
                let target = file_path(item, segment.base_offset, LOG_SUFFIX);
                if is_reset || (offsets.start < segment.base_offset && surviving != Some(segment.base_offset)) {
                    link(segment, &target)?;
                } else {
                    let batch = none_if_corrupt(segment.find(offsets.start, segment.size()))?;
                    copy(segment, batch.map_or(0, |batch| batch.position), &target)?;
                }
            }
            partition_metadata::write(item, log.topic_id)
        };
        let item = build(self.path(), name_of(&log.directory), id, reason, fill);
        self.on_set_aside();
        item.map(Some)
    }
}

/// Identifies the records without reading them. Other records at the same offsets have another leader epoch.
fn fingerprint(log: &Log, segments: &[&Arc<Segment>], offsets: &Range<Offset>, reason: SetAsideReason) -> u128 {
    let checksum = |text: String| u128::from(crc32c::crc32c(text.as_bytes()));
    let segments: Vec<_> = segments.iter().map(|segment| segment.info()).collect();
    checksum(format!("{} {reason} {offsets:?} {segments:?}", log.topic_id)) << 96
        | checksum(format!("{:?}", log.epochs.entries())) << 64
        | u128::from(offsets.start.value().unsigned_abs())
}
