//! `vltava-live-journals`: the salts of the journal files that may have live entries, as two big-endian numbers.
//!
//! It shows that a journal file is missing or from before its last recycling, and replaces a damaged header. A salt is
//! recorded after its header is durable and before the first commit. The file is emptied before the journal is removed.
//! It stays, so that it also overwrites its earlier version in a copy of the directory.
//!
//! For a journal on another volume, a salt and a position follow for each file. Its entries have reached at least that
//! far, which shows that a file is from a snapshot of that volume.

use std::io::ErrorKind;
use std::path::Path;

use vltava_host::fs::{self, FileExt};

use super::format::End;
use crate::StorageError;
use crate::error::AtPath;

const FILE_NAME: &str = "vltava-live-journals";

const ENDS_POSITION: u64 = 2 * size_of::<u64>() as u64;

/// What is known of one journal file.
#[derive(Clone, Copy, Default)]
pub(super) struct Recorded {
    /// `None` unless the file should exist.
    pub salt: Option<u64>,
    pub end: End,
}

pub(super) fn read(log_dir: &Path) -> Result<[Recorded; 2], StorageError> {
    let path = log_dir.join(FILE_NAME);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.at(&path)?,
    };
    let number = |index: usize| bytes.as_chunks().0.get(index).copied().map_or(0, u64::from_be_bytes);
    Ok([0, 1].map(|index| Recorded {
        salt: Some(number(index)).filter(|salt| *salt != 0),
        end: End { salt: number(2 + 2 * index), position: number(3 + 2 * index) },
    }))
}

/// Whether the last run left its journal open, and so did not shut down cleanly.
pub(crate) fn was_left_open(log_dir: &Path) -> Result<bool, StorageError> {
    Ok(read(log_dir)?.iter().any(|recorded| recorded.salt.is_some()))
}

/// Durable on return.
pub(super) fn record(log_dir: &Path, index: usize, salt: u64) -> Result<(), StorageError> {
    write(log_dir, &salt.to_be_bytes(), (index * size_of::<u64>()) as u64)
}

/// Durable on return.
pub(super) fn record_ends(log_dir: &Path, ends: [End; 2]) -> Result<(), StorageError> {
    let numbers = ends.map(|end| [end.salt.to_be_bytes(), end.position.to_be_bytes()]);
    write(log_dir, numbers.as_flattened().as_flattened(), ENDS_POSITION)
}

fn write(log_dir: &Path, bytes: &[u8], position: u64) -> Result<(), StorageError> {
    let path = log_dir.join(FILE_NAME);
    let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&path).at_or_full(&path)?;
    if file.metadata().at(&path)?.len() == 0 {
        fs::sync_dir(log_dir).at(log_dir)?;
    }
    file.write_all_at(bytes, position).at_or_full(&path)?;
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
