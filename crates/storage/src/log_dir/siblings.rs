//! Which directories hold a broker's logs.
//!
//! One that is replaced, not mounted or no longer configured takes its logs with it, and nothing in the others tells of them.
//! So each directory names all that may hold some. Before a start creates any, it adds the directories that are here. Only once
//! every replica is accounted for do the others go: the next start must not take an empty directory for the one that it stands
//! for, and when that is back, the empty one may have been written to.

use std::collections::BTreeSet;

use vltava_host::fs;
use vltava_types::DirectoryId;

use super::LogDir;
use crate::StorageError;
use crate::error::AtPath;

/// Directory ids, one a line.
pub(super) const SIBLINGS_FILE: &str = "vltava-log-directories";

impl LogDir {
    /// The directories that held the broker's logs, as far as this one knows. Empty if it is new.
    pub(crate) fn siblings(&self) -> BTreeSet<DirectoryId> {
        // What cannot be read names nobody's: it has to be written again before anything is known.
        match fs::read_to_string(self.path.join(SIBLINGS_FILE)) {
            Ok(text) => text.lines().map(|line| line.parse().map_or(DirectoryId::ZERO, DirectoryId)).collect(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeSet::new(),
            Err(_) => BTreeSet::from([DirectoryId::ZERO]),
        }
    }

    /// These directories may hold logs of the broker, and no others. Durable on return.
    pub fn write_siblings(&self, siblings: &BTreeSet<DirectoryId>) -> Result<(), StorageError> {
        if self.siblings() == *siblings {
            return Ok(());
        }
        let path = self.path.join(SIBLINGS_FILE);
        let text: String = siblings.iter().map(|id| format!("{id}\n")).collect();
        fs::write_atomically(&path, text.as_bytes()).unless_full(&path)
    }
}
