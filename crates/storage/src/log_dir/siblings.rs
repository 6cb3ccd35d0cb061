//! Records, in each log directory, the ids of all directories that may hold the broker's logs.
//!
//! When a directory is replaced, unmounted or removed from `log.dirs`, its logs disappear, and nothing else in the
//! remaining directories refers to them. This list lets the broker notice.
//!
//! A start adds the directories that are present before it creates any log, because a new directory may be written to
//! before the missing one returns. It removes a missing directory only after every replica is accounted for. Until
//! then, the next start must not mistake an empty replacement for the original.

use std::collections::BTreeSet;
use std::path::Path;

use vltava_host::fs;
use vltava_types::DirectoryId;

use super::LogDir;
use crate::StorageError;
use crate::error::AtPath;

/// One directory id per line.
pub(super) const SIBLINGS_FILE: &str = "vltava-log-directories";

impl LogDir {
    /// The directories that may hold the broker's logs, according to this one. Empty if this directory is new.
    pub(crate) fn siblings(&self) -> BTreeSet<DirectoryId> {
        read(&self.path)
    }

    /// Records that exactly these directories may hold the broker's logs. Durable on return.
    pub fn write_siblings(&self, siblings: &BTreeSet<DirectoryId>) -> Result<(), StorageError> {
        if self.siblings() == *siblings {
            return Ok(());
        }
        let path = self.path.join(SIBLINGS_FILE);
        let text: String = siblings.iter().map(|id| format!("{id}\n")).collect();
        fs::write_atomically(&path, text.as_bytes()).at_or_full(&path)
    }
}

pub(super) fn read(directory: &Path) -> BTreeSet<DirectoryId> {
    // An unreadable file or line yields the zero id, which means that any directory may be missing.
    match fs::read_to_string(directory.join(SIBLINGS_FILE)) {
        Ok(text) => text.lines().map(|line| line.parse().map_or(DirectoryId::ZERO, DirectoryId)).collect(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeSet::new(),
        Err(_) => BTreeSet::from([DirectoryId::ZERO]),
    }
}
