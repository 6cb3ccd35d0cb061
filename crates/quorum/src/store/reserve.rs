//! Disk space set aside for the metadata log, which may share its disk with partition logs.
//!
//! The reserve is a preallocated file next to the log. When the file system is full, the file is deleted and the write
//! is retried. Votes, entries and snapshots therefore continue while produce requests are rejected. The file is created
//! again once twice its size is free. Until then, a write that finds no space waits.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use tracing::warn;
use vltava_host::{fs, task};
use vltava_storage::StorageError;

const FILE_NAME: &str = "vltava-reserve";

/// How often the reserve tries to allocate its file again.
pub(crate) const ALLOCATE_INTERVAL: Duration = Duration::from_secs(1);

/// The backoff before retrying a write that found no space even after the reserve was released.
pub(crate) const FULL_DISK_BACKOFF: Duration = Duration::from_millis(100);

/// The reserved space of one metadata log.
pub(crate) struct Reserve {
    path: PathBuf,
    bytes: u64,
    state: Mutex<State>,
}

struct State {
    is_held: bool,
    tried_at: Option<Instant>,
}

impl Reserve {
    /// Starts unallocated. Deletes the file of an earlier run, so that opening the log finds free space.
    pub fn new(directory: &Path, bytes: u64) -> Self {
        let path = directory.join(FILE_NAME);
        let _ = fs::remove_file(&path);
        Self { path, bytes, state: Mutex::new(State { is_held: false, tried_at: None }) }
    }

    /// Deletes the file. Returns whether that freed any space.
    pub fn release(&self) -> bool {
        let mut state = self.state.lock();
        let released = std::mem::take(&mut state.is_held) && fs::remove_file(&self.path).is_ok();
        if released {
            state.tried_at = Some(Instant::now());
            warn!(bytes = self.bytes, "the disk is full: released the space reserved for the metadata log");
        }
        released
    }

    /// Whether the reserve should be allocated when there is space. Never waits for a thread that waits for the disk.
    pub fn is_wanted(&self) -> bool {
        self.bytes > 0 && self.state.try_lock().is_none_or(|state| !state.is_held)
    }

    /// Allocates the file if it is missing and there is enough free space. Tries at most once per
    /// [`ALLOCATE_INTERVAL`].
    pub fn allocate(&self) {
        let mut state = self.state.lock();
        if state.is_held || self.bytes == 0 || state.tried_at.is_some_and(|at| at.elapsed() < ALLOCATE_INTERVAL) {
            return;
        }
        state.tried_at = Some(Instant::now());
        let Some(directory) = self.path.parent() else { return };
        let has_space = fs::space(directory).is_ok_and(|space| space.available_bytes / 2 >= self.bytes);
        if has_space {
            match fs::allocate(&self.path, self.bytes) {
                Ok(()) => state.is_held = true,
                Err(error) => {
                    let _ = fs::remove_file(&self.path);
                    warn!(
                        name: "every-30-seconds",
                        %error,
                        "cannot reserve disk space for the metadata log"
                    );
                }
            }
        }
    }

    /// Performs a write. If the disk is full, releases the reserve and retries once. A write that finds no space must
    /// have no effect.
    pub fn with_fallback<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match write() {
            Err(error) if lacks_space(&error) && self.release() => write(),
            outcome => outcome,
        }
    }

    /// Like [`Self::with_fallback`], but keeps retrying until there is space.
    pub async fn retry_until_space<T, F>(self: &Arc<Self>, write: F) -> io::Result<T>
    where
        T: Send + 'static,
        F: Fn() -> io::Result<T> + Send + Sync + 'static,
    {
        let write = Arc::new(write);
        loop {
            let reserve = Arc::clone(self);
            let write = Arc::clone(&write);
            match task::blocking(move || reserve.with_fallback(|| write())).await {
                Err(error) if is_full(&error) => tokio::time::sleep(FULL_DISK_BACKOFF).await,
                outcome => return outcome,
            }
        }
    }
}

/// Whether a write failed for lack of space or file descriptors. It had no effect, and may be retried.
pub(crate) fn is_full(error: &io::Error) -> bool {
    let of_log = error.get_ref().and_then(|source| source.downcast_ref::<StorageError>());
    lacks_space(error) || fs::is_too_many_open_files(error) || of_log.is_some_and(StorageError::is_full)
}

/// Whether the reserve would help.
fn lacks_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_to_a_full_disk_is_retried_once_with_the_reserve() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let reserve = Reserve::new(directory.path(), 8192);
        let path = directory.path().join(FILE_NAME);
        reserve.allocate();
        assert_eq!(fs::metadata(&path).expect("the reserve").len(), 8192);
        let attempts = |reserve: &Reserve| {
            let mut attempts = 0;
            let outcome = reserve.with_fallback(|| {
                attempts += 1;
                Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull))
            });
            assert!(outcome.is_err());
            attempts
        };
        assert_eq!(attempts(&reserve), 2);
        assert!(fs::metadata(&path).is_err(), "the reserve was released");
        assert_eq!(attempts(&reserve), 1, "there is no other reserve");
    }

    #[test]
    fn other_errors_leave_the_reserve_alone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let reserve = Reserve::new(directory.path(), 8192);
        reserve.allocate();
        let too_many_files = io::Error::other(StorageError::TooManyFiles { path: directory.path().to_owned() });
        for (error, may_be_repeated) in [(io::Error::other("broken"), false), (too_many_files, true)] {
            assert_eq!(is_full(&error), may_be_repeated, "{error}");
            let mut error = Some(error);
            assert!(reserve.with_fallback(|| error.take().map_or(Ok(()), Err)).is_err(), "the write was retried");
        }
        assert!(reserve.release(), "the reserve is still held");
    }

    #[test]
    fn a_reserve_larger_than_the_free_space_is_not_allocated() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let reserve = Reserve::new(directory.path(), u64::MAX);
        reserve.allocate();
        assert!(!reserve.release());
    }
}
