//! The released interface to io_uring.

#![allow(deprecated)]

use std::io;

use crate::direct_io::Blocks;
use crate::fs::File;

/// No ring can exist, as on a system that forbids io_uring.
#[deprecated(since = "0.1.5", note = "io_uring is no longer used; write through a `DurableFile`")]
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
#[deprecated(since = "0.1.5", note = "io_uring is no longer used; write through a `DurableFile`")]
pub struct RingObserver(());

impl RingObserver {
    #[must_use]
    pub const fn has_completion(&self) -> bool {
        false
    }
}
