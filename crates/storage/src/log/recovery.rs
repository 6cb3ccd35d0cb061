//! Opens a log after a shutdown or a crash: decides which batches to verify, where the log ends, and whether data were
//! lost.
//!
//! The checkpointed recovery point divides the log. Everything below it was flushed. After a clean shutdown the whole
//! log was.
//!
//! - **Below the recovery point**, batches are trusted and indexes are spot-checked. A crash cannot tear flushed data,
//!   so an invalid batch or a gap here is corruption. Recovery keeps the valid batches and the segments that follow it,
//!   because this replica may have their last copy, and reports it in [`RecoveryReport::hole_from`].
//! - **From the recovery point on**, every batch is checked: its length, its CRC and the order of its offsets. The log
//!   is truncated at the first invalid batch, or at the first segment that does not continue the previous one. A flush
//!   covers a prefix of the log, so on a working disk nothing from a torn batch on was acknowledged as durable.
//!
//! The checkpoint lags behind the flushes, so a truncated batch may also be an acknowledged one that the disk
//! corrupted. Recovery cannot tell the difference. It reports every truncation, and the log directory marks the log as
//! possibly incomplete. A log that ends below its checkpointed recovery point or high watermark has certainly lost
//! data: see [`RecoveryReport::lost_below`]. Intact batches after a truncation point are set aside.
//!
//! # Steps
//!
//! The log directory has already replayed its journal into the segments.
//!
//! 1. Complete or discard interrupted compaction swaps, and remove temporary and deleted files. Set aside the segments
//!    of an earlier log (see [`segment_list`] and [`foreign_segments`]) and those that a compacted one replaces (see
//!    [`leftovers`]), and check the epoch checkpoint (see [`epoch_check`]).
//! 2. Verify the segments, oldest first. A scan starts at the last index entry below the recovery point if that leads
//!    to a valid batch, and otherwise at the start of the segment, so it reads little more than the unflushed data. It
//!    rebuilds the indexes of what it reads (see [`rebuild`]).
//! 3. Rebuild the leader epochs from their checkpoint and the scanned batches (see [`epochs`]).
//! 4. Rebuild the producer state from the newest valid snapshot, and the aborted transactions from their indexes.
//! 5. If there is corruption, write the corruption marker. The next start could miss it otherwise.
//! 6. Flush. After a process crash, the batches just verified may be only in the page cache.
//!
//! Recovery never raises the checkpointed recovery point. After a crash during recovery, the next start scans the same
//! range again.

mod epoch_check;
mod epochs;
mod foreign_segments;
mod leftovers;
mod producers;
mod rebuild;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use vltava_host::fs;
use vltava_protocol::batch::HEADER_SIZE;
use vltava_replication::EpochCache;
use vltava_types::{Offset, TopicId};

use super::cleaner::finish_interrupted_swaps;
use super::deletion_guard::DeletionGuard;
use super::segment_list;
use super::snapshots::remove_replaced;
use super::truncation::{has_corruption_marker, write_corruption_marker};
use crate::error::{AtPath, ignore_if_full, none_if_corrupt};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{
    DELETED_SUFFIX, LOG_SUFFIX, OFFSET_INDEX_SUFFIX, SNAPSHOT_SUFFIX, TIME_INDEX_SUFFIX, file_path,
};
use crate::file::remove_if_present;
use crate::log::{ActiveSegment, JournalTail, UnflushedFile};
use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::segment::transaction_index::TRANSACTION_INDEX_SUFFIX;
use crate::state::epoch_checkpoint::EpochCheckpoint;
use crate::state::partition_metadata;
use crate::{LoadProgress, Log, LogConfig, LogOptions, StorageError};

use epochs::{EPOCHS_CHECKPOINTED, EPOCHS_FOUND, truncate_checkpointed_epochs};
pub(crate) use producers::{VerifiedBatches, load_producers};
use transactions::load_aborted;

/// What opening a log found and did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes of log that were read and checked by CRC.
    pub bytes_scanned: u64,
    /// Bytes that were truncated after the last valid batch.
    pub bytes_cut: u64,
    /// The number of segments whose indexes were rebuilt, entirely or from the recovery point on.
    pub indexes_rebuilt: usize,
    /// The checkpointed high watermark or recovery point, if the log ends below it: the disk has lost committed or
    /// flushed records. The replica must not count as in sync, or be elected, until it has caught up.
    pub lost_below: Option<Offset>,
    /// The first offset at which flushed data are missing or corrupt. Either the disk lost them, or a crash interrupted
    /// [`Log::reset`]. The log must not count as complete, even if valid batches follow.
    pub hole_from: Option<Offset>,
    /// The log had a corruption marker from an earlier run, so the corruption is not evidence about the last shutdown.
    pub is_hole_known: bool,
}

/// What recovery reports before it repairs a log. The next recovery may find no trace of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    TornTail,
    NewHole,
}

type OnDamage<'a> = &'a dyn Fn(Damage) -> Result<(), StorageError>;

impl Log {
    /// Opens an existing log and recovers it as far as `options` require. The recovered log is on disk on return, or
    /// after the next flush with [`LogOptions::defer_flush`].
    pub fn open(
        directory: &Path,
        config: Arc<LogConfig>,
        options: LogOptions,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        Self::open_observed(directory, config, options, &|_| Ok(()))
    }

    /// Like [`Log::open`], and calls `on_damage` before a repair.
    pub(crate) fn open_observed(
        directory: &Path,
        config: Arc<LogConfig>,
        options: LogOptions,
        on_damage: OnDamage<'_>,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        if options.distrusts_cache {
            drop_caches(directory)?;
        }
        let topic_id = partition_metadata::read(directory)?.unwrap_or_default();
        segment_list::remove_other_topics(directory, topic_id, &options)?;
        Self::recover(directory, topic_id, config, options, on_damage)
    }

    /// [`Log::open`] for a directory whose segments are known to belong to one topic.
    pub(crate) fn recover(
        directory: &Path,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        options: LogOptions,
        on_damage: OnDamage<'_>,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        finish_interrupted_swaps(directory)?;
        let contents = Contents::read(directory)?;
        let epoch_checkpoint = Arc::new(EpochCheckpoint::new(directory));
        let checkpointed_epochs = epoch_checkpoint.read()?;
        let first_offset = contents.segments.first().copied().unwrap_or_default();
        let is_hole_known = has_corruption_marker(directory, options.log_start_offset.max(first_offset))?;
        let mut recovery = Recovery {
            directory,
            on_damage,
            interval: config.index_interval_bytes,
            clean_shutdown: options.clean_shutdown,
            progress: options.progress,
            log_start_offset: options.log_start_offset,
            recovery_point: options.recovery_point.max(options.log_start_offset),
            flushed_below: options.recovery_point,
            epochs_are_missing: checkpointed_epochs.is_none(),
            checkpointed_epochs: checkpointed_epochs.clone().unwrap_or_default(),
            epochs: EpochCache::default(),
            report: RecoveryReport { is_hole_known, ..RecoveryReport::default() },
            segments: Vec::new(),
            first_scanned: None,
            verified: VerifiedBatches::default(),
            has_removed: false,
            end_offset: Offset(0),
            bytes_since_index_entry: 0,
        };
        // A high watermark above the recovery point shows that the recovery point is outdated.
        let is_end_known = options.clean_shutdown
            && options.recovery_points.is_some()
            && options.high_watermark <= options.recovery_point;
        recovery.recover(&contents, is_end_known)?;
        let checkpointed_epochs = checkpointed_epochs.filter(|_| !recovery.epochs_are_missing);

        // A log that ends below its start offset has no readable record, and is replaced by an empty one.
        let starts_beyond_end = recovery.end_offset < options.log_start_offset;
        let is_restarted = recovery.segments.is_empty() || starts_beyond_end;
        if is_restarted {
            recovery.restart_at(options.log_start_offset)?;
        }
        let log_start_offset = options.log_start_offset.max(recovery.segments[0].base_offset);
        recovery.restore_first_epochs(log_start_offset)?;
        let Recovery { mut epochs, mut report, segments, first_scanned, has_removed, verified, .. } = recovery;
        let log_end_offset = recovery.end_offset;
        let bytes_since_index_entry = recovery.bytes_since_index_entry;
        let known_offset = options.high_watermark.max(options.recovery_point);
        report.lost_below = (log_end_offset < known_offset).then_some(known_offset);
        if report.lost_below.is_some() && options.log_start_offset < segments[0].base_offset {
            // The first segments are gone too. Retention may have deleted them, but this disk is known to lose data.
            report.hole_from.get_or_insert(options.log_start_offset);
        }

        epochs.truncate_from_end(log_end_offset);
        epochs.truncate_from_start(log_start_offset);
        let known_epochs = truncate_checkpointed_epochs(log_end_offset, checkpointed_epochs, &epoch_checkpoint)?;
        let last = |epochs: &EpochCache| epochs.epoch_of(log_end_offset.plus(-1));
        let checkpointed_last_epoch = known_epochs.as_ref().and_then(last).filter(|known| Some(*known) < last(&epochs));
        let epochs_written = if known_epochs.as_ref() == Some(&epochs) { EPOCHS_FOUND } else { EPOCHS_CHECKPOINTED };
        let mut snapshots = contents.snapshots;
        let offsets = log_start_offset..log_end_offset;
        let active = segments.last().expect("there is a segment");
        let mut loaded =
            load_producers(directory, &mut snapshots, &segments, active.size(), offsets.clone(), &verified)?;
        let transaction_indexes =
            load_aborted(directory, &contents.transaction_indexes, &segments, offsets, &mut loaded)?;
        report.hole_from = report.hole_from.or(loaded.corrupt_from);
        if report.hole_from.is_some() {
            if !is_hole_known {
                on_damage(Damage::NewHole)?;
            }
            // The next start may find nothing wrong, because the indexes are rebuilt and the checkpoints will match the
            // log.
            ignore_if_full(write_corruption_marker(directory, log_end_offset))?;
        } else if report.is_hole_known {
            report.hole_from = Some(log_start_offset);
        }
        remove_replaced(directory, &mut snapshots, &segments, options.high_watermark)?;
        let is_empty = segments.len() == 1 && segments[0].size() == 0;
        let has_snapshot = snapshots.last() == Some(&log_end_offset);
        let is_closed_cleanly =
            is_empty || (options.clean_shutdown && has_snapshot && report == RecoveryReport::default());

        let active = ActiveSegment {
            bytes_since_snapshot: loaded.replayed_bytes,
            bytes_since_index_entry,
            first_timestamp: none_if_corrupt(active.first_timestamp())?,
            ..ActiveSegment::new(&config)
        };
        let mut log = Self {
            directory: directory.to_owned(),
            topic_id,
            config,
            segments: Arc::new(segments),
            active,
            log_start_offset,
            recovery_point: options.recovery_point.clamp(log_start_offset, log_end_offset),
            log_end_offset,
            last_checksum: None,
            epochs: Arc::new(epochs),
            epoch_checkpoint,
            epochs_version: EPOCHS_FOUND,
            epochs_written,
            checkpointed_last_epoch,
            start_epoch: None,
            missing_from: (options.log_start_offset < log_start_offset).then_some(options.log_start_offset),
            has_empty_epoch: false,
            is_closed_cleanly,
            producers: loaded.producers,
            transaction_indexes,
            snapshots,
            truncations: Arc::new(AtomicU64::new(0)),
            tombstones_mapped_below: Arc::default(),
            copies: Arc::default(),
            deletion_guard: DeletionGuard::default(),
            unflushed: Vec::new(),
            directory_version: 1,
            directory_flushed: 0,
            deleted: BTreeMap::new(),
            is_deleting: false,
            recovery_points: options.recovery_points,
            journal_tail: JournalTail::default(),
        };
        // Without a clean shutdown, the batches just read may be only in the page cache. So may a truncation: even a
        // log that ends at its recovery point may be longer on disk.
        let is_unchanged = !is_restarted && !has_removed && report.bytes_cut == 0 && first_scanned.is_none();
        let is_durable = options.clean_shutdown && is_unchanged;
        if is_durable {
            log.recovery_point = log_end_offset;
            log.directory_flushed = log.directory_version;
        } else {
            log.sync_snapshots_of_rolls()?;
            log.add_recovered_to_next_flush(first_scanned);
            if is_empty && !topic_id.is_zero() {
                // The process may have ended between the creation of the log and its sync.
                let file = Arc::new(LazyFile::new(directory.join(partition_metadata::FILE_NAME)));
                log.unflushed.push(UnflushedFile { file, version: 1 });
            }
        }
        log.leave_shared_segment()?;
        if !options.defer_flush && !is_durable {
            log.flush()?;
        }
        log.write_segment_list()?;
        log.load_last_checksum();
        // Start-up opens every log, and most of them stay idle.
        log.close_files();
        Ok((log, report))
    }

    /// Makes sure that appends go to no file that is shared with Kafka's original.
    fn leave_shared_segment(&mut self) -> Result<(), StorageError> {
        let active = Arc::clone(self.active_segment());
        let mut shared = active.files().into_iter().filter(|file| file.is_shared()).peekable();
        if shared.peek().is_some() && active.base_offset < self.log_end_offset {
            return self.roll(self.log_end_offset);
        }
        shared.try_for_each(|file| file.unshared(u64::MAX).map(drop))
    }

    /// Syncs the snapshots that a roll may have left only in the page cache. Once the earlier segments are deleted, nothing
    /// else has their producers. They cannot wait for the next flush, because a truncation may remove them before it.
    fn sync_snapshots_of_rolls(&self) -> Result<(), StorageError> {
        for offset in self.segments.iter().map(|segment| segment.base_offset) {
            if self.recovery_point <= offset && self.snapshots.contains(&offset) {
                LazyFile::new(file_path(&self.directory, offset, SNAPSHOT_SUFFIX)).sync_data()?;
            }
        }
        Ok(())
    }

    /// Adds the recovered segments to the next flush. If only the process crashed, they may exist only in the page
    /// cache.
    fn add_recovered_to_next_flush(&mut self, first_scanned: Option<usize>) {
        // Includes a segment that ends exactly at the recovery point: its last index entry was written later, when it
        // was sealed.
        let after = self.segments.partition_point(|segment| segment.base_offset < self.recovery_point);
        let first = first_scanned.unwrap_or(usize::MAX).min(after.saturating_sub(1));
        for segment in &self.segments[first..] {
            for file in segment.files() {
                self.unflushed.push(UnflushedFile { file: Arc::clone(file), version: 1 });
            }
        }
    }
}

/// The files of a log's directory.
struct Contents {
    segments: BTreeSet<Offset>,
    snapshots: BTreeSet<Offset>,
    transaction_indexes: BTreeSet<Offset>,
}

impl Contents {
    /// Lists the directory, and removes the leftovers of interrupted deletions and writes.
    fn read(directory: &Path) -> Result<Self, StorageError> {
        let mut segments = BTreeSet::new();
        let mut snapshots = BTreeSet::new();
        let mut indexes = BTreeSet::new();
        let mut transaction_indexes = BTreeSet::new();
        for entry in fs::read_dir(directory).at(directory)? {
            let path = entry.at(directory)?.path();
            let Some((stem, suffix)) = crate::file::names::split_log_file(&path) else {
                continue;
            };
            if suffix.ends_with(DELETED_SUFFIX) || suffix.ends_with("tmp") {
                fs::remove_file(&path).at(&path)?;
                continue;
            }
            if stem.len() != 20 {
                continue;
            }
            let Ok(base_offset) = stem.parse().map(Offset) else { continue };
            match suffix {
                LOG_SUFFIX => segments.insert(base_offset),
                SNAPSHOT_SUFFIX => snapshots.insert(base_offset),
                OFFSET_INDEX_SUFFIX | TIME_INDEX_SUFFIX => indexes.insert(base_offset),
                TRANSACTION_INDEX_SUFFIX => transaction_indexes.insert(base_offset),
                _ => continue,
            };
        }
        for orphan in indexes.difference(&segments) {
            for suffix in [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX] {
                remove_if_present(&file_path(directory, *orphan, suffix))?;
            }
        }
        Ok(Self { segments, snapshots, transaction_indexes })
    }
}

/// The state of one log's recovery.
struct Recovery<'a> {
    directory: &'a Path,
    on_damage: OnDamage<'a>,
    interval: u32,
    clean_shutdown: bool,
    progress: LoadProgress,
    log_start_offset: Offset,
    /// Batches are verified from here on. At least the log start offset: deleted records need no check, flushed or not.
    recovery_point: Offset,
    /// The checkpointed recovery point: the log was on disk below it.
    flushed_below: Offset,
    /// The epoch checkpoint is missing or wrong, so even trusted segments are scanned for their epochs.
    epochs_are_missing: bool,
    checkpointed_epochs: EpochCache,
    /// The epochs of the part recovered so far: from the checkpoint for trusted batches, and from the headers of
    /// scanned ones.
    epochs: EpochCache,
    report: RecoveryReport,
    /// The segments recovered so far.
    segments: Vec<Arc<Segment>>,
    /// The index in `segments` of the first segment that was scanned.
    first_scanned: Option<usize>,
    verified: VerifiedBatches,
    /// Whether unreachable segments were removed.
    has_removed: bool,
    /// The end offset of the part recovered so far.
    end_offset: Offset,
    /// Of the last recovered segment.
    bytes_since_index_entry: u64,
}

impl Recovery<'_> {
    fn recover(&mut self, contents: &Contents, is_end_known: bool) -> Result<(), StorageError> {
        let open = |base_offset: &Offset| Segment::open(self.directory, *base_offset);
        let mut segments = contents.segments.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        if is_end_known && segments.len() > 1 {
            segments = self.remove_foreign(segments, &contents.snapshots)?;
        }
        let segments = self.remove_superseded(segments)?;
        segments.iter().for_each(Segment::distrust_largest_timestamp);
        let disputed = self.check_epochs(&segments)?;
        self.recover_segments(segments)?;
        disputed.map_or(Ok(()), |offset| self.resolve_disputed_epoch(offset))
    }

    fn recover_segments(&mut self, segments: Vec<Segment>) -> Result<(), StorageError> {
        let mut rest = segments.into_iter();
        while let Some(segment) = rest.next() {
            if self.is_disconnected(&segment)? {
                return self.cut(None, &std::iter::once(segment).chain(rest).collect::<Vec<_>>());
            }
            let next = rest.as_slice().first().map(|next| next.base_offset);
            let is_flushed = next.is_some_and(|next| next <= self.recovery_point);
            let is_trusted = (self.clean_shutdown || is_flushed) && self.trust(&segment, next)?;
            if !is_trusted {
                self.first_scanned.get_or_insert(self.segments.len());
                match (self.scan(&segment, next, is_flushed)?, next) {
                    (None, _) => {}
                    // Corruption in flushed data. The rest of this segment is unreadable, but the later segments are
                    // kept.
                    (Some(_), Some(next)) if self.was_flushed(self.end_offset) => {
                        self.report_hole(self.end_offset, next)?;
                        self.end_offset = next;
                    }
                    (Some(position), _) => {
                        self.cut(Some((&segment, position)), rest.as_slice())?;
                        self.segments.push(Arc::new(segment));
                        return Ok(());
                    }
                }
            }
            if next.is_some() {
                // If the disk is too full for the last time index entry, the next start rebuilds the index.
                ignore_if_full(segment.seal())?;
            }
            self.segments.push(Arc::new(segment));
        }
        Ok(())
    }

    /// Whether the batch at this offset was flushed. If such a batch is invalid, the cause is corruption and not a torn
    /// write. This may be the last copy, so recovery keeps the batch if anything is known to follow it, and reads of it
    /// fail.
    fn was_flushed(&self, offset: Offset) -> bool {
        self.clean_shutdown || offset < self.flushed_below
    }

    /// Reports that the offsets from `offset` to `end` are missing or corrupt, unless they are all below the log start
    /// offset. Deleted records may never have been flushed, and are not needed.
    fn report_hole(&mut self, offset: Offset, end: Offset) -> Result<(), StorageError> {
        if end <= self.log_start_offset || self.report.hole_from.is_some() {
            return Ok(());
        }
        self.report.hole_from = Some(offset);
        if self.report.is_hole_known {
            return Ok(());
        }
        (self.on_damage)(Damage::NewHole)?;
        ignore_if_full(write_corruption_marker(self.directory, end.max(self.flushed_below)))
    }

    /// Whether the log ends before this segment, because a crash disconnected it from the previous one.
    ///
    /// A segment normally begins where the previous one ends. Otherwise:
    /// - If it begins earlier, a full truncation was about to restart the log there. The segment is dropped.
    /// - If it follows a gap too wide for a segment's 31-bit relative offsets, a follower appended that gap. The
    ///   segment is kept.
    /// - If it follows any other gap and begins above the recovery point, the end of the previous segment never reached
    ///   the disk. The gap is the only evidence of that. The segment is dropped.
    /// - If it follows any other gap in flushed data, the disk has lost records. The segment is kept and the gap is
    ///   reported.
    fn is_disconnected(&mut self, segment: &Segment) -> Result<bool, StorageError> {
        if self.segments.is_empty() || segment.base_offset == self.end_offset {
            return Ok(false);
        }
        if segment.base_offset < self.end_offset {
            return Ok(true);
        }
        let was_flushed = self.clean_shutdown || segment.base_offset <= self.recovery_point;
        let is_too_wide = |offset: Offset| offset.value() - self.end_offset.value() > i64::from(i32::MAX);
        let is_appended = match segment.scan(0, segment.size(), HEADER_SIZE).next() {
            Ok(Some(first)) => is_too_wide(first.header.last_offset()),
            Ok(None) | Err(StorageError::Corrupt { .. }) => was_flushed && is_too_wide(segment.base_offset),
            Err(error) => return Err(error),
        };
        if was_flushed && !is_appended {
            self.report_hole(self.end_offset, segment.base_offset)?;
        }
        Ok(!was_flushed && !is_appended)
    }

    /// Spot-checks a flushed segment, and accepts it if it passes. Returns false if it must be scanned. `next` is the
    /// base offset of the following segment.
    fn trust(&mut self, segment: &Segment, next: Option<Offset>) -> Result<bool, StorageError> {
        if segment.base_offset < self.end_offset {
            return Ok(false);
        }
        let checked = segment.walk_tail(self.interval).and_then(|tail| Ok((tail, segment.time_index_fits()?)));
        let tail = match checked {
            Ok((tail, true)) if tail.index_fits => tail,
            Ok(_) | Err(StorageError::Corrupt { .. }) => return Ok(false),
            Err(error) => return Err(error),
        };
        if !self.has_expected_end_offset(segment, tail.end_offset, next)? {
            return Ok(false);
        }
        if self.epochs_are_missing {
            let mut scan = segment.scan(0, segment.size(), Scan::LONG);
            let mut end_offset = segment.base_offset;
            loop {
                match scan.next() {
                    Ok(Some(batch)) => {
                        self.record_epoch(end_offset, batch.header.partition_leader_epoch);
                        end_offset = batch.header.next_offset();
                    }
                    Ok(None) => break,
                    Err(StorageError::Corrupt { .. }) => return Ok(false),
                    Err(error) => return Err(error),
                }
            }
        }
        self.adopt_checkpointed_epochs_below(tail.end_offset);
        self.end_offset = tail.end_offset;
        self.bytes_since_index_entry = tail.bytes_since_index_entry;
        Ok(true)
    }

    /// Checks the segment's end offset against the next segment or the recovery point. A corrupt header can give a
    /// wrong end offset, which would make the following segments look disconnected.
    fn has_expected_end_offset(
        &self,
        segment: &Segment,
        end_offset: Offset,
        next: Option<Offset>,
    ) -> Result<bool, StorageError> {
        let expected = next.or((segment.base_offset < self.recovery_point).then_some(self.recovery_point));
        match expected {
            // If the last batches pass their CRC, the gap is real: see [`Recovery::is_disconnected`].
            Some(expected) if end_offset < expected && next.is_some() => {
                match segment.verify_skipped(Offset(i64::MAX), segment.size()) {
                    Err(StorageError::Corrupt { .. }) => Ok(false),
                    checked => checked.map(|()| true),
                }
            }
            Some(expected) => Ok(end_offset == expected),
            None => Ok(true),
        }
    }

    /// Replaces all segments with one empty segment at `base_offset`.
    fn restart_at(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        if self.segments.iter().any(|segment| segment.size() > 0) {
            (self.on_damage)(Damage::TornTail)?;
        }
        while let Some(segment) = self.segments.pop() {
            self.report.bytes_cut += segment.size();
            remove_segment_files(self.directory, segment.base_offset)?;
        }
        self.segments.push(Arc::new(Segment::open(self.directory, base_offset)?));
        self.end_offset = base_offset;
        self.bytes_since_index_entry = 0;
        Ok(())
    }
}

/// Evicts the clean pages of a directory's files from the page cache, so that recovery reads what the disk really
/// holds. File lengths cannot be evicted, so they are set again, and the flush after recovery makes them durable.
pub(crate) fn drop_caches(directory: &Path) -> Result<(), StorageError> {
    for entry in fs::read_dir(directory).at(directory)? {
        let path = entry.at(directory)?.path();
        if fs::metadata(&path).at(&path)?.is_file() {
            let (lazy, length) = LazyFile::create_or_open(path.clone())?;
            let file = lazy.descriptor()?;
            if !lazy.is_shared() {
                file.set_len(length).at(&path)?;
            }
            fs::drop_from_cache(&file, 0, length).at(&path)?;
        }
    }
    Ok(())
}

fn remove_segment_files(directory: &Path, base_offset: Offset) -> Result<(), StorageError> {
    for suffix in [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX] {
        remove_if_present(&file_path(directory, base_offset, suffix))?;
    }
    Ok(())
}
