//! Takes over a directory of Apache Kafka, and gives it back (ADR 31).
//!
//! Kafka's entries move into a subdirectory, and stay there unchanged. New logs take their places, with hard links to
//! the segments. The subdirectory's name is the [`Stage`], so one rename ends each step, and every step can be repeated.
//! Kafka refuses a log directory with an unknown subdirectory, so it cannot start at any stage.

mod contents;
mod linking;
mod permissions;
mod reading;
mod unlinking;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::DirectoryId;

use crate::error::AtPath;
use crate::file::names::{DELETE_SUFFIX, STRAY_SUFFIX, name_of, strip_unique_suffix, unique_name};
use crate::log_dir::{
    CLEAN_SHUTDOWN_FILE, CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
};
use crate::{METADATA_TOPIC_DIRECTORY, MetaProperties, PartitionName, StorageError};

pub use crate::file::import_stage::Stage;
pub use crate::file::lock::KafkaLock;
pub use contents::{Contents, Gap, GapKind, ImportError, KafkaLog};
pub use linking::LinkPlan;

const FUTURE_SUFFIX: &str = "-future";

/// With [`STRAY_SUFFIX`] it names a directory that Kafka neither refuses nor deletes.
const REVERTED: &str = "vltava-reverted-0";

/// Kafka before 3.7 refuses such a name, but it skips every further partition of its metadata topic.
const REVERTED_PREFIX_FOR_OLD_KAFKA: &str = "__cluster_metadata-";

/// Keeps the logs that Kafka had set aside, once the rest is deleted.
pub(super) const STRAYS: &str = "vltava-kafka-strays";

/// Kafka's entries besides the partitions.
const NAMES: [&str; 9] = [
    METADATA_TOPIC_DIRECTORY,
    MetaProperties::FILE_NAME,
    CLEAN_SHUTDOWN_FILE,
    RECOVERY_POINT_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    LOG_START_CHECKPOINT,
    CLEANER_CHECKPOINT,
    "bootstrap.checkpoint",
    "remote-log-index-cache",
];

/// A directory of `log.dirs` or `metadata.log.dir` that is or was Kafka's. All changes are durable on return.
#[derive(Clone, Debug)]
pub struct KafkaDirectory {
    path: PathBuf,
    is_log_dir: bool,
    stage: Option<Stage>,
}

impl KafkaDirectory {
    /// Writes nothing. Only a log directory has partitions.
    pub fn new(path: &Path, is_log_dir: bool) -> Result<Self, StorageError> {
        Ok(Self { path: path.to_owned(), is_log_dir, stage: Stage::of(path)? })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub const fn stage(&self) -> Option<Stage> {
        self.stage
    }

    /// Moves Kafka's entries into the subdirectory, unless they are there.
    pub fn move_originals(&mut self) -> Result<(), StorageError> {
        if self.stage.is_none() {
            let path = Stage::Moving.path(&self.path);
            fs::create_dir_all_durably(&path).at_or_full(&path)?;
            self.stage = Some(Stage::Moving);
        }
        if self.stage == Some(Stage::Moving) {
            move_all(self.entries(&self.path)?.values(), &self.path, &self.originals())?;
            self.enter(Stage::Linking)?;
        }
        Ok(())
    }

    /// Follows [`KafkaDirectory::link`].
    pub fn complete(&mut self) -> Result<(), StorageError> {
        if self.stage == Some(Stage::Linking) { self.enter(Stage::Imported) } else { Ok(()) }
    }

    /// Keeps the node from starting. Call it for all its directories before [`KafkaDirectory::revert`].
    pub fn begin_revert(&mut self) -> Result<(), StorageError> {
        match self.stage {
            Some(Stage::Moving) => self.enter(Stage::Returning),
            Some(Stage::Linking | Stage::Imported) => self.enter(Stage::Reverting),
            _ => Ok(()),
        }
    }

    /// Puts Kafka's entries back. Returns where Vltava's are kept, which may have the only copy of later records.
    pub fn revert(&mut self) -> Result<Option<PathBuf>, StorageError> {
        let mut kept = None;
        if self.stage == Some(Stage::Reverting) {
            self.unlink()?;
            let own = self.own_entries()?;
            let place = self.place_for_reverted();
            let data = self.originals().join(&place);
            if !own.is_empty() {
                fs::create_dir_all_durably(&data).at_or_full(&data)?;
                move_all(&own, &self.path, &data)?;
                kept = Some(self.path.join(place));
            }
            self.enter(Stage::Returning)?;
        }
        if self.stage == Some(Stage::Returning) {
            let originals = self.originals();
            move_all(&list(&originals)?, &originals, &self.path)?;
            fs::remove_dir(&originals).and_then(|()| fs::sync_dir(&self.path)).at(&originals)?;
            self.stage = None;
        }
        Ok(kept)
    }

    /// Rules out a revert. Call it for all of a node's directories before [`KafkaDirectory::finalize`].
    pub fn begin_finalization(&mut self) -> Result<(), StorageError> {
        if self.stage == Some(Stage::Imported) { self.enter(Stage::Finalizing) } else { Ok(()) }
    }

    /// Deletes Kafka's entries, also while the node runs. Returns where those are kept that Kafka had set aside.
    pub fn finalize(&mut self) -> Result<Option<PathBuf>, StorageError> {
        if self.stage != Some(Stage::Finalizing) {
            return Ok(None);
        }
        let originals = self.originals();
        let kept = self.path.join(STRAYS);
        let mut strays = list(&originals)?;
        strays.retain(|path| is_set_aside(name_of(path)));
        if !strays.is_empty() {
            fs::create_dir_all_durably(&kept).at_or_full(&kept)?;
            move_all(&strays, &originals, &kept)?;
        }
        fs::remove_dir_all(&originals).and_then(|()| fs::sync_dir(&self.path)).at(&originals)?;
        self.stage = None;
        Ok(fs::metadata(&kept).is_ok().then_some(kept))
    }

    /// The size of Kafka's files that no log uses, and that a finalization frees.
    pub fn held_bytes(&self) -> Result<u64, StorageError> {
        let files = files_below(Vec::from_iter(self.stage.map(|_| self.originals())))?;
        Ok(files
            .iter()
            .filter(|(_, metadata)| !fs::has_hard_link(metadata))
            .map(|(_, metadata)| fs::allocated_bytes(metadata))
            .sum())
    }

    /// An unused relative path, where the release of Kafka that had this directory leaves files alone.
    fn place_for_reverted(&self) -> PathBuf {
        let identity = contents::read_identity(self.originals().join(MetaProperties::FILE_NAME));
        if identity.is_ok_and(|identity| identity.directory_id == DirectoryId::ZERO) {
            let mut names = (1..=i32::MAX).map(|index| format!("{REVERTED_PREFIX_FOR_OLD_KAFKA}{index}"));
            let name = names.find(|name| !is_directory(&self.originals().join(name)));
            return Path::new(&name.expect("a directory has fewer entries")).join("vltava-reverted");
        }
        // Its subdirectory hides the files from Kafka, which opens it as a log.
        Path::new(&unique_name(REVERTED, STRAY_SUFFIX)).join("data")
    }

    /// The subdirectory, or the directory itself before the import.
    fn originals(&self) -> PathBuf {
        self.stage.map_or_else(|| self.path.clone(), |stage| stage.path(&self.path))
    }

    /// Kafka's entries by name, wherever they are.
    fn original_entries(&self) -> Result<BTreeMap<String, PathBuf>, StorageError> {
        let mut entries = self.entries(&self.originals())?;
        if self.stage == Some(Stage::Moving) {
            entries.extend(self.entries(&self.path)?);
        }
        Ok(entries)
    }

    /// Those with names that Kafka uses. Any other is the operator's, and stays in its place.
    fn entries(&self, directory: &Path) -> Result<BTreeMap<String, PathBuf>, StorageError> {
        let is_log = |name: &str| {
            [DELETE_SUFFIX, FUTURE_SUFFIX].into_iter().any(|suffix| strip_unique_suffix(name, suffix).is_some())
                || is_set_aside(name)
                || (self.is_log_dir && name.parse::<PartitionName>().is_ok() && is_directory(&directory.join(name)))
        };
        let named = list(directory)?.into_iter().map(|path| (name_of(&path).to_owned(), path));
        Ok(named.filter(|(name, _)| NAMES.contains(&name.trim_end_matches(".tmp")) || is_log(name)).collect())
    }

    /// Vltava's entries, once Kafka's are in the subdirectory.
    fn own_entries(&self) -> Result<Vec<PathBuf>, StorageError> {
        let mut own = list(&self.path)?;
        let like_kafkas = self.entries(&self.path)?;
        let originals = self.originals();
        own.retain(|path| {
            *path != originals && (name_of(path).starts_with("vltava-") || like_kafkas.contains_key(name_of(path)))
        });
        Ok(own)
    }

    fn enter(&mut self, stage: Stage) -> Result<(), StorageError> {
        let path = stage.path(&self.path);
        fs::rename(self.originals(), &path).and_then(|()| fs::sync_dir(&self.path)).at_or_full(&path)?;
        self.stage = Some(stage);
        Ok(())
    }
}

/// By Kafka, or by an earlier revert.
fn is_set_aside(name: &str) -> bool {
    let index = name.strip_prefix(REVERTED_PREFIX_FOR_OLD_KAFKA).and_then(|index| index.parse::<u32>().ok());
    index > Some(0) || strip_unique_suffix(name, STRAY_SUFFIX).is_some()
}

/// Never replaces an entry.
fn move_all<'a>(paths: impl IntoIterator<Item = &'a PathBuf>, from: &Path, to: &Path) -> Result<(), StorageError> {
    for path in paths {
        let target = to.join(name_of(path));
        crate::log::check_is_free(&target)?;
        fs::rename(path, &target).at_or_full(path)?;
    }
    [to, from].into_iter().try_for_each(|directory| fs::sync_dir(directory).at(directory))
}

pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.at(directory).map(|mut paths: Vec<_>| {
        paths.sort();
        paths
    })
}

/// The files among these paths and below them. Symbolic links are skipped.
fn files_below(mut pending: Vec<PathBuf>) -> Result<Vec<(PathBuf, fs::Metadata)>, StorageError> {
    let mut files = vec![];
    while let Some(path) = pending.pop() {
        if fs::read_link(&path).is_ok() {
            continue;
        }
        match fs::metadata(&path).at(&path)? {
            metadata if metadata.is_dir() => pending.extend(list(&path)?),
            metadata => files.push((path, metadata)),
        }
    }
    Ok(files)
}

fn is_directory(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_dir())
}
