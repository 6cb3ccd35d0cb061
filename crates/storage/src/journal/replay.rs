//! Reads the journal that a crash has left, and writes its entries back to their segments.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_host::fs::{self, FileExt};
use vltava_types::Offset;

use super::format::{self, Entry};
use super::{FILE_NAMES, sync_together};
use crate::error::{AtPath, none_if_corrupt};
use crate::lazy_file::LazyFile;
use crate::segment::{LOG_SUFFIX, file_path};
use crate::tail::RESERVE_FILE;
use crate::{StorageError, partition_metadata};

/// The live entries of a log directory's journal.
#[derive(Debug, Default)]
pub(crate) struct JournalContents {
    log_dir: PathBuf,
    /// By log, ordered by segment and position.
    entries: BTreeMap<String, Vec<Entry>>,
    /// The files with a torn or corrupt part.
    pub corrupt_files: Vec<PathBuf>,
}

/// Consecutive entries of one segment.
struct Run<'a> {
    segment: PathBuf,
    entries: &'a [Entry],
}

/// Restores all journaled bytes to their segments, durably, and removes the journal. The caller must sync `log_dir`
/// before any segment changes. Returns false if part of the journal was unreadable, in which case any log may be
/// missing acknowledged records.
pub(crate) fn replay(log_dir: &Path) -> Result<bool, StorageError> {
    let contents = JournalContents::read(log_dir)?;
    // Its space is for the appends that the segments lack.
    let reserve = log_dir.join(RESERVE_FILE);
    if fs::metadata(&reserve).is_ok() {
        fs::remove_file(&reserve).at(&reserve)?;
    }
    let mut segments = Vec::new();
    for log in contents.entries.keys() {
        for run in contents.runs_of(log)? {
            // Write even if the segment seems to match: after a failed sync, the page cache can hold bytes that the
            // disk does not.
            if run.write().inspect_err(|error| explain_if_full(log_dir, error))? {
                segments.push(run.segment);
            }
        }
    }
    segments.dedup();
    if !segments.is_empty() {
        tracing::info!(log_dir = %log_dir.display(), segments = segments.len(), "replayed the journal");
    }
    if !sync_together(log_dir, segments.len())? {
        for segment in segments {
            LazyFile::open_and_keep(segment)?.sync_data()?;
        }
    }
    for path in &contents.corrupt_files {
        tracing::warn!(path = %path.display(), "skipped a torn or corrupt part of the journal");
    }
    for path in FILE_NAMES.map(|name| log_dir.join(name)).iter().filter(|path| fs::metadata(path).is_ok()) {
        fs::remove_file(path).at(path)?;
    }
    Ok(contents.corrupt_files.is_empty())
}

fn explain_if_full(log_dir: &Path, error: &StorageError) {
    if matches!(error, StorageError::Full { .. }) {
        tracing::error!(
            log_dir = %log_dir.display(),
            "the disk is too full to restore records from the journal; free 128 MiB and start again. Do not delete \
             vltava-journal-0 or vltava-journal-1: they may hold the only copy of acknowledged records"
        );
    }
}

impl JournalContents {
    /// Reads both files without changing anything. A directory without a journal has no entries.
    pub fn read(log_dir: &Path) -> Result<Self, StorageError> {
        let mut contents = Self { log_dir: log_dir.to_owned(), ..Self::default() };
        for path in FILE_NAMES.map(|name| log_dir.join(name)) {
            let decoded = match fs::read(&path) {
                Ok(bytes) => format::decode(&Bytes::from(bytes)),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(error).at(&path),
            };
            for (log, entries) in decoded.entries {
                contents.entries.entry(log).or_default().extend(entries);
            }
            contents.corrupt_files.extend(decoded.is_corrupt.then_some(path));
        }
        for entries in contents.entries.values_mut() {
            entries.sort_by_key(|entry| (entry.segment_base_offset, entry.position));
        }
        Ok(contents)
    }

    /// The offsets of the log that a replay would restore, if its segments lack any.
    pub fn missing_from_segments(&self, log: &str) -> Result<Option<Range<Offset>>, StorageError> {
        let mut missing: Option<Range<Offset>> = None;
        for run in self.runs_of(log)? {
            if let Some(offsets) = run.missing()? {
                missing = Some(missing.map_or(offsets.start, |earlier| earlier.start)..offsets.end);
            }
        }
        Ok(missing)
    }

    /// The log's entries, grouped into runs. Omits entries with another topic id: an operator may have replaced the
    /// log's directory.
    fn runs_of(&self, log: &str) -> Result<Vec<Run<'_>>, StorageError> {
        let Some(entries) = self.entries.get(log) else { return Ok(Vec::new()) };
        let directory = self.log_dir.join(log);
        if !fs::metadata(&directory).map_or_else(|error| error.kind() != ErrorKind::NotFound, |found| found.is_dir()) {
            return Ok(Vec::new());
        }
        let topic_id = none_if_corrupt(partition_metadata::read(&directory))?;
        let runs = entries.chunk_by(|entry, next| {
            entry.segment_base_offset == next.segment_base_offset
                && entry.position + entry.bytes.len() as u64 == next.position
        });
        let runs = runs.filter(|entries| topic_id.is_none_or(|topic_id| topic_id == entries[0].topic_id));
        Ok(runs
            .map(|entries| Run { segment: file_path(&directory, entries[0].segment_base_offset, LOG_SUFFIX), entries })
            .collect())
    }
}

impl Run<'_> {
    /// Writes the run to its segment. Returns false if it was skipped: see [`Run::open`].
    fn write(&self) -> Result<bool, StorageError> {
        let Some(file) = self.open(true)? else { return Ok(false) };
        let bytes = self.entries.iter().map(|entry| &entry.bytes[..]).collect::<Vec<_>>().concat();
        file.write_all_at(&bytes, self.entries[0].position).at_or_full(&self.segment)?;
        Ok(true)
    }

    /// The offsets from the first entry that the segment lacks to the end of the run.
    fn missing(&self) -> Result<Option<Range<Offset>>, StorageError> {
        let Some(file) = self.open(false)? else { return Ok(None) };
        for entry in self.entries {
            let mut stored = vec![0; entry.bytes.len()];
            match file.read_exact_at(&mut stored, entry.position) {
                Ok(()) if entry.bytes == stored => {}
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error).at(&self.segment),
                _ => return Ok(Some(entry.offsets.start..self.entries[self.entries.len() - 1].offsets.end)),
            }
        }
        Ok(None)
    }

    /// Opens the segment. `None` if the disk has lost the file, or synced bytes that precede the run. The log's
    /// recovery reports that loss.
    fn open(&self, for_writing: bool) -> Result<Option<fs::File>, StorageError> {
        let file = match fs::OpenOptions::new().read(true).write(for_writing).open(&self.segment) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.at(&self.segment)?,
        };
        let length = file.metadata().at(&self.segment)?.len();
        Ok((self.entries[0].position <= length).then_some(file))
    }
}
