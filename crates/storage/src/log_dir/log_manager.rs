//! All log directories of a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{error, warn};
use vltava_host::{random, task};
use vltava_types::{DirectoryId, Uuid};

use super::start_id::LastStart;
use crate::{LoadProgress, LogDir, StorageError};

/// The entries of `log.dirs`. A directory that fails goes offline, and the others keep working.
#[derive(Debug)]
pub struct LogManager {
    /// The online directories, in the order of the configuration.
    online: Mutex<Vec<Arc<LogDir>>>,
    last_start: LastStart,
}

impl LogManager {
    /// Opens every directory, and returns those that failed. The caller decides whether the others suffice.
    #[must_use]
    pub fn open(paths: &[PathBuf]) -> (Self, Vec<(PathBuf, StorageError)>) {
        Self::open_observed(paths, &LoadProgress::default())
    }

    /// Like [`LogManager::open`], and reports the later loading of the logs to `progress`.
    #[must_use]
    pub fn open_observed(paths: &[PathBuf], progress: &LoadProgress) -> (Self, Vec<(PathBuf, StorageError)>) {
        let start_id = Uuid::from_random(random::bytes());
        let mut online = Vec::new();
        let mut failed = Vec::new();
        for path in paths {
            match LogDir::open_at(path, start_id, progress.clone()) {
                Ok(log_dir) => online.push(Arc::new(log_dir)),
                Err(error) => failed.push((path.clone(), error)),
            }
        }
        let last_start = LastStart::of(&online);
        let was_any_missing = matches!(last_start, LastStart::MissedByAny);
        let manager = Self { online: Mutex::new(online), last_start };
        if was_any_missing {
            warn!(
                "a log directory was missing at an earlier start; all logs are possibly incomplete until they are in sync"
            );
            let is_any_missing = manager.may_miss_directories();
            manager.online().iter().for_each(|log_dir| log_dir.assume_logs_are_stale(is_any_missing));
        }
        (manager, failed)
    }

    /// The steps that must precede every [`LogDir::load`]. That call reports a failed disk.
    pub async fn prepare_loading(&self) {
        let log_dirs = self.online();
        if let LastStart::Shared(Some(last)) = &self.last_start
            && log_dirs.len() > 1
        {
            let last = last.clone();
            // After an error, an interruption of this start makes the logs possibly incomplete.
            task::blocking(move || log_dirs.iter().for_each(|log_dir| drop(log_dir.stage_start_id(&last)))).await;
        }
        self.replay_moved_logs().await;
    }

    /// Replays the journal entries of logs that were moved to another directory after a crash. Call it before any
    /// [`LogDir::load`], which sets aside the entries that remain and reports a failed disk.
    pub async fn replay_moved_logs(&self) {
        let log_dirs = self.online();
        if log_dirs.len() < 2 {
            return;
        }
        task::blocking(move || {
            let paths: Vec<_> = log_dirs.iter().map(|log_dir| log_dir.path()).collect();
            // The evidence that a log is complete has stayed in its former directory, whose loading removes it.
            let on_found = |index: usize| {
                log_dirs[index].assume_logs_are_stale(false);
                drop(log_dirs[index].distrust_last_run());
            };
            for log_dir in &log_dirs {
                if let Err(error) = log_dir.journal().replay_into(&paths, on_found) {
                    error!(
                        log_dir = %log_dir.path().display(),
                        %error,
                        "cannot replay the journal into moved logs"
                    );
                }
            }
        })
        .await;
    }

    /// The online directories.
    #[must_use]
    pub fn online(&self) -> Vec<Arc<LogDir>> {
        self.online.lock().clone()
    }

    #[must_use]
    pub fn by_id(&self, id: DirectoryId) -> Option<Arc<LogDir>> {
        self.online.lock().iter().find(|log_dir| log_dir.directory_id() == id).cloned()
    }

    /// The directories that may hold this broker's logs, according to the online ones. The zero id stands for an
    /// unknown directory, as when all online directories are new.
    #[must_use]
    pub fn known_directories(&self) -> BTreeSet<DirectoryId> {
        let known: BTreeSet<_> = self.online().iter().flat_map(|log_dir| log_dir.siblings()).collect();
        if known.is_empty() { BTreeSet::from([DirectoryId::ZERO]) } else { known }
    }

    /// Whether a directory that is not online may hold logs of this broker.
    #[must_use]
    pub fn may_miss_directories(&self) -> bool {
        self.known_directories().iter().any(|id| id.is_zero() || self.by_id(*id).is_none())
    }

    /// Chooses the directory for a new log: the online one with the fewest logs in `log_counts`. The order of the
    /// configuration breaks ties.
    #[must_use]
    pub fn for_new_log(&self, log_counts: &BTreeMap<DirectoryId, usize>) -> Option<Arc<LogDir>> {
        let online = self.online.lock();
        online.iter().min_by_key(|log_dir| log_counts.get(&log_dir.directory_id()).copied().unwrap_or(0)).cloned()
    }

    /// Takes a failed directory offline. Returns whether it was online. The directory stays locked until its last user
    /// drops it.
    pub fn take_offline(&self, failed: &LogDir) -> bool {
        let mut online = self.online.lock();
        let before = online.len();
        online.retain(|log_dir| log_dir.path() != failed.path());
        online.len() < before
    }
}
