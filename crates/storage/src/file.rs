//! Single files: their names, descriptors, buffered tails and locks, and the pace of background I/O.

pub(crate) mod checked_file;
pub(crate) mod import_stage;
pub(crate) mod lazy_file;
pub(crate) mod lock;
pub(crate) mod names;
pub(crate) mod pacer;
pub(crate) mod partition_name;
pub(crate) mod return_stage;
pub(crate) mod staged;
pub(crate) mod tail;

use std::path::Path;

use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

/// Removes a file, if it is there. Durable after [`fs::sync_dir`].
pub(crate) fn remove_if_present(path: &Path) -> Result<(), StorageError> {
    fs::remove_if_present(path).at(path)
}
