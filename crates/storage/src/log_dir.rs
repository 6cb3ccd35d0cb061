//! One entry of `log.dirs`: the partitions' directories and the checkpoint files beside them.

pub(crate) mod access;
mod adoption;
mod checkpoints;
mod closing;
mod creation;
mod entries;
pub(crate) mod flusher;
mod hosted_topics;
mod incomplete_logs;
mod loading;
pub(crate) mod log_manager;
mod markers;
pub(crate) mod relocation;
mod removal;
mod removed_records;
mod siblings;
mod start_id;
pub(crate) mod stopped;
mod survey;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use vltava_host::fs;
use vltava_host::fs::Directory;
use vltava_replication::integrity::{DirectoryFacts, History, LastRun};
use vltava_types::{DirectoryId, Offset, TimestampMs, Uuid};

use crate::error::{AtPath, ignore_if_full};
use crate::file::import_stage::Stage;
use crate::file::lock::Lock;
use crate::log::check_is_free;
use crate::state::meta_properties;
use crate::state::meta_properties::JOURNAL_DIR_FEATURE;
use crate::state::start_epochs::StartEpochs;
use crate::{
    Journal, LoadProgress, Log, MetaProperties, OffsetCheckpoint, Pacer, PartitionName, SetAsideReason, StorageError,
};

pub use adoption::request_adoption;
pub use creation::UnsyncedLog;
pub(crate) use entries::Entry;
pub use hosted_topics::HostedTopics;
pub use loading::{LoadFailure, LoadedLog};
pub(crate) use markers::{
    CLEAN_SHUTDOWN_FILE, FAILED_FILE, INCOMPLETE_MARKS_FILE, mark_metadata_replaced, parse_clean_shutdown_marker,
    print_clean_shutdown_marker, write_last_broker_epoch,
};
pub use removal::Removal;
pub use survey::Survey;

const JOB_PROGRESS_FILE: &str = "vltava-job-progress";
pub(crate) const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";
pub(crate) const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";
pub(crate) const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
const KEPT_TOMBSTONES_FILE: &str = "vltava-kept-tombstones";

/// A log directory, locked against other processes as long as this value lives.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    /// Kept open: see [`LogDir::sync`].
    directory: Directory,
    _lock: Lock,
    journal: Arc<Journal>,
    /// A random id of this broker start, shared by all its directories: see [`start_id`].
    start_id: Uuid,
    meta_properties: Mutex<Option<MetaProperties>>,
    /// Held while the features in `meta.properties` are changed.
    changing_features: Mutex<()>,
    recovery_points: Arc<OffsetCheckpoint>,
    high_watermarks: Arc<OffsetCheckpoint>,
    log_start_offsets: Arc<OffsetCheckpoint>,
    pub(crate) start_epochs: StartEpochs,
    cleaned: Arc<OffsetCheckpoint>,
    /// See [`LogDir::tombstones_removed_below`].
    kept_tombstones: OffsetCheckpoint,
    incomplete_marks: OffsetCheckpoint,
    /// What the marker files said at this start. No other lock is taken under this one.
    facts: Mutex<DirectoryFacts>,
    last_run: Mutex<LastRun>,
    /// See [`markers::read_unreplicated_tails`].
    unreplicated_tails: Option<OffsetCheckpoint>,
    /// [`LogDir::mark_other_history`] is not durable yet.
    is_other_history_unwritten: AtomicBool,
    /// Whether the flushed marker exists now. Held while it is removed.
    has_flushed_marker: Mutex<bool>,
    /// See [`LogDir::take_new_set_aside`].
    new_set_aside: AtomicU64,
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

    /// Like [`LogDir::open`], for one of a broker's directories. [`LogDir::load`] reports to `progress`.
    pub(crate) fn open_at(path: &Path, start_id: Uuid, progress: LoadProgress) -> Result<Self, StorageError> {
        fs::create_private_dir_durably(path).at(path)?;
        let lock = Lock::take(path)?;
        let mut facts = DirectoryFacts::default();
        let mut last_run = LastRun::default();
        facts.has_failure_marker = markers::exists(path, FAILED_FILE);
        last_run.lacks_high_watermarks = !markers::exists(path, HIGH_WATERMARK_CHECKPOINT);
        if matches!(Stage::of(path), Ok(Some(Stage::Imported))) {
            last_run.history = History::Imported;
        }
        // A malformed checkpoint counts as empty. Recovery then scans whole logs, cannot detect lost records, and
        // starts each log at its first segment.
        let last_start_id = fs::read(path.join(markers::START_ID_FILE)).ok();
        let mut checkpoint = |name: &str| {
            let (mut checkpoint, mut is_damaged) = OffsetCheckpoint::open_or_discard(path.join(name))?;
            // A recovery point that is too high only makes recovery report a loss.
            if name != RECOVERY_POINT_CHECKPOINT {
                let limits = path.join(format!("vltava-{}", name.replace("checkpoint", "limits")));
                is_damaged |= checkpoint.limit_by(limits, last_start_id.as_deref(), start_id);
            }
            // Without the cleaner's offsets, the logs are only compacted again.
            facts.has_damaged_checkpoint |= is_damaged && name != CLEANER_CHECKPOINT;
            last_run.lacks_high_watermarks |= is_damaged && name == HIGH_WATERMARK_CHECKPOINT;
            Ok(Arc::new(checkpoint))
        };
        let is_first = !markers::exists(path, markers::INCOMPLETE_MARKS_FILE);
        let (incomplete_marks, has_lost_marks) =
            OffsetCheckpoint::open_or_discard(path.join(markers::INCOMPLETE_MARKS_FILE))?;
        // Such a directory is new, or from a release that kept no marks, so no mark was lost.
        facts.may_be_stale = is_first && last_start_id.is_none() && siblings::read(path).is_empty();
        facts.lacks_marks = (is_first || has_lost_marks) && !facts.may_be_stale;
        Ok(Self {
            directory: Directory::open(path).at(path)?,
            _lock: lock,
            journal: Arc::new(Journal::new(path)),
            start_id,
            incomplete_marks,
            is_other_history_unwritten: AtomicBool::new(false),
            new_set_aside: AtomicU64::new(0),
            has_flushed_marker: Mutex::default(),
            meta_properties: Mutex::new(read_meta_properties(path)?),
            changing_features: Mutex::default(),
            recovery_points: checkpoint(RECOVERY_POINT_CHECKPOINT)?,
            high_watermarks: checkpoint(HIGH_WATERMARK_CHECKPOINT)?,
            log_start_offsets: checkpoint(LOG_START_CHECKPOINT)?,
            start_epochs: StartEpochs::open(path),
            cleaned: checkpoint(CLEANER_CHECKPOINT)?,
            kept_tombstones: OffsetCheckpoint::open_or_discard(path.join(KEPT_TOMBSTONES_FILE))?.0,
            facts: Mutex::new(facts),
            last_run: Mutex::new(last_run),
            unreplicated_tails: markers::read_unreplicated_tails(path),
            progress,
            interrupted_moves: Mutex::default(),
            deleted: Mutex::default(),
            path: path.to_owned(),
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Makes the journal keep its files under `journal_dir` (`vltava.journal.dir`), or in this directory. Call it once,
    /// after [`LogDir::write_meta_properties`] and before [`LogDir::load`].
    pub fn place_journal(&self, journal_dir: Option<&Path>) -> Result<(), StorageError> {
        self.journal.place(journal_dir, self.directory_id())
    }

    /// See [`JOURNAL_DIR_FEATURE`]. On a full disk it does nothing, and an older release follows the journal's links.
    fn exclude_older_releases(&self, are_excluded: bool) -> Result<(), StorageError> {
        if self.meta_properties().is_none() {
            return Ok(());
        }
        ignore_if_full(self.change_features(|features| {
            features.remove(JOURNAL_DIR_FEATURE);
            features.extend(are_excluded.then(|| (JOURNAL_DIR_FEATURE.to_owned(), 1)));
        }))
    }

    #[must_use]
    pub fn pacer(&self) -> &Pacer {
        &self.journal.pacer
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

    /// Sets aside the `meta.properties` that keeps this directory from opening. Fails if a process uses the directory.
    pub fn set_aside_meta_properties(path: &Path) -> Result<PathBuf, StorageError> {
        let _lock = Lock::take(path)?;
        crate::set_aside(&path.join(MetaProperties::FILE_NAME), crate::SetAsideReason::Metadata)
    }

    /// Records in `meta.properties`, which must exist, that the data may depend on these feature levels. A recorded
    /// level is never lowered. Durable on return.
    pub fn require_features(&self, levels: &BTreeMap<String, i16>) -> Result<(), StorageError> {
        self.change_features(|required| {
            for (name, level) in levels {
                let entry = required.entry(name.clone()).or_default();
                *entry = (*entry).max(*level);
            }
        })
    }

    fn change_features(&self, change: impl FnOnce(&mut BTreeMap<String, i16>)) -> Result<(), StorageError> {
        let _changing = self.changing_features.lock();
        let path = self.path.join(MetaProperties::FILE_NAME);
        let recorded = meta_properties::parse_features(&fs::read_to_string(&path).at(&path)?);
        let mut required = recorded.clone();
        change(&mut required);
        let Some(properties) = self.meta_properties().filter(|_| required != recorded) else { return Ok(()) };
        fs::write_atomically(&path, properties.print_with(&required).as_bytes()).at_or_full(&path)
    }

    /// Takes the partitions that were being moved to this directory when the last run ended. Loading has removed their
    /// partial copies. The names are [`PartitionName::shortened`].
    #[must_use]
    pub fn take_interrupted_moves(&self) -> Vec<PartitionName> {
        std::mem::take(&mut *self.interrupted_moves.lock())
    }

    /// The partitions that the recovery point checkpoint lists, but whose directories are missing. A deletion removes
    /// the checkpoint entry too, so these logs were lost. The checkpoint lists every partition after a clean shutdown,
    /// or once the partition is a minute old.
    #[must_use]
    pub fn lost_partitions(&self) -> Vec<PartitionName> {
        let is_gone = |partition: &PartitionName| {
            Entry::at(&self.path.join(partition.to_string())).is_ok_and(|entry| !matches!(entry, Entry::Log(_)))
        };
        self.recovery_points.partitions().into_iter().filter(is_gone).collect()
    }

    /// Renames a directory whose log cannot be opened to `<topic>-<partition>.<uuid>-stray`. The broker then ignores
    /// it, and an operator may recover its contents. Durable on return.
    pub fn set_aside(&self, directory: &Path) -> Result<PathBuf, StorageError> {
        self.set_aside_directory(directory, SetAsideReason::Unreadable)
    }

    /// [`LogDir::set_aside`] with a reason.
    pub fn set_aside_directory(&self, directory: &Path, reason: SetAsideReason) -> Result<PathBuf, StorageError> {
        // The recovery point stays, so the log counts as lost until another one takes its name.
        let mut removal = self.begin_removal([])?;
        let renamed = removal.set_aside_directory(directory, reason)?;
        removal.finish().map(|()| renamed)
    }

    /// How many logs or ranges of records this directory may have set aside since the last call.
    pub fn take_new_set_aside(&self) -> u64 {
        self.new_set_aside.swap(0, Ordering::AcqRel)
    }

    /// Call it after a failure too, which may leave an item.
    fn on_set_aside(&self) {
        self.new_set_aside.fetch_add(1, Ordering::AcqRel);
    }

    /// Renames the log's directory to `<topic>-<partition>.<uuid>-delete` and removes its checkpoints, durably.
    /// [`LogDir::remove_deleted`] removes the files later. Existing readers keep working, within the limit on open files.
    ///
    /// If there is no space for the new name, or no file descriptors for the readers, the directory is unchanged and
    /// the caller can retry.
    pub fn delete(&self, log: impl Borrow<Log>, now: TimestampMs) -> Result<(), StorageError> {
        let mut removal = self.begin_removal([log.borrow().directory()])?;
        removal.delete(log.borrow(), now)?;
        removal.finish()
    }

    /// [`LogDir::delete`] for many logs, with one sync of the directory and one write of each checkpoint file. A log
    /// that cannot be renamed stays and does not hold up the others; the first such error is returned.
    pub fn delete_all(&self, logs: impl IntoIterator<Item = Log>, now: TimestampMs) -> Result<(), StorageError> {
        let logs: Vec<Log> = logs.into_iter().collect();
        let mut removal = self.begin_removal(logs.iter().map(Log::directory))?;
        let mut outcome = Ok(());
        for log in logs {
            outcome = outcome.and(removal.delete(&log, now));
        }
        removal.finish().and(outcome)
    }

    /// [`LogDir::delete`] for a directory that is not open: a stray one, whose topic is gone or has another id.
    pub fn delete_directory(&self, directory: &Path, now: TimestampMs) -> Result<(), StorageError> {
        let mut removal = self.begin_removal([directory])?;
        removal.delete_directory(directory, &[], now)?;
        removal.finish()
    }

    /// Cancels the journal entries under this directory's name. Call it before a log gives up or takes that name.
    pub(crate) fn release_from_journal(&self, directory: &Path) -> Result<(), StorageError> {
        let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        self.journal.release(name, Offset(i64::MAX))
    }

    /// Makes renames and removals in this directory durable. It uses a descriptor that is always open, so it cannot
    /// fail for lack of one: a caller that has renamed something cannot retry.
    #[cfg_attr(vltava_sim, track_caller)]
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.directory.sync().at(&self.path)
    }

    /// What [`LogDir::save_job_progress`] has written last. `None` if it is missing or corrupt.
    #[must_use]
    pub fn job_progress(&self) -> Option<String> {
        crate::file::checked_file::read(&self.path.join(JOB_PROGRESS_FILE))
    }

    /// Stores the progress of the broker's periodic jobs. Losing it only repeats or delays their work.
    pub fn save_job_progress(&self, text: &str) -> Result<(), StorageError> {
        crate::file::checked_file::write(&self.path.join(JOB_PROGRESS_FILE), text)
    }

    /// Whether [`LogDir::remove_deleted`] has directories to remove, now or later.
    #[must_use]
    pub fn has_deleted(&self) -> bool {
        !self.deleted.lock().is_empty()
    }

    /// Removes directories that were deleted at least `delay_ms` ago (`file.delete.delay.ms`).
    pub fn remove_deleted(&self, now: TimestampMs, delay_ms: i64) -> Result<(), StorageError> {
        let is_due = |at: TimestampMs| now.value().saturating_sub(at.value()) >= delay_ms;
        let due = |(at, path): &(TimestampMs, PathBuf)| is_due(*at).then(|| path.clone());
        let due: Vec<PathBuf> = self.deleted.lock().iter().filter_map(due).collect();
        let mut removed = BTreeSet::new();
        let outcome = due.into_iter().try_for_each(|path| {
            self.pacer().remove_large_files(&path)?;
            match fs::remove_dir_all(&path) {
                // An operator has removed it already.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                outcome => outcome.at(&path)?,
            }
            removed.insert(path);
            Ok(())
        });
        // After an error, the next call tries the remaining directories again.
        self.deleted.lock().retain(|(_, path)| !removed.contains(path));
        outcome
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
