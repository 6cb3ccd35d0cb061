//! Loads all logs of a directory at start-up.
//!
//! The order of the steps matters:
//!
//! 1. Repair the checkpoints. This step and the later ones record any damage before they repair it, so that an
//!    interruption changes no verdict (see [`super::incomplete_logs`]).
//! 2. Replay the journal. Some acknowledged records exist only there, and recovery would take their absence for the end
//!    of the log.
//! 3. Sync the directory. This makes the removal of the journal durable before recovery changes a segment.
//! 4. Remove the leftovers of interrupted creations, deletions and moves.
//! 5. Recover each log, on several threads (see [`crate::log::recovery`]).
//! 6. Flush the recovered logs. After a process crash, what recovery read may have been only in the page cache.
//! 7. Record which logs are possibly incomplete, and write the flushed marker.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_host::{fs, task};
use vltava_replication::integrity::{LogFacts, Verdict};
use vltava_types::{LeaderEpoch, Offset};

use super::relocation::{self, DuplicateLog};
use super::{Entry, FAILED_FILE, LogDir};
use crate::error::AtPath;
use crate::file::names::LOG_SUFFIX;
use crate::log::LogOptions;
use crate::log::recovery::drop_caches;
use crate::{Flush, Log, LogConfig, PartitionName, RecoveryReport, StorageError};

/// A log that was found at start-up.
pub struct LoadedLog {
    pub partition: PartitionName,
    pub log: Log,
    pub recovery: RecoveryReport,
    /// The checkpointed high watermark, clamped to the log. The log start offset if the disk has lost records.
    pub high_watermark: Offset,
    pub log_dir: Arc<LogDir>,
}

impl LoadedLog {
    /// How far the log can be trusted.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut facts = LogFacts::default();
        let recovery = &self.recovery;
        facts.has_lost_end = recovery.lost_below.is_some();
        (facts.has_hole, facts.is_hole_known) = (recovery.hole_from.is_some(), recovery.is_hole_known);
        facts.has_lost_start = self.log.missing_from().is_some();
        facts.has_torn_tail = recovery.bytes_cut > 0;
        Verdict::of(self.log_dir.facts(), facts)
    }

    /// The corruption or the gap that recovery found within the log, if any.
    #[must_use]
    pub fn corruption(&self) -> Option<StorageError> {
        let from = self.recovery.hole_from?;
        let reason = format!("flushed records are missing or corrupt from offset {from} on");
        Some(StorageError::corrupt(self.log.directory(), 0, reason))
    }

    /// What [`crate::is_newer`] needs to compare this log with another log of the same partition.
    #[must_use]
    pub fn as_duplicate(&self) -> DuplicateLog {
        DuplicateLog {
            directory_id: self.log_dir.directory_id(),
            replaces: relocation::replaces(self.log.directory()),
            stays: relocation::stays(self.log.directory()),
            latest_epoch: self.log.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            log_end_offset: self.log.log_end_offset(),
        }
    }
}

/// A log that could not be opened. The other logs of the directory are not affected.
#[derive(Debug)]
pub struct LoadFailure {
    pub partition: PartitionName,
    pub directory: PathBuf,
    pub error: StorageError,
}

impl LogDir {
    /// Opens all partitions, `threads` at a time (`num.recovery.threads.per.data.dir`), and finishes interrupted
    /// deletions. `config` returns a topic's settings. Directories that are not named like a partition are ignored. An
    /// I/O error on any log fails the whole directory.
    pub async fn load(
        self: &Arc<Self>,
        threads: usize,
        clean_shutdown: bool,
        config: impl Fn(&PartitionName) -> Arc<LogConfig> + Send + Sync + 'static,
    ) -> Result<(Vec<LoadedLog>, Vec<LoadFailure>), StorageError> {
        self.facts.lock().is_clean_shutdown = clean_shutdown;
        let log_dir = Arc::clone(self);
        let found = task::blocking(move || {
            log_dir.begin_loading()?;
            let on_damage = || log_dir.record_damaged_journal();
            log_dir.journal.replay(threads, clean_shutdown, &log_dir.log_start_offsets, on_damage)?;
            log_dir.exclude_older_releases(log_dir.journal.journal_dir().is_some())?;
            // This syncs the directory, and with it the removal of the journal.
            log_dir.find_partitions()
        })
        .await?;
        if self.facts().has_failure_marker {
            tracing::warn!(
                log_dir = %self.path.display(),
                "a write or flush failed in this log directory earlier; bypassing the page cache to recover its logs"
            );
        }
        self.progress.on_found(found.len());
        let found = Arc::new(Mutex::new(found.into_iter()));
        let config = Arc::new(config);
        let workers: Vec<_> = (0..threads.max(1))
            .map(|_| {
                let log_dir = Arc::clone(self);
                let found = Arc::clone(&found);
                let config = Arc::clone(&config);
                task::spawn(task::blocking(move || {
                    let mut loaded = Vec::new();
                    let mut failures = Vec::new();
                    loop {
                        // A statement of its own, so that the lock is not held while a log is opened.
                        let next = found.lock().next();
                        let Some((partition, directory)) = next else { break };
                        match log_dir.load_one(&partition, &directory, clean_shutdown, config(&partition)) {
                            Ok(log) => loaded.push(log),
                            Err(error) => failures.push(LoadFailure { partition, directory, error }),
                        }
                        log_dir.progress.on_opened();
                    }
                    (loaded, failures)
                }))
            })
            .collect();
        let mut loaded = Vec::new();
        let mut failures = Vec::new();
        for worker in workers {
            match worker.await {
                Ok((more_loaded, more_failures)) => {
                    loaded.extend(more_loaded);
                    failures.extend(more_failures);
                }
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {
                    let cancelled = std::io::Error::other("the process is shutting down");
                    return Err(cancelled).at(&self.path);
                }
            }
        }
        let failed = failures.iter().position(|failure| {
            // Running out of file descriptors must not be reported as a corrupt log.
            failure.error.is_io() || matches!(failure.error, StorageError::TooManyFiles { .. })
        });
        if let Some(failed) = failed {
            return Err(failures.swap_remove(failed).error);
        }
        let log_dir = Arc::clone(self);
        let (mut loaded, mut failures) = task::blocking(move || {
            Self::flush_loaded(&mut loaded)?;
            log_dir.remove_failure_marker()?;
            log_dir.record_recovery(&loaded, &failures)?;
            if loaded.is_empty() && failures.is_empty() {
                log_dir.create_high_watermark_checkpoint()?;
            }
            Ok::<_, StorageError>((loaded, failures))
        })
        .await?;
        loaded.sort_by(|a, b| a.partition.cmp(&b.partition));
        failures.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok((loaded, failures))
    }

    /// Tries again to open a log of this directory that [`LogDir::load`] could not open for lack of space.
    pub fn load_again(
        self: &Arc<Self>,
        failure: &LoadFailure,
        config: Arc<LogConfig>,
    ) -> Result<LoadedLog, StorageError> {
        let mut loaded = self.load_one(&failure.partition, &failure.directory, false, config)?;
        Self::flush_loaded(std::slice::from_mut(&mut loaded))?;
        Ok(loaded)
    }

    /// Makes the recovered logs durable.
    fn flush_loaded(loaded: &mut [LoadedLog]) -> Result<(), StorageError> {
        let flushes: Vec<_> = loaded
            .iter_mut()
            .filter_map(|loaded| {
                let flush = loaded.log.begin_flush()?;
                Some((&mut loaded.log, flush))
            })
            .collect();
        flushes.iter().flat_map(|(_, flush)| &flush.files).for_each(|file| file.start_sync());
        let run = |(log, flush): (&mut Log, Flush)| {
            match flush.run() {
                Ok(()) => {
                    log.end_flush(&flush);
                    log.close_files();
                }
                // The next flush retries, when there may be free space.
                Err(error) if error.is_full() => {
                    tracing::warn!(log = %log.directory().display(), %error, "could not flush a recovered log yet");
                }
                Err(error) => return Err(error),
            }
            Ok(())
        };
        fs::sync_concurrently(flushes.into_iter(), run, || {})
    }

    /// Removes the failure marker. The logs have been read from the disk again and flushed.
    fn remove_failure_marker(&self) -> Result<(), StorageError> {
        if self.facts().has_failure_marker {
            let path = self.path.join(FAILED_FILE);
            fs::remove_file(&path).at(&path)?;
        }
        Ok(())
    }

    /// Lists the partition directories. Removes those whose creation, deletion or move was interrupted.
    fn find_partitions(&self) -> Result<Vec<(PartitionName, PathBuf)>, StorageError> {
        // The last run may have renamed a log for deletion without syncing. Sync before removing its files: otherwise a
        // power loss could restore the old name on a half-empty directory.
        fs::sync_dir(&self.path).at(&self.path)?;
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path).at(&self.path)? {
            let path = entry.at(&self.path)?.path();
            match self.classify(&path)? {
                Entry::Log(partition) => found.push((partition, path)),
                Entry::Deleted => remove(&path, "a deleted log")?,
                Entry::Unfinished(_) => remove(&path, "an empty log whose creation was interrupted")?,
                Entry::Future(partition) => {
                    crate::set_aside::set_future_aside(&path, &partition)?;
                    self.interrupted_moves.lock().push(partition);
                }
                Entry::Empty | Entry::Foreign => {
                    tracing::warn!(path = %path.display(), "ignoring a directory that is not a partition's log");
                }
                Entry::Stray | Entry::MetadataLog | Entry::KafkaOriginals | Entry::NoDirectory => {}
            }
        }
        found.sort();
        Ok(found)
    }

    /// A directory that this user may not read is someone else's, unless a checkpoint names it.
    fn classify(&self, path: &Path) -> Result<Entry, StorageError> {
        let partition = path.file_name().and_then(|name| name.to_str()?.parse().ok());
        let is_known = partition.is_some_and(|partition| self.recovery_points.get(&partition).is_some());
        let entry = Entry::at(path).and_then(|entry| match entry {
            // The failed sync may have been that of a new log, whose topic id is then only in the page cache.
            Entry::Log(_) if self.facts().has_failure_marker && !is_known => {
                drop_caches(path).and_then(|()| Entry::at(path))
            }
            // Only a completed creation gets a recovery point, so this empty log has lost its topic id.
            Entry::Unfinished(partition) if is_known && has_segment(path) => Ok(Entry::Log(partition)),
            entry => Ok(entry),
        });
        match entry {
            Err(StorageError::Io { source, .. })
                if !is_known && source.kind() == std::io::ErrorKind::PermissionDenied =>
            {
                Ok(Entry::Foreign)
            }
            entry => entry,
        }
    }

    fn load_one(
        self: &Arc<Self>,
        partition: &PartitionName,
        directory: &Path,
        clean_shutdown: bool,
        config: Arc<LogConfig>,
    ) -> Result<LoadedLog, StorageError> {
        let on_damage = |damage| self.record_damage(partition, damage);
        self.load_with(partition, clean_shutdown, |options| Log::open_observed(directory, config, options, &on_damage))
    }

    pub(super) fn load_with(
        self: &Arc<Self>,
        partition: &PartitionName,
        clean_shutdown: bool,
        open: impl FnOnce(LogOptions) -> Result<(Log, RecoveryReport), StorageError>,
    ) -> Result<LoadedLog, StorageError> {
        let high_watermark = self.high_watermarks.get(partition).unwrap_or_default();
        let (mut log, recovery) = open(LogOptions {
            log_start_offset: self.log_start_offsets.get(partition).unwrap_or_default(),
            recovery_point: self.recovery_points.get(partition).unwrap_or_default(),
            high_watermark,
            clean_shutdown,
            defer_flush: true,
            distrusts_cache: self.facts().has_failure_marker,
            progress: self.progress.clone(),
            recovery_points: Some(self.recovery_points_of(partition)),
        })?;
        log.attach_journal(&self.journal, partition);
        let start_epoch = self.start_epochs.get(partition);
        log.start_epoch = start_epoch.filter(|it| (it.topic_id, it.offset) == (log.topic_id, log.log_start_offset));
        if recovery != RecoveryReport::default() {
            tracing::info!(
                %partition,
                bytes_scanned = recovery.bytes_scanned,
                bytes_cut = recovery.bytes_cut,
                indexes_rebuilt = recovery.indexes_rebuilt,
                log_end_offset = %log.log_end_offset(),
                "recovered a log"
            );
        }
        if let Some(lost_below) = recovery.lost_below {
            tracing::error!(
                name: "until-replicated",
                %partition, log_end_offset = %log.log_end_offset(), %lost_below, "the disk lost records"
            );
        }
        // Records that are appended in place of lost ones have not been compacted.
        self.cleaned.lower(partition, log.log_end_offset())?;
        let high_watermark = high_watermark.clamp(log.log_start_offset(), log.log_end_offset());
        let mut loaded =
            LoadedLog { partition: partition.clone(), log, recovery, high_watermark, log_dir: Arc::clone(self) };
        // Such a disk may also have lost an earlier truncation. The records that reappeared at the end of the log were
        // never committed.
        if loaded.verdict().outdated.is_some() {
            loaded.high_watermark = loaded.log.log_start_offset();
        }
        Ok(loaded)
    }
}

fn has_segment(directory: &Path) -> bool {
    let is_segment = |file: fs::DirEntry| file.path().extension().is_some_and(|extension| extension == LOG_SUFFIX);
    fs::read_dir(directory).is_ok_and(|files| files.flatten().any(is_segment))
}

fn remove(directory: &Path, what: &str) -> Result<(), StorageError> {
    tracing::info!(path = %directory.display(), "removing {what}");
    fs::remove_dir_all(directory).at(directory)
}
