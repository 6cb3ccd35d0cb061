//! Moving a log to another log directory while it is in use (AlterReplicaLogDirs): Kafka's future logs.
//!
//! `<topic>-<partition>.<uuid>-future` is filled beside the log, like a follower of it. Once it holds all, nothing is
//! appended for a moment, it takes the partition's name, and the old directory is deleted.
//!
//! A crash before the renaming leaves an unfinished future log, which is begun again. A crash after it leaves two logs
//! with the partition's name: the new one carries a file that says whose place it has taken, until the old one is gone. If
//! the disk fails after the renaming, the old one goes on, and carries a file that denies it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::fs;
use vltava_protocol::batch::batches;
use vltava_types::{DirectoryId, LeaderEpoch, Offset};

use crate::error::AtPath;
use crate::log_dir::{free_name, parse_unique_name, unique_name};
use crate::segment::Segment;
use crate::truncation::{is_noted_as_damaged, note_damage};
use crate::{Log, LogDir, LogOptions, LogReader, PartitionName, ReadLimits, StorageError};

pub(crate) const FUTURE_SUFFIX: &str = "-future";

/// In a log that has taken another one's place: the id of the directory in which that one lies.
const REPLACES_FILE: &str = "vltava-replaces";

/// In a log that went on when a copy of it could not be used: whoever says to have taken its place has not.
const STAYS_FILE: &str = "vltava-stays";

/// A log that is being moved: its copy in the other directory. The source is not compacted as long as there is one.
#[derive(Debug)]
pub struct FutureLog {
    log: Log,
    /// The source's truncations, as of the last look: after another one, what was copied may not be there any more.
    truncations_seen: u64,
    /// See [`Log::is_being_copied`].
    _copies: Arc<()>,
}

/// What [`FutureLog::copy`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    pub bytes: u64,
    /// The copy holds all that the source did.
    pub is_everything: bool,
}

impl FutureLog {
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log.log_end_offset()
    }

    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// Whether what was copied is still the beginning of the source. If not, the next [`FutureLog::copy`] begins again.
    #[must_use]
    pub fn is_continued_by(&self, source: &Log) -> bool {
        self.truncations_seen == source.truncation_count() && source.log_start_offset() <= self.log_end_offset()
    }

    /// Copies about so many bytes of what the source has and the copy has not. `truncations` belong to `source`: see
    /// [`Log::truncation_count`]. Durable on return, so that little is left to be flushed by [`LogDir::take_over`], while
    /// nobody can use the source.
    pub fn copy(&mut self, source: &LogReader, truncations: u64, max_bytes: usize) -> Result<Copied, StorageError> {
        let start = source.log_start_offset();
        if self.truncations_seen != truncations {
            self.log.truncate_fully_and_start_at(start)?;
            self.truncations_seen = truncations;
        }
        if self.log.log_end_offset() < start {
            self.log.truncate_fully_and_start_at(start)?;
        }
        if self.log.log_end_offset() >= source.log_end_offset() {
            return Ok(Copied { bytes: 0, is_everything: true });
        }
        let limits = ReadLimits { max_bytes, end_offset: source.log_end_offset(), at_least_one_batch: true };
        let bytes = source.read(self.log.log_end_offset(), limits)?;
        let Some(Ok(first)) = batches(&bytes).next() else {
            return Ok(Copied { bytes: 0, is_everything: true });
        };
        if first.header.base_offset < self.log.log_end_offset() {
            // The source begins within a batch.
            self.log.truncate_fully_and_start_at(first.header.base_offset)?;
        }
        self.log.append_as_follower(&bytes)?;
        self.log.advance_log_start_offset(start)?;
        self.log.flush()?;
        let is_everything = self.log.log_end_offset() >= source.log_end_offset();
        Ok(Copied { bytes: bytes.len() as u64, is_everything })
    }
}

impl LogDir {
    /// Begins a copy of a log of another directory.
    pub fn create_future(&self, partition: &PartitionName, source: &Log) -> Result<FutureLog, StorageError> {
        let directory = self.path().join(unique_name(&partition.to_string(), FUTURE_SUFFIX));
        let options = LogOptions { log_start_offset: source.log_start_offset(), ..LogOptions::default() };
        let log = Log::create(&directory, source.topic_id(), source.config().clone(), options)?;
        let truncations_seen = source.truncation_count();
        Ok(FutureLog { log, truncations_seen, _copies: Arc::clone(&source.copies) })
    }

    /// Gives a copy up.
    pub fn remove_future(&self, future: FutureLog) -> Result<(), StorageError> {
        let directory = future.log.directory.clone();
        drop(future);
        fs::remove_dir_all(&directory).at(&directory)
    }

    /// Puts a copy that holds everything into the place of `source`, which nobody appends to from now on. Durable on
    /// return. The caller deletes the source, and calls [`LogDir::forget_replaced`] then. After an error the source stands,
    /// unless it is an I/O error of the source's own directory: then the next start may take either of the two.
    pub fn take_over(
        &self,
        future: FutureLog,
        partition: &PartitionName,
        source: &Log,
        source_directory: DirectoryId,
        high_watermark: Offset,
    ) -> Result<Log, StorageError> {
        assert_eq!(future.log_end_offset(), source.log_end_offset(), "the copy holds everything");
        let (from, to) = (future.log.directory.clone(), self.path().join(partition.to_string()));
        let options = LogOptions {
            log_start_offset: source.log_start_offset(),
            recovery_point: source.log_end_offset(),
            high_watermark,
            clean_shutdown: true,
            recovery_points: Some(self.recovery_points_of(partition)),
            ..LogOptions::default()
        };
        free_name(&to)
            .and_then(|()| self.release_from_journal(&to))
            .and_then(|()| self.prepare(future, partition, source, source_directory, &options))
            // The caller deletes the source, and is to lack no descriptors for that.
            .and_then(|()| Segment::keep_all_open(&source.segments))
            .and_then(|()| fs::rename(&from, &to).at(&from))
            .inspect_err(|_| {
                let _ = fs::remove_dir_all(&from);
            })?;
        let opened = self.sync().and_then(|()| {
            let (mut log, _) = Log::open(&to, source.config().clone(), options)?;
            log.attach_journal(self.journal(), partition);
            // Epochs without a record are not in the copy.
            log.replace_epochs(source.epochs().clone())?;
            source.make_way()?;
            // What is under way on the source says nothing about this log: flushes by the count that they compare with,
            // reads and compactions by the one that they hold on to.
            log.truncations.store(source.truncation_count() + 1, Ordering::Release);
            source.truncations.fetch_add(1, Ordering::AcqRel);
            // Another move may be under way, and go on with this log.
            log.copies = Arc::clone(&source.copies);
            Ok(log)
        });
        opened.or_else(|error| {
            // The source goes on, and what stands here now must not be taken for newer at a later start. Under its old name it is
            // not; but a disk that has failed may keep the new one, or bring it back, whatever it says.
            let withdrawn = fs::rename(&to, &from).at(&to).and_then(|()| self.sync());
            if error.is_io() || withdrawn.is_err() {
                source.stay()?;
            }
            let _ = fs::remove_dir_all(&from);
            Err(error)
        })
    }

    /// Makes the copy such that it can be opened as if it had been shut down cleanly.
    fn prepare(
        &self,
        future: FutureLog,
        partition: &PartitionName,
        source: &Log,
        source_directory: DirectoryId,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let FutureLog { mut log, .. } = future;
        // Producers are remembered for longer than their records, and are written where there are none, too.
        *log.producers_mut() = source.producers().clone();
        log.is_complete = false;
        log.close()?;
        self.write_checkpoints(partition, options)?;
        if is_noted_as_damaged(&source.directory, options.log_start_offset)? {
            note_damage(&log.directory, log.log_end_offset)?;
        }
        let marker = log.directory.join(REPLACES_FILE);
        fs::write_atomically(&marker, source_directory.to_string().as_bytes()).unless_full(&marker)
    }

    /// The log whose place this one has taken is gone.
    pub fn forget_replaced(&self, partition: &PartitionName) -> Result<(), StorageError> {
        let path = self.path().join(partition.to_string()).join(REPLACES_FILE);
        fs::remove_if_present(&path).at(&path)
    }
}

impl Log {
    /// Whether a copy is under way. Compaction has to wait for it: the copy may hold a record already, and would never hear of
    /// its deletion.
    #[must_use]
    pub fn is_being_copied(&self) -> bool {
        Arc::strong_count(&self.copies) > 1
    }

    /// Denies that another log has taken this one's place. Durable on return; if that fails, the log must not go on.
    fn stay(&self) -> Result<(), StorageError> {
        let path = self.directory.join(STAYS_FILE);
        fs::write_atomically(&path, b"").at(&path).map_err(StorageError::or_failed)
    }

    /// Denies it no more. Durable on return.
    fn make_way(&self) -> Result<(), StorageError> {
        match fs::remove_file(self.directory.join(STAYS_FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs::sync_dir(&self.directory)).at(&self.directory),
        }
    }
}

/// Whether the log denies that another one has taken its place.
pub(crate) fn stays(directory: &Path) -> bool {
    fs::metadata(directory.join(STAYS_FILE)).is_ok()
}

/// The directory that holds the log whose place this one has taken, if that may still be there.
pub(crate) fn replaces(directory: &Path) -> Option<DirectoryId> {
    let text = fs::read_to_string(directory.join(REPLACES_FILE)).ok()?;
    text.trim().parse().ok().map(DirectoryId)
}

/// The partition that a future log was to become.
pub(crate) fn future_of(directory: &Path) -> Option<PartitionName> {
    parse_unique_name(directory.file_name()?.to_str()?, FUTURE_SUFFIX)
}

/// A log found at start-up, as far as it matters when there is another one of the same partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rival {
    pub directory_id: DirectoryId,
    /// Whose place it has taken.
    pub replaces: Option<DirectoryId>,
    /// Nobody has taken its own place, whatever another one says.
    pub stays: bool,
    pub latest_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
}

/// Whether `rival` is to be used rather than `found`: if it has taken its place, or that one has not taken its own though it
/// says so; or, where neither says anything, if it goes further.
#[must_use]
pub fn is_newer(rival: &Rival, found: &Rival) -> bool {
    let has_taken = |one: &Rival, other: &Rival| (one.replaces == Some(other.directory_id)).then_some(!other.stays);
    match (has_taken(rival, found), has_taken(found, rival)) {
        (Some(has_taken), None) => has_taken,
        (None, Some(has_taken)) => !has_taken,
        _ => (rival.latest_epoch, rival.log_end_offset) > (found.latest_epoch, found.log_end_offset),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_types::{DirectoryId, LeaderEpoch, Offset, PartitionIndex, Uuid};

    use super::{Rival, future_of, is_newer};
    use crate::PartitionName;

    fn rival(id: u8, replaces: Option<u8>, epoch: i32, end: i64) -> Rival {
        let directory = |id| DirectoryId(Uuid([id; 16]));
        Rival {
            directory_id: directory(id),
            replaces: replaces.map(directory),
            stays: false,
            latest_epoch: LeaderEpoch(epoch),
            log_end_offset: Offset(end),
        }
    }

    #[test]
    fn of_two_logs_the_one_that_took_the_place_counts_and_else_the_longer_one() {
        let check = |one: Rival, other: Rival| {
            assert!(is_newer(&one, &other), "{one:?} {other:?}");
            assert!(!is_newer(&other, &one), "{one:?} {other:?}");
        };
        // It may have been truncated since.
        check(rival(1, Some(2), 3, 10), rival(2, None, 3, 20));
        check(rival(1, None, 3, 20), rival(2, None, 3, 10));
        check(rival(1, None, 4, 10), rival(2, None, 3, 20));
        check(rival(1, Some(3), 3, 20), rival(2, None, 3, 10));
        // It may have been truncated, too, since the other was to take its place.
        check(Rival { stays: true, ..rival(1, None, 3, 10) }, rival(2, Some(1), 3, 20));
        assert!(!is_newer(&rival(1, None, 3, 10), &rival(2, None, 3, 10)), "the first one is as good");
    }

    #[test]
    fn future_directories_name_their_partition() {
        let name = format!("/data/my.topic-7.{:032x}-future", 42);
        assert_eq!(future_of(Path::new(&name)), Some(PartitionName::new("my.topic", PartitionIndex(7))));
        assert_eq!(future_of(Path::new("/data/my.topic-7")), None);
    }
}
