//! Taking back what was appended: a follower whose log diverges from its leader's, a Raft log with a conflict.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::fs::{self, Directory};
use vltava_replication::EpochCache;
use vltava_types::Offset;

use crate::epoch_checkpoint::EpochsVersion;
use crate::error::AtPath;
use crate::log::ActiveSegment;
use crate::recovery::load_producers;
use crate::segment::{SNAPSHOT_SUFFIX, Segment, Tail, file_path};
use crate::{Log, StorageError};

/// In a damaged log, until it has begun anew. Says where the log ended.
const BEGINS_ANEW_FILE: &str = "vltava-begins-anew";

impl Log {
    /// Drops everything from `offset` on; if it lies within a batch, the whole batch, and if it lies in a gap, the gap.
    /// Epochs and producers follow. Returns the new log end offset. From the log end on there are no records to drop, but
    /// there may be an epoch that never got one. Below the log start offset, the log start offset comes down with it. Durable
    /// on return, so that what was dropped cannot come back under records appended later.
    ///
    /// A crash on the way leaves either a longer log, with all of its end scanned at the next opening, or the
    /// truncated one: the recovery point is lowered first, and segments go from the last one down. Without room for the
    /// checkpoints nothing is dropped. Where something that stays turns out to be damaged, that is told afterwards.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        if offset >= self.log_end_offset {
            // A leadership that ended before it wrote anything has left its epoch at the log end. The new leader has never
            // heard of it, so that a follower which kept it would diverge for ever (trap 2).
            let mut epochs = self.epochs().clone();
            if epochs.truncate_from_end(self.log_end_offset) {
                self.replace_epochs(epochs)?;
            }
            return Ok(self.log_end_offset);
        }
        let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
        let Some(index) = after.checked_sub(1) else {
            self.truncate_fully_and_start_at(offset)?;
            return Ok(offset);
        };
        let segment = &self.segments[index];
        let batch = segment.find(offset, segment.size())?;
        let position = batch.map_or(segment.size(), |batch| batch.position);
        let new_end = segment.end_below(offset)?;

        let directory = self.begin_truncation(index, new_end, new_end)?;
        let (kept, offsets) = (&self.segments[..=index], self.log_start_offset.min(new_end)..new_end);
        let loaded = load_producers(&self.directory, &mut self.snapshots, kept, position, offsets)?;
        let mut epochs = self.epochs().clone();
        epochs.truncate_from_end(new_end);
        self.replace_epochs(epochs)?;
        self.producers = loaded.producers;
        self.finish_truncation(index, position, new_end, loaded.damaged_from, &directory)
            .map_err(StorageError::or_failed)?;
        Ok(new_end)
    }

    /// Everything after the checkpoints: from here on the log must get there, or not be used any more. All that it needs is open.
    fn finish_truncation(
        &mut self,
        index: usize,
        position: u64,
        new_end: Offset,
        damaged_from: Option<Offset>,
        directory: &Directory,
    ) -> Result<(), StorageError> {
        self.remove_segments_from(index + 1)?;
        let segment = Arc::clone(self.active_segment());
        segment.truncate(position, new_end)?;
        segment.file().sync_data()?;
        self.active = ActiveSegment::new(&self.config);
        self.log_end_offset = new_end;
        self.log_start_offset = self.log_start_offset.min(new_end);
        self.recovery_point = self.recovery_point.min(new_end);
        directory.sync().at(&self.directory)?;

        // Only now is the log the shorter one, in memory as on disk.
        if let Some(offset) = damaged_from {
            let reason = format!("the batches from offset {offset} on cannot be read");
            return Err(StorageError::corrupt(&self.directory, 0, reason));
        }
        self.active.bytes_since_index_entry = self.walk_to(new_end, &segment)?.bytes_since_index_entry;
        self.active.first_timestamp = segment.first_timestamp()?;
        Ok(())
    }

    /// Walks to the end of the last segment, which is that of the log.
    fn walk_to(&self, log_end_offset: Offset, segment: &Segment) -> Result<Tail, StorageError> {
        let interval = self.config.index_interval_bytes;
        match segment.walk_tail(interval) {
            Ok(tail) if tail.end_offset == log_end_offset => return Ok(tail),
            // The index leads astray. Without one the walk begins with the first batch.
            Ok(_) | Err(StorageError::Corrupt { .. }) => segment.truncate_indexes(segment.base_offset)?,
            Err(error) => return Err(error),
        }
        let tail = segment.walk_tail(interval)?;
        if tail.end_offset != log_end_offset {
            let reason = format!("the batches end at offset {} instead of {log_end_offset}", tail.end_offset);
            return Err(StorageError::corrupt(segment.path(), 0, reason));
        }
        Ok(tail)
    }

    /// Drops everything; the next record gets `offset`, which is also the new log start offset. For a follower whose
    /// leader's log begins beyond its own end. Durable on return. A crash on the way may leave any of the segments: what is damaged
    /// is given up by [`Log::begin_anew`].
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        // None of the segments may be trusted if only some of them are gone after a crash.
        let first = self.segments[0].base_offset;
        let directory = self.begin_truncation(0, offset.min(first), offset)?;
        self.replace_epochs(EpochCache::default())?;
        self.start_over(offset, &directory).map_err(StorageError::or_failed)
    }

    /// Drops everything because something in here is damaged or missing; the next record gets offset 0. A crash on the way may
    /// leave any of the segments, and checkpoints that miss nothing: whatever the next opening finds, it takes for damaged
    /// ([`crate::RecoveryReport::hole_from`]). Without room for the note that says so, or for the checkpoints, nothing is dropped.
    pub fn begin_anew(&mut self) -> Result<(), StorageError> {
        note_damage(&self.directory, self.log_end_offset)?;
        self.truncate_fully_and_start_at(Offset(0))?;
        let note = self.directory.join(BEGINS_ANEW_FILE);
        fs::remove_file(&note).at(&note)?;
        // Gone for good with the next flush, before anything that is appended counts as durable.
        self.directory_version += 1;
        Ok(())
    }

    fn start_over(&mut self, offset: Offset, directory: &Directory) -> Result<(), StorageError> {
        self.remove_segments_from(0)?;
        for snapshot in std::mem::take(&mut self.snapshots) {
            let path = file_path(&self.directory, snapshot, SNAPSHOT_SUFFIX);
            self.unflushed.retain(|unflushed| unflushed.file.path() != path);
            fs::remove_file(&path).at(&path)?;
        }
        self.segments = Arc::new(vec![Arc::new(Segment::open(&self.directory, offset)?)]);
        directory.sync().at(&self.directory)?;
        self.active = ActiveSegment::new(&self.config);
        self.log_start_offset = offset;
        self.missing_from = None;
        self.recovery_point = offset;
        self.log_end_offset = offset;
        self.producers.clear();
        Ok(())
    }

    /// Makes readers and flushes under way void, and makes sure that the next opening scans what comes after
    /// `recovery_point` and does not pass over records that come after `start_offset`. `index` is that of the first segment from
    /// which something goes. Without room for the checkpoints, or descriptors for the segments, the log stays as it was. Returns
    /// the log's directory, open.
    fn begin_truncation(
        &mut self,
        index: usize,
        recovery_point: Offset,
        start_offset: Offset,
    ) -> Result<Directory, StorageError> {
        let directory = Directory::open(&self.directory).at(&self.directory)?;
        Segment::keep_all_open(&self.segments[index..])?;
        self.leave_journal()?;
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.is_complete = false;
        if let Some(checkpoints) = &self.recovery_points {
            checkpoints.checkpoint.lower(&checkpoints.partition, recovery_point)?;
            checkpoints.log_start_offsets.lower(&checkpoints.partition, start_offset)?;
            // What is given up on purpose is not to be missed.
            checkpoints.high_watermarks.lower(&checkpoints.partition, recovery_point)?;
            // What comes after the new end was never cleaned, whatever is appended there.
            checkpoints.cleaner_checkpoint.lower(&checkpoints.partition, recovery_point)?;
        }
        Ok(directory)
    }

    /// On disk first: without room for them, the log keeps those that it has.
    pub(crate) fn replace_epochs(&mut self, epochs: EpochCache) -> Result<(), StorageError> {
        let version = self.epochs_version + 1;
        self.epoch_checkpoint.write(&EpochsVersion { version, entries: epochs.entries().to_vec() })?;
        self.epochs = Arc::new(epochs);
        self.epochs_version = version;
        self.epochs_written = version;
        self.doubted_epoch = None;
        self.has_empty_epoch = false;
        Ok(())
    }

    fn remove_segments_from(&mut self, index: usize) -> Result<(), StorageError> {
        let segments = Arc::clone(&self.segments);
        for segment in segments[index..].iter().rev() {
            self.remove_files(segment)?;
        }
        self.segments = Arc::new(segments[..index].to_vec());
        Ok(())
    }
}

/// Has every opening take the log for damaged, until it has begun anew or starts beyond its present end. Durable on return.
pub(crate) fn note_damage(directory: &Path, log_end_offset: Offset) -> Result<(), StorageError> {
    let note = directory.join(BEGINS_ANEW_FILE);
    fs::write_atomically(&note, format!("{log_end_offset}\n").as_bytes()).unless_full(&note)
}

/// Whether a log that starts at this offset is noted as damaged. A torn note counts for all of it.
pub(crate) fn is_noted_as_damaged(directory: &Path, log_start_offset: Offset) -> Result<bool, StorageError> {
    let note = directory.join(BEGINS_ANEW_FILE);
    match fs::read(&note) {
        Ok(end) => {
            let end = std::str::from_utf8(&end).ok().and_then(|end| end.strip_suffix('\n')?.parse().ok());
            Ok(end.is_none_or(|end| log_start_offset <= Offset(end)))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).at(&note),
    }
}
