//! `vltava-live-journals`: the salts of the journal files that may have live entries, as two big-endian numbers.
//!
//! It shows that a journal file is missing or from before its last recycling, and replaces a damaged header. A salt is
//! recorded after its header is durable and before the first commit. The file is emptied before the journal is removed.
//! It stays, so that it also overwrites its earlier version in a copy of the directory.

use std::io::ErrorKind;
use std::path::Path;

use vltava_host::fs::{self, FileExt};

use crate::StorageError;
use crate::error::AtPath;

const FILE_NAME: &str = "vltava-live-journals";

/// The salt of each journal file that should exist.
pub(super) fn read(log_dir: &Path) -> Result<[Option<u64>; 2], StorageError> {
    let path = log_dir.join(FILE_NAME);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.at(&path)?,
    };
    let (salts, _) = bytes.as_chunks();
    Ok([0, 1].map(|index| salts.get(index).copied().map(u64::from_be_bytes).filter(|salt| *salt != 0)))
}

/// Whether the last run left its journal open, and so did not shut down cleanly.
pub(crate) fn was_left_open(log_dir: &Path) -> Result<bool, StorageError> {
    Ok(read(log_dir)? != [None; 2])
}

/// Durable on return.
pub(super) fn record(log_dir: &Path, index: usize, salt: u64) -> Result<(), StorageError> {
    let path = log_dir.join(FILE_NAME);
    let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&path).at_or_full(&path)?;
    if file.metadata().at(&path)?.len() == 0 {
        fs::sync_dir(log_dir).at(log_dir)?;
    }
    file.write_all_at(&salt.to_be_bytes(), (index * size_of::<u64>()) as u64).at_or_full(&path)?;
    file.sync_data().at_or_full(&path)
}

/// Durable on return, and needs no free space.
pub(super) fn clear(log_dir: &Path) -> Result<(), StorageError> {
    let path = log_dir.join(FILE_NAME);
    match fs::OpenOptions::new().write(true).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        opened => opened.and_then(|file| file.set_len(0).and_then(|()| file.sync_data())).at(&path),
    }
}
