//! Makes a log directory's background work yield to its commits (ADR 8).
//!
//! Checkpoints, deletion, compaction, the scrub, catch-up and uploads work in small steps, and pause after each for as
//! long as [`rate::Rate`] decides.

mod rate;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::fs;

use crate::StorageError;
use crate::segment::remove_if_present;

use rate::Rate;

/// A large file is freed in steps of this size. It is a multiple of every page size: a truncation within a page would
/// clear bytes that a socket may still be sending.
const REMOVAL_STEP_BYTES: u64 = 16 << 20;

/// Freeing a byte costs this much less than reading or writing it.
const REMOVAL_DISCOUNT: u64 = 32;

/// Removals that have gone on for this long stop yielding, because retention on all directories waits for them.
const MAX_PACED_REMOVAL: Duration = Duration::from_secs(60);

/// A longer time without a removal ends a series of them.
const REMOVAL_GAP: Duration = Duration::from_secs(2);

/// Paces the background work of one log directory. Hold no lock over a step.
#[derive(Debug, Default)]
pub struct Pacer {
    rate: Mutex<Rate>,
    /// All bytes that were appended to the directory's logs.
    appended_bytes: AtomicU64,
    /// When the current series of removals began, and when its last step ended.
    removals: Mutex<Option<(Instant, Instant)>>,
}

impl Pacer {
    /// Runs one step on a thread that may block, and then sleeps if commits need the disk. `work` returns its result and
    /// the bytes that it read or wrote.
    pub fn step<T>(&self, work: impl FnOnce() -> (T, u64)) -> T {
        let began = Instant::now();
        let (result, bytes) = work();
        pause(self.time_for(bytes).saturating_sub(began.elapsed()));
        result
    }

    /// Accounts for background reads or writes, and returns the time over which they should be spread.
    pub fn time_for(&self, bytes: u64) -> Duration {
        self.update(|rate, now| rate.time_for(bytes, now))
    }

    /// Like [`Pacer::time_for`], for bytes that were appended to a log.
    pub fn time_for_appended(&self, bytes: u64) -> Duration {
        self.rate.lock().on_background_appended(bytes);
        self.time_for(bytes)
    }

    pub(crate) fn on_appended(&self, bytes: usize) {
        self.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn on_commit(&self, took: Duration) {
        self.update(|rate, now| rate.on_commit(took, now));
    }

    /// Removes a file if it exists. While the directory takes commits, a large file is freed in steps, unless a reader or
    /// a hard link could notice that.
    pub(crate) fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        let size = fs::metadata(path).map_or(0, |metadata| metadata.len());
        let is_large = size > REMOVAL_STEP_BYTES && self.update(|rate, now| rate.has_commits(now));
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
        let is_large = |file: fs::Metadata| !file.is_dir() && file.len() > REMOVAL_STEP_BYTES / 16;
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let large: Vec<_> = entries.filter(|entry| entry.metadata().is_ok_and(is_large)).collect();
        large.iter().try_for_each(|entry| self.remove_file(&entry.path()))
    }

    fn removal_step<T>(&self, bytes: u64, work: impl FnOnce() -> T) -> T {
        let now = Instant::now();
        let series = self.removals.lock().filter(|(_, last)| now < *last + REMOVAL_GAP);
        let began = series.map_or(now, |(began, _)| began);
        let bytes = if now < began + MAX_PACED_REMOVAL { bytes / REMOVAL_DISCOUNT } else { 0 };
        let result = self.step(|| (work(), bytes));
        *self.removals.lock() = Some((began, Instant::now()));
        result
    }

    fn update<T>(&self, change: impl FnOnce(&mut Rate, Instant) -> T) -> T {
        let mut rate = self.rate.lock();
        rate.set_appended(self.appended_bytes());
        change(&mut rate, Instant::now())
    }
}

/// Sleeps on a thread that may block. The simulator's blocking work takes no time.
pub(crate) fn pause(duration: Duration) {
    if !cfg!(vltava_sim) && !duration.is_zero() {
        #[expect(clippy::disallowed_methods, reason = "the caller's thread is for blocking work")]
        std::thread::sleep(duration);
    }
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::time::Duration;

    use vltava_host::fs;

    use super::{Pacer, REMOVAL_STEP_BYTES};

    #[test]
    fn a_removal_in_steps_spares_readers_and_hard_links() {
        let (directory, pacer) = (tempfile::tempdir().unwrap(), Pacer::default());
        let [alone, read, linked, link] = ["alone", "read", "linked", "link"].map(|name| directory.path().join(name));
        let size = 2 * REMOVAL_STEP_BYTES + 1;
        for path in [&alone, &read, &linked] {
            fs::write(path, b"").unwrap();
            fs::OpenOptions::new().write(true).open(path).unwrap().set_len(size).unwrap();
        }
        let reader = fs::OpenOptions::new().read(true).open(&read).unwrap();
        fs::hard_link(&linked, &link).unwrap();
        for path in [&alone, &read, &linked] {
            pacer.on_commit(Duration::from_millis(1));
            pacer.remove_file(path).unwrap();
            assert!(fs::metadata(path).is_err());
        }
        assert_eq!(reader.metadata().unwrap().len(), size);
        assert_eq!(fs::metadata(&link).unwrap().len(), size);
    }
}
