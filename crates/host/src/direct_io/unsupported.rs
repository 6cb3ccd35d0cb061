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

    #[must_use]
    pub const fn observer(&self) -> RingObserver {
        match *self {}
    }

    pub async fn write(&mut self, _file: &File, _blocks: &mut Blocks, _position: u64) -> io::Result<bool> {
        match *self {}
    }
}

/// Observes no ring.
#[derive(Clone, Debug)]
pub struct RingObserver(());

impl RingObserver {
    #[must_use]
    pub const fn has_completion(&self) -> bool {
        false
    }
}
