//! Reads the journal that a crash has left.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_host::fs::{self, FileExt};
use vltava_types::Offset;

use super::format::{self, Entry};
use super::{FILE_NAMES, live_files, mount, volume};
use crate::StorageError;
use crate::error::{AtPath, none_if_corrupt};
use crate::file::names::{LOG_SUFFIX, file_path};
use crate::state::partition_metadata;

/// The live entries of a log directory's journal.
#[derive(Debug, Default)]
pub(crate) struct JournalContents {
    log_dir: PathBuf,
    /// Where the files are, or should be.
    pub(super) files: Vec<PathBuf>,
    /// By log, ordered by segment and position.
    pub(super) entries: BTreeMap<String, Vec<Entry>>,
    /// The files that are missing or outdated, or have a torn or corrupt part.
    pub corrupt_files: Vec<PathBuf>,
    /// Those of them that are missing or outdated, which no crash explains.
    pub lost_files: Vec<PathBuf>,
    /// The files with data, but without a known salt to tell which entries are live.
    pub(super) unreadable_files: Vec<PathBuf>,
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
            let bytes = match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                Err(_) if is_elsewhere && mount::is_declared_lost(log_dir) => Vec::new(),
                read => read.at(&path)?,
            };
            let is_missing = recorded.salt.is_some() && bytes.is_empty();
            let decoded = format::decode_with(&Bytes::from(bytes), recorded.salt);
            let recorded_end = if decoded.end.salt == recorded.end.salt { recorded.end.position } else { 0 };
            let is_stale = decoded.end.position < recorded_end;
            for (log, mut entries) in decoded.entries {
                for entry in &mut entries {
                    entry.is_unrecorded = is_elsewhere && recorded_end <= entry.file_position;
                }
                contents.entries.entry(log).or_default().extend(entries);
            }
            contents.unreadable_files.extend(decoded.is_unreadable.then(|| path.clone()));
            contents.corrupt_files.extend((decoded.is_corrupt || is_stale).then(|| path.clone()));
            contents.lost_files.extend((is_missing || decoded.is_outdated || is_stale).then(|| path.clone()));
            contents.files.push(path);
        }
        for entries in contents.entries.values_mut() {
            entries.sort_by_key(|entry| (entry.segment_base_offset, entry.position));
        }
        Ok(contents)
    }

    /// The offsets of the log that a replay would restore, if its segments lack any.
    pub fn missing_from_segments(&self, log: &str) -> Result<Option<Range<Offset>>, StorageError> {
        let directory = self.log_dir.join(log);
        let mut missing: Option<Range<Offset>> = None;
        // The segment of the previous run, and the length that a replay would have given it.
        let mut restored = (Offset(0), 0);
        for run in self.entries.get(log).into_iter().flat_map(|entries| runs(entries)) {
            let (segment, last) = (run[0].segment_base_offset, &run[run.len() - 1]);
            let length = if restored.0 == segment { restored.1 } else { 0 };
            if is_log_of(&directory, &run[0])?
                && let Some(offsets) = missing_from_segment(&directory, run, length)?
            {
                missing = Some(missing.map_or(offsets.clone(), |earlier| earlier.start..earlier.end.max(offsets.end)));
                restored = (segment, length.max(last.position + last.bytes.len() as u64));
            }
        }
        Ok(missing)
    }
}

pub(super) fn share_segment(entry: &Entry, next: &Entry) -> bool {
    (entry.topic_id, entry.segment_base_offset) == (next.topic_id, next.segment_base_offset)
}

/// Groups a log's entries into consecutive bytes of one segment.
pub(super) fn runs(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|entry, next| {
        share_segment(entry, next) && entry.position + entry.bytes.len() as u64 == next.position
    })
}

/// Whether the directory exists and has no other topic id than the entry. An operator may have replaced it.
pub(super) fn is_log_of(directory: &Path, entry: &Entry) -> Result<bool, StorageError> {
    let exists =
        fs::metadata(directory).map_or_else(|error| error.kind() != ErrorKind::NotFound, |found| found.is_dir());
    Ok(exists && none_if_corrupt(partition_metadata::read(directory))?.is_none_or(|id| id == entry.topic_id))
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
