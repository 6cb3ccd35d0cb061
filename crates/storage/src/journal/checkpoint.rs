//! Empties the journal's files: syncs the segments that a sealed file refers to, and then recycles it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::error;
use vltava_host::{fs, task};

use super::Journal;
use super::file::JournalFile;
use super::size::{BYTES_PER_LOG, Space};
use crate::error::ignore_if_full;
use crate::file::lazy_file::LazyFile;
use crate::file::pacer::{LOGS_PER_STEP, REMOVAL_STEP_BYTES, SYNC_BYTES};
use crate::{PacedJob, StorageError};

/// The steps that run at the same time.
const THREADS: usize = 4;

/// A checkpoint stops yielding to commits when the file that takes them is this full.
const URGENT_PERCENT: u8 = 75;

/// How often a large file is compared with the load and the free space.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Journal {
    /// Makes the next [`Journal::maintain`] sync the segments of one file and empty it. That is the active file, unless it
    /// is empty. Does nothing while the other file cannot take commits.
    pub fn request_checkpoint(&self) {
        // For an idle directory. If the removal fails, so will the next write.
        let _ = self.write_behind.budget.release_reserve_if_space_is_low();
        let active = self.active.load(Ordering::Relaxed);
        let seals = |index: usize| self.files[1 - index].takes_commits() && self.files[index].seal_unless_empty();
        if seals(active) || seals(1 - active) {
            self.needs_maintenance.notify_one();
        }
    }

    /// Creates missing files, shrinks oversized ones, and recycles full ones after syncing their segments. If space or
    /// file descriptors are lacking ([`StorageError::is_full`]), try again later. Any other error means that the log
    /// directory has failed.
    pub async fn maintain(self: &Arc<Self>) -> Result<(), StorageError> {
        let mut outcome = Ok(());
        for index in 0..self.files.len() {
            match self.maintain_file(index).await {
                Err(error) if error.is_full() => outcome = Err(error),
                other => other?,
            }
        }
        outcome
    }

    /// Waits until [`Journal::maintain`] may have work.
    pub(crate) async fn until_maintenance_is_due(&self) {
        let notified = self.needs_maintenance.notified();
        if self.files.iter().any(JournalFile::is_large) {
            let _ = tokio::time::timeout(SIZE_CHECK_INTERVAL, notified).await;
        } else {
            notified.await;
        }
    }

    async fn maintain_file(self: &Arc<Self>, index: usize) -> Result<(), StorageError> {
        if self.files[index].is_large() {
            let journal = Arc::clone(self);
            task::blocking(move || ignore_if_full(journal.shrink_if_oversized(index))).await?;
        }
        let Some(segments) = self.files[index].segments_if_sealed() else { return Ok(()) };
        let mean_bytes = self.files[index].size() / segments.len().max(1) as u64;
        let bytes_each = mean_bytes.clamp(SYNC_BYTES as u64, BYTES_PER_LOG);
        let step_length = segments.len().div_ceil(THREADS).clamp(1, LOGS_PER_STEP);
        let steps: Vec<_> = segments.chunks(step_length).map(<[_]>::to_vec).collect();
        let journal = Arc::clone(self);
        let sync = move |step: Vec<_>| {
            journal.pacer.step(PacedJob::Checkpoint, || {
                let synced = journal.sync_segments(index, &step);
                let yields = journal.files[1 - index].has_room_below(URGENT_PERCENT);
                (synced, if yields { step.len() as u64 * bytes_each } else { 0 })
            })
        };
        let synced = task::blocking_each(THREADS.min(steps.len()), steps, sync).await;
        synced.into_iter().collect::<Result<(), _>>()?;
        let journal = Arc::clone(self);
        task::blocking(move || journal.recycle(index)).await
    }

    /// Frees the file's unused space. If its entries take too much, seals it, so that a later call can free the rest.
    fn shrink_if_oversized(&self, index: usize) -> Result<(), StorageError> {
        let file = &self.files[index];
        let space = self.space();
        if !file.is_oversized(space) {
            return Ok(());
        }
        let step = || {
            let _maintenance = self.maintenance.lock();
            if self.is_closed.load(Ordering::Acquire) { Ok(false) } else { file.shrink(space) }
        };
        while self.pacer.removal_step(REMOVAL_STEP_BYTES, step)? {}
        if file.is_oversized(space) && self.files[1 - index].takes_commits() {
            file.seal_unless_empty();
        }
        Ok(())
    }

    fn sync_segments(&self, index: usize, segments: &[(Arc<str>, Arc<LazyFile>)]) -> Result<(), StorageError> {
        segments.iter().for_each(|(_, segment)| segment.start_sync());
        segments.iter().try_for_each(|(log, segment)| match segment.sync_data() {
            // A release has synced the segment since, and its name may be gone.
            Err(_) if !self.files[index].holds(log) => Ok(()),
            synced => synced,
        })
    }

    fn recycle(&self, index: usize) -> Result<(), StorageError> {
        let _maintenance = self.maintenance.lock();
        if self.is_closed.load(Ordering::Acquire) || !self.is_enabled() {
            return Ok(());
        }
        let space = self.space();
        let volume = self.volume.get();
        self.write_behind.budget.create_reserve(self.usable_bytes(&self.log_dir));
        let recycled = self.files[index].recycle(&self.log_dir, volume, index, space);
        if let (Some(volume), Err(StorageError::Full { path })) = (volume, &recycled)
            && path.starts_with(&volume.root)
        {
            error!(
                name: "every-30-seconds",
                path = %volume.root.display(),
                "vltava.journal.dir is full, so writes are slower; free space, but keep its *-journal directories"
            );
        }
        recycled
    }

    pub(super) fn space(&self) -> Space {
        let volume = self.volume.get();
        Space {
            usable_bytes: self.usable_bytes(volume.map_or(&self.log_dir, |volume| &volume.directory)),
            is_own_volume: volume.is_some(),
            allows_large_files: self.allows_large_files.load(Ordering::Acquire),
        }
    }

    fn usable_bytes(&self, path: &Path) -> u64 {
        let reserve_bytes = self.reserve_bytes.get().copied().unwrap_or(u64::MAX);
        fs::space(path).map_or(0, |space| space.available_bytes.saturating_sub(reserve_bytes))
    }
}
