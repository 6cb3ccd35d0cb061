pub(crate) mod owner;

use std::io;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::Offset;

/// Why a storage operation failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The disk failed. The log directory goes offline and nothing on it is retried: after a failed flush, the page
    /// cache may report pages as clean that never reached the disk.
    #[error("i/o error on {}: {source}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file system, or a quota on it, is full. The operation was rolled back, and can be retried when there is free
    /// space.
    #[error("no space left for {}", path.display())]
    Full { path: PathBuf },
    /// The process or the system is out of file descriptors. The disk is fine and nothing has changed, so the operation
    /// can be retried.
    #[error("too many files are open to open {}", path.display())]
    TooManyFiles { path: PathBuf },
    /// The stored data differ from what was written. The replica leaves the ISR and fetches its log again.
    #[error("corrupt data in {} at position {position}: {reason}", path.display())]
    Corrupt { path: PathBuf, position: u64, reason: String },
    /// The offset is not in the log.
    #[error("offset {offset} is not in [{log_start_offset}, {log_end_offset}]")]
    OffsetOutOfRange { offset: Offset, log_start_offset: Offset, log_end_offset: Offset },
    /// The batches to append do not continue the log. Nothing was written.
    #[error("cannot append at log end offset {log_end_offset}: {reason}")]
    InvalidAppend { log_end_offset: Offset, reason: String },
    /// The log was truncated while it was read: take a new reader and check the offset again.
    #[error("the log was truncated during the read")]
    Truncated,
    /// Another process uses the log directory.
    #[error("log directory {} is in use by another process", path.display())]
    Locked { path: PathBuf },
    /// The directory's contents contradict the node's configuration: it belongs to another node or cluster. Also used
    /// for a name that the file system rejects. The disk itself works.
    #[error("{}: {reason}", path.display())]
    Foreign { path: PathBuf, reason: String },
    /// The partition already has a log here, or is being created twice.
    #[error("{} exists already", path.display())]
    Exists { path: PathBuf },
}

impl StorageError {
    /// Whether the disk itself failed, which takes the whole log directory offline.
    #[must_use]
    pub const fn is_io(&self) -> bool {
        matches!(self, Self::Io { .. })
    }

    /// Whether free space or file descriptors ran out. Nothing was lost, and the operation can be retried.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::TooManyFiles { .. })
    }

    /// Turns a retriable error into a disk failure, for an operation that stopped halfway and cannot be rolled back.
    #[must_use]
    pub fn into_disk_failure(self) -> Self {
        match self {
            Self::Full { path } => Self::Io { path, source: io::ErrorKind::StorageFull.into() },
            Self::TooManyFiles { path } => Self::Io { path, source: io::Error::other("too many files are open") },
            Self::Foreign { path, reason } => Self::Io { path, source: io::Error::other(reason) },
            other => other,
        }
    }

    pub(crate) fn corrupt(path: &Path, position: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), position, reason: reason.into() }
    }
}

/// Adds the path to an I/O error.
pub(crate) trait AtPath<T> {
    /// A full disk counts as a disk failure.
    fn at(self, path: &Path) -> Result<T, StorageError>;

    /// A full disk becomes the retriable [`StorageError::Full`]. Use it only where the operation then has no effect, or
    /// is rolled back.
    fn at_or_full(self, path: &Path) -> Result<T, StorageError>;
}

impl<T> AtPath<T> for io::Result<T> {
    fn at(self, path: &Path) -> Result<T, StorageError> {
        self.map_err(|source| match source.kind() {
            // Reads never go past what was written, so something else has shortened the file.
            io::ErrorKind::UnexpectedEof => StorageError::corrupt(path, 0, "the file ends too early"),
            _ => failure(path, source),
        })
    }

    fn at_or_full(self, path: &Path) -> Result<T, StorageError> {
        self.map_err(|source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StorageError::Full { path: path.to_owned() },
            _ => failure(path, source),
        })
    }
}

/// Treats corrupt data as absent.
pub(crate) fn none_if_corrupt<T>(found: Result<Option<T>, StorageError>) -> Result<Option<T>, StorageError> {
    match found {
        Err(StorageError::Corrupt { .. }) => Ok(None),
        found => found,
    }
}

fn failure(path: &Path, source: io::Error) -> StorageError {
    let path = path.to_owned();
    match source.kind() {
        _ if fs::is_too_many_open_files(&source) => StorageError::TooManyFiles { path },
        // The name is too long, or the directory has reached its limit of subdirectories.
        io::ErrorKind::InvalidFilename | io::ErrorKind::TooManyLinks => {
            StorageError::Foreign { path, reason: source.to_string() }
        }
        io::ErrorKind::PermissionDenied => StorageError::Io { source: owner::explain_denial(&path, source), path },
        _ => StorageError::Io { path, source },
    }
}

/// Ignores a lack of free space or file descriptors, for a write that is optional.
pub(crate) fn ignore_if_full(outcome: Result<(), StorageError>) -> Result<(), StorageError> {
    match outcome {
        Err(error) if error.is_full() => Ok(()),
        outcome => outcome,
    }
}
