//! Classifies the entries of a log directory. Operators keep their own files there, so a name alone proves nothing.

use std::io::ErrorKind;
use std::path::Path;

use vltava_host::{fs, random};
use vltava_types::{Offset, Uuid};

use super::{DELETE_SUFFIX, STRAY_SUFFIX};
use crate::error::{AtPath, none_if_corrupt};
use crate::relocation::future_of;
use crate::segment::LOG_SUFFIX;
use crate::{METADATA_TOPIC_DIRECTORY, PartitionName, StorageError, partition_metadata};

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
        } else if name.starts_with(crate::import::ORIGINALS) && partition.is_none() && !name.contains('.') {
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
            let (path, metadata) = (file.path(), file.metadata().at(directory)?);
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

/// Whether the broker creates files of this name in a partition's directory, temporary ones included.
#[must_use]
pub fn is_log_file(name: &str) -> bool {
    const TEMPORARY: [&str; 4] = [".tmp", ".deleted", ".cleaned", ".swap"];
    const PER_SEGMENT: [&str; 5] = ["log", "index", "timeindex", "txnindex", "snapshot"];
    const PER_LOG: [&str; 7] = [
        "vltava-adopt",
        "partition.metadata",
        "leader-epoch-checkpoint",
        "vltava-begins-anew",
        "vltava-replaces",
        "vltava-stays",
        "vltava-txnindex-checksums",
    ];
    let name = TEMPORARY.iter().fold(name, |name, suffix| name.strip_suffix(suffix).unwrap_or(name));
    let is_offset = |stem: &str| stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit());
    PER_LOG.contains(&name)
        || crate::segment_list::owner(name).is_some()
        || name.split_once('.').is_some_and(|(stem, kind)| is_offset(stem) && PER_SEGMENT.contains(&kind))
}

/// The name of one of the broker's files in a partition's directory, split at its first dot.
pub(crate) fn split_log_file(path: &Path) -> Option<(&str, &str)> {
    path.file_name()?.to_str().filter(|name| is_log_file(name))?.split_once('.')
}

/// The offset and the suffix of a log's file that is named after an offset.
pub(crate) fn numbered_file(path: &Path) -> Option<(Offset, &str)> {
    let (stem, suffix) = split_log_file(path)?;
    Some((Offset(stem.parse().ok()?), suffix))
}

/// `<topic>-<partition>.<32 hexadecimal digits><suffix>`, as in Kafka. A long topic name is shortened to fit.
pub(crate) fn unique_name(name: &str, suffix: &str) -> String {
    name_with_id(name, u128::from_be_bytes(Uuid::from_random(random::bytes()).0), suffix)
}

/// [`unique_name`] with a given id.
pub(crate) fn name_with_id(name: &str, id: u128, suffix: &str) -> String {
    let name = name.parse().map_or_else(|_| name.to_owned(), |name: PartitionName| name.shortened().to_string());
    format!("{name}.{id:032x}{suffix}")
}

pub(crate) fn name_of(directory: &Path) -> &str {
    directory.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The partition in a name made by [`unique_name`].
pub(crate) fn parse_unique_name(name: &str, suffix: &str) -> Option<PartitionName> {
    strip_unique_suffix(name, suffix)?.parse().ok()
}

/// The name that was passed to [`unique_name`].
pub(crate) fn strip_unique_suffix<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    let (original, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(original)
}
