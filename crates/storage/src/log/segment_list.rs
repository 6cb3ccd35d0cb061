//! `vltava-segments-<topic id>`: the base offsets of a partition's segments, one on each line after a checksum.
//!
//! A copy that is updated without deletions keeps the files of a deleted topic among those of its successor. Kafka's
//! formats do not name their topic, but such a directory has two of these lists. Only then does recovery use one, so a
//! list is never synced, and a missing or outdated one is simply written again.
//!
//! If the lists cannot tell the segments apart, the log does not open, and stays as it is for the operator.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::{Offset, TopicId};

use crate::error::{AtPath, ignore_if_full, none_if_corrupt};
use crate::file::names::{
    LOG_SUFFIX, SEGMENT_LIST_PREFIX, SNAPSHOT_SUFFIX, SWAP_SUFFIX, file_path, name_of, numbered_file,
    segment_list_owner,
};
use crate::file::{checked_file, remove_if_present};
use crate::segment::Segment;
use crate::segment::transaction_index::CHECKSUMS_FILE;
use crate::set_aside::set_aside_segments;
use crate::{Log, LogOptions, SetAsideReason, StorageError};

/// The most segments that an error names.
const MAX_NAMED: usize = 20;

impl Log {
    /// Call this after the segments have changed. The metadata log and future logs have no list.
    pub(crate) fn write_segment_list(&self) -> Result<(), StorageError> {
        if self.recovery_points.is_none() || self.topic_id.is_zero() {
            return Ok(());
        }
        let path = path_of(&self.directory, self.topic_id);
        let text: String = self.segments.iter().map(|segment| format!("{}\n", segment.base_offset)).collect();
        if checked_file::read(&path).as_ref() == Some(&text) {
            return Ok(());
        }
        ignore_if_full(checked_file::write_unsynced(&path, &text))
    }
}

/// The lists that other topics have left in the directory.
pub(crate) fn of_other_topics(directory: &Path, topic_id: TopicId) -> Result<Vec<PathBuf>, StorageError> {
    let mut lists = files_in(directory)?;
    lists.retain(|path| segment_list_owner(name_of(path)).is_some_and(|id| id != topic_id));
    Ok(lists)
}

/// For a log whose segments an operator has confirmed: removes the derived files that another topic may have left.
pub(crate) fn keep_all_segments(directory: &Path) -> Result<(), StorageError> {
    let files = files_in(directory)?;
    if let Some(path) = files.iter().find(|path| name_of(path).ends_with(".log.swap")) {
        let reason = "this compacted segment may be the only copy of its records. If they are this partition's, remove \
                      the .swap suffix, after moving any file of that name elsewhere. If not, move this file elsewhere";
        return Err(StorageError::Foreign { path: path.clone(), reason: reason.to_owned() });
    }
    remove_unlisted(directory, &files, &base_offsets(&files), false)
}

/// If another topic has left files in the directory, sets its segments aside and removes the rest. Fails, and changes
/// nothing, if the topic of a segment is unknown.
pub(crate) fn remove_other_topics(
    directory: &Path,
    topic_id: TopicId,
    options: &LogOptions,
) -> Result<(), StorageError> {
    let others = of_other_topics(directory, topic_id)?;
    if others.is_empty() || (topic_id.is_zero() && others.len() == 1) {
        return Ok(());
    }
    let files = files_in(directory)?;
    let segments = base_offsets(&files);
    let mut own = read(&path_of(directory, topic_id)).unwrap_or_default();
    // An older release or a power loss may have left the list behind the log.
    while let Some(&last) = own.last().filter(|last| segments.contains(last))
        && let Some(end) = none_if_corrupt(Segment::open(directory, last)?.end_below(Offset(i64::MAX)).map(Some))?
        && last < end
        && end < options.recovery_point
    {
        own.insert(end);
    }
    // The other topic's list omits what it had deleted. After its last segment, either list may be the outdated one.
    let last_foreign = others.iter().filter_map(|path| read(path)).flatten().max();
    let is_explained = segments.difference(&own).all(|offset| Some(*offset) <= last_foreign);
    if !is_explained || own.last().is_none_or(|last| !segments.contains(last)) {
        return Err(unknown_topic(directory, &segments, &own));
    }
    remove_unlisted(directory, &files, &own, options.clean_shutdown)?;
    others.iter().try_for_each(|path| remove_if_present(path))
}

fn unknown_topic(directory: &Path, segments: &BTreeSet<Offset>, own: &BTreeSet<Offset>) -> StorageError {
    let names: Vec<_> = segments
        .difference(own)
        .map(|offset| name_of(&file_path(directory, *offset, LOG_SUFFIX)).to_owned())
        .take(MAX_NAMED)
        .collect();
    let reason = format!(
        "partition.metadata has a wrong topic id, or the directory also has files of another topic, as after a copy \
         without deletions. The first segments of unknown origin are {names:?}"
    );
    StorageError::Foreign { path: directory.to_owned(), reason }
}

fn base_offsets(files: &[PathBuf]) -> BTreeSet<Offset> {
    let logs = files.iter().filter_map(|path| numbered_file(path)).filter(|(_, suffix)| *suffix == LOG_SUFFIX);
    logs.map(|(base_offset, _)| base_offset).collect()
}

fn files_in(directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()).at(directory)
}

/// Also removes the derived files whose topic is unknown, which recovery then rebuilds. Durable on return.
fn remove_unlisted(
    directory: &Path,
    files: &[PathBuf],
    own: &BTreeSet<Offset>,
    is_clean: bool,
) -> Result<(), StorageError> {
    // Compaction can repeat a swap as long as it has removed no source.
    let has_sources = is_clean || own.iter().all(|offset| files.contains(&file_path(directory, *offset, LOG_SUFFIX)));
    let mut segments = vec![];
    for path in files {
        let Some((offset, suffix)) = numbered_file(path) else { continue };
        match suffix {
            LOG_SUFFIX if !own.contains(&offset) => segments.push(Segment::open(directory, offset)?),
            // The first segment's snapshot cannot be rebuilt. The roll that wrote it has replaced any older one.
            SNAPSHOT_SUFFIX if own.first() != Some(&offset) => remove_if_present(path)?,
            _ if suffix.ends_with(SWAP_SUFFIX) && has_sources => remove_if_present(path)?,
            _ => {}
        }
    }
    let filled: Vec<_> = segments.iter().filter(|segment| segment.size() > 0).collect();
    if !filled.is_empty() {
        set_aside_segments(directory, None, &filled, SetAsideReason::Diverged)?;
    }
    segments.iter().flat_map(Segment::paths).try_for_each(remove_if_present)?;
    remove_if_present(&directory.join(CHECKSUMS_FILE))?;
    fs::sync_dir(directory).at(directory)
}

fn read(path: &Path) -> Option<BTreeSet<Offset>> {
    Some(checked_file::read(path)?.lines().filter_map(|line| line.parse().ok().map(Offset)).collect())
}

pub(crate) fn path_of(directory: &Path, topic_id: TopicId) -> PathBuf {
    directory.join(format!("{SEGMENT_LIST_PREFIX}{topic_id}"))
}
