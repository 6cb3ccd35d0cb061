//! Copies or links files into an item.

use std::path::Path;

use vltava_host::fs::{self, FileExt};

use super::{SetAsideReason, build};
use crate::StorageError;
use crate::error::{AtPath, none_if_corrupt};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{LOG_SUFFIX, file_path, name_of};
use crate::segment::Segment;
use crate::state::partition_metadata;

const COPY_BYTES: u64 = 1 << 20;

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

/// Keeps a copy of a file from outside the log directory. Durable on return.
pub(crate) fn set_aside_copy(log_dir: &Path, path: &Path, reason: SetAsideReason) -> Result<(), StorageError> {
    let file = LazyFile::for_reading(path.to_owned())?;
    let name = name_of(path);
    let fill = |item: &Path| copy_file(&file, 0, u64::MAX, &item.join(name));
    build(log_dir, name, u128::from_be_bytes(vltava_host::random::bytes()), reason, fill).map(drop)
}

pub(crate) fn link(segment: &Segment, target: &Path) -> Result<(), StorageError> {
    segment.file().sync_data()?;
    // Some file systems have no hard links. Any other cause makes the copy fail too.
    fs::hard_link(segment.path(), target).or_else(|_| copy(segment, 0, target))
}

pub(crate) fn copy(segment: &Segment, start: u64, target: &Path) -> Result<(), StorageError> {
    copy_file(segment.file(), start, segment.size(), target)
}

fn copy_file(original: &LazyFile, start: u64, end: u64, target: &Path) -> Result<(), StorageError> {
    let source = original.handle()?;
    // A damaged file may be shorter than the segment.
    let end = source.metadata().at(original.path())?.len().min(end);
    let file = fs::OpenOptions::new().write(true).create_new(true).open(target).at_or_full(target)?;
    // A copy that cannot succeed must not take the space of other logs at each retry.
    if fs::space(target).is_ok_and(|space| space.available_bytes < end.saturating_sub(start)) {
        return Err(StorageError::Full { path: target.to_owned() });
    }
    let mut buffer = Vec::new();
    for position in (start..end).step_by(COPY_BYTES as usize) {
        buffer.resize((end - position).min(COPY_BYTES) as usize, 0);
        source.read_exact_at(&mut buffer, position).at(original.path())?;
        file.write_all_at(&buffer, position - start).at_or_full(target)?;
    }
    file.sync_data().at_or_full(target)
}
