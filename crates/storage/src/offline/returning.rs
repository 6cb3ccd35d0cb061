//! Turns a stopped node's directory into Apache Kafka's, and undoes that (ADR 32).
//!
//! The logs stay in place. Vltava's other entries move into a subdirectory, and Kafka's are written in their places. The
//! subdirectory's name is the [`ReturnStage`], so one rename ends each step. No file is changed: one that Kafka needs in
//! another form moves into the subdirectory too. An interrupted return is undone before it is repeated.

mod contents;
mod files;
mod producers;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::import::list;
use crate::error::AtPath;
use crate::file::names::{LOG_SUFFIX, name_of};
use crate::log::check_is_free;
use crate::log_dir::Entry;
use crate::{METADATA_TOPIC_DIRECTORY, PartitionName, StorageError};

pub use crate::file::return_stage::ReturnStage;
pub use contents::{Contents, ReturnError, ReturningLog};
pub use files::KafkaFiles;

/// Holds Vltava's entries. It hides them from Kafka, which opens the subdirectory as a log.
const KEPT: &str = "data";

/// Lists what has been written for Kafka, with a relative path on each line.
const MANIFEST: &str = "written";

/// Stands for `/` in the name of a kept file of a partition. No topic name has it.
const SEPARATOR: &str = "%";

/// A directory of `log.dirs` or `metadata.log.dir`. All changes are durable on return.
#[derive(Clone, Debug)]
pub struct ReturningDirectory {
    path: PathBuf,
    is_log_dir: bool,
    stage: Option<ReturnStage>,
}

impl ReturningDirectory {
    /// Writes nothing. Only a log directory has partitions.
    pub fn new(path: &Path, is_log_dir: bool) -> Result<Self, StorageError> {
        Ok(Self { path: path.to_owned(), is_log_dir, stage: ReturnStage::of(path)? })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub const fn stage(&self) -> Option<ReturnStage> {
        self.stage
    }

    /// Where Vltava's entries are, unless they are moving.
    #[must_use]
    pub fn originals(&self) -> PathBuf {
        self.stage.map_or_else(|| self.path.clone(), |stage| stage.path(&self.path).join(KEPT))
    }

    /// Whether Kafka's metadata log has a record, or has replaced ours. A broker opens no log before that.
    pub fn has_kafka_started(&self) -> Result<bool, StorageError> {
        if self.stage != Some(ReturnStage::Returned)
            || !self.manifest()?.iter().any(|it| it == METADATA_TOPIC_DIRECTORY)
        {
            return Ok(false);
        }
        let files = list(&self.path.join(METADATA_TOPIC_DIRECTORY))?;
        let has_records = |path: &PathBuf| {
            path.extension().is_some_and(|it| it == LOG_SUFFIX) && !fs::metadata(path).is_ok_and(|it| it.len() == 0)
        };
        let snapshots = files.iter().filter(|path| path.extension().is_some_and(|it| it == "checkpoint"));
        Ok(files.iter().any(has_records) || snapshots.count() != 1)
    }

    /// Moves Vltava's entries away, and writes Kafka's. Call it for all of a node's directories before
    /// [`ReturningDirectory::complete`].
    pub fn convert(&mut self, files: &KafkaFiles) -> Result<(), StorageError> {
        assert_eq!(self.stage, None, "an earlier return was undone");
        let mut originals = self.own_entries()?;
        let written = files.roots();
        for path in written.iter().chain(&files.hidden) {
            if exists(&self.path.join(path))? {
                originals.insert(path.clone());
            }
        }
        self.stage = Some(ReturnStage::Moving);
        let kept = self.originals();
        fs::create_dir_all_durably(&kept).at_or_full(&kept)?;
        let manifest = kept.with_file_name(MANIFEST);
        fs::write_atomically(&manifest, written.join("\n").as_bytes()).at_or_full(&manifest)?;
        move_all(originals.iter().map(|it| (self.path.join(it), kept.join(it.replace('/', SEPARATOR)))))?;
        self.enter(ReturnStage::Writing)?;
        files.write(&self.path)
    }

    pub fn complete(&mut self) -> Result<(), StorageError> {
        self.enter(ReturnStage::Returned)
    }

    /// Keeps Kafka from starting. Call it for all of a node's directories before [`ReturningDirectory::undo`].
    pub fn begin_undo(&mut self) -> Result<(), StorageError> {
        if self.stage == Some(ReturnStage::Returned) { self.enter(ReturnStage::Writing) } else { Ok(()) }
    }

    pub fn undo(&mut self) -> Result<(), StorageError> {
        // An interrupted command may have changed the stage only in the page cache.
        fs::sync_dir(&self.path).at(&self.path)?;
        if self.stage == Some(ReturnStage::Writing) {
            let written = Vec::from_iter(self.manifest()?.iter().map(|it| self.path.join(it)));
            for path in &written {
                remove(path)?;
            }
            sync_parents(&written)?;
            self.enter(ReturnStage::Moving)?;
        }
        if self.stage == Some(ReturnStage::Moving) {
            let kept = self.originals();
            let originals = if exists(&kept)? { list(&kept)? } else { vec![] };
            let place = |path: &Path| self.path.join(name_of(path).replace(SEPARATOR, "/"));
            move_all(originals.iter().map(|path| (path.clone(), place(path))))?;
            // An interrupted undo may have moved files into any log without syncing its directory.
            sync_with_logs(&self.path)?;
            remove(&ReturnStage::Moving.path(&self.path))?;
            fs::sync_dir(&self.path).at(&self.path)?;
            self.stage = None;
        }
        Ok(())
    }

    /// The names of the entries that Kafka would refuse or misread, or by which Vltava recognizes its directory.
    fn own_entries(&self) -> Result<BTreeSet<String>, StorageError> {
        let mut own = BTreeSet::new();
        for path in list(&self.path)? {
            let name = name_of(&path);
            let is_own = match Entry::at(&path)? {
                Entry::MetadataLog | Entry::Stray | Entry::Deleted | Entry::Unfinished(_) | Entry::Empty => true,
                Entry::Foreign | Entry::NoDirectory | Entry::KafkaOriginals => name.starts_with("vltava-"),
                Entry::Log(_) | Entry::Future(_) => false,
            };
            if is_own && !name.contains(SEPARATOR) {
                own.insert(name.to_owned());
            }
        }
        Ok(own)
    }

    fn manifest(&self) -> Result<Vec<String>, StorageError> {
        let path = self.originals().with_file_name(MANIFEST);
        Ok(fs::read_to_string(&path).at(&path)?.lines().map(str::to_owned).collect())
    }

    fn enter(&mut self, stage: ReturnStage) -> Result<(), StorageError> {
        let from = self.stage.expect("the return has begun").path(&self.path);
        let to = stage.path(&self.path);
        fs::rename(from, &to).and_then(|()| fs::sync_dir(&self.path)).at_or_full(&to)?;
        self.stage = Some(stage);
        Ok(())
    }
}

/// Never replaces an entry.
fn move_all(moves: impl Iterator<Item = (PathBuf, PathBuf)>) -> Result<(), StorageError> {
    let mut changed = vec![];
    for (from, to) in moves {
        check_is_free(&to)?;
        fs::rename(&from, &to).at_or_full(&from)?;
        changed.extend([from, to]);
    }
    sync_parents(&changed)
}

fn remove(path: &Path) -> Result<(), StorageError> {
    let is_directory = fs::metadata(path).is_ok_and(|found| found.is_dir());
    if is_directory { fs::remove_dir_all(path) } else { fs::remove_if_present(path) }.at(path)
}

fn exists(path: &Path) -> Result<bool, StorageError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true).at(path),
    }
}

fn sync_with_logs(directory: &Path) -> Result<(), StorageError> {
    let mut paths = list(directory)?;
    paths.retain(|path| name_of(path).parse::<PartitionName>().is_ok());
    paths.push(directory.to_owned());
    fs::sync_concurrently(paths.iter(), |path| fs::sync_dir(path).at(path), || {})
}

fn sync_parents(paths: &[PathBuf]) -> Result<(), StorageError> {
    let parents = BTreeSet::from_iter(paths.iter().filter_map(|path| path.parent()));
    fs::sync_concurrently(parents.into_iter(), |parent| fs::sync_dir(parent).at(parent), || {})
}
