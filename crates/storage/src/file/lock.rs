//! The lock that keeps a second process out of a log directory.

use std::path::{Path, PathBuf};

use vltava_host::fs;

use crate::StorageError;
use crate::error::AtPath;

pub(crate) const LOCK_FILE: &str = ".lock";

/// An exclusive lock on `.lock`, released by the operating system when the process ends, however it ends. Simulated
/// hosts have disks of their own and need none.
#[derive(Debug)]
pub(crate) struct Lock {
    #[cfg(not(vltava_sim))]
    file: fs::File,
}

/// Closing is not enough: a child process that another thread is starting shares the descriptor until it executes its
/// program.
#[cfg(not(vltava_sim))]
impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, closing the last descriptor still releases the lock.
        let _ = rustix::fs::flock(&self.file, rustix::fs::FlockOperation::Unlock);
    }
}

impl Lock {
    #[cfg(not(vltava_sim))]
    pub(crate) fn take(directory: &Path) -> Result<Self, StorageError> {
        let path = directory.join(LOCK_FILE);
        let file = fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).at(&path)?;
        Self::take_file(file, directory)
    }

    /// Takes the lock if the lock file exists, and returns `None` otherwise. Creates no file.
    pub(crate) fn take_if_exists(directory: &Path) -> Result<Option<Self>, StorageError> {
        match fs::OpenOptions::new().read(true).open(directory.join(LOCK_FILE)) {
            Ok(file) => Self::take_file(file, directory).map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).at(directory),
        }
    }

    #[cfg(not(vltava_sim))]
    fn take_file(file: fs::File, directory: &Path) -> Result<Self, StorageError> {
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(StorageError::Locked { path: directory.to_owned() }),
            Err(error) => Err(std::io::Error::from(error)).at(&directory.join(LOCK_FILE)),
        }
    }

    #[cfg(vltava_sim)]
    fn take_file(_file: fs::File, _directory: &Path) -> Result<Self, StorageError> {
        Ok(Self {})
    }

    #[cfg(vltava_sim)]
    pub(crate) fn take(directory: &Path) -> Result<Self, StorageError> {
        let path = directory.join(LOCK_FILE);
        fs::write(&path, b"").at(&path)?;
        Ok(Self {})
    }
}

/// The lock that Apache Kafka takes on `.lock`. On a local file system it is independent of [`Lock`]. The process loses it
/// when it closes any descriptor of that file.
#[derive(Debug)]
pub struct KafkaLock {
    _file: fs::File,
    /// Set if the file did not exist, so that a refusal leaves the directory as it was.
    created: Option<PathBuf>,
}

impl KafkaLock {
    /// Fails with [`StorageError::Locked`] while Kafka or a node uses the directory.
    pub fn take(directory: &Path) -> Result<Self, StorageError> {
        let path = directory.join(LOCK_FILE);
        let created = Lock::take_if_exists(directory)?.is_none().then(|| path.clone());
        let file = fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).at(&path)?;
        #[cfg(not(vltava_sim))]
        match rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => {
                return Err(StorageError::Locked { path: directory.to_owned() });
            }
            Err(error) => return Err(std::io::Error::from(error)).at(&path),
        }
        Ok(Self { _file: file, created })
    }

    /// Like [`KafkaLock::take`], but creates no file.
    pub fn check_free(directory: &Path) -> Result<(), StorageError> {
        if fs::metadata(directory.join(LOCK_FILE)).is_ok() { Self::take(directory).map(drop) } else { Ok(()) }
    }
}

impl Drop for KafkaLock {
    fn drop(&mut self) {
        // A file that stays does no harm.
        let _ = self.created.as_deref().map(fs::remove_file);
    }
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_while_a_copy_of_its_descriptor_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let lock = Lock::take(directory.path()).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert!(matches!(Lock::take(directory.path()), Err(StorageError::Locked { .. })));
        drop(lock);
        Lock::take(directory.path()).unwrap();
    }
}
