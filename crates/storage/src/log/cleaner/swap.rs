//! Replaces a run of segments (the sources) with their cleaned segment. After a crash at any point, recovery ends with
//! either all the sources or the cleaned segment.
//!
//! 1. The pass has written and synced `<base>.log.cleaned` and its indexes. After a crash, recovery removes `.cleaned`
//!    files.
//! 2. Cancel the journal entries of the sources, so that a replay cannot write old bytes into the new segment. Rewrite
//!    the transaction indexes, and delete the producer snapshots that depend on a dropped marker. These changes are
//!    also valid for the sources.
//! 3. Rename the files to `.swap`, the log file last, and sync the directory. **A durable `<base>.log.swap` commits the
//!    swap.** Without that file, recovery discards `.swap` indexes and keeps the sources. With it, recovery completes
//!    the swap.
//! 4. Rename the sources to `.deleted`, and sync the directory. The sync precedes step 5 because a source must not
//!    reappear beside the new segment once the `.swap` file is gone.
//! 5. Rename the `.swap` files to their final names. The directory is synced later. A crash before that makes recovery
//!    complete the swap again.
//!
//! Recovery needs no list of the sources: it removes every segment whose base offset lies within the offsets of the
//! `.swap` file. The pass always keeps the last batch of the last source, empty if necessary, so that this range covers
//! them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::{Offset, TimestampMs};

use crate::error::{AtPath, none_if_corrupt};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{CLEANED_SUFFIX, LOG_SUFFIX, OFFSET_INDEX_SUFFIX, SWAP_SUFFIX, TIME_INDEX_SUFFIX, file_path};
use crate::file::remove_if_present;
use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::segment::transaction_index::entries_of;
use crate::{AbortedTransaction, Log, StorageError};

/// The files of a segment. The log file comes last, because its rename commits the swap.
const SUFFIXES: [&str; 3] = [TIME_INDEX_SUFFIX, OFFSET_INDEX_SUFFIX, LOG_SUFFIX];

/// A segment that was written and flushed as `.cleaned`, with the segments that it replaces.
#[derive(Debug)]
pub struct CleanedSegment {
    /// Adjacent segments, oldest first.
    pub(super) sources: Vec<Arc<Segment>>,
    /// The entries of its transaction index.
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) drops_marker: bool,
    pub(super) truncations_seen: u64,
}

impl Log {
    /// Replaces the sources with the cleaned segment. Existing readers keep using the sources, whose files remain for
    /// `file.delete.delay.ms`.
    ///
    /// Returns false, and removes the cleaned files, if the log was truncated during the pass, retention has deleted a
    /// source, or the log is being moved.
    pub fn replace_segments(&mut self, cleaned: &CleanedSegment, now: TimestampMs) -> Result<bool, StorageError> {
        let base_offset = cleaned.sources[0].base_offset;
        let Some(first) = self.position_of(cleaned) else {
            remove_cleaned(&self.directory, base_offset)?;
            return Ok(false);
        };
        let indexed = self
            .journal_tail
            .release(cleaned.sources[cleaned.sources.len() - 1].base_offset)
            .and_then(|()| self.index_transactions_of(cleaned))
            .and_then(|()| self.delete_stale_snapshots(cleaned, first, now));
        // Open the sources for existing readers before the rename. There may be many, and the rename cannot be undone.
        let rename = |()| {
            // The sources may have used up the file descriptors. Check that enough are left for the new segment.
            let spare: Result<Vec<_>, _> = SUFFIXES.iter().map(|_| fs::Directory::open(&self.directory)).collect();
            let _spare = spare.at(&self.directory)?;
            rename_all(&self.directory, base_offset, CLEANED_SUFFIX, Some(SWAP_SUFFIX))
        };
        if let Err(error) = indexed.and_then(|()| Segment::prepare_unlink(&cleaned.sources)).and_then(rename) {
            if error.is_full() {
                // The log file is renamed last, so the swap is not committed and its files can be discarded.
                for suffix in [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX] {
                    remove_if_present(&named(&self.directory, base_offset, suffix, SWAP_SUFFIX))?;
                }
                remove_cleaned(&self.directory, base_offset)?;
            }
            return Err(error);
        }
        self.swap(cleaned, first, now).map_err(StorageError::into_disk_failure)?;
        Ok(true)
    }

    /// Writes the transaction indexes as they are after the swap. They are valid before it too: only entries without
    /// records are dropped, and recovery assigns entries to segments by offset.
    fn index_transactions_of(&mut self, cleaned: &CleanedSegment) -> Result<(), StorageError> {
        let mut entries = entries_of(&self.segments);
        for source in &cleaned.sources {
            entries.remove(&source.base_offset);
        }
        entries.insert(cleaned.sources[0].base_offset, cleaned.aborted.clone());
        self.transaction_indexes.write(&self.directory, &entries)
    }

    /// Deletes the producer snapshots below the end of the cleaned segment if it drops a transaction marker. Such a
    /// snapshot may have that transaction open, and a replay from it would never end the transaction. Durable on
    /// return.
    fn delete_stale_snapshots(
        &mut self,
        cleaned: &CleanedSegment,
        first: usize,
        now: TimestampMs,
    ) -> Result<(), StorageError> {
        if !cleaned.drops_marker {
            return Ok(());
        }
        let end_offset = self.segments[first + cleaned.sources.len()].base_offset;
        self.rename_deleted_snapshots_below(end_offset, now)?;
        fs::sync_dir(&self.directory).at(&self.directory)
    }

    /// Commits the swap by syncing the `.swap` names, then performs steps 4 and 5.
    fn swap(&mut self, cleaned: &CleanedSegment, first: usize, now: TimestampMs) -> Result<(), StorageError> {
        let base_offset = cleaned.sources[0].base_offset;
        let directory = self.directory.clone();
        fs::sync_dir(&directory).at(&directory)?;

        for source in &cleaned.sources {
            self.rename_deleted(source, now)?;
        }
        for source in &cleaned.sources[1..] {
            self.rename_deleted_snapshot(source.base_offset, now)?;
        }
        fs::sync_dir(&directory).at(&directory)?;

        rename_all(&directory, base_offset, SWAP_SUFFIX, None)?;
        self.directory_version += 1;
        let segment = Segment::open(&directory, base_offset)?;
        segment.load_largest_timestamp()?;
        segment.seal()?;
        segment.aborted.write().clone_from(&cleaned.aborted);
        let mut segments = Vec::clone(&self.segments);
        segments.splice(first..first + cleaned.sources.len(), [Arc::new(segment)]);
        self.segments = Arc::new(segments);
        self.write_segment_list()
    }

    /// The index of the first source in the log. `None` if the swap is no longer valid, or a source is the active
    /// segment.
    fn position_of(&self, cleaned: &CleanedSegment) -> Option<usize> {
        if self.truncation_count() != cleaned.truncations_seen || self.is_being_copied() {
            return None;
        }
        let first = self.segments.iter().position(|segment| Arc::ptr_eq(segment, &cleaned.sources[0]))?;
        let present = self.segments.get(first..first + cleaned.sources.len())?;
        let are_same = present.iter().zip(&cleaned.sources).all(|(present, source)| Arc::ptr_eq(present, source));
        (are_same && first + cleaned.sources.len() < self.segments.len()).then_some(first)
    }
}

/// Removes the `.cleaned` files of a segment that will not be swapped in.
pub(super) fn remove_cleaned(directory: &Path, base_offset: Offset) -> Result<(), StorageError> {
    SUFFIXES.iter().try_for_each(|suffix| remove_if_present(&named(directory, base_offset, suffix, CLEANED_SUFFIX)))
}

/// Completes the committed swaps that a crash interrupted, and discards the others. Recovery calls it before it lists
/// the segments. Returns the number of completed swaps.
pub(crate) fn finish_interrupted_swaps(directory: &Path) -> Result<usize, StorageError> {
    let mut segments = Vec::new();
    let mut committed = Vec::new();
    let mut leftovers = Vec::new();
    for entry in fs::read_dir(directory).at(directory)? {
        let path = entry.at(directory)?.path();
        let Some((base_offset, suffix)) = crate::file::names::numbered_file(&path) else { continue };
        match suffix.rsplit_once('.') {
            None if suffix == LOG_SUFFIX => segments.push(base_offset),
            Some((LOG_SUFFIX, SWAP_SUFFIX)) => committed.push(base_offset),
            Some((_, SWAP_SUFFIX)) => leftovers.push((base_offset, path)),
            Some((_, CLEANED_SUFFIX)) => remove_if_present(&path)?,
            _ => {}
        }
    }
    segments.sort_unstable();
    committed.sort_unstable();
    for base_offset in &committed {
        finish(directory, *base_offset, &segments)?;
    }
    for (base_offset, path) in leftovers {
        if !committed.contains(&base_offset) {
            // The swap was not committed, or its log file is already in place. Recovery rebuilds a missing index.
            remove_if_present(&path)?;
        }
    }
    Ok(committed.len())
}

fn finish(directory: &Path, base_offset: Offset, segments: &[Offset]) -> Result<(), StorageError> {
    let path = named(directory, base_offset, LOG_SUFFIX, SWAP_SUFFIX);
    let end_offset = end_of(&path)?;
    if is_outdated(directory, &path, base_offset..end_offset, segments)? {
        return SUFFIXES
            .iter()
            .try_for_each(|suffix| remove_if_present(&named(directory, base_offset, suffix, SWAP_SUFFIX)));
    }
    for replaced in segments.iter().filter(|segment| base_offset <= **segment && **segment < end_offset) {
        for suffix in SUFFIXES {
            remove_if_present(&file_path(directory, *replaced, suffix))?;
        }
    }
    // An index under the final name may belong to either segment. Recovery rebuilds it, which is simpler than finding
    // out.
    for suffix in [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX] {
        remove_if_present(&file_path(directory, base_offset, suffix))?;
    }
    fs::sync_dir(directory).at(directory)?;
    rename_all(directory, base_offset, SWAP_SUFFIX, None)?;
    fs::sync_dir(directory).at(directory)
}

/// Whether one segment covers the offsets of a `.swap` file, and is not its larger source. The file is then left from an
/// earlier copy of the directory, and would undo a later compaction.
fn is_outdated(
    directory: &Path,
    swap: &Path,
    offsets: Range<Offset>,
    segments: &[Offset],
) -> Result<bool, StorageError> {
    let swap_bytes = fs::metadata(swap).at(swap)?.len();
    for base_offset in segments.iter().copied().take_while(|base_offset| *base_offset <= offsets.start) {
        // An earlier swap may have replaced it.
        if fs::metadata(file_path(directory, base_offset, LOG_SUFFIX)).is_err() {
            continue;
        }
        let segment = Segment::open(directory, base_offset)?;
        let Some(end_offset) = none_if_corrupt(segment.end_below(Offset(i64::MAX)).map(Some))? else { continue };
        let is_source = (base_offset..end_offset) == offsets && swap_bytes < segment.size();
        if offsets.end <= end_offset && segments.contains(&end_offset) && !is_source {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The offset after the last batch of a segment file.
fn end_of(path: &Path) -> Result<Offset, StorageError> {
    let size = fs::metadata(path).at(path)?.len();
    let file = LazyFile::open_and_keep(path.to_owned())?;
    let mut scan = Scan::new(&file, 0, size, Scan::LONG);
    let mut end_offset = None;
    while let Some(batch) = scan.next()? {
        end_offset = Some(batch.header.next_offset());
    }
    end_offset.ok_or_else(|| StorageError::corrupt(path, 0, "the cleaned segment has no batch"))
}

fn rename_all(directory: &Path, base_offset: Offset, from: &str, to: Option<&str>) -> Result<(), StorageError> {
    for suffix in SUFFIXES {
        let from = named(directory, base_offset, suffix, from);
        let to = match to {
            Some(to) => named(directory, base_offset, suffix, to),
            None => file_path(directory, base_offset, suffix),
        };
        match fs::rename(&from, &to) {
            // An interrupted swap may have renamed some of the indexes already.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && suffix != LOG_SUFFIX => {}
            renamed => renamed.at_or_full(&from)?,
        }
    }
    Ok(())
}

fn named(directory: &Path, base_offset: Offset, suffix: &str, state: &str) -> std::path::PathBuf {
    file_path(directory, base_offset, &format!("{suffix}.{state}"))
}
