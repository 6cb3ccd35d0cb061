//! The directory of a stopped node, for the recovery of the metadata quorum. No log is opened.

use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::{LeaderEpoch, TopicId};

use super::markers::{RUN_MARKER_FILES, mark_metadata_replaced};
use super::{Entry, read_meta_properties};
use crate::error::{AtPath, none_if_corrupt};
use crate::file::lock::Lock;
use crate::state::epoch_checkpoint::EpochCheckpoint;
use crate::state::partition_metadata;
use crate::{MetaProperties, PartitionName, StorageError};

/// An existing directory of `log.dirs` or `metadata.log.dir`. Its node cannot start while this value lives.
#[derive(Debug)]
pub struct StoppedDirectory {
    path: PathBuf,
    _lock: Option<Lock>,
}

/// What the small files of a partition's directory say about its log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoppedLog {
    pub partition: PartitionName,
    pub topic_id: Option<TopicId>,
    /// The last checkpointed leader epoch. After a crash the log may have later ones.
    pub last_epoch: Option<LeaderEpoch>,
}

impl StoppedDirectory {
    /// Writes nothing. Fails with [`StorageError::Locked`] while the node runs.
    pub fn lock(path: &Path) -> Result<Self, StorageError> {
        Ok(Self { path: path.to_owned(), _lock: Lock::take_if_exists(path)? })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn meta_properties(&self) -> Result<Option<MetaProperties>, StorageError> {
        read_meta_properties(&self.path)
    }

    pub fn logs(&self) -> Result<Vec<StoppedLog>, StorageError> {
        let mut logs = vec![];
        for entry in fs::read_dir(&self.path).at(&self.path)? {
            let path = entry.at(&self.path)?.path();
            if let Entry::Log(partition) = Entry::at(&path)? {
                let topic_id = none_if_corrupt(partition_metadata::read(&path))?;
                let last_epoch = EpochCheckpoint::new(&path).read()?.and_then(|epochs| Some(epochs.latest()?.epoch));
                logs.push(StoppedLog { partition, topic_id, last_epoch });
            }
        }
        Ok(logs)
    }

    /// Makes the next start mark every log as possibly incomplete, so that none is elected without a comparison, and as
    /// possibly of another history. Durable on return.
    pub fn mark_other_history(&self) -> Result<(), StorageError> {
        if !self.logs().is_ok_and(|logs| logs.is_empty()) {
            mark_metadata_replaced(&self.path)?;
        }
        for marker in RUN_MARKER_FILES.map(|name| self.path.join(name)) {
            fs::remove_if_present(&marker).at(&marker)?;
        }
        fs::sync_dir(&self.path).at(&self.path)
    }
}
