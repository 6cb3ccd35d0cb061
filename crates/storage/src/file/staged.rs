//! Replaces a file in two steps, so that the sync between them can run without a lock, or together with others.

use std::path::{Path, PathBuf};

use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

/// The next contents of a file, under a temporary name. Dropping it removes them, and so does recovery.
#[derive(Debug)]
pub(crate) struct StagedFile {
    temporary: PathBuf,
    target: PathBuf,
    is_installed: bool,
}

/// Who stages a file. The two may do so at the same time, so each has its own temporary name.
#[derive(Clone, Copy)]
pub(crate) enum Stager {
    /// The holder of the log's lock.
    Owner,
    Background,
}

impl StagedFile {
    /// Syncs nothing.
    pub fn write(target: PathBuf, contents: &[u8], stager: Stager) -> Result<Self, StorageError> {
        let mut temporary = target.clone().into_os_string();
        temporary.push(match stager {
            Stager::Owner => ".tmp",
            Stager::Background => ".swap.tmp",
        });
        let staged = Self { temporary: temporary.into(), target, is_installed: false };
        fs::write(&staged.temporary, contents).at_or_full(&staged.temporary)?;
        Ok(staged)
    }

    /// The file to sync before [`StagedFile::install`].
    pub fn path(&self) -> &Path {
        &self.temporary
    }

    /// Durable once the directory is synced.
    pub fn install(mut self) -> Result<(), StorageError> {
        fs::rename(&self.temporary, &self.target).at_or_full(&self.target)?;
        self.is_installed = true;
        Ok(())
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if !self.is_installed {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}
