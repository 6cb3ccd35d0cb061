//! One entry of `log.dirs`: the partitions' directories and the checkpoint files beside them.

mod checkpoints;
mod doubts;
mod entries;
mod loading;
mod lock;
mod siblings;
mod survey;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use vltava_host::fs;
use vltava_host::fs::Directory;
use vltava_host::task::block_in_place;
use vltava_types::{BrokerEpoch, DirectoryId, Offset, TimestampMs, TopicId, Uuid};

use crate::error::AtPath;
use crate::log::{LogOptions, check_is_free};
use crate::segment::Segment;
use crate::{
    Journal, LoadProgress, Log, LogConfig, MetaProperties, OffsetCheckpoint, PartitionName, StorageError,
    meta_properties,
};

pub use entries::is_log_file;
pub(crate) use entries::{Entry, parse_unique_name, split_log_file, unique_name};
pub use loading::{LoadFailure, LoadedLog};
pub(crate) use lock::Lock;
pub use survey::Survey;

pub(crate) const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// Stands in a directory that has failed, until everything in it was read from the disk again. It need not be durable: it
/// tells of what is in the page cache, and lasts as long.
pub(crate) const FAILED_FILE: &str = "vltava-failed";
pub(crate) const DELETE_SUFFIX: &str = "-delete";
pub(crate) const STRAY_SUFFIX: &str = "-stray";
pub(crate) const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";
pub(crate) const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";
pub(crate) const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";

/// A log directory, locked against other processes as long as this value lives.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    /// Open all the time: see [`LogDir::sync`].
    directory: Directory,
    _lock: Lock,
    journal: Arc<Journal>,
    /// The start of the broker that all of its directories are opened by.
    start: Uuid,
    meta_properties: Mutex<Option<MetaProperties>>,
    recovery_points: Arc<OffsetCheckpoint>,
    high_watermarks: Arc<OffsetCheckpoint>,
    log_start_offsets: Arc<OffsetCheckpoint>,
    cleaned: Arc<OffsetCheckpoint>,
    doubtful: OffsetCheckpoint,
    /// Which logs are doubtful is not known.
    doubts_all: AtomicBool,
    /// What loading finds may be from before another start.
    may_be_old: AtomicBool,
    has_voucher: Mutex<bool>,
    /// A write or flush has failed here, and the machine has not been restarted since.
    distrusts_cache: bool,
    /// A checkpoint could not be read and begins anew: what was committed and flushed here is not known.
    has_lost_checkpoint: bool,
    progress: LoadProgress,
    /// Partitions that were being moved here when the last run ended.
    interrupted_moves: Mutex<Vec<PartitionName>>,
    /// Directories that were renamed for deletion, and when. Those left from an earlier run are removed at loading.
    deleted: Mutex<Vec<(TimestampMs, PathBuf)>>,
}

impl LogDir {
    /// Creates the directory if it is missing, and locks it.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        Self::open_at(path, Uuid::ZERO, LoadProgress::default())
    }

    /// The same, as one of several, with who counts what [`LogDir::load`] does.
    pub(crate) fn open_at(path: &Path, start: Uuid, progress: LoadProgress) -> Result<Self, StorageError> {
        fs::create_dir_all_durably(path).at(path)?;
        let lock = Lock::take(path)?;
        let mut has_lost_checkpoint = false;
        // Without it everything is scanned, no record is missed, the log starts at its first segment.
        let mut checkpoint = |name: &str| {
            let (checkpoint, was_malformed) = OffsetCheckpoint::open_or_begin_anew(path.join(name))?;
            has_lost_checkpoint |= was_malformed;
            Ok(Arc::new(checkpoint))
        };
        let doubtful = path.join(doubts::DOUBTFUL_CHECKPOINT);
        let is_first = fs::metadata(&doubtful).is_err();
        let (doubtful, has_lost_doubts) = OffsetCheckpoint::open_or_begin_anew(doubtful)?;
        let log_dir = Self {
            directory: Directory::open(path).at(path)?,
            _lock: lock,
            journal: Arc::new(Journal::new(path)),
            start,
            doubtful,
            doubts_all: AtomicBool::new(is_first || has_lost_doubts),
            may_be_old: AtomicBool::new(false),
            has_voucher: Mutex::default(),
            meta_properties: Mutex::new(read_meta_properties(path)?),
            recovery_points: checkpoint(RECOVERY_POINT_CHECKPOINT)?,
            high_watermarks: checkpoint(HIGH_WATERMARK_CHECKPOINT)?,
            log_start_offsets: checkpoint(LOG_START_CHECKPOINT)?,
            has_lost_checkpoint,
            // Without it, what was compacted before is compacted again.
            cleaned: Arc::new(OffsetCheckpoint::open_or_begin_anew(path.join(CLEANER_CHECKPOINT))?.0),
            distrusts_cache: fs::metadata(path.join(FAILED_FILE)).is_ok(),
            progress,
            interrupted_moves: Mutex::default(),
            deleted: Mutex::default(),
            path: path.to_owned(),
        };
        if is_first && log_dir.last_start().is_none() && log_dir.siblings().is_empty() {
            // It is new, or an earlier release's that made no notes: none was lost.
            log_dir.doubts_all.store(false, Ordering::Release);
            log_dir.may_be_old.store(true, Ordering::Release);
        }
        Ok(log_dir)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// What `meta.properties` says; `None` before the first [`LogDir::write_meta_properties`].
    #[must_use]
    pub fn meta_properties(&self) -> Option<MetaProperties> {
        self.meta_properties.lock().clone()
    }

    /// Zero before the first [`LogDir::write_meta_properties`].
    #[must_use]
    pub fn directory_id(&self) -> DirectoryId {
        self.meta_properties.lock().as_ref().map_or(DirectoryId::ZERO, |properties| properties.directory_id)
    }

    /// Durable on return.
    pub fn write_meta_properties(&self, properties: &MetaProperties) -> Result<(), StorageError> {
        let path = self.path.join(MetaProperties::FILE_NAME);
        fs::write_atomically(&path, properties.print().as_bytes()).at(&path)?;
        *self.meta_properties.lock() = Some(properties.clone());
        Ok(())
    }

    /// Records in `meta.properties`, which must exist, that the data may depend on these feature levels. A recorded
    /// level is never lowered. Durable on return.
    pub fn require_features(&self, levels: &BTreeMap<String, i16>) -> Result<(), StorageError> {
        let path = self.path.join(MetaProperties::FILE_NAME);
        let recorded = meta_properties::parse_features(&fs::read_to_string(&path).at(&path)?);
        let mut required = recorded.clone();
        for (name, level) in levels {
            let entry = required.entry(name.clone()).or_default();
            *entry = (*entry).max(*level);
        }
        let Some(properties) = self.meta_properties().filter(|_| required != recorded) else { return Ok(()) };
        fs::write_atomically(&path, properties.print_with(&required).as_bytes()).unless_full(&path)
    }

    /// The broker epoch of the last run if it ended with a clean shutdown. The marker is durably gone on return, so
    /// that a crash during loading counts as unclean (KAFKA-10471). Call once, before [`LogDir::load`].
    pub fn take_clean_shutdown_marker(&self) -> Result<Option<BrokerEpoch>, StorageError> {
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let contents = match fs::read(&path) {
            Ok(contents) => contents,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).at(&path),
        };
        fs::remove_file(&path).at(&path)?;
        fs::sync_dir(&self.path).at(&self.path)?;
        Ok(parse_clean_shutdown_marker(&contents).filter(|_| !self.distrusts_cache && !self.has_lost_checkpoint))
    }

    /// Marks a clean shutdown. Only after [`Log::close`] has succeeded for every log of the directory and the checkpoints
    /// are written (trap 12). Syncs the journaled segments and removes the journal first.
    pub fn write_clean_shutdown_marker(&self, broker_epoch: BrokerEpoch) -> Result<(), StorageError> {
        self.journal.close()?;
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let contents = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        fs::write_atomically(&path, contents.as_bytes()).at(&path)
    }

    /// A write or flush has failed: the next process must not believe what it finds in the page cache (trap 27).
    pub fn mark_failed(&self) {
        // The disk may refuse this too. Then it does not take a start's writes either.
        let _ = block_in_place(|| fs::write(self.path.join(FAILED_FILE), b""));
    }

    /// Partitions that were being moved to this directory when the last run ended, once. What was copied is gone.
    /// The names are [`PartitionName::shortened`].
    #[must_use]
    pub fn take_interrupted_moves(&self) -> Vec<PartitionName> {
        std::mem::take(&mut *self.interrupted_moves.lock())
    }

    /// Partitions that were here when the recovery points were last written, and whose directories are gone though nobody
    /// deleted them here. After a clean shutdown, or a minute of life, every partition is among those written.
    #[must_use]
    pub fn lost_partitions(&self) -> Vec<PartitionName> {
        let is_gone = |partition: &PartitionName| {
            Entry::at(&self.path.join(partition.to_string())).is_ok_and(|entry| !matches!(entry, Entry::Log(_)))
        };
        self.recovery_points.partitions().into_iter().filter(is_gone).collect()
    }

    /// Renames a directory whose log cannot be opened to `<topic>-<partition>.<uuid>-stray`, where it is left alone: what
    /// is in it may be of use to somebody. Durable on return.
    pub fn set_aside(&self, directory: &Path) -> Result<PathBuf, StorageError> {
        self.rename_with_uuid(directory, STRAY_SUFFIX)
    }

    /// Creates an empty log. Durable on return.
    pub fn create(
        &self,
        partition: &PartitionName,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        let directory = self.path.join(partition.to_string());
        // The offsets of a log that is there stay; those of an earlier topic of this name must not be taken for the new one's
        // (trap 31).
        free_name(&directory)?;
        self.forget(partition)?;
        self.release_from_journal(&directory)?;
        let mut log = Log::create(
            &directory,
            topic_id,
            config,
            LogOptions { recovery_points: Some(self.recovery_points_of(partition)), ..LogOptions::default() },
        )?;
        log.attach_journal(&self.journal, partition);
        Ok(log)
    }

    /// Renames the log's directory to `<topic>-<partition>.<uuid>-delete` and forgets its checkpoints, durably. Its
    /// files go with [`LogDir::remove_deleted`]. Readers taken before keep working. Without room for the name, or descriptors for
    /// the readers, the directory stays: whoever has kept the log can try again.
    pub fn delete(&self, log: impl Borrow<Log>, now: TimestampMs) -> Result<(), StorageError> {
        let log: &Log = log.borrow();
        Segment::keep_all_open(&log.segments)?;
        log.presence.end();
        self.delete_directory(&log.directory, now)
    }

    /// [`LogDir::delete`] for many logs, with one sync of the directory and one write of each checkpoint file. A log that cannot
    /// be renamed stays and does not hold up the others; the first such error is returned.
    pub fn delete_all(&self, logs: impl IntoIterator<Item = Log>, now: TimestampMs) -> Result<(), StorageError> {
        let (mut renamed, mut partitions, mut outcome) = (Vec::new(), BTreeSet::new(), Ok(()));
        for log in logs {
            let rename = Segment::keep_all_open(&log.segments).and_then(|()| {
                log.presence.end();
                self.rename_without_sync(&log.directory, DELETE_SUFFIX)
            });
            match rename {
                Ok(path) => {
                    renamed.push((now, path));
                    partitions.extend(log.directory.file_name().and_then(|name| name.to_str()?.parse().ok()));
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        if renamed.is_empty() {
            return outcome;
        }
        self.sync()?;
        self.deleted.lock().extend(renamed);
        match self.forget_all(&partitions) {
            // Creating a log of the same name removes its checkpoints first.
            Err(error) if error.is_full() => outcome,
            forgotten => forgotten.and(outcome),
        }
    }

    /// [`LogDir::delete`] for a directory that is not open: a stray one, whose topic is gone or has another id.
    pub fn delete_directory(&self, directory: &Path, now: TimestampMs) -> Result<(), StorageError> {
        let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let renamed = self.rename_with_uuid(directory, DELETE_SUFFIX)?;
        self.deleted.lock().push((now, renamed));
        match name.parse().map(|partition| self.forget(&partition)) {
            // A log of this name is created only after they are forgotten.
            Ok(Err(error)) if error.is_full() => Ok(()),
            Ok(outcome) => outcome,
            Err(_) => Ok(()),
        }
    }

    fn rename_with_uuid(&self, directory: &Path, suffix: &str) -> Result<PathBuf, StorageError> {
        let renamed = self.rename_without_sync(directory, suffix)?;
        self.sync()?;
        Ok(renamed)
    }

    fn rename_without_sync(&self, directory: &Path, suffix: &str) -> Result<PathBuf, StorageError> {
        let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let renamed = self.path.join(unique_name(name, suffix));
        self.release_from_journal(directory)?;
        fs::rename(directory, &renamed).unless_full(directory)?;
        Ok(renamed)
    }

    /// Call before a log gives up or takes the name of this directory.
    pub(crate) fn release_from_journal(&self, directory: &Path) -> Result<(), StorageError> {
        let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        self.journal.release(name, Offset(i64::MAX))
    }

    /// Makes durable what was renamed or removed here. That is not to fail because too many files are open: who has renamed
    /// something cannot begin again.
    #[cfg_attr(vltava_sim, track_caller)]
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.directory.sync().at(&self.path)
    }

    /// Removes directories that were deleted at least `delay_ms` ago (`file.delete.delay.ms`).
    pub fn remove_deleted(&self, now: TimestampMs, delay_ms: i64) -> Result<(), StorageError> {
        let is_due = |at: TimestampMs| now.value().saturating_sub(at.value()) >= delay_ms;
        let due = |(at, path): &(TimestampMs, PathBuf)| is_due(*at).then(|| path.clone());
        let due: Vec<PathBuf> = self.deleted.lock().iter().filter_map(due).collect();
        for path in due {
            match fs::remove_dir_all(&path) {
                // Somebody has made room by hand.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                removed => removed.at(&path)?,
            }
            // Those that are left are tried again.
            self.deleted.lock().retain(|(_, deleted)| *deleted != path);
        }
        Ok(())
    }
}

impl Drop for LogDir {
    fn drop(&mut self) {
        self.journal.abandon();
    }
}

/// Removes what an interrupted creation left under a log's name. Fails if anything else has that name.
pub(crate) fn free_name(directory: &Path) -> Result<(), StorageError> {
    match Entry::at(directory)? {
        Entry::Unfinished(_) => fs::remove_dir_all(directory).at(directory)?,
        // A mount point cannot be removed, and is reported below.
        Entry::Empty => drop(fs::remove_dir(directory)),
        _ => {}
    }
    check_is_free(directory)
}

pub(crate) fn read_meta_properties(directory: &Path) -> Result<Option<MetaProperties>, StorageError> {
    let path = directory.join(MetaProperties::FILE_NAME);
    match fs::read_to_string(&path) {
        Ok(text) => match MetaProperties::parse(&text) {
            Ok(properties) => Ok(Some(properties)),
            Err(reason) => Err(StorageError::Foreign { path, reason }),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).at(&path),
    }
}

/// A marker that cannot be read counts as none.
pub(crate) fn parse_clean_shutdown_marker(contents: &[u8]) -> Option<BrokerEpoch> {
    let marker: serde_json::Value = serde_json::from_slice(contents).ok()?;
    if marker.get("version")?.as_i64()? != 0 {
        return None;
    }
    marker.get("brokerEpoch")?.as_i64().map(BrokerEpoch)
}
