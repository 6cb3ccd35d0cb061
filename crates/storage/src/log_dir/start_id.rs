//! The start id (`vltava-last-start`), which identifies the last broker start that loaded a directory.
//!
//! If a broker's directories hold different ids, some of them were missing at a start. Their partitions may have
//! continued in another directory, which leaves no trace in the stale logs. The ids do not say which directory was
//! missing, so every log is marked as possibly incomplete.
//!
//! An interrupted start must not look like that, so the id changes in two phases. Every directory first stages it under
//! the temporary name, and each renames it when it loads. A staged id counts if another directory has renamed it.
//!
//! Directories whose ids differ stage nothing, and get the new id only after their logs are marked.

use std::io::Write as _;
use std::sync::Arc;

use vltava_host::fs;

use super::markers::START_ID_FILE;
use super::{Entry, LogDir};
use crate::StorageError;
use crate::error::AtPath;

const STAGED_FILE: &str = "vltava-last-start.tmp";

/// What a broker's directories say about its last start.
#[derive(Debug)]
pub(super) enum LastStart {
    /// All took part in the start with this id. `None` if there was no start, or if its release wrote no id.
    Shared(Option<Vec<u8>>),
    MissedByAny,
}

impl LastStart {
    pub fn of(log_dirs: &[Arc<LogDir>]) -> Self {
        let known: Vec<_> = log_dirs.iter().filter(|log_dir| !log_dir.is_new()).collect();
        if known.is_empty() {
            return Self::Shared(None);
        }
        let is_shared = |id: &Option<Vec<u8>>| {
            let is_staged = |log_dir: &LogDir| id.is_some() && log_dir.staged_start_id() == *id;
            known.iter().all(|log_dir| log_dir.last_start_id() == *id || is_staged(log_dir))
        };
        known.iter().map(|log_dir| log_dir.last_start_id()).find(is_shared).map_or(Self::MissedByAny, Self::Shared)
    }
}

impl LogDir {
    /// The first phase. Completes the second phase of the `last` start, if that was interrupted.
    pub(super) fn stage_start_id(&self, last: &[u8]) -> Result<(), StorageError> {
        if self.facts().may_be_stale {
            return Ok(());
        }
        if self.last_start_id().as_deref() != Some(last) {
            // The limits of the checkpoints apply only under the current id.
            self.repair_checkpoints()?;
            self.replace_start_id(last)?;
        }
        // A start that was killed may have renamed the staged file only in the page cache.
        self.sync()?;
        let path = self.path.join(STAGED_FILE);
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).open(&path).at(&path)?;
        file.write_all(self.start_id.to_string().as_bytes()).at(&path)?;
        file.sync_all().at(&path)?;
        self.sync()
    }

    /// The second phase.
    pub(super) fn write_start_id(&self) -> Result<(), StorageError> {
        self.replace_start_id(self.start_id.to_string().as_bytes())
    }

    /// If the disk is full, removes the old id instead: a directory that is missing now holds that id too, and the two
    /// must not match when it returns.
    fn replace_start_id(&self, id: &[u8]) -> Result<(), StorageError> {
        if self.last_start_id().as_deref() == Some(id) {
            return Ok(());
        }
        let path = self.path.join(START_ID_FILE);
        let replaced = if self.staged_start_id().as_deref() == Some(id) {
            // A start that was killed may have written the file without a sync.
            let staged = self.path.join(STAGED_FILE);
            let synced = fs::OpenOptions::new().read(true).open(&staged).and_then(|file| file.sync_all());
            synced.and_then(|()| fs::rename(&staged, &path)).at_or_full(&path).and_then(|()| self.sync())
        } else {
            fs::write_atomically(&path, id).at_or_full(&path)
        };
        match replaced {
            Err(error) if error.is_full() => {
                fs::remove_if_present(&path).at(&path)?;
                self.sync()
            }
            replaced => replaced,
        }
    }

    /// Whether the directory was added at this start or at an interrupted one.
    fn is_new(&self) -> bool {
        let may_be_log = |entry: std::io::Result<fs::DirEntry>| {
            entry.map_or(true, |entry| matches!(Entry::at(&entry.path()), Ok(Entry::Log(_)) | Err(_)))
        };
        let is_empty = || fs::read_dir(&self.path).is_ok_and(|mut entries| !entries.any(may_be_log));
        self.meta_properties().is_none() || (self.last_start_id().is_none() && is_empty())
    }

    fn last_start_id(&self) -> Option<Vec<u8>> {
        fs::read(self.path.join(START_ID_FILE)).ok()
    }

    fn staged_start_id(&self) -> Option<Vec<u8>> {
        fs::read(self.path.join(STAGED_FILE)).ok()
    }
}
