//! One partition's log: what Kafka calls `UnifiedLog`.

mod append;
mod checksums;
pub(crate) mod cleaner;
mod closing;
pub(crate) mod config;
pub(crate) mod deletion_guard;
mod epochs;
mod flush;
mod journaling;
pub(crate) mod load_progress;
mod producers;
pub(crate) mod reader;
pub(crate) mod recovery;
pub(crate) mod region;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod segment_list;
pub(crate) mod snapshots;
pub(crate) mod truncation;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tokio::time::Instant;
use vltava_host::fs;
use vltava_protocol::batch::BatchHeader;
use vltava_replication::{EpochCache, ProducerStates};
use vltava_types::{LeaderEpoch, Offset, TimestampMs, TopicId};

use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::segment::Segment;
use crate::segment::transaction_index::{TransactionIndexFiles, entries_of};
use crate::state::epoch_checkpoint::EpochCheckpoint;
use crate::state::partition_metadata;
use crate::state::start_epochs::StartEpoch;
use crate::{LoadProgress, LogConfig, LogReader, OffsetCheckpoint, PartitionName, SegmentInfo, StorageError};
use deletion_guard::DeletionGuard;
use snapshots::CapturedProducers;

pub use append::Appended;
pub use flush::{Flush, RecoveryCheckpoint};
pub(crate) use journaling::JournalTail;
pub(crate) use producers::replay_producer;

/// What the log directory knows about a log that is being opened.
#[derive(Clone, Default)]
pub struct LogOptions {
    /// From `log-start-offset-checkpoint`.
    pub log_start_offset: Offset,
    /// From `recovery-point-offset-checkpoint`: everything below was flushed.
    pub recovery_point: Offset,
    /// From `replication-offset-checkpoint`. Shows whether committed records are missing, and which snapshots to keep.
    pub high_watermark: Offset,
    /// All logs were flushed before the process ended: nothing needs to be scanned.
    pub clean_shutdown: bool,
    /// The caller flushes the recovered log later, together with many others: see [`Log::begin_flush`].
    pub defer_flush: bool,
    /// A flush failed in this directory, so the page cache may hold pages that are marked clean but are not on disk.
    /// Recovery evicts them and reads from the disk.
    pub distrusts_cache: bool,
    pub progress: LoadProgress,
    /// The log directory's checkpoints, which a truncation must lower before it removes records.
    pub recovery_points: Option<RecoveryPoints>,
}

/// The checkpoint files that a truncation must lower, and the log's key in them: `recovery-point-offset-checkpoint`,
/// `replication-offset-checkpoint`, `log-start-offset-checkpoint` and `cleaner-offset-checkpoint`.
#[derive(Clone, Debug)]
pub struct RecoveryPoints {
    pub checkpoint: Arc<OffsetCheckpoint>,
    pub high_watermarks: Arc<OffsetCheckpoint>,
    pub log_start_offsets: Arc<OffsetCheckpoint>,
    pub cleaner_checkpoint: Arc<OffsetCheckpoint>,
    pub partition: PartitionName,
}

/// A partition's log. The owner serialises its use. Slow operations ([`LogReader`], [`crate::Flush`]) run outside the
/// owner's lock.
///
/// A batch with leader epoch -1 does not affect the epoch cache, and one with producer id -1 does not affect the
/// producer state. Other kinds of log, such as Raft's, can therefore do without either.
///
/// After an I/O error the state in memory and on disk may differ, and the log must not be used again.
#[derive(Debug)]
pub struct Log {
    pub(crate) directory: PathBuf,
    pub(crate) topic_id: TopicId,
    pub(crate) config: Arc<LogConfig>,
    /// Oldest first, never empty. Copied on write, because readers share the list.
    pub(crate) segments: Arc<Vec<Arc<Segment>>>,
    pub(crate) active: ActiveSegment,
    /// Invariant: `log_start_offset <= recovery_point <= log_end_offset`.
    pub(crate) log_start_offset: Offset,
    pub(crate) recovery_point: Offset,
    pub(crate) log_end_offset: Offset,
    /// See [`Log::last_checksum`].
    pub(crate) last_checksum: Option<u32>,
    pub(crate) epochs: Arc<EpochCache>,
    pub(crate) epoch_checkpoint: Arc<EpochCheckpoint>,
    /// Counts the changes of `epochs`.
    pub(crate) epochs_version: u64,
    /// The last version of `epochs` that the checkpoint file holds.
    pub(crate) epochs_written: u64,
    /// The checkpointed epoch for the last batch, if recovery found a newer one in its header. Either a new leader
    /// wrote that batch, or the header is corrupt. Until [`Log::repair_last_epoch`] decides, flushes leave the epoch
    /// checkpoint unchanged, so that the next recovery sees the same difference.
    pub(crate) checkpointed_last_epoch: Option<LeaderEpoch>,
    /// See [`Log::start_epoch`].
    pub(crate) start_epoch: Option<StartEpoch>,
    /// See [`Log::missing_from`].
    pub(crate) missing_from: Option<Offset>,
    /// The latest epoch has no records. Recovery drops such an epoch, so it need not be checkpointed.
    pub(crate) has_empty_epoch: bool,
    /// Nothing has changed since [`Log::close`]: the snapshot and index entries that let the next start skip recovery
    /// are on disk.
    pub(crate) is_closed_cleanly: bool,
    pub(crate) producers: ProducerStates,
    /// The offsets of the producer snapshots on disk.
    pub(crate) snapshots: BTreeSet<Offset>,
    /// Invariant: the files on disk cover the log below the newest snapshot.
    pub(crate) transaction_indexes: TransactionIndexFiles,
    /// Counts truncations. Work that runs without the lock compares it to detect that its view of the log is stale.
    pub(crate) truncations: Arc<AtomicU64>,
    /// The cleaner has mapped the tombstones below this offset since the log was opened.
    pub(crate) tombstones_mapped_below: Arc<AtomicI64>,
    /// Each future log holds a reference: see [`Log::is_being_copied`].
    pub(crate) copies: Arc<()>,
    /// Marked as deleted before the log's directory is renamed for deletion.
    pub(crate) deletion_guard: DeletionGuard,
    /// Files that the next flush must sync besides the active segment: sealed segments, their indexes, and snapshots.
    pub(crate) unflushed: Vec<UnflushedFile>,
    /// Counts changes of the directory's entries.
    pub(crate) directory_version: u64,
    /// The last `directory_version` that was synced.
    pub(crate) directory_flushed: u64,
    /// Files renamed to `.deleted`, and when.
    pub(crate) deleted: BTreeMap<PathBuf, TimestampMs>,
    /// Retention has deleted segments that the segment list still names.
    pub(crate) is_deleting: bool,
    pub(crate) recovery_points: Option<RecoveryPoints>,
    pub(crate) journal_tail: JournalTail,
}

/// What only the writer needs to know about the last segment.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    /// The bytes after the newest producer snapshot.
    pub bytes_since_snapshot: u64,
    /// See [`Log::capture_producers`]. A roll or a truncation discards it.
    pub captured: Option<CapturedProducers>,
    pub bytes_since_index_entry: u64,
    /// The largest timestamp of its first batch, from which `segment.ms` counts.
    pub first_timestamp: Option<i64>,
    /// When it was created or loaded. `segment.ms` counts from here for batches without timestamps.
    pub opened: Instant,
    /// A random number that selects how much of `segment.jitter.ms` applies: see [`LogConfig::rolls_after_ms`].
    pub jitter: u64,
}

#[derive(Debug)]
pub(crate) struct UnflushedFile {
    pub file: Arc<LazyFile>,
    /// The directory version under which it was added.
    pub version: u64,
}

impl Log {
    /// Creates the directory, an empty first segment that begins at `options.log_start_offset`, and
    /// `partition.metadata`, all durable on return.
    pub fn create(
        directory: &Path,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        options: LogOptions,
    ) -> Result<Self, StorageError> {
        Self::create_with(Self::create_files, directory, topic_id, config, options)
    }

    /// Like [`Log::create`], but syncs nothing, and leaves the indexes and the epoch checkpoint until they are needed.
    pub(crate) fn create_unsynced(
        directory: &Path,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        options: LogOptions,
    ) -> Result<Self, StorageError> {
        let create_files = |directory: &Path, topic_id, start, _: &EpochCheckpoint| {
            fs::create_dir(directory).at_or_full(directory)?;
            let segment = Segment::create_without_indexes(directory, start)?;
            partition_metadata::write_unsynced(directory, topic_id)?;
            Ok(segment)
        };
        Self::create_with(create_files, directory, topic_id, config, options)
    }

    fn create_with(
        create_files: fn(&Path, TopicId, Offset, &EpochCheckpoint) -> Result<Segment, StorageError>,
        directory: &Path,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        options: LogOptions,
    ) -> Result<Self, StorageError> {
        check_is_free(directory)?;
        let start = options.log_start_offset;
        let epoch_checkpoint = Arc::new(EpochCheckpoint::new(directory));
        let segment = create_files(directory, topic_id, start, &epoch_checkpoint).inspect_err(|_| {
            // Free the space of a failed creation. Anything left has no topic id, and the next start removes it.
            // `remove_dir` is tried first because it needs no file descriptor.
            let _ = fs::remove_dir(directory).or_else(|_| fs::remove_dir_all(directory));
        })?;
        // Most new logs stay idle.
        segment.close();
        let active = ActiveSegment::new(&config);
        let log = Self {
            directory: directory.to_owned(),
            topic_id,
            config,
            segments: Arc::new(vec![Arc::new(segment)]),
            active,
            log_start_offset: start,
            recovery_point: start,
            log_end_offset: start,
            last_checksum: None,
            epochs: Arc::default(),
            epoch_checkpoint,
            epochs_version: 1,
            epochs_written: 1,
            checkpointed_last_epoch: None,
            start_epoch: None,
            missing_from: None,
            has_empty_epoch: false,
            is_closed_cleanly: true,
            producers: ProducerStates::default(),
            snapshots: BTreeSet::new(),
            transaction_indexes: TransactionIndexFiles::default(),
            truncations: Arc::new(AtomicU64::new(0)),
            tombstones_mapped_below: Arc::default(),
            copies: Arc::default(),
            deletion_guard: DeletionGuard::default(),
            unflushed: Vec::new(),
            directory_version: 0,
            directory_flushed: 0,
            deleted: BTreeMap::new(),
            is_deleting: false,
            recovery_points: options.recovery_points,
            journal_tail: JournalTail::default(),
        };
        log.write_segment_list().map(|()| log)
    }

    fn create_files(
        directory: &Path,
        topic_id: TopicId,
        start: Offset,
        epoch_checkpoint: &EpochCheckpoint,
    ) -> Result<Segment, StorageError> {
        fs::create_dir_all_durably(directory).at_or_full(directory)?;
        let segment = Segment::open(directory, start)?;
        epoch_checkpoint.create()?;
        // Written last, and it syncs the directory: a directory with this file has all the files of a log.
        partition_metadata::write(directory, topic_id)?;
        Ok(segment)
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// From `partition.metadata`; zero if there is none.
    #[must_use]
    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    #[must_use]
    pub const fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Takes effect from the next append and retention run on.
    pub fn set_config(&mut self, config: Arc<LogConfig>) {
        self.config = config;
    }

    /// The first offset that may be read.
    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The checkpointed log start offset, if recovery found that the log begins later. Either a crash came between
    /// retention and its checkpoint, or the disk lost the oldest segments. Only another replica can tell which. Cleared
    /// when the log start offset advances, or by [`Log::accept_start`].
    #[must_use]
    pub const fn missing_from(&self) -> Option<Offset> {
        self.missing_from
    }

    /// Accepts the current log start offset, because no replica has the [missing](Log::missing_from) records. Returns
    /// whether any were missing.
    pub const fn accept_start(&mut self) -> bool {
        self.missing_from.take().is_some()
    }

    /// The offset that the next record gets.
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Everything below is on disk.
    #[must_use]
    pub const fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Bytes of all segments, without indexes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size()).sum()
    }

    /// Oldest first; the last one is the active segment.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.segments.iter().map(|segment| segment.info()).collect()
    }

    /// The base offset of the active segment.
    #[must_use]
    pub fn active_base_offset(&self) -> Offset {
        self.active_segment().base_offset
    }

    /// Which epoch wrote which offsets.
    #[must_use]
    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    /// What each idempotent producer last wrote. A leader checks a batch against it before it appends.
    #[must_use]
    pub const fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// For producer expiry and high watermark updates. Appends update the state themselves. After opening or truncating
    /// the log, pass it the high watermark: until then, completed transactions count as unstable.
    pub const fn producers_mut(&mut self) -> &mut ProducerStates {
        &mut self.producers
    }

    /// A snapshot of the log, to be read without the lock.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        LogReader::new(
            Arc::clone(&self.segments),
            self.log_start_offset,
            self.log_end_offset,
            Arc::clone(&self.epochs),
            Arc::clone(&self.truncations),
        )
    }

    /// Raises the log start offset, and returns whether it changed. A lower offset is ignored, so that deleted records
    /// never return. The next [`Log::delete_old_segments`] deletes the files.
    pub fn advance_log_start_offset(&mut self, offset: Offset) -> Result<bool, StorageError> {
        if offset > self.log_end_offset {
            return Err(self.out_of_range(offset));
        }
        if offset <= self.log_start_offset {
            return Ok(false);
        }
        self.log_start_offset = offset;
        self.missing_from = None;
        self.start_epoch = None;
        if let Some(epoch) = self.epochs.epoch_of(offset) {
            self.set_start_epoch_if_unknown(epoch);
        }
        // Deleted records need no flush.
        self.recovery_point = self.recovery_point.max(offset);
        if Arc::make_mut(&mut self.epochs).truncate_from_start(offset) {
            self.epochs_version += 1;
        }
        Ok(true)
    }

    pub(crate) fn active_segment(&self) -> &Arc<Segment> {
        self.segments.last().expect("a log has a segment at all times")
    }

    /// The number of truncations. A change invalidates the readers, flushes and checkpoints that were taken before it.
    #[must_use]
    pub fn truncation_count(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    pub(crate) fn out_of_range(&self, offset: Offset) -> StorageError {
        StorageError::OffsetOutOfRange {
            offset,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
        }
    }

    /// Seals the active segment and starts a new one at `base_offset`. If the disk is full, the active segment is
    /// unchanged.
    pub(crate) fn roll(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let sealed = Arc::clone(self.active_segment());
        if sealed.base_offset == base_offset {
            assert!(sealed.size() == 0, "two segments cannot begin at the same offset");
            return Ok(());
        }
        // First do the steps that can fail for lack of free space or file descriptors.
        let _open = sealed.handles()?;
        self.take_snapshot()?;
        let segment = Arc::new(Segment::create(&self.directory, base_offset)?);
        let time_entries = sealed.time_index.len();
        if let Err(error) = sealed.seal() {
            Segment::remove_files_of(&self.directory, base_offset);
            return Err(roll_back(error, || sealed.time_index.truncate(time_entries)));
        }
        self.directory_version += 1;
        let version = self.directory_version;
        self.unflushed.extend(sealed.files().map(|file| UnflushedFile { file: Arc::clone(file), version }));
        let mut segments = Vec::clone(&self.segments);
        segments.push(segment);
        self.segments = Arc::new(segments);
        self.journal_tail.clear();
        self.active = ActiveSegment::new(&self.config);
        self.write_segment_list()
    }

    pub(crate) fn write_transaction_indexes(&mut self) -> Result<(), StorageError> {
        self.transaction_indexes.write(&self.directory, &entries_of(&self.segments))
    }

    /// Whether a move is in progress. Compaction must wait for it: the copy may already hold a record, and would never
    /// receive a tombstone that compaction removes.
    #[must_use]
    pub fn is_being_copied(&self) -> bool {
        Arc::strong_count(&self.copies) > 1
    }

    /// Removes a segment's files at once.
    pub(crate) fn remove_files(&mut self, segment: &Segment) -> Result<(), StorageError> {
        self.directory_version += 1;
        for file in segment.files() {
            let path = file.path();
            LazyFile::unlink_all([file], || fs::remove_file(path).at(path))?;
            self.unflushed.retain(|unflushed| unflushed.file.path() != path);
        }
        Ok(())
    }

    /// Applies an appended batch to the epochs and the producer state. `end_offset` is the log end offset before it. A
    /// new epoch begins there, because a compaction gap belongs to the epoch of the batch after it.
    fn replay(&mut self, end_offset: Offset, header: &BatchHeader, batch: &[u8]) {
        if header.partition_leader_epoch > LeaderEpoch::NONE {
            self.assign_epoch(header.partition_leader_epoch, end_offset);
        }
        if let Some(aborted) = replay_producer(&mut self.producers, header, batch) {
            self.active_segment().aborted.write().push(aborted);
        }
    }
}

/// Fails with [`StorageError::Exists`] if the directory exists.
pub(crate) fn check_is_free(directory: &Path) -> Result<(), StorageError> {
    let is_taken = fs::metadata(directory).is_ok();
    if is_taken { Err(StorageError::Exists { path: directory.to_owned() }) } else { Ok(()) }
}

/// Rolls back a write that failed because the disk is full, and returns the error to report. If the rollback fails too,
/// the contents of the segment are unknown, and that is a disk failure.
fn roll_back(error: StorageError, truncate: impl FnOnce() -> Result<(), StorageError>) -> StorageError {
    if !error.is_full() {
        return error;
    }
    match truncate() {
        Ok(()) => error,
        Err(failure) => failure.into_disk_failure(),
    }
}

impl ActiveSegment {
    pub fn new(config: &LogConfig) -> Self {
        let jitter = if config.segment_jitter_ms > 0 { vltava_host::random::u64() } else { 0 };
        Self {
            bytes_since_snapshot: 0,
            captured: None,
            bytes_since_index_entry: 0,
            first_timestamp: None,
            opened: Instant::now(),
            jitter,
        }
    }

    /// The age that `segment.ms` limits, when a batch with this largest timestamp arrives. `None` while it is empty.
    fn age_ms(&self, timestamp: i64) -> Option<i64> {
        let first = self.first_timestamp?;
        if first < 0 || timestamp < 0 {
            return i64::try_from(self.opened.elapsed().as_millis()).ok();
        }
        Some(timestamp - first)
    }
}
