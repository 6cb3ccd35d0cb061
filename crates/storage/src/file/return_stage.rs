//! How far the [return](crate::returning) of a directory to Apache Kafka is, which the name of one subdirectory states.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::names::{STRAY_SUFFIX, name_with_id};
use crate::StorageError;
use crate::error::AtPath;

/// An undo passes the stages in reverse. Vltava starts at none of them, and Kafka only at the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReturnStage {
    /// Vltava's entries are in either place.
    Moving,
    /// Kafka's entries are incomplete.
    Writing,
    Returned,
}

impl ReturnStage {
    /// `None` before a return, after an undo, and after an import.
    pub fn of(directory: &Path) -> Result<Option<Self>, StorageError> {
        for stage in [Self::Moving, Self::Writing, Self::Returned] {
            let path = stage.path(directory);
            match fs::metadata(&path) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                found => return found.map(|_| Some(stage)).at(&path),
            }
        }
        Ok(None)
    }

    pub(crate) fn path(self, directory: &Path) -> PathBuf {
        directory.join(match self {
            Self::Moving => "vltava-return-moving".to_owned(),
            Self::Writing => "vltava-return-writing".to_owned(),
            // Kafka neither refuses nor deletes a directory with this suffix.
            Self::Returned => name_with_id("vltava-returned-0", 0, STRAY_SUFFIX),
        })
    }
}
