//! Whether other users of the machine can read what a directory holds.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const OTHERS_READ: u32 = 0o4;
const OTHERS_ENTER: u32 = 0o1;

/// systemd's `DynamicUser`. The directory is closed, but the service sees an open copy of it.
const SYSTEMD_PRIVATE: &str = "/var/lib/private";

/// A log directory can have a hundred thousand entries, which were mostly created with one umask.
const MAX_ENTRIES: usize = 64;

/// Whether a user outside the directory's group can reach it, and read one of its entries. False if unknown, and
/// always in the simulator.
#[must_use]
pub fn is_open_to_others(directory: &Path) -> bool {
    if cfg!(vltava_sim) {
        return false;
    }
    let allows = |path: &Path, access: u32| path.metadata().is_ok_and(|metadata| metadata.mode() & access != 0);
    let Ok(directory) = directory.canonicalize() else { return false };
    if directory.starts_with(SYSTEMD_PRIVATE) || !directory.ancestors().all(|path| allows(path, OTHERS_ENTER)) {
        return false;
    }
    let entries = directory.read_dir().into_iter().flatten().flatten();
    entries.take(MAX_ENTRIES).any(|entry| allows(&entry.path(), OTHERS_READ))
}
