//! Makes a log directory's background work yield to its commits (ADR 8).
//!
//! Checkpoints, deletion, compaction, the scrub, catch-up and uploads work in small steps, and pause after each for as
//! long as [`rate::Rate`] decides.
//!
//! Invariant: pacing never makes background work slower than the producers.

mod rate;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::{fs, thread};

use super::remove_if_present;
use crate::StorageError;

pub(crate) use rate::Flushed;
pub use rate::Job;
use rate::Rate;

/// The bytes that are worth as much as the writes of one sync, on a volume with 125 MiB/s and 3,000 writes a second.
pub(crate) const SYNC_BYTES: usize = if cfg!(vltava_sim) { 1 << 10 } else { 128 << 10 };

/// A checkpoint syncs the files of this many logs together. More would delay commits.
pub(crate) const LOGS_PER_STEP: usize = if cfg!(vltava_sim) { 2 } else { 8 };

/// A large file is freed in steps of this size: see [`fs::is_unreachable`]. Larger ones stall a disk that discards the
/// freed blocks.
pub(crate) const REMOVAL_STEP_BYTES: u64 = 2 << 20;

/// Freeing a byte costs this much less than reading or writing it.
const REMOVAL_DISCOUNT: u64 = 8;

/// A job that cannot sleep may be this far ahead of its pace, because timers are coarse.
const SLACK: Duration = Duration::from_millis(2);

/// Paces the background work of one log directory.
#[derive(Debug, Default)]
pub struct Pacer {
    rate: Mutex<Rate>,
    /// All bytes that were appended to the directory's logs.
    appended_bytes: AtomicU64,
}

impl Pacer {
    /// Runs one step on a thread that may block, and then sleeps if commits need the disk. `work` returns its result and
    /// the bytes that it read or wrote. Hold no lock over it.
    pub fn step<T>(&self, job: Job, work: impl FnOnce() -> (T, u64)) -> T {
        let began = Instant::now();
        let (result, bytes) = work();
        let due = self.update(|rate, now| rate.charge(job, bytes, began, now));
        thread::sleep(due.saturating_duration_since(Instant::now()));
        result
    }

    /// Accounts for a step that has just ended. Returns when the job may continue, unless it may now.
    pub fn charge(&self, job: Job, bytes: u64) -> Option<Instant> {
        self.update(|rate, now| Some(rate.charge(job, bytes, now, now)).filter(|due| *due > now + SLACK))
            .map(|due| due - SLACK)
    }

    pub(crate) fn on_appended(&self, bytes: usize) {
        self.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Call it for each flush that an acknowledgement waits for.
    pub(crate) fn on_flushed(&self, how: Flushed, took: Duration) {
        self.update(|rate, now| rate.on_flushed(how, took, now));
    }

    /// Removes a file if it exists. While the directory takes commits, a large file is freed in steps, unless a reader or
    /// a hard link could notice that.
    pub(crate) fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        let size = fs::metadata(path).map_or(0, |metadata| metadata.len());
        let is_large = size > REMOVAL_STEP_BYTES && self.update(|rate, now| rate.has_clients(now));
        let file = is_large.then(|| fs::OpenOptions::new().write(true).open(path).ok()).flatten();
        self.removal_step(if file.is_some() { 0 } else { size }, || remove_if_present(path))?;
        if let Some(file) = file.filter(fs::is_unreachable) {
            let mut lengths = (0..size.div_ceil(REMOVAL_STEP_BYTES)).rev().map(|steps| steps * REMOVAL_STEP_BYTES);
            // After an error, closing the file frees the rest.
            let _ = lengths.try_for_each(|length| self.removal_step(REMOVAL_STEP_BYTES, || file.set_len(length)));
        }
        Ok(())
    }

    /// Removes the large files of a directory that is about to be removed.
    pub(crate) fn remove_large_files(&self, directory: &Path) -> Result<(), StorageError> {
        let is_large = |file: fs::Metadata| !file.is_dir() && file.len() > REMOVAL_STEP_BYTES / 2;
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let large: Vec<_> = entries.filter(|entry| entry.metadata().is_ok_and(is_large)).collect();
        large.iter().try_for_each(|entry| self.remove_file(&entry.path()))
    }

    pub(crate) fn removal_step<T>(&self, bytes: u64, work: impl FnOnce() -> T) -> T {
        self.step(Job::Deletion, || (work(), bytes / REMOVAL_DISCOUNT))
    }

    fn update<T>(&self, change: impl FnOnce(&mut Rate, Instant) -> T) -> T {
        let mut rate = self.rate.lock();
        rate.set_appended(self.appended_bytes());
        change(&mut rate, Instant::now())
    }
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::time::Duration;

    use vltava_host::fs;

    use super::{Flushed, Pacer, REMOVAL_STEP_BYTES};

    #[test]
    fn a_removal_in_steps_spares_readers_and_hard_links() {
        let directory = tempfile::tempdir().unwrap();
        let pacer = Pacer::default();
        let [alone, read, linked, link] = ["alone", "read", "linked", "link"].map(|name| directory.path().join(name));
        let size = 2 * REMOVAL_STEP_BYTES + 1;
        for path in [&alone, &read, &linked] {
            fs::write(path, b"").unwrap();
            fs::OpenOptions::new().write(true).open(path).unwrap().set_len(size).unwrap();
        }
        let reader = fs::OpenOptions::new().read(true).open(&read).unwrap();
        fs::hard_link(&linked, &link).unwrap();
        for path in [&alone, &read, &linked] {
            pacer.on_appended(1);
            pacer.on_flushed(Flushed::ByCommit, Duration::from_millis(1));
            pacer.remove_file(path).unwrap();
            assert!(fs::metadata(path).is_err());
        }
        assert_eq!(reader.metadata().unwrap().len(), size);
        assert_eq!(fs::metadata(&link).unwrap().len(), size);
    }
}
