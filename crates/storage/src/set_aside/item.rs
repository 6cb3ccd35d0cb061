//! Describes and deletes one item.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_host::fs;
use vltava_types::TopicId;

use super::{REASON_FILE, SetAsideReason};
use crate::error::AtPath;
use crate::file::names::{STRAY_SUFFIX, name_of, strip_unique_suffix};
use crate::state::partition_metadata;
use crate::{PartitionName, StorageError};

/// Ends the search for an item's files, which an operator may have nested.
const MAX_DEPTH: usize = 4;

/// A directory of set-aside data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetAsideItem {
    pub path: PathBuf,
    pub reason: SetAsideReason,
    pub topic_id: Option<TopicId>,
    pub bytes: u64,
    /// How long a broker has run since it first saw the item.
    pub age: Duration,
    /// Whether a broker has seen that the cluster no longer needs the records.
    pub was_replaced: bool,
}

impl SetAsideItem {
    /// Describes an item as new. Fails if `path` is none.
    pub fn at(path: &Path) -> Result<Self, StorageError> {
        if !is_item(path) {
            let reason = "not a set-aside directory; `vltava set-aside list` shows them".to_owned();
            return Err(StorageError::Foreign { path: path.to_owned(), reason });
        }
        let label = fs::read_to_string(path.join(REASON_FILE)).unwrap_or_default();
        let reason = SetAsideReason::ALL.iter().find(|reason| reason.name() == label.trim());
        Ok(Self {
            path: path.to_owned(),
            reason: reason.copied().unwrap_or(SetAsideReason::Unknown),
            topic_id: partition_metadata::read(path).ok().flatten(),
            // One unreadable item must not hide the others.
            bytes: size_of_directory(path, MAX_DEPTH).unwrap_or(0),
            age: Duration::ZERO,
            was_replaced: false,
        })
    }

    /// The partition that the item is named after, [shortened](PartitionName::shortened).
    #[must_use]
    pub fn partition(&self) -> Option<PartitionName> {
        strip_unique_suffix(name_of(&self.path), STRAY_SUFFIX)?.parse().ok()
    }

    /// Deletes the item. This needs no free space. A crash may leave a part of it.
    pub fn delete(&self) -> Result<(), StorageError> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.at(&self.path),
        }
    }
}

pub(super) fn is_item(path: &Path) -> bool {
    strip_unique_suffix(name_of(path), STRAY_SUFFIX).is_some() && fs::metadata(path).is_ok_and(|found| found.is_dir())
}

fn size_of_directory(directory: &Path, depth: usize) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let found = entry.metadata()?;
        bytes += if found.is_dir() && depth > 0 { size_of_directory(&entry.path(), depth - 1)? } else { found.len() };
    }
    Ok(bytes)
}
