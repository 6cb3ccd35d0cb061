//! The marker files of a log directory, which tell a start how far it can trust the logs.
//!
//! | marker | if present | if absent | if malformed |
//! |---|---|---|---|
//! | clean shutdown | The logs need no recovery. | The last run crashed. | As if absent. |
//! | last shutdown | The last run shut down cleanly, and only interrupted starts followed. | The marker above decides. | As if absent. |
//! | flushed | Every acknowledged record is on disk. | A crash leaves every log possibly incomplete. | – |
//! | failure | The page cache is bypassed, and the shutdown was unclean. | No write has failed. | – |
//! | marks | These logs are possibly incomplete. | All are, and count as reset unless the directory is new. | As if absent. |
//! | start id | All logs are possibly incomplete if another directory's differs. | It differs from any id. | The same. |
//! | last epoch | The controller compares it with the last registration. | The disk is outdated. | As if absent. |
//! | replaced metadata | The marked logs may be of another history. | None is. | – |
//! | unreplicated tails | These logs may have uncommitted `acks=1` records. | None is known to. | Any log may. |
//!
//! [`vltava_replication::integrity`] draws the conclusions. [`super::incomplete_logs`] has the order in which the flushed
//! marker, the marks and the start id are written.

use std::collections::BTreeMap;
use std::path::Path;

use vltava_host::fs;
use vltava_host::task::block_in_place;
use vltava_replication::integrity::DirectoryFacts;
use vltava_types::{BrokerEpoch, Offset};

use super::LogDir;
use crate::error::{AtPath, ignore_if_full};
use crate::{OffsetCheckpoint, PartitionName, StorageError};

pub(crate) const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// The broker epoch of a clean shutdown, from the removal of its marker until the broker has registered again.
const LAST_SHUTDOWN_FILE: &str = "vltava-last-shutdown";
pub(super) const FLUSHED_MARKER_FILE: &str = "vltava-flushed";
/// The markers that speak for the last run's records.
pub(super) const RUN_MARKER_FILES: [&str; 3] = [CLEAN_SHUTDOWN_FILE, LAST_SHUTDOWN_FILE, FLUSHED_MARKER_FILE];
/// Exists from an I/O error until a start has reread the directory from the disk. It need not be durable, because it only
/// warns against the page cache, which a reboot clears too.
pub(crate) const FAILED_FILE: &str = "vltava-failed";
pub(crate) const INCOMPLETE_MARKS_FILE: &str = "vltava-doubtful-replicas";
pub(super) const START_ID_FILE: &str = "vltava-last-start";
/// A directory from an earlier run, such as a backup, is consistent in itself and has no other sign of its age.
const LAST_EPOCH_FILE: &str = "vltava-last-epoch";
/// Exists from a replacement or a rollback of the metadata log until no mark is left.
pub(super) const REPLACED_METADATA_FILE: &str = "vltava-replaced-metadata";
const UNREPLICATED_TAILS_FILE: &str = "vltava-unreplicated-tails";

impl LogDir {
    pub(super) fn facts(&self) -> DirectoryFacts {
        *self.facts.lock()
    }

    /// Removes the clean-shutdown marker, and returns the last run's broker epoch if the logs need no recovery. The
    /// removal is durable on return, so that the logs are recovered after a crash during loading (KAFKA-10471). Call it
    /// once, before [`LogDir::load`].
    pub fn take_clean_shutdown_marker(&self) -> Result<Option<BrokerEpoch>, StorageError> {
        let was_left_open = crate::journal::was_left_open(&self.path)?;
        let is_accepted = !was_left_open && self.facts().accepts_clean_shutdown();
        if !is_accepted {
            self.forget_clean_shutdown()?;
        }
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        let contents = match fs::read(&path) {
            Ok(contents) => contents,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).at(&path),
        };
        if was_left_open {
            tracing::warn!(path = %path.display(), "ignoring the clean-shutdown marker of an earlier run");
        }
        let epoch = parse_clean_shutdown_marker(&contents).filter(|_| is_accepted);
        if let Some(epoch) = epoch {
            // What else the marker proves still holds if this start is interrupted.
            ignore_if_full(self.write_flushed_marker())?;
            ignore_if_full(write_epoch(&self.path.join(LAST_SHUTDOWN_FILE), epoch))?;
        }
        fs::remove_file(&path).at(&path)?;
        fs::sync_dir(&self.path).at(&self.path)?;
        Ok(epoch)
    }

    /// The broker epoch of the last run if it shut down cleanly, even if interrupted starts have taken its marker since.
    /// Call it after [`LogDir::take_clean_shutdown_marker`].
    #[must_use]
    pub fn last_clean_shutdown(&self) -> Option<BrokerEpoch> {
        // An older release runs without removing the file.
        read_epoch(&self.path.join(LAST_SHUTDOWN_FILE)).filter(|epoch| *epoch == self.last_broker_epoch())
    }

    /// Ends [`LogDir::last_clean_shutdown`]. Durable with the next sync of the directory.
    pub(super) fn forget_clean_shutdown(&self) -> Result<(), StorageError> {
        let path = self.path.join(LAST_SHUTDOWN_FILE);
        fs::remove_if_present(&path).at(&path)
    }

    /// Marks a clean shutdown, after syncing the journaled segments and removing the journal. The next start then skips
    /// recovery, so call it only after [`Log::close`] has succeeded for every log of the directory and the checkpoints
    /// are written.
    pub fn write_clean_shutdown_marker(&self, broker_epoch: BrokerEpoch) -> Result<(), StorageError> {
        self.mark_clean_shutdown(broker_epoch, &|| {})
    }

    /// [`LogDir::write_clean_shutdown_marker`], which calls `on_progress` after each segment.
    pub fn mark_clean_shutdown(&self, broker_epoch: BrokerEpoch, on_progress: &dyn Fn()) -> Result<(), StorageError> {
        self.journal.close(on_progress)?;
        if self.journal.journal_dir().is_some() {
            self.exclude_older_releases(false)?;
        }
        let path = self.path.join(CLEAN_SHUTDOWN_FILE);
        fs::write_atomically(&path, print_clean_shutdown_marker(broker_epoch).as_bytes()).at(&path)
    }

    /// Records whether the broker stops with uncommitted records that it has acknowledged with `acks=1`, in any log.
    pub fn set_unreplicated_tails(&self, has_any: bool) -> Result<(), StorageError> {
        let path = self.path.join(UNREPLICATED_TAILS_FILE);
        if has_any { fs::write_atomically(&path, b"") } else { fs::remove_if_present(&path) }.at(&path)
    }

    /// Like [`LogDir::set_unreplicated_tails`], but with the end of those records in each log, if the disk has room.
    pub fn list_unreplicated_tails(&self, ends: BTreeMap<PartitionName, Offset>) -> Result<(), StorageError> {
        if ends.is_empty() {
            return self.set_unreplicated_tails(false);
        }
        match OffsetCheckpoint::new(self.path.join(UNREPLICATED_TAILS_FILE), ends).write([]) {
            Err(error) if error.is_full() => self.set_unreplicated_tails(true),
            written => written,
        }
    }

    /// See [`LogDir::set_unreplicated_tails`].
    #[must_use]
    pub fn has_unreplicated_tails(&self) -> bool {
        exists(&self.path, UNREPLICATED_TAILS_FILE)
    }

    /// Records that a write or flush has failed. The next process must not trust the page cache, which may hold pages
    /// that never reached the disk.
    pub fn mark_failed(&self) {
        // A disk that rejects this write will also reject the writes of the next start.
        let _ = block_in_place(|| fs::write(self.path.join(FAILED_FILE), b""));
    }

    /// The broker epoch of the last run that used the directory. [`BrokerEpoch::NONE`] if the file is missing or malformed.
    #[must_use]
    pub fn last_broker_epoch(&self) -> BrokerEpoch {
        read_epoch(&self.path.join(LAST_EPOCH_FILE)).unwrap_or(BrokerEpoch::NONE)
    }

    /// Durable on return.
    pub fn write_last_broker_epoch(&self, epoch: BrokerEpoch) -> Result<(), StorageError> {
        self.forget_clean_shutdown()?;
        write_last_broker_epoch(&self.path, epoch)
    }
}

/// What [`LogDir::list_unreplicated_tails`] has written. `None` if the marker is empty or malformed, and so applies to all logs.
pub(super) fn read_unreplicated_tails(log_dir: &Path) -> Option<OffsetCheckpoint> {
    OffsetCheckpoint::open(log_dir.join(UNREPLICATED_TAILS_FILE)).ok().filter(|ends| !ends.partitions().is_empty())
}

pub(crate) fn write_last_broker_epoch(log_dir: &Path, epoch: BrokerEpoch) -> Result<(), StorageError> {
    write_epoch(&log_dir.join(LAST_EPOCH_FILE), epoch)
}

fn write_epoch(path: &Path, epoch: BrokerEpoch) -> Result<(), StorageError> {
    fs::write_atomically(path, format!("{epoch}\n").as_bytes()).at_or_full(path)
}

fn read_epoch(path: &Path) -> Option<BrokerEpoch> {
    fs::read_to_string(path).ok()?.trim().parse().ok().map(BrokerEpoch)
}

pub(crate) fn mark_metadata_replaced(directory: &Path) -> Result<(), StorageError> {
    let replaced = directory.join(REPLACED_METADATA_FILE);
    fs::write_atomically(&replaced, b"").at_or_full(&replaced)
}

pub(crate) fn print_clean_shutdown_marker(broker_epoch: BrokerEpoch) -> String {
    format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}")
}

/// A marker that cannot be read counts as none.
pub(crate) fn parse_clean_shutdown_marker(contents: &[u8]) -> Option<BrokerEpoch> {
    let marker: serde_json::Value = vltava_json::from_slice(contents).ok()?;
    if marker.get("version")?.as_i64()? != 0 {
        return None;
    }
    marker.get("brokerEpoch")?.as_i64().map(BrokerEpoch)
}

pub(super) fn exists(log_dir: &Path, name: &str) -> bool {
    fs::metadata(log_dir.join(name)).is_ok()
}
