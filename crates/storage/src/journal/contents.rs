//! Reads the journal that a crash has left.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use vltava_host::fs::{self, FileExt};
use vltava_types::{Offset, TopicId};

use super::format::{Entry, Location};
use super::merge::for_each_part;
use super::reader::Summary;
use super::{FILE_NAMES, live_files, mount, volume};
use crate::StorageError;
use crate::error::{AtPath, none_if_corrupt};
use crate::file::names::{LOG_SUFFIX, file_path};
use crate::state::partition_metadata;

/// What a log directory's journal holds.
#[derive(Debug, Default)]
pub(crate) struct JournalContents {
    log_dir: PathBuf,
    pub(super) files: Vec<Summary>,
    /// The files that are missing or outdated, or have a torn or corrupt part.
    pub corrupt_files: Vec<PathBuf>,
    /// Those of them that are missing or outdated, which no crash explains.
    pub lost_files: Vec<PathBuf>,
}

impl JournalContents {
    /// Reads both files without changing anything. A directory without a journal has no entries.
    pub fn read(log_dir: &Path) -> Result<Self, StorageError> {
        Self::read_with(log_dir, None)
    }

    /// Like [`JournalContents::read`], and searches `journal_dir` for a file that is not in its place.
    pub(super) fn read_with(log_dir: &Path, journal_dir: Option<&Path>) -> Result<Self, StorageError> {
        let mut contents = Self { log_dir: log_dir.to_owned(), ..Self::default() };
        for (name, recorded) in FILE_NAMES.into_iter().zip(live_files::read(log_dir)?) {
            let path = volume::locate(log_dir, name, recorded.salt, journal_dir);
            let is_elsewhere = path != log_dir.join(name);
            let mut file = match Summary::read(&path, recorded.salt) {
                Err(_) if is_elsewhere && mount::is_declared_lost(log_dir) => Summary::of_missing(&path, recorded.salt),
                read => read?,
            };
            let is_missing = recorded.salt.is_some() && file.size == 0;
            let recorded_end = if file.end.salt == recorded.end.salt { recorded.end.position } else { 0 };
            let is_stale = file.end.position < recorded_end;
            file.recorded_end = is_elsewhere.then_some(recorded_end);
            contents.corrupt_files.extend((file.is_corrupt || is_stale).then(|| path.clone()));
            contents.lost_files.extend((is_missing || file.is_outdated || is_stale).then_some(path));
            contents.files.push(file);
        }
        Ok(contents)
    }

    /// The offsets that a replay would restore, for each log whose segments lack any, or `only` for one.
    pub fn missing_from_segments(&self, only: Option<&str>) -> Result<BTreeMap<String, Range<Offset>>, StorageError> {
        // With the location up to which a replay would have restored the log.
        let mut logs: BTreeMap<String, (Range<Offset>, Location)> = BTreeMap::new();
        for_each_part(&self.files, |log, entries| {
            let directory = self.log_dir.join(log);
            for run in runs(entries).filter(|_| only.is_none_or(|only| only == log)) {
                let segment = run[0].segment_base_offset;
                let end = run[run.len() - 1].end();
                let restored = logs.get(log).map(|(_, restored)| restored).filter(|restored| restored.0 == segment);
                let length = restored.map_or(0, |restored| restored.1);
                if is_log_of(&directory, run[0].topic_id)?
                    && let Some(offsets) = missing_from_segment(&directory, run, length)?
                {
                    let (missing, restored) = logs.entry(log.to_owned()).or_insert((offsets.clone(), (segment, 0)));
                    (missing.end, *restored) = (missing.end.max(offsets.end), (segment, length.max(end)));
                } else if let Some((missing, restored)) = logs.get_mut(log)
                    && *restored == run[0].location()
                {
                    // The segment has these bytes, but they follow a gap.
                    (missing.end, restored.1) = (run[run.len() - 1].offsets.end, end);
                }
            }
            Ok(())
        })?;
        Ok(logs.into_iter().map(|(log, (missing, _))| (log, missing)).collect())
    }
}

fn share_segment(entry: &Entry, next: &Entry) -> bool {
    (entry.topic_id, entry.segment_base_offset) == (next.topic_id, next.segment_base_offset)
}

/// Groups a log's entries into consecutive bytes of one segment.
pub(super) fn runs(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|entry, next| share_segment(entry, next) && entry.end() == next.position)
}

/// Whether the directory exists and has no other topic id. An operator may have replaced it.
pub(super) fn is_log_of(directory: &Path, topic_id: TopicId) -> Result<bool, StorageError> {
    let exists =
        fs::metadata(directory).map_or_else(|error| error.kind() != ErrorKind::NotFound, |found| found.is_dir());
    Ok(exists && none_if_corrupt(partition_metadata::read(directory))?.is_none_or(|id| id == topic_id))
}

/// Whether the log in `directory` has the entry's bytes in their place.
pub(super) fn is_in_segment(directory: &Path, entry: &Entry) -> bool {
    let file = fs::OpenOptions::new().read(true).open(file_path(directory, entry.segment_base_offset, LOG_SUFFIX));
    file.and_then(|file| has_bytes(&file, entry)).unwrap_or(false)
}

fn has_bytes(segment: &fs::File, entry: &Entry) -> std::io::Result<bool> {
    let mut stored = vec![0; entry.bytes.len()];
    match segment.read_exact_at(&mut stored, entry.position) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| entry.bytes == stored),
    }
}

/// The offsets from the first entry that the segment lacks to the end of the run. `None` also if the disk has lost the
/// segment, or synced bytes that precede the run.
fn missing_from_segment(
    directory: &Path,
    run: &[Entry],
    restored_length: u64,
) -> Result<Option<Range<Offset>>, StorageError> {
    let path = file_path(directory, run[0].segment_base_offset, LOG_SUFFIX);
    let file = match fs::OpenOptions::new().read(true).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.at(&path)?,
    };
    if file.metadata().at(&path)?.len().max(restored_length) < run[0].position {
        return Ok(None);
    }
    for entry in run {
        if !has_bytes(&file, entry).at(&path)? {
            return Ok(Some(entry.offsets.start..run[run.len() - 1].offsets.end));
        }
    }
    Ok(None)
}
