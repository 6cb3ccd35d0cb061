//! Moves a log to another log directory while it is in use (AlterReplicaLogDirs), through a future log as in Kafka.
//!
//! `<topic>-<partition>.<uuid>-future` copies the source log like a follower. When it has caught up, appends pause, the
//! future log is renamed to the partition's name, and the source is deleted.
//!
//! - A crash before the rename leaves an unfinished future log. The next start sets it aside, and moves again.
//! - A crash after the rename leaves two logs with the partition's name. The new one has a `vltava-replaces` file that
//!   names the source's directory, until the source is deleted. [`is_newer`] uses it to choose the new log.
//! - If the target disk fails after the rename, the source stays in use. It gets a `vltava-stays` file, which overrides
//!   a `vltava-replaces` file that may survive on the failed disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::fs;
use vltava_protocol::batch::batches;
use vltava_types::{DirectoryId, LeaderEpoch, Offset};

use crate::error::AtPath;
use crate::file::names::{parse_unique_name, unique_name};
use crate::log::truncation::{has_corruption_marker, write_corruption_marker};
use crate::log_dir::free_name;
use crate::segment::Segment;
use crate::{Log, LogDir, LogOptions, LogReader, PartitionName, ReadLimits, StorageError};

pub(crate) const FUTURE_SUFFIX: &str = "-future";

/// In a log that has replaced another: the id of the log directory that holds the replaced log.
const REPLACES_FILE: &str = "vltava-replaces";

/// In a source log that stayed in use after a failed move. It overrides the copy's [`REPLACES_FILE`].
const STAYS_FILE: &str = "vltava-stays";

/// The copy of a log that is being moved to another directory. The source is not compacted while a copy exists.
#[derive(Debug)]
pub struct FutureLog {
    log: Log,
    /// The source's truncation count at the last copy. After another truncation, the source may no longer have the
    /// copied records.
    truncations_seen: u64,
    /// See [`Log::is_being_copied`].
    _copies: Arc<()>,
}

/// What [`FutureLog::copy`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    pub bytes: u64,
    /// The copy has caught up with the source.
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

    /// Whether the copy is still a prefix of the source. If not, the next [`FutureLog::copy`] starts again.
    #[must_use]
    pub fn is_continued_by(&self, source: &Log) -> bool {
        self.truncations_seen == source.truncation_count() && source.log_start_offset() <= self.log_end_offset()
    }

    /// Copies about `max_bytes` from the source. `truncations` is the source's [`Log::truncation_count`] when the
    /// reader was taken. Durable on return, so that [`LogDir::take_over`] has little to flush while the source is
    /// locked.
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
    /// Creates an empty future log here for a log of another directory.
    pub fn create_future(&self, partition: &PartitionName, source: &Log) -> Result<FutureLog, StorageError> {
        let directory = self.path().join(unique_name(&partition.to_string(), FUTURE_SUFFIX));
        let options = LogOptions { log_start_offset: source.log_start_offset(), ..LogOptions::default() };
        let log = Log::create(&directory, source.topic_id(), source.config().clone(), options)?;
        let truncations_seen = source.truncation_count();
        Ok(FutureLog { log, truncations_seen, _copies: Arc::clone(&source.copies) })
    }

    /// Abandons a move and removes its future log.
    pub fn remove_future(&self, future: FutureLog) -> Result<(), StorageError> {
        let directory = future.log.directory.clone();
        drop(future);
        fs::remove_dir_all(&directory).at(&directory)
    }

    /// Replaces `source` with a future log that has caught up. Nothing may be appended to `source` from now on. Durable
    /// on return. The caller then deletes the source and calls [`LogDir::forget_replaced`].
    ///
    /// After an error the source remains the partition's log. The exception is an I/O error in the source's own
    /// directory, after which the next start may choose either log.
    pub fn take_over(
        &self,
        future: FutureLog,
        partition: &PartitionName,
        source: &Log,
        source_directory: DirectoryId,
        high_watermark: Offset,
    ) -> Result<Log, StorageError> {
        assert_eq!(future.log_end_offset(), source.log_end_offset(), "the future log has caught up");
        let from = future.log.directory.clone();
        let to = self.path().join(partition.to_string());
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
            // The caller must not run out of file descriptors when it deletes the source.
            .and_then(|()| Segment::prepare_unlink(&source.segments))
            .and_then(|()| fs::rename(&from, &to).at(&from))
            .inspect_err(|_| {
                let _ = fs::remove_dir_all(&from);
            })?;
        let opened = self.sync().and_then(|()| {
            let (mut log, _) = Log::open(&to, source.config().clone(), options)?;
            log.attach_journal(self.journal(), partition);
            // Epochs without a record are not in the copy.
            log.replace_epochs(source.epochs().clone())?;
            log.start_epoch = source.start_epoch;
            source.remove_stays_file()?;
            // Invalidate the work in progress on the source. A flush is compared with the new log's truncation count.
            // Reads and cleaning passes hold the source's count.
            log.truncations.store(source.truncation_count() + 1, Ordering::Release);
            source.truncations.fetch_add(1, Ordering::AcqRel);
            // Another move may be in progress, and continues with the new log.
            log.copies = Arc::clone(&source.copies);
            Ok(log)
        });
        opened.or_else(|error| {
            // The source stays in use, so a later start must not prefer the copy. Renaming the copy back ensures that,
            // unless the disk has failed: it may keep or restore the new name even if the rename succeeds.
            let withdrawn = fs::rename(&to, &from).at(&to).and_then(|()| self.sync());
            if error.is_io() || withdrawn.is_err() {
                source.write_stays_file()?;
            }
            let _ = fs::remove_dir_all(&from);
            Err(error)
        })
    }

    /// Closes the copy and writes its checkpoints and markers, so that it can be opened as after a clean shutdown.
    fn prepare(
        &self,
        future: FutureLog,
        partition: &PartitionName,
        source: &Log,
        source_directory: DirectoryId,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        let FutureLog { mut log, .. } = future;
        // Producer state outlives the records, so the copied batches may not contain all of it. Force a snapshot, even
        // of an empty log.
        *log.producers_mut() = source.producers().clone();
        log.is_closed_cleanly = false;
        log.close()?;
        self.start_epochs.update([(partition, source.start_epoch)])?;
        self.write_checkpoints(partition, options)?;
        if has_corruption_marker(&source.directory, options.log_start_offset)? {
            write_corruption_marker(&log.directory, log.log_end_offset)?;
        }
        let marker = log.directory.join(REPLACES_FILE);
        fs::write_atomically(&marker, source_directory.to_string().as_bytes()).at_or_full(&marker)
    }

    /// Removes the log's `vltava-replaces` file. Call it after the replaced log has been deleted.
    pub fn forget_replaced(&self, partition: &PartitionName) -> Result<(), StorageError> {
        let path = self.path().join(partition.to_string()).join(REPLACES_FILE);
        fs::remove_if_present(&path).at(&path)
    }
}

impl Log {
    /// Writes [`STAYS_FILE`]. Durable on return. After an error the log must not be used.
    fn write_stays_file(&self) -> Result<(), StorageError> {
        let path = self.directory.join(STAYS_FILE);
        fs::write_atomically(&path, b"").at(&path).map_err(StorageError::into_disk_failure)
    }

    /// Removes [`STAYS_FILE`]. Durable on return.
    fn remove_stays_file(&self) -> Result<(), StorageError> {
        match fs::remove_file(self.directory.join(STAYS_FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs::sync_dir(&self.directory)).at(&self.directory),
        }
    }
}

/// Whether the log has a [`STAYS_FILE`].
pub(crate) fn stays(directory: &Path) -> bool {
    fs::metadata(directory.join(STAYS_FILE)).is_ok()
}

/// The directory id in the log's [`REPLACES_FILE`], if it has one.
pub(crate) fn replaces(directory: &Path) -> Option<DirectoryId> {
    let text = fs::read_to_string(directory.join(REPLACES_FILE)).ok()?;
    text.trim().parse().ok().map(DirectoryId)
}

/// The partition that a future log was to become.
pub(crate) fn future_of(directory: &Path) -> Option<PartitionName> {
    parse_unique_name(directory.file_name()?.to_str()?, FUTURE_SUFFIX)
}

/// One of two logs of the same partition found at start-up: the facts that decide which one to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuplicateLog {
    pub directory_id: DirectoryId,
    /// The directory of the log that this one claims to have replaced.
    pub replaces: Option<DirectoryId>,
    /// This log stayed in use after a failed move, so the other log's claim to have replaced it is false.
    pub stays: bool,
    pub latest_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
}

/// Whether `candidate` should be used instead of `found`. If exactly one claims to have replaced the other, it wins
/// unless the other [stayed in use](DuplicateLog::stays). Otherwise the higher leader epoch wins, then the higher log
/// end offset. An empty log has no epoch, so its offset comes first.
#[must_use]
pub fn is_newer(candidate: &DuplicateLog, found: &DuplicateLog) -> bool {
    let has_replaced =
        |one: &DuplicateLog, other: &DuplicateLog| (one.replaces == Some(other.directory_id)).then_some(!other.stays);
    match (has_replaced(candidate, found), has_replaced(found, candidate)) {
        (Some(has_replaced), None) => has_replaced,
        (None, Some(has_replaced)) => !has_replaced,
        _ if [candidate, found].iter().any(|it| it.latest_epoch < LeaderEpoch(0)) => {
            (candidate.log_end_offset, candidate.latest_epoch) > (found.log_end_offset, found.latest_epoch)
        }
        _ => (candidate.latest_epoch, candidate.log_end_offset) > (found.latest_epoch, found.log_end_offset),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_types::{DirectoryId, LeaderEpoch, Offset, PartitionIndex, Uuid};

    use super::{DuplicateLog, future_of, is_newer};
    use crate::PartitionName;

    fn duplicate(id: u8, replaces: Option<u8>, epoch: i32, end: i64) -> DuplicateLog {
        let directory = |id| DirectoryId(Uuid([id; 16]));
        DuplicateLog {
            directory_id: directory(id),
            replaces: replaces.map(directory),
            stays: false,
            latest_epoch: LeaderEpoch(epoch),
            log_end_offset: Offset(end),
        }
    }

    #[test]
    fn replacing_log_wins_and_otherwise_the_more_up_to_date_one() {
        let check = |one: DuplicateLog, other: DuplicateLog| {
            assert!(is_newer(&one, &other), "{one:?} {other:?}");
            assert!(!is_newer(&other, &one), "{one:?} {other:?}");
        };
        // The replacing log wins even if it is shorter: it may have been truncated since.
        check(duplicate(1, Some(2), 3, 10), duplicate(2, None, 3, 20));
        check(duplicate(1, None, 3, 20), duplicate(2, None, 3, 10));
        check(duplicate(1, None, 4, 10), duplicate(2, None, 3, 20));
        check(duplicate(1, Some(3), 3, 20), duplicate(2, None, 3, 10));
        // The first was rebuilt after all records had been deleted.
        check(duplicate(1, None, -1, 20), duplicate(2, None, 3, 10));
        check(duplicate(1, None, 3, 10), duplicate(2, None, -1, 0));
        // A source that stayed in use may have been truncated since, too.
        check(DuplicateLog { stays: true, ..duplicate(1, None, 3, 10) }, duplicate(2, Some(1), 3, 20));
        assert!(!is_newer(&duplicate(1, None, 3, 10), &duplicate(2, None, 3, 10)), "a tie keeps the log found first");
    }

    #[test]
    fn future_directories_name_their_partition() {
        let name = format!("/data/my.topic-7.{:032x}-future", 42);
        assert_eq!(future_of(Path::new(&name)), Some(PartitionName::new("my.topic", PartitionIndex(7))));
        assert_eq!(future_of(Path::new("/data/my.topic-7")), None);
    }
}
