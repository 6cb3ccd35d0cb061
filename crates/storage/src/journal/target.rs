//! The segment that a replay writes to.
//!
//! A journal from an earlier copy of the directory, or with a damaged cancel entry, has entries for bytes that were
//! truncated or compacted since. A replay therefore never overwrites an intact batch with another one.
//!
//! Conversely, a segment from a snapshot may end with batches that were truncated since. Entries that the log directory
//! has no record of therefore follow only a batch of their own leader epoch, which shows that the histories match.

use std::io::ErrorKind;
use std::path::Path;

use vltava_host::fs;
use vltava_protocol::batch::batches;
use vltava_types::Offset;

use super::format::Entry;
use crate::StorageError;
use crate::error::{AtPath, none_if_corrupt};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, file_path};
use crate::segment::index::OffsetIndex;
use crate::segment::scan::Scan;

pub(super) struct Target {
    pub file: LazyFile,
    length: u64,
    /// The position of a batch that does not follow the next run.
    scan_from: u64,
    /// Where the last run ended, and whether it was written. A long run arrives in parts.
    last_run: Option<(u64, bool)>,
}

impl Target {
    /// Opens the segment for runs from `first` on. `None` if it does not exist.
    pub fn open(directory: &Path, first: &Entry) -> Result<Option<Self>, StorageError> {
        let path_of = |suffix| file_path(directory, first.segment_base_offset, suffix);
        let path = path_of(LOG_SUFFIX);
        let index = path_of(OFFSET_INDEX_SUFFIX);
        let length = match fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            found => found.at(&path)?.len(),
        };
        let mut scan_from = 0;
        if fs::metadata(&index).is_ok() {
            let index = OffsetIndex::for_reading(index, first.segment_base_offset.value())?;
            let before = index.last_where(|entry| u64::from(entry.position) < first.position.min(length))?;
            scan_from = before.map_or(0, |entry| entry.position.into());
        }
        Ok(Some(Self { file: LazyFile::new(path), length, scan_from, last_run: None }))
    }

    /// Writes consecutive entries. Returns false if the segment lacks the bytes before them, or may have another history.
    pub fn write(&mut self, run: &[Entry]) -> Result<bool, StorageError> {
        let position = run[0].position;
        let fits = match self.last_run.filter(|(end, _)| *end == position) {
            Some((_, was_written)) => was_written && self.fits(run, position, true)?,
            None => {
                let is_continuation = !run[0].is_unrecorded || run[0].offsets.start == Offset(0);
                position <= self.length && self.fits(run, self.scan_from.min(position), is_continuation)?
            }
        };
        self.last_run = Some((run[run.len() - 1].end(), fits));
        if !fits {
            return Ok(false);
        }
        // Write even if the segment seems to match: after a failed sync, the page cache can hold bytes that the disk
        // does not.
        let bytes = run.iter().map(|entry| &entry.bytes[..]).collect::<Vec<_>>().concat();
        self.file.write_all_at(&bytes, position)?;
        self.length = self.length.max(position + bytes.len() as u64);
        self.scan_from = position;
        Ok(true)
    }

    fn fits(&self, run: &[Entry], scan_from: u64, mut is_continuation: bool) -> Result<bool, StorageError> {
        let first = &run[0];
        let mut journaled = run.iter().flat_map(|entry| batches(&entry.bytes).map_while(Result::ok)).peekable();
        let epoch = journaled.peek().map(|batch| batch.header.partition_leader_epoch);
        let mut scan = Scan::new(&self.file, scan_from, self.length, Scan::SHORT).for_headers();
        while let Some(stored) = none_if_corrupt(scan.next())? {
            let differs = if stored.position < first.position {
                // Compaction may have moved the run's offsets to an earlier position.
                first.position < stored.end()
                    || (first.position == stored.end() && first.offsets.start < stored.header.next_offset())
            } else {
                let Some(batch) = journaled.next() else { break };
                batch.header.crc != stored.header.crc || batch.header.size() != stored.header.size()
            };
            if differs {
                return Ok(is_continuation && !scan.crc_is_valid(&stored)?);
            }
            is_continuation |= Some(stored.header.partition_leader_epoch) == epoch
                && (stored.position == first.position || stored.end() == first.position);
        }
        Ok(is_continuation)
    }
}
