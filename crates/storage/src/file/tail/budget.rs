//! Limits the memory of a log directory's tails, and keeps disk space for their unwritten bytes.
//!
//! An unwritten append may already be acknowledged, so its write must not fail because another process has filled the
//! disk. Appends are therefore buffered only while the **write reserve** exists, a file as large as they can be. The
//! first write that finds no space removes it. If even that space is taken, the appends stay in memory and in the
//! journal until there is some.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;
use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

pub(crate) const RESERVE_FILE: &str = "vltava-write-reserve";

const MAX_UNWRITTEN_BYTES: usize = if cfg!(vltava_sim) { 8 << 10 } else { 16 << 20 };
const MAX_UNWRITTEN_FILES: usize = if cfg!(vltava_sim) { 8 } else { 12 << 10 };
const MAX_CACHED_BYTES: usize = 16 << 20;

/// The last bytes of each file may take a block of their own.
const RESERVE_BYTES: u64 = (MAX_UNWRITTEN_BYTES + MAX_UNWRITTEN_FILES * vltava_host::direct_io::BLOCK_BYTES) as u64;

/// The reserve is created only if the usable space is this many times its size.
const FREE_SPACE_FACTOR: u64 = 16;

/// The memory of one tail.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub unwritten_bytes: usize,
    pub cached_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Budget {
    unwritten_bytes: AtomicUsize,
    unwritten_files: AtomicUsize,
    cached_bytes: AtomicUsize,
    /// Held while the file is created or removed.
    reserve: Mutex<PathBuf>,
    has_reserve: AtomicBool,
    /// Keeps the reserve from being created.
    pub is_disabled: AtomicBool,
    /// Notified when unwritten bytes should not wait for the next periodic pass.
    pub needs_writing: Notify,
}

impl Budget {
    pub fn new(log_dir: &Path) -> Self {
        Self {
            unwritten_bytes: AtomicUsize::new(0),
            unwritten_files: AtomicUsize::new(0),
            cached_bytes: AtomicUsize::new(0),
            reserve: Mutex::new(log_dir.join(RESERVE_FILE)),
            has_reserve: AtomicBool::new(false),
            is_disabled: AtomicBool::new(false),
            needs_writing: Notify::new(),
        }
    }

    /// Whether an append of this size may stay unwritten. Concurrent appends can each exceed the limit once.
    pub fn admits(&self, bytes: usize) -> bool {
        self.has_reserve()
            && self.unwritten_bytes.load(Ordering::Relaxed) + bytes <= MAX_UNWRITTEN_BYTES
            && self.unwritten_files.load(Ordering::Relaxed) < MAX_UNWRITTEN_FILES
    }

    /// Whether all unwritten bytes should be written now.
    pub fn is_under_pressure(&self) -> bool {
        !self.admits(MAX_UNWRITTEN_BYTES / 4)
    }

    pub fn is_cache_full(&self) -> bool {
        self.cached_bytes.load(Ordering::Relaxed) > MAX_CACHED_BYTES
    }

    pub fn has_reserve(&self) -> bool {
        self.has_reserve.load(Ordering::Acquire)
    }

    pub fn on_changed(&self, before: Usage, after: Usage) {
        let files = |usage: Usage| usize::from(usage.unwritten_bytes > 0);
        for (total, before, after) in [
            (&self.unwritten_bytes, before.unwritten_bytes, after.unwritten_bytes),
            (&self.unwritten_files, files(before), files(after)),
            (&self.cached_bytes, before.cached_bytes, after.cached_bytes),
        ] {
            if before != after {
                total.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            }
        }
    }

    /// Creates the reserve if there is ample space. Without it, appends are written at once.
    pub fn create_reserve(&self, usable_bytes: u64) {
        let path = self.reserve.lock();
        if self.has_reserve()
            || self.is_disabled.load(Ordering::Relaxed)
            || usable_bytes < RESERVE_BYTES * FREE_SPACE_FACTOR
        {
            return;
        }
        match fs::allocate(&path, RESERVE_BYTES) {
            Ok(()) => self.has_reserve.store(true, Ordering::Release),
            Err(error) => {
                debug!(path = %path.display(), %error, "cannot create the write reserve");
                // Otherwise the next start removes it.
                let _ = fs::remove_file(&*path);
            }
        }
    }

    /// Stops buffering well before the disk is full. Freeing the reserve does not help if a privileged process has
    /// filled the disk further than the broker may.
    pub fn release_reserve_if_space_is_low(&self) -> Result<(), StorageError> {
        let is_low = |space: fs::Space| space.available_bytes < RESERVE_BYTES * FREE_SPACE_FACTOR / 2;
        let is_low = self.has_reserve() && fs::space(&self.reserve.lock()).is_ok_and(is_low);
        if is_low { self.release_reserve() } else { Ok(()) }
    }

    /// Stops buffering, and frees the reserved space for the unwritten bytes.
    pub fn release_reserve(&self) -> Result<(), StorageError> {
        let path = self.reserve.lock();
        if self.has_reserve.swap(false, Ordering::AcqRel) {
            fs::remove_if_present(&path).at(&path)?;
            self.needs_writing.notify_one();
        }
        Ok(())
    }
}
