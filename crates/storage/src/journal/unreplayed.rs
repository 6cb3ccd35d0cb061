//! Sets aside what a replay cannot use.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::format::{self, Entry, SET_ASIDE_SALT};
use crate::error::AtPath;
use crate::set_aside::{build, id_of_contents, set_aside_copy};
use crate::{SetAsideReason, StorageError, set_aside};

const REASON: SetAsideReason = SetAsideReason::UnreplayedJournal;

/// After a crash, the repeated replay replaces it.
const TEMPORARY_FILE: &str = "vltava-unreplayed.tmp";

/// Collects the entries that have no place in a log, in a journal file of their own.
pub(super) struct Unreplayed<'a> {
    log_dir: &'a Path,
    temporary: PathBuf,
    /// Created for the first entry.
    file: Option<fs::File>,
    crc: u32,
    length: usize,
}

impl<'a> Unreplayed<'a> {
    pub fn new(log_dir: &'a Path) -> Self {
        Self { log_dir, temporary: log_dir.join(TEMPORARY_FILE), file: None, crc: 0, length: 0 }
    }

    pub fn push(&mut self, log: &str, entry: &Entry) -> Result<(), StorageError> {
        let path = &self.temporary;
        let (file, mut bytes) = match &mut self.file {
            Some(file) => (file, Vec::new()),
            none => {
                // A crash during its rename may have left this name on an item's file.
                fs::remove_if_present(path).at(path)?;
                let file = fs::OpenOptions::new().write(true).create_new(true).open(path).at_or_full(path)?;
                (none.insert(file), format::empty_file(SET_ASIDE_SALT))
            }
        };
        format::put_copy(&mut bytes, SET_ASIDE_SALT, log, entry);
        (self.crc, self.length) = (crc32c::crc32c_append(self.crc, &bytes), self.length + bytes.len());
        file.write_all(&bytes).at_or_full(path)
    }

    /// Makes one item of the entries, and returns whether there were any. Durable on return.
    pub fn keep_as(self, file_name: &str) -> Result<bool, StorageError> {
        let Some(file) = &self.file else { return Ok(false) };
        file.sync_data().at_or_full(&self.temporary)?;
        let fill = |item: &Path| fs::rename(&self.temporary, item.join(file_name)).at_or_full(item);
        build(self.log_dir, file_name, id_of_contents(self.crc, self.length), REASON, fill).map(|_| true)
    }
}

impl Drop for Unreplayed<'_> {
    fn drop(&mut self) {
        if self.file.is_some() {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Keeps a whole file, which may be on another volume. Durable on return.
pub(super) fn keep_file(log_dir: &Path, path: &Path) -> Result<(), StorageError> {
    if path.parent() == Some(log_dir) {
        set_aside(path, REASON).map(drop)
    } else {
        set_aside_copy(log_dir, path, REASON)
    }
}
