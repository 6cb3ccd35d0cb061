//! Opening all logs of a directory at start-up.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_host::{fs, task};
use vltava_types::{LeaderEpoch, Offset};

use super::{Entry, FAILED_FILE, LogDir};
use crate::error::AtPath;
use crate::log::LogOptions;
use crate::relocation::{self, Rival};
use crate::{Flush, Log, LogConfig, PartitionName, RecoveryReport, StorageError, journal};

/// A log that was found at start-up.
pub struct LoadedLog {
    pub partition: PartitionName,
    pub log: Log,
    pub recovery: RecoveryReport,
    /// From the checkpoint, within the log. The log start if the disk has lost records.
    pub high_watermark: Offset,
    pub log_dir: Arc<LogDir>,
}

impl LoadedLog {
    /// What the disk has lost or damaged within the log, if anything.
    #[must_use]
    pub fn damage(&self) -> Option<StorageError> {
        let from = self.recovery.hole_from?;
        let reason = format!("what was on disk from offset {from} on is not all there");
        Some(StorageError::corrupt(self.log.directory(), 0, reason))
    }

    /// How it stands to another log of the same partition.
    #[must_use]
    pub fn rival(&self) -> Rival {
        Rival {
            directory_id: self.log_dir.directory_id(),
            replaces: relocation::replaces(self.log.directory()),
            stays: relocation::stays(self.log.directory()),
            latest_epoch: self.log.epochs().latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            log_end_offset: self.log.log_end_offset(),
        }
    }
}

/// A log that could not be opened: corruption costs this replica only.
#[derive(Debug)]
pub struct LoadFailure {
    pub partition: PartitionName,
    pub directory: PathBuf,
    pub error: StorageError,
}

impl LogDir {
    /// Opens all partitions, `threads` at a time (`num.recovery.threads.per.data.dir`), and removes what was being
    /// deleted. `config` gives a topic's settings. Directories whose names are no partition's are left alone. An I/O error
    /// on any log is the directory's.
    pub async fn load(
        self: &Arc<Self>,
        threads: usize,
        clean_shutdown: bool,
        config: impl Fn(&PartitionName) -> Arc<LogConfig> + Send + Sync + 'static,
    ) -> Result<(Vec<LoadedLog>, Vec<LoadFailure>), StorageError> {
        let log_dir = Arc::clone(self);
        let found = task::blocking(move || {
            let had_voucher = log_dir.take_voucher()?;
            let is_journal_intact = journal::replay(&log_dir.path)?;
            // This syncs the directory, and with it the removal of the journal.
            Ok((had_voucher && is_journal_intact, log_dir.find_partitions()?))
        })
        .await;
        let (had_voucher, found) = found?;
        if self.distrusts_cache {
            tracing::warn!(
                log_dir = %self.path.display(),
                "a write or flush has failed here: everything is read from the disk again"
            );
        }
        self.progress.on_found(found.len());
        let found = Arc::new(Mutex::new(found.into_iter()));
        let config = Arc::new(config);
        let workers: Vec<_> = (0..threads.max(1))
            .map(|_| {
                let (log_dir, found, config) = (Arc::clone(self), Arc::clone(&found), Arc::clone(&config));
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
            // No log is damaged because too many files are open.
            failure.error.is_io() || matches!(failure.error, StorageError::TooManyFiles { .. })
        });
        if let Some(failed) = failed {
            return Err(failures.swap_remove(failed).error);
        }
        let log_dir = Arc::clone(self);
        let (mut loaded, mut failures) = task::blocking(move || {
            log_dir.flush_loaded(&mut loaded)?;
            log_dir.forget_failure()?;
            log_dir.vouch(&loaded, &failures, clean_shutdown || (had_voucher && !log_dir.has_lost_checkpoint))?;
            Ok::<_, StorageError>((loaded, failures))
        })
        .await?;
        loaded.sort_by(|a, b| a.partition.cmp(&b.partition));
        failures.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok((loaded, failures))
    }

    /// Makes durable what was recovered. Of a few logs, file by file; of many, all of the file system at once.
    fn flush_loaded(&self, loaded: &mut [LoadedLog]) -> Result<(), StorageError> {
        /// The simulator's directories are small, and have to be flushed either way.
        const FEW: usize = if cfg!(vltava_sim) { 1 } else { 20 };
        let flushes: Vec<_> = loaded
            .iter_mut()
            .filter_map(|loaded| {
                let flush = loaded.log.begin_flush()?;
                Some((&mut loaded.log, flush))
            })
            .collect();
        let is_flushed = flushes.len() > FEW && self.flush_together(flushes.iter().map(|(_, flush)| flush))?;
        for (log, flush) in flushes {
            match if is_flushed { Ok(()) } else { flush.run() } {
                Ok(()) => {
                    log.end_flush(&flush);
                    log.close_files();
                }
                // The next flush tries again, when there may be room.
                Err(error) if error.is_full() => {
                    tracing::warn!(log = %log.directory().display(), %error, "what was recovered is not flushed yet");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// What was read is on the disk.
    fn forget_failure(&self) -> Result<(), StorageError> {
        if self.distrusts_cache {
            let path = self.path.join(FAILED_FILE);
            fs::remove_file(&path).at(&path)?;
        }
        Ok(())
    }

    /// Returns whether that was possible.
    fn flush_together<'a>(&self, flushes: impl Iterator<Item = &'a Flush>) -> Result<bool, StorageError> {
        for flush in flushes {
            match flush.write_epochs_unflushed() {
                Ok(()) => {}
                Err(error) if error.is_full() => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        fs::sync_file_system(&self.path).at(&self.path)
    }

    /// The directories of partitions. Removes those whose creation or deletion was under way.
    fn find_partitions(&self) -> Result<Vec<(PartitionName, PathBuf)>, StorageError> {
        // A directory that the last run has renamed to be deleted may get its old name back, unless that is on disk: it must
        // not then be half empty.
        fs::sync_dir(&self.path).at(&self.path)?;
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path).at(&self.path)? {
            let path = entry.at(&self.path)?.path();
            match self.classify(&path)? {
                Entry::Log(partition) => found.push((partition, path)),
                Entry::Deleted => remove(&path, "a deleted log")?,
                Entry::Unfinished(_) => remove(&path, "an empty log whose creation was interrupted")?,
                Entry::Future(partition) => {
                    remove(&path, "the incomplete copy of a log")?;
                    self.interrupted_moves.lock().push(partition);
                }
                Entry::Empty | Entry::Stray | Entry::Foreign => {
                    tracing::warn!(path = %path.display(), "not a partition's directory, left alone");
                }
                Entry::MetadataLog | Entry::NoDirectory => {}
            }
        }
        found.sort();
        Ok(found)
    }

    /// A directory that this user may not read is someone else's, unless a checkpoint names it.
    fn classify(&self, path: &Path) -> Result<Entry, StorageError> {
        let partition = path.file_name().and_then(|name| name.to_str()?.parse().ok());
        let is_known = partition.is_some_and(|partition| self.recovery_points.get(&partition).is_some());
        match Entry::at(path) {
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
        let high_watermark = self.high_watermarks.get(partition).unwrap_or_default();
        let (mut log, recovery) = Log::open(
            directory,
            config,
            LogOptions {
                log_start_offset: self.log_start_offsets.get(partition).unwrap_or_default(),
                recovery_point: self.recovery_points.get(partition).unwrap_or_default(),
                high_watermark,
                clean_shutdown,
                defer_flush: true,
                distrusts_cache: self.distrusts_cache,
                progress: self.progress.clone(),
                recovery_points: Some(self.recovery_points_of(partition)),
            },
        )?;
        log.attach_journal(&self.journal, partition);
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
            tracing::error!(%partition, log_end_offset = %log.log_end_offset(), %lost_below, "the disk lost records");
        }
        // What is appended over a part that was lost was never cleaned.
        self.cleaned.lower(partition, log.log_end_offset())?;
        // A disk that has lost records may have lost a truncation before them: what is back at the end was never committed.
        let believed = if recovery.lost_below.is_some() { Offset(0) } else { high_watermark };
        let high_watermark = believed.clamp(log.log_start_offset(), log.log_end_offset());
        Ok(LoadedLog { partition: partition.clone(), log, recovery, high_watermark, log_dir: Arc::clone(self) })
    }
}

fn remove(directory: &Path, what: &str) -> Result<(), StorageError> {
    tracing::info!(path = %directory.display(), "removing {what}");
    fs::remove_dir_all(directory).at(directory)
}
