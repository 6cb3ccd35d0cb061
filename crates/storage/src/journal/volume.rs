//! Keeps a journal's files outside its log directory (`vltava.journal.dir`).
//!
//! Each run of a log directory has a directory of its own there, `<directory id>.<place>.<random>-journal`. The log
//! directory has symbolic links to its files, under their usual names. A start therefore replays the journal whatever the
//! setting is by then. An older release would too, but is kept out by `meta.properties`: it cannot wait for a volume.
//!
//! A copy of the log directory has the same links and the same id, but another place. It removes nothing of the original's.
//!
//! Only a file that is linked, or has a recorded salt, is ever replayed. The directories of other runs are left over
//! from a crash or have returned with an old volume. Their records are set aside, unless the segments have them.

use std::path::{Path, PathBuf};

use vltava_host::fs::{self, FileExt};
use vltava_host::random;
use vltava_types::DirectoryId;

use super::contents::is_in_segment;
use super::merge::for_each_part;
use super::reader::Summary;
use super::unreplayed::{Unreplayed, keep_file};
use super::writer::Writer;
use super::{FILE_NAMES, format, mount};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::lock::{LOCK_FILE, Lock};
use crate::file::names::{name_of, strip_unique_suffix};

const SUFFIX: &str = "-journal";

/// The place of one run's journal files.
#[derive(Debug)]
pub(super) struct Volume {
    /// `vltava.journal.dir`.
    pub root: PathBuf,
    pub directory: PathBuf,
    /// In another container, a snapshot of the log directory can even have the same place.
    _lock: Lock,
}

impl Volume {
    /// Creates this run's directory, durably.
    pub fn open(root: &Path, log_dir: &Path, owner: DirectoryId) -> Result<Self, StorageError> {
        let absolute = std::path::absolute(root).at(root)?;
        let owner = format!("{owner}{}", place_of(log_dir)?);
        let directory = absolute.join(format!("{owner}.{:032x}{SUFFIX}", u128::from_be_bytes(random::bytes())));
        fs::create_dir_all_durably(&directory).at_or_full(&directory)?;
        let _lock = Lock::take(&directory)?;
        mount::warn_if_shared(log_dir, &absolute);
        Ok(Self { root: absolute, directory, _lock })
    }

    /// Creates the file that `link` is to name, and then the link. Both are durable on return.
    pub fn create(&self, link: &Path, log_dir: &Path) -> Result<Writer, StorageError> {
        // The log directory may have been full at the start.
        mount::record(log_dir, &self.root)?;
        let path = self.directory.join(name_of(link));
        let writer = Writer::create(&path, &self.directory)?;
        fs::symlink(&path, link).at_or_full(link)?;
        fs::sync_dir(log_dir).at(log_dir)?;
        Ok(writer)
    }

    /// Removes this run's directory. What remains is left to the next start.
    pub fn close(&self) {
        let _ = remove_directory(&self.directory);
    }
}

/// Removes the directories of this log directory's other runs under `root`. Call it after the replay.
pub(super) fn remove_leftovers(root: &Path, log_dir: &Path, owner: DirectoryId, current: Option<&Volume>) {
    let Ok(place) = place_of(log_dir) else { return };
    let id = owner.to_string();
    let current = current.map(|volume| name_of(&volume.directory));
    for directory in run_directories(root).filter(|path| Some(name_of(path)) != current) {
        match strip_unique_suffix(name_of(&directory), SUFFIX).and_then(|name| name.strip_prefix(&id)) {
            Some(found) if found == place => match remove_leftover(&directory, log_dir) {
                Ok(()) | Err(StorageError::Locked { .. }) => {}
                Err(error) => tracing::warn!(path = %directory.display(), %error, "cannot remove an old journal"),
            },
            Some(_) => tracing::warn!(
                path = %directory.display(),
                "keeping a journal that belongs to a copy or a former path of this log directory"
            ),
            None => {}
        }
    }
}

fn run_directories(root: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| strip_unique_suffix(name_of(path), SUFFIX).is_some())
}

fn place_of(log_dir: &Path) -> Result<String, StorageError> {
    Ok(format!(".{:08x}", crc32c::crc32c(fs::identity(log_dir).at(log_dir)?.as_bytes())))
}

/// Where the journal file of this name is. If its link is lost or its volume has moved, the salt identifies it
/// under `root`.
pub(super) fn locate(log_dir: &Path, name: &str, salt: Option<u64>, root: Option<&Path>) -> PathBuf {
    let link = log_dir.join(name);
    let linked = fs::read_link(&link).unwrap_or(link);
    let Some((salt, root)) = salt.zip(root).filter(|(salt, _)| !has_salt(&linked, *salt)) else { return linked };
    let mut candidates = run_directories(root).map(|directory| directory.join(name));
    candidates.find(|path| has_salt(path, salt)).unwrap_or(linked)
}

/// Removes a file that [`locate`] has found outside the log directory, unless it is that of another copy.
pub(super) fn remove_replayed(path: &Path, log_dir: &Path) {
    let is_ours = |directory: &&Path| {
        strip_unique_suffix(name_of(directory), SUFFIX)
            .is_some_and(|it| place_of(log_dir).is_ok_and(|place| it.ends_with(&place)))
    };
    let Some(directory) = path.parent().filter(is_ours) else { return };
    // A file that stays is not replayed again, because nothing refers to it.
    if let Ok(_lock) = Lock::take_if_exists(directory)
        && fs::remove_file(path).is_ok()
        && FILE_NAMES.iter().all(|name| fs::metadata(directory.join(name)).is_err())
    {
        let _ = remove_directory(directory);
    }
}

fn has_salt(path: &Path, recorded: u64) -> bool {
    let mut start = [0; format::FIRST_ENTRY_POSITION + size_of::<u64>()];
    let read = fs::OpenOptions::new().read(true).open(path).and_then(|file| file.read_exact_at(&mut start, 0));
    read.is_ok() && format::salt_in_header(&start).is_some_and(|found| format::is_current(found, recorded))
}

fn remove_leftover(directory: &Path, log_dir: &Path) -> Result<(), StorageError> {
    let _lock = Lock::take_if_exists(directory)?;
    for name in FILE_NAMES {
        let path = directory.join(name);
        let file = Summary::read(&path, None)?;
        if file.is_unreadable {
            keep_file(log_dir, &path)?;
        }
        let mut unreplayed = Unreplayed::new(log_dir);
        for_each_part(std::slice::from_ref(&file), |log, entries| {
            let mut unexplained = entries.iter().filter(|entry| !is_in_segment(&log_dir.join(log), entry));
            unexplained.try_for_each(|entry| unreplayed.push(log, entry))
        })?;
        if unreplayed.keep_as(name)? || file.is_unreadable {
            tracing::warn!(path = %path.display(), "found the journal of another run, with records that no log has");
        }
    }
    remove_directory(directory)
}

fn remove_directory(directory: &Path) -> Result<(), StorageError> {
    for name in FILE_NAMES.into_iter().chain([LOCK_FILE]) {
        fs::remove_if_present(&directory.join(name)).at(directory)?;
    }
    fs::remove_dir(directory).at(directory)
}
