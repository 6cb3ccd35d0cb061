//! Text files whose first line is the CRC-32C of the rest.

use std::path::Path;

use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

/// `None` if the file is missing, unreadable or corrupt.
pub(crate) fn read(path: &Path) -> Option<String> {
    let contents = fs::read_to_string(path).ok()?;
    let (crc, text) = contents.split_once('\n')?;
    (crc.parse() == Ok(crc32c::crc32c(text.as_bytes()))).then(|| text.to_owned())
}

/// Atomic, and durable on return.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), StorageError> {
    fs::write_atomically(path, with_checksum(text).as_bytes()).at_or_full(path)
}

/// A crash may leave the file outdated or corrupt.
pub(crate) fn write_unsynced(path: &Path, text: &str) -> Result<(), StorageError> {
    fs::write(path, with_checksum(text)).at_or_full(path)
}

fn with_checksum(text: &str) -> String {
    format!("{}\n{text}", crc32c::crc32c(text.as_bytes()))
}
