//! Keeps the records that a truncation or a reset is about to remove.
//!
//! A truncation shortens one segment in place and unlinks the later ones. So that one is copied, and the others get a
//! hard link. A reset unlinks every segment. A segment that may stay in the log is copied, because it can change.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::fs::{self, FileExt};
use vltava_types::Offset;

use super::{SetAsideReason, build};
use crate::error::{AtPath, none_if_corrupt};
use crate::log_dir::name_of;
use crate::segment::{LOG_SUFFIX, Segment, file_path};
use crate::{Log, LogDir, StorageError, partition_metadata};

const COPY_BYTES: u64 = 1 << 20;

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
        build(self.path(), name_of(&log.directory), id, reason, fill).map(Some)
    }
}

/// Keeps a segment's `tail` from a position on, and `whole` segments, of the log that is being recovered in `directory`.
/// Durable on return.
pub(crate) fn set_aside_segments(
    directory: &Path,
    tail: Option<(&Segment, u64)>,
    whole: &[&Segment],
    reason: SetAsideReason,
) -> Result<(), StorageError> {
    let topic_id = none_if_corrupt(partition_metadata::read(directory))?;
    let fill = |item: &Path| {
        let target = |segment: &Segment| file_path(item, segment.base_offset, LOG_SUFFIX);
        tail.into_iter().try_for_each(|(segment, position)| copy(segment, position, &target(segment)))?;
        whole.iter().try_for_each(|segment| link(segment, &target(segment)))?;
        topic_id.map_or(Ok(()), |topic_id| partition_metadata::write(item, topic_id))
    };
    let log_dir = directory.parent().expect("a log is in a log directory");
    build(log_dir, name_of(directory), u128::from_be_bytes(vltava_host::random::bytes()), reason, fill).map(drop)
}

/// Identifies the records without reading them. Other records at the same offsets have another leader epoch.
fn fingerprint(log: &Log, segments: &[&Arc<Segment>], offsets: &Range<Offset>, reason: SetAsideReason) -> u128 {
    let checksum = |text: String| u128::from(crc32c::crc32c(text.as_bytes()));
    let segments: Vec<_> = segments.iter().map(|segment| segment.info()).collect();
    checksum(format!("{} {reason} {offsets:?} {segments:?}", log.topic_id)) << 96
        | checksum(format!("{:?}", log.epochs.entries())) << 64
        | u128::from(offsets.start.value().unsigned_abs())
}

fn link(segment: &Segment, target: &Path) -> Result<(), StorageError> {
    segment.file().sync_data()?;
    // Some file systems have no hard links. Any other cause makes the copy fail too.
    fs::hard_link(segment.path(), target).or_else(|_| copy(segment, 0, target))
}

fn copy(segment: &Segment, start: u64, target: &Path) -> Result<(), StorageError> {
    let source = segment.file().handle()?;
    // A damaged file may be shorter than the segment.
    let end = source.metadata().at(segment.path())?.len().min(segment.size());
    let file = fs::OpenOptions::new().write(true).create_new(true).open(target).at_or_full(target)?;
    // A copy that cannot succeed must not take the space of other logs at each retry.
    if fs::space(target).is_ok_and(|space| space.available_bytes < end.saturating_sub(start)) {
        return Err(StorageError::Full { path: target.to_owned() });
    }
    let mut buffer = Vec::new();
    for position in (start..end).step_by(COPY_BYTES as usize) {
        buffer.resize((end - position).min(COPY_BYTES) as usize, 0);
        source.read_exact_at(&mut buffer, position).at(segment.path())?;
        file.write_all_at(&buffer, position - start).at_or_full(target)?;
    }
    file.sync_data().at_or_full(target)
}
