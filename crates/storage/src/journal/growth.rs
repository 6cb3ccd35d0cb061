//! Fills the journal's files with zeros before commits need the space.
//!
//! A synchronous write waits for the metadata of its own file, so commits go to the other file while one grows. A commit
//! that finds too little space still grows its file itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_host::task;

use super::Journal;
use super::size::MAX_AHEAD_BYTES;
use crate::StorageError;

impl Journal {
    /// Grows both files if the entries of one are near its end. The spare file keeps up with the active one, because it
    /// cannot grow in this way while that is recycled.
    pub(super) async fn grow_ahead(self: &Arc<Self>) -> Result<(), StorageError> {
        let [first, second] = self.files.each_ref().map(|file| file.wanted_size.swap(0, Ordering::Relaxed));
        let wanted_size = first.max(second);
        // A commit to another volume records the ends of both files, and so would wait for either.
        if wanted_size == 0 || self.volume.get().is_some() {
            return Ok(());
        }
        let active = self.active.load(Ordering::Relaxed);
        let spare_size = self.files[1 - active].size() + 2 * MAX_AHEAD_BYTES;
        self.grow(1 - active, wanted_size.min(spare_size)).await?;
        if self.has_spare_file() { self.grow(active, wanted_size).await } else { Ok(()) }
    }

    async fn grow(self: &Arc<Self>, index: usize, size: u64) -> Result<(), StorageError> {
        self.files[index].is_growing.store(true, Ordering::Relaxed);
        let mut has_grown = Ok(true);
        while matches!(has_grown, Ok(true)) {
            let journal = Arc::clone(self);
            has_grown = task::blocking(move || journal.grow_one_step(index, size)).await;
        }
        self.files[index].is_growing.store(false, Ordering::Relaxed);
        has_grown.map(drop)
    }

    fn grow_one_step(&self, index: usize, size: u64) -> Result<bool, StorageError> {
        let _maintenance = self.maintenance.lock();
        if self.is_closed.load(Ordering::Acquire) { Ok(false) } else { self.files[index].grow(size) }
    }
}
