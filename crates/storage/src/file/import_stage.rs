//! How far the [import](crate::import) of a directory is, which the name of one subdirectory states.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

/// Begins the subdirectory's name at every stage.
pub(crate) const ORIGINALS: &str = "vltava-kafka";

/// How far the import of a directory is. A node runs only at [`Stage::Imported`] and [`Stage::Finalizing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// Kafka's entries are in either place.
    Moving,
    /// Whatever is outside the subdirectory is incomplete, and has never been served.
    Linking,
    Imported,
    /// Vltava's entries are being moved away.
    Reverting,
    /// Kafka's entries are in either place.
    Returning,
    /// Kafka's entries are being deleted.
    Finalizing,
}

impl Stage {
    const ALL: [Self; 6] =
        [Self::Moving, Self::Linking, Self::Imported, Self::Reverting, Self::Returning, Self::Finalizing];

    /// `None` before an import, and after a revert or a finalization.
    pub fn of(directory: &Path) -> Result<Option<Self>, StorageError> {
        for stage in Self::ALL {
            let path = stage.path(directory);
            match fs::metadata(&path) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                found => return found.map(|_| Some(stage)).at(&path),
            }
        }
        Ok(None)
    }

    pub(crate) fn path(self, directory: &Path) -> PathBuf {
        let suffix = match self {
            Self::Moving => "-moving",
            Self::Linking => "-linking",
            Self::Imported => "",
            Self::Reverting => "-reverting",
            Self::Returning => "-returning",
            Self::Finalizing => "-finalizing",
        };
        directory.join(format!("{ORIGINALS}{suffix}"))
    }
}

/// Whether the log directory's linked files may be Kafka's. True if that is unknown.
pub(crate) fn keeps_originals(log_dir: &Path) -> bool {
    !matches!(Stage::of(log_dir), Ok(None))
}
