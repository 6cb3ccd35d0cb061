//! `vltava-mount-point`: where a log directory's journal was at the last start, and on which mount.
//!
//! A volume that is not mounted looks like a lost one. While this record exists, a start refuses a lost journal, and
//! can say what to mount. It changes only after the replay of the journal that it names, and is durable before a new one exists.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::JournalContents;
use crate::StorageError;
use crate::file::checked_file;

const FILE_NAME: &str = "vltava-mount-point";

/// What has become of `vltava.journal.dir` since a log directory's last start.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LastJournalDir {
    /// Absolute.
    pub path: PathBuf,
    pub mount_point: PathBuf,
    /// Where the volume that has `path` now is mounted.
    pub current_mount_point: Option<PathBuf>,
    /// The last run has left a journal that is missing, unreadable or outdated now.
    pub lacks_journal: bool,
    /// Without this file, a start does not examine the last one.
    pub record: PathBuf,
}

impl LastJournalDir {
    /// `None` if the last start had no such setting. `journal_dir` is the current one. Writes nothing.
    #[must_use]
    pub fn of(log_dir: &Path, journal_dir: Option<&Path>) -> Option<Self> {
        let (path, mount_point) = read(log_dir)?;
        let lacks_journal = match JournalContents::read_with(log_dir, journal_dir) {
            Ok(contents) => !contents.lost_files.is_empty(),
            // A failed log directory has its own rules.
            Err(error) => matches!(error, StorageError::Io { path, .. } if !path.starts_with(log_dir)),
        };
        let current_mount_point = fs::mount_point(&path);
        Some(Self { path, mount_point, current_mount_point, lacks_journal, record: log_dir.join(FILE_NAME) })
    }
}

/// The recorded `vltava.journal.dir` and its mount point.
pub(super) fn read(log_dir: &Path) -> Option<(PathBuf, PathBuf)> {
    let text = checked_file::read(&log_dir.join(FILE_NAME))?;
    text.split_once('\n').map(|(path, mount_point)| (path.into(), mount_point.into()))
}

/// Whether the operator has removed the record.
pub(super) fn is_declared_lost(log_dir: &Path) -> bool {
    let is_absent = fs::metadata(log_dir.join(FILE_NAME)).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    is_absent && fs::mount_point(log_dir).is_some()
}

pub(super) fn warn_if_shared(log_dir: &Path, journal_dir: &Path) {
    let Some(mount_point) = fs::mount_point(journal_dir) else { return };
    if mount_point == Path::new("/") || fs::mount_point(log_dir).as_ref() == Some(&mount_point) {
        tracing::warn!(
            path = %journal_dir.display(), mount_point = %mount_point.display(),
            "vltava.journal.dir is not on a volume of its own; if one should be mounted there, stop the node first"
        );
    }
}

/// Durable on return.
pub(super) fn record(log_dir: &Path, journal_dir: &Path) -> Result<(), StorageError> {
    let Some(mount_point) = fs::mount_point(journal_dir) else { return Ok(()) };
    let path = log_dir.join(FILE_NAME);
    let text = format!("{}\n{}", journal_dir.display(), mount_point.display());
    if checked_file::read(&path).as_ref() == Some(&text) {
        return Ok(());
    }
    checked_file::write(&path, &text)
}

/// For a start without the setting. A record that stays only repeats the checks.
pub(super) fn forget(log_dir: &Path) {
    let path = log_dir.join(FILE_NAME);
    if fs::metadata(&path).is_ok() {
        let _ = fs::remove_file(&path);
    }
}
