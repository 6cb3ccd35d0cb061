//! Closes a log, with syncs of its own or with those of [`crate::LogDir::close_logs`].

use std::path::PathBuf;
use std::sync::Arc;

use super::{Flush, Log};
use crate::StorageError;
use crate::error::ignore_if_full;
use crate::file::staged::StagedFile;

impl Log {
    /// Prepares a clean shutdown: flushes everything, with the snapshot and index entries that make the next start
    /// fast.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.is_closed() {
            return Ok(());
        }
        self.checkpointed_last_epoch = None;
        // These writes only speed up the next start, so they are skipped if the disk is full.
        ignore_if_full(self.take_snapshot())?;
        let active = Arc::clone(self.active_segment());
        ignore_if_full(active.handles().map(drop))?;
        ignore_if_full(active.complete_time_index())?;
        for index in active.indexes() {
            ignore_if_full(index.sync_data())?;
        }
        self.write_buffered()?;
        self.flush()?;
        self.is_closed_cleanly = true;
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed_cleanly && self.begin_flush().is_none()
    }

    /// Makes the writes of [`Log::close`], and adds what must be synced before [`Log::end_close`] to `unsynced`. New leader
    /// epochs are only staged.
    pub(crate) fn begin_close(
        &mut self,
        unsynced: &mut Vec<PathBuf>,
    ) -> Result<(Flush, Option<StagedFile>), StorageError> {
        self.checkpointed_last_epoch = None;
        unsynced.push(self.write_snapshot()?);
        let active = self.active_segment();
        let _open = active.handles()?;
        active.complete_time_index()?;
        let mut flush = self.begin_flush().expect("the snapshot has changed the directory");
        flush.files.extend(active.indexes());
        for file in &flush.files {
            file.write_tail()?;
            unsynced.push(file.path().to_owned());
        }
        let epochs = flush.epochs.as_ref().map(|(checkpoint, epochs)| checkpoint.stage(epochs)).transpose()?;
        unsynced.extend(epochs.as_ref().map(|staged| staged.path().to_owned()));
        unsynced.push(self.directory.clone());
        Ok((flush, epochs))
    }

    pub(crate) fn end_close(&mut self, flush: &Flush) -> Result<(), StorageError> {
        // The shared sync does not report an error that an earlier sync has consumed.
        flush.files.iter().try_for_each(|file| file.check_no_sync_failed())?;
        self.end_flush(flush);
        self.is_closed_cleanly = true;
        Ok(())
    }
}
