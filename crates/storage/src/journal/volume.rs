//! Keeps a journal's files outside its log directory (`vltava.journal.dir`).
//!
//! Each run of a log directory has a directory of its own there, `<directory id>.<32 hexadecimal digits>-journal`. The
//! log directory has symbolic links to its files, under their usual names. A start therefore replays the journal
//! whatever the setting is by then, and so does an older release.
//!
//! Only a file that is linked, or has a recorded salt, is ever replayed. The directories of other runs are left over
//! from a crash or have returned with an old volume. Their records are set aside, unless the segments have them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_host::fs::{self, FileExt};
use vltava_host::random;
use vltava_types::DirectoryId;

use super::contents::is_in_segment;
use super::writer::Writer;
use super::{FILE_NAMES, format};
use crate::error::AtPath;
use crate::log::ignore_if_full;
use crate::log_dir::{LOCK_FILE, Lock, name_of, strip_unique_suffix};
use crate::{SetAsideReason, StorageError, checked_file, set_aside_bytes};

/// In the log directory: the setting of the last start, and on a second line the mount point of its volume.
const MOUNT_FILE: &str = "vltava-mount-point";

const SUFFIX: &str = "-journal";

/// The place of one run's journal files.
#[derive(Debug)]
pub(super) struct Volume {
    /// `vltava.journal.dir`.
    root: PathBuf,
    owner: String,
    pub directory: PathBuf,
    /// A copy of a running broker's log directory has the same links and the same id.
    _lock: Lock,
}

impl Volume {
    /// Creates this run's directory, durably.
    pub fn open(root: &Path, log_dir: &Path, owner: DirectoryId) -> Result<Self, StorageError> {
        let (absolute, owner) = (std::path::absolute(root).at(root)?, owner.to_string());
        let directory = absolute.join(format!("{owner}.{:032x}{SUFFIX}", u128::from_be_bytes(random::bytes())));
        fs::create_dir_all_durably(&directory).at_or_full(&directory)?;
        let _lock = Lock::take(&directory)?;
        if let Some(mount_point) = fs::mount_point(root) {
            let record = format!("{}\n{}", root.display(), mount_point.display());
            if checked_file::read(&log_dir.join(MOUNT_FILE)).as_ref() != Some(&record) {
                ignore_if_full(checked_file::write(&log_dir.join(MOUNT_FILE), &record))?;
            }
        }
        Ok(Self { root: absolute, owner, directory, _lock })
    }

    /// Creates the file that `link` is to name, and then the link. Both are durable on return.
    pub fn create(&self, link: &Path, log_dir: &Path) -> Result<Writer, StorageError> {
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

    /// Removes the directories of this log directory's other runs. Call it after the replay.
    pub fn remove_leftovers(&self, log_dir: &Path) {
        let is_own = |path: &PathBuf| strip_unique_suffix(name_of(path), SUFFIX) == Some(&self.owner);
        for directory in self.other_directories().filter(is_own) {
            match remove_leftover(&directory, log_dir) {
                Ok(()) | Err(StorageError::Locked { .. }) => {}
                Err(error) => tracing::warn!(path = %directory.display(), %error, "cannot remove an old journal"),
            }
        }
    }

    fn other_directories(&self) -> impl Iterator<Item = PathBuf> {
        let paths = fs::read_dir(&self.root).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter(|path| *path != self.directory && strip_unique_suffix(name_of(path), SUFFIX).is_some())
    }
}

/// Where the journal file of this name is. If its link is lost or its volume has moved, the salt identifies it.
pub(super) fn locate(log_dir: &Path, name: &str, salt: Option<u64>, volume: Option<&Volume>) -> PathBuf {
    let link = log_dir.join(name);
    let linked = fs::read_link(&link).unwrap_or(link);
    let Some((salt, volume)) = salt.zip(volume).filter(|(salt, _)| !has_salt(&linked, *salt)) else { return linked };
    let mut candidates = volume.other_directories().map(|directory| directory.join(name));
    candidates.find(|path| has_salt(path, salt)).unwrap_or(linked)
}

/// Removes a file that [`locate`] has found outside the log directory, unless a running broker uses it.
pub(super) fn remove_replayed(path: &Path) {
    let is_ours = |directory: &&Path| strip_unique_suffix(name_of(directory), SUFFIX).is_some();
    let Some(directory) = path.parent().filter(is_ours) else { return };
    // A file that stays is not replayed again, because nothing refers to it.
    if let Ok(_lock) = Lock::take_if_exists(directory)
        && fs::remove_file(path).is_ok()
        && FILE_NAMES.iter().all(|name| fs::metadata(directory.join(name)).is_err())
    {
        let _ = remove_directory(directory);
    }
}

/// The mount point of the volume on which the last start has found `journal_dir`, if nothing is mounted there now.
#[must_use]
pub fn unmounted_journal_volume(log_dir: &Path, journal_dir: &Path) -> Option<PathBuf> {
    let record = checked_file::read(&log_dir.join(MOUNT_FILE))?;
    let (setting, mount_point) = record.split_once('\n')?;
    let is_mounted = fs::mount_point(Path::new(mount_point)).is_some_and(|found| found == Path::new(mount_point));
    (Path::new(setting) == journal_dir && !is_mounted).then(|| mount_point.into())
}

/// For a start without the setting. A record that stays only repeats the check if the setting returns.
pub(super) fn forget_mount_point(log_dir: &Path) {
    let path = log_dir.join(MOUNT_FILE);
    if fs::metadata(&path).is_ok() {
        let _ = fs::remove_file(&path);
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
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => Bytes::from(read.at(&path)?),
        };
        let decoded = format::decode_with(&bytes, None);
        let entries = decoded.entries.iter().flat_map(|(log, entries)| entries.iter().map(|it| (log.as_str(), it)));
        let unexplained: Vec<_> = entries.filter(|(log, entry)| !is_in_segment(&log_dir.join(log), entry)).collect();
        if decoded.is_unreadable || !unexplained.is_empty() {
            tracing::warn!(path = %path.display(), "found the journal of another run, with records that no log has");
            let kept = if decoded.is_unreadable { bytes.clone() } else { format::encode(&unexplained).into() };
            set_aside_bytes(log_dir, name, &kept, SetAsideReason::UnreplayedJournal)?;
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
