//! The same interface where there is no direct I/O.

use std::io;
use std::path::Path;

use super::Blocks;
use crate::fs::File;

/// Always fails.
pub fn open(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// No ring can exist.
pub enum Ring {}

impl Ring {
    /// Always fails.
    pub fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub async fn write(&mut self, _file: &File, _blocks: &mut Blocks, _position: u64) -> io::Result<bool> {
        match *self {}
    }
}
