//! Classifies the entries of a log directory. Operators keep their own files there, so a name alone proves nothing.

use std::io::ErrorKind;
use std::path::Path;

use vltava_host::fs;

use super::relocation::future_of;
use crate::error::{AtPath, none_if_corrupt};
use crate::file::names::{
    DELETE_SUFFIX, LOG_SUFFIX, STRAY_SUFFIX, is_log_file, parse_unique_name, strip_unique_suffix,
};
use crate::state::partition_metadata;
use crate::{METADATA_TOPIC_DIRECTORY, PartitionName, StorageError};

/// What an entry of a log directory is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// A partition's log, which may be corrupt.
    Log(PartitionName),
    /// A log whose creation was interrupted: only our files, no topic id and no records.
    Unfinished(PartitionName),
    /// An empty directory named like a partition. It may be ours, or a mount point.
    Empty,
    /// Renamed for deletion.
    Deleted,
    /// Renamed to be kept for the operator.
    Stray,
    /// The target of a move between log directories. The name is [`PartitionName::shortened`].
    Future(PartitionName),
    MetadataLog,
    /// What an import has kept of Apache Kafka's directory.
    KafkaOriginals,
    /// A directory that the broker did not create.
    Foreign,
    /// A file, a dangling link, or nothing.
    NoDirectory,
}

impl Entry {
    pub fn at(path: &Path) -> Result<Self, StorageError> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // `backup-2026-01-02` parses too, but the broker writes no leading zeros.
        let partition = name.parse().ok().filter(|partition: &PartitionName| partition.to_string() == name);
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => {}
            Err(error) if partition.is_some() && error.kind() != ErrorKind::NotFound => return Err(error).at(path),
            _ => return Ok(Self::NoDirectory),
        }
        Ok(if name == METADATA_TOPIC_DIRECTORY {
            Self::MetadataLog
        } else if name.starts_with(crate::file::import_stage::ORIGINALS) && partition.is_none() && !name.contains('.') {
            Self::KafkaOriginals
        } else if let Some(partition) = partition {
            Self::by_contents(path, partition)?
        } else if parse_unique_name(name, DELETE_SUFFIX).is_some() {
            Self::Deleted
        } else if strip_unique_suffix(name, STRAY_SUFFIX).is_some() {
            Self::Stray
        } else {
            future_of(path).map_or(Self::Foreign, Self::Future)
        })
    }

    fn by_contents(directory: &Path, partition: PartitionName) -> Result<Self, StorageError> {
        if none_if_corrupt(partition_metadata::read(directory))?.is_some() {
            return Ok(Self::Log(partition));
        }
        let mut entry = Self::Empty;
        for file in fs::read_dir(directory).at(directory)? {
            let file = file.at(directory)?;
            let path = file.path();
            let metadata = file.metadata().at(directory)?;
            if metadata.is_dir() || !file.file_name().to_str().is_some_and(is_log_file) {
                entry = Self::Foreign;
            } else if metadata.len() > 0 && path.extension().is_some_and(|extension| extension == LOG_SUFFIX) {
                return Ok(Self::Log(partition));
            } else if entry == Self::Empty {
                entry = Self::Unfinished(partition.clone());
            }
        }
        Ok(entry)
    }
}
