//! Text files as editors and spreadsheets save them.

pub use vltava_properties::text_file::{UTF8_BOM, decode, normalize_line_endings};

use crate::error::Failure;

/// Reads a file or a pipe of at most `max_bytes`.
pub fn read(file: &str, max_bytes: u64) -> Result<String, Failure> {
    vltava_properties::text_file::read(file, max_bytes).map_err(|error| Failure::Message(error.to_string()))
}
