//! Sets aside what a replay cannot use.

use std::path::Path;

use super::format::{self, Entry};
use super::size::BASE_BYTES;
use crate::set_aside::set_aside_copy;
use crate::{SetAsideReason, StorageError, set_aside, set_aside_bytes};

const REASON: SetAsideReason = SetAsideReason::UnreplayedJournal;

/// Entries that have no place in a log. Many of them become several items, which bounds the memory.
pub(super) struct Unreplayed<'a> {
    log_dir: &'a Path,
    file_name: &'a str,
    entries: Vec<(String, Entry)>,
    bytes: u64,
}

impl<'a> Unreplayed<'a> {
    pub const fn new(log_dir: &'a Path, file_name: &'a str) -> Self {
        Self { log_dir, file_name, entries: Vec::new(), bytes: 0 }
    }

    pub fn push(&mut self, log: &str, entry: &Entry) -> Result<(), StorageError> {
        self.bytes += entry.bytes.len() as u64;
        self.entries.push((log.to_owned(), entry.clone()));
        if self.bytes < BASE_BYTES { Ok(()) } else { self.flush() }
    }

    /// Durable on return.
    pub fn flush(&mut self) -> Result<(), StorageError> {
        if !self.entries.is_empty() {
            set_aside_bytes(self.log_dir, self.file_name, &format::encode(&self.entries), REASON)?;
        }
        (self.entries, self.bytes) = (Vec::new(), 0);
        Ok(())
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
