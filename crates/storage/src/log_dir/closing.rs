//! Closes many logs together.
//!
//! Each round writes for all logs, and then syncs what it wrote. The first two have nothing to do unless transactions were aborted.
//!
//! 1. Write the changed transaction indexes under temporary names.
//! 2. Rename them. They must be durable before a producer snapshot exists.
//! 3. Write the snapshots, the buffered appends, the last index entries and, under a temporary name, new leader epochs.
//! 4. Rename those.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use vltava_host::fs;

use super::LogDir;
use crate::error::{AtPath, ignore_if_full};
use crate::file::names::SNAPSHOT_SUFFIX;
use crate::file::staged::Stager;
use crate::segment::transaction_index::{StagedIndexes, entries_of};
use crate::{Log, StorageError};

/// The state of one [`LogDir::close_logs`].
struct Closing<'a> {
    log_dir: &'a LogDir,
    /// A log that lacks space or descriptors has no error here. It is closed alone, which can do without some writes.
    logs: Vec<(&'a mut Log, Result<(), StorageError>)>,
    on_progress: &'a dyn Fn(),
}

impl LogDir {
    /// [`Log::close`] for logs of this directory. Returns the outcome of each, in order. An error of the whole call means
    /// that the directory has failed. `on_progress` is called after each step.
    pub fn close_logs<'a>(
        &'a self,
        logs: impl IntoIterator<Item = &'a mut Log>,
        on_progress: &'a dyn Fn(),
    ) -> Result<Vec<Result<(), StorageError>>, StorageError> {
        let logs = logs.into_iter().map(|log| (log, Ok(()))).collect();
        let mut closing = Closing { log_dir: self, logs, on_progress };
        ignore_if_full(closing.close_together())?;
        let logs = closing.logs.into_iter();
        Ok(logs.map(|(log, outcome)| outcome.and_then(|()| log.close()).inspect(|()| on_progress())).collect())
    }
}

impl Closing<'_> {
    fn close_together(&mut self) -> Result<(), StorageError> {
        let open = self.logs.iter().map(|(log, _)| (!log.is_closed()).then_some(())).collect();
        let staged = self.round(open, |log, (), unsynced| {
            let staged = log.transaction_indexes.stage(&log.directory, &entries_of(&log.segments), Stager::Owner)?;
            unsynced.extend(staged.iter().flat_map(StagedIndexes::paths).map(Path::to_owned));
            Ok(staged)
        })?;
        let installed = self.round(staged, |log, staged, unsynced| {
            let Some(staged) = staged else { return Ok(()) };
            unsynced.push(log.directory.clone());
            log.transaction_indexes.install(&log.directory, staged)
        })?;
        let written = self.round(installed, |log, (), unsynced| {
            log.transaction_indexes.on_directory_synced();
            log.begin_close(unsynced)
        })?;
        let flushes = self.round(written, |log, (flush, staged), unsynced| {
            if let Some((staged, (checkpoint, epochs))) = staged.zip(flush.epochs.as_ref()) {
                checkpoint.install(staged, epochs)?;
                unsynced.push(log.directory.clone());
            }
            Ok(flush)
        })?;
        self.round(flushes, |log, flush, _| log.end_close(&flush)).map(drop)
    }

    /// Runs `step` for each log that has an input, and syncs the paths that it adds. A log whose step fails has no output.
    fn round<I, O>(
        &mut self,
        inputs: Vec<Option<I>>,
        step: impl Fn(&mut Log, I, &mut Vec<PathBuf>) -> Result<O, StorageError>,
    ) -> Result<Vec<Option<O>>, StorageError> {
        let mut outputs = Vec::new();
        let mut unsynced = Vec::new();
        for ((log, outcome), input) in self.logs.iter_mut().zip(inputs) {
            outputs.push(input.map(|input| step(log, input, &mut unsynced)).transpose().unwrap_or_else(|error| {
                *outcome = ignore_if_full(Err(error));
                None
            }));
            (self.on_progress)();
        }
        self.sync(&unsynced).map(|()| outputs)
    }

    fn sync(&self, paths: &[PathBuf]) -> Result<(), StorageError> {
        let LogDir { directory, path: root, .. } = self.log_dir;
        if paths.is_empty() {
            return Ok(());
        }
        for path in paths {
            fs::start_sync(path, self.on_progress);
        }
        let batch = fs::SyncBatch::new(directory).at(root)?;
        let add = |path: &PathBuf| match batch.add_path(path) {
            // A truncation has removed a snapshot that was waiting for a flush.
            Err(error) if error.kind() == ErrorKind::NotFound && is_snapshot(path) => Ok(()),
            added => added.at(path),
        };
        fs::sync_concurrently(paths.iter(), add, self.on_progress)?;
        batch.finish().at(root)
    }
}

fn is_snapshot(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == SNAPSHOT_SUFFIX)
}
