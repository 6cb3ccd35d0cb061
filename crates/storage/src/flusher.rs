//! Group commit: one flush serves everything appended meanwhile, over all logs of a directory.
//!
//! One task takes whatever is dirty and commits the small appends to the [`Journal`]. It never waits for more work: what becomes
//! dirty meanwhile forms the next group. Logs that need a sync of their own files go to a pool of tasks, and delay no commit.
//! Leader epoch checkpoints after a commit are written one at a time: no acknowledgement waits for them, and an election can
//! bring thousands.
//!
//! A flush that fails ends the directory: what the page cache says afterwards is worth nothing. A full file system is no
//! such failure as long as only a checkpoint beside the data lacks room, which is then written later.

mod queue;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_host::fs;
use vltava_host::task;
use vltava_types::{Offset, mutation};

use crate::epoch_checkpoint::{EpochCheckpoint, EpochsVersion};
use crate::error::AtPath;
use crate::journal::JournalAppend;
use crate::lazy_file::LazyFile;
use crate::presence::Presence;
use crate::{Commit, Journal, LogDir, StorageError};

use queue::{Request, SyncQueue};

/// The pause before a checkpoint is written again that there was no room for.
const ROOM_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What has to reach the disk so that a log is durable below [`Flush::up_to`]. Taken from the log under its lock
/// with [`crate::Log::begin_flush`], run without it, and handed back to [`crate::Log::end_flush`].
#[derive(Debug)]
pub struct Flush {
    /// Exclusive.
    pub(crate) up_to: Offset,
    /// The log's truncation count when the flush was taken: if it has changed, the flush proves nothing.
    pub(crate) truncations: u64,
    pub(crate) presence: Presence,
    pub(crate) files: Vec<Arc<LazyFile>>,
    /// The log's directory, if it has new entries: a new file's contents survive only with its name.
    pub(crate) directory: Option<PathBuf>,
    pub(crate) directory_version: u64,
    pub(crate) epochs: Option<(Arc<EpochCheckpoint>, EpochsVersion)>,
    /// What the journal can commit instead of a sync of `files`.
    pub(crate) journaled: Option<JournalAppend>,
    /// If the flush covers the active segment: the resets of the log's journal tail so far.
    pub(crate) tail_resets: Option<u64>,
}

impl Flush {
    /// The end of what this flush makes durable, exclusive.
    #[must_use]
    pub const fn up_to(&self) -> Offset {
        self.up_to
    }

    /// Whether [`Journal::commit`] can be used instead of [`Flush::run`].
    #[must_use]
    pub const fn is_journaled(&self) -> bool {
        self.journaled.is_some()
    }

    /// The part of it that has yet to be written, without flushing that: for a caller who flushes the whole file system.
    pub(crate) fn write_epochs_unflushed(&self) -> Result<(), StorageError> {
        self.epochs.as_ref().map_or(Ok(()), |(checkpoint, epochs)| checkpoint.write_unflushed(epochs))
    }

    /// Blocks until everything is on disk. An error means that the log directory has failed: never try again (trap 27).
    /// The exception is a lack of room ([`StorageError::is_full`]): no sync has failed, and a checkpoint has yet to be written, or
    /// a file to be opened.
    ///
    /// Does nothing if the log was deleted since: nobody waits for it.
    pub fn run(&self) -> Result<(), StorageError> {
        self.presence.hold(|| self.write()).unwrap_or(Ok(()))
    }

    fn write(&self) -> Result<(), StorageError> {
        for file in &self.files {
            file.sync_data()?;
        }
        if let Some(directory) = &self.directory {
            fs::sync_dir(directory).at(directory)?;
        }
        if let Some((checkpoint, epochs)) = &self.epochs {
            checkpoint.write(epochs)?;
        }
        Ok(())
    }
}

/// A log that its owner keeps behind a lock, as the flusher sees it. Methods are called from a blocking thread.
pub trait Flushable: Send + Sync + 'static {
    /// Takes the lock for a moment and calls [`crate::Log::begin_flush`]. Not if the log has moved to another directory than
    /// `log_dir` since it was marked: a failure there would be taken for this one's, and be told to nobody else.
    fn begin_flush(&self, log_dir: &Path) -> Option<Flush>;

    /// The flush is on disk: takes the lock, calls [`crate::Log::end_flush`], and wakes who waits for durability.
    fn end_flush(&self, flush: &Flush);
}

/// The flushing tasks of one log directory.
pub struct Flusher {
    shared: Arc<Shared>,
    tasks: Vec<task::JoinHandle<()>>,
}

type OnFailure = Box<dyn FnOnce(StorageError) + Send>;

struct Shared {
    log_dir: PathBuf,
    journal: Option<Arc<Journal>>,
    dirty: Mutex<Dirty>,
    has_dirty_logs: Notify,
    syncs: Arc<Lane>,
    epoch_checkpoints: Arc<Lane>,
    /// Logs with a checkpoint that there was no room for.
    retries: Mutex<Dirty>,
    has_retries: Notify,
    failed: AtomicBool,
    on_flushed: Box<dyn Fn(Duration) + Send + Sync>,
    on_failure: Mutex<Option<OnFailure>>,
}

/// Logs that wait for one of the tasks that run [`sync_logs`].
#[derive(Default)]
struct Lane {
    queue: Mutex<SyncQueue>,
    has_requests: Notify,
}

/// The logs of the next group, each once.
#[derive(Default)]
struct Dirty {
    logs: Vec<Arc<dyn Flushable>>,
    addresses: BTreeSet<usize>,
    /// While groups are being committed: when the current one began.
    busy_since: Option<Instant>,
}

impl Flusher {
    /// Starts the tasks of a log directory on the current runtime; they end when the flusher is dropped. `parallelism` logs are
    /// synced at the same time. `on_flushed` is told how long each flush took. `on_failure` is called once, with the first
    /// error; from then on nothing is flushed any more, and who waits for durability there waits in vain: the directory must
    /// be taken offline.
    #[must_use]
    pub fn start(
        log_dir: PathBuf,
        parallelism: usize,
        on_flushed: impl Fn(Duration) + Send + Sync + 'static,
        on_failure: impl FnOnce(StorageError) + Send + 'static,
    ) -> Self {
        Self::spawn(log_dir, None, parallelism, Box::new(on_flushed), Box::new(on_failure))
    }

    /// As [`Flusher::start`], but commits small appends to the directory's journal, and maintains that.
    #[must_use]
    pub fn start_with_journal(
        log_dir: &LogDir,
        parallelism: usize,
        on_flushed: impl Fn(Duration) + Send + Sync + 'static,
        on_failure: impl FnOnce(StorageError) + Send + 'static,
    ) -> Self {
        let journal = Some(Arc::clone(log_dir.journal()));
        Self::spawn(log_dir.path().to_owned(), journal, parallelism, Box::new(on_flushed), Box::new(on_failure))
    }

    fn spawn(
        log_dir: PathBuf,
        journal: Option<Arc<Journal>>,
        parallelism: usize,
        on_flushed: Box<dyn Fn(Duration) + Send + Sync>,
        on_failure: OnFailure,
    ) -> Self {
        let shared = Arc::new(Shared {
            log_dir,
            journal,
            dirty: Mutex::default(),
            has_dirty_logs: Notify::new(),
            syncs: Arc::default(),
            epoch_checkpoints: Arc::default(),
            retries: Mutex::default(),
            has_retries: Notify::new(),
            failed: AtomicBool::new(false),
            on_flushed,
            on_failure: Mutex::new(Some(on_failure)),
        });
        let mut tasks = vec![
            task::spawn(task::vital("flusher", commit_groups(Arc::clone(&shared)))),
            task::spawn(task::vital("flush retries", retry_syncs(Arc::clone(&shared)))),
            task::spawn(task::vital("journal", maintain_journal(Arc::clone(&shared)))),
        ];
        for lane in std::iter::repeat_n(&shared.syncs, parallelism.max(1)).chain([&shared.epoch_checkpoints]) {
            tasks.push(task::spawn(task::vital("syncs", sync_logs(Arc::clone(&shared), Arc::clone(lane)))));
        }
        Self { shared, tasks }
    }

    /// Has the log flushed soon, together with all others that are dirty by then. Cheap, never blocks, and may be
    /// called again while a flush is under way; a log is queued at most once.
    pub fn mark_dirty(&self, log: Arc<dyn Flushable>) {
        self.shared.mark_dirty(log);
    }

    /// Whether the directory failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared.has_failed()
    }

    /// For how long the oldest flush has been under way. A disk that hangs may give no error for ever.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        let committing = self.shared.dirty.lock().busy_since;
        let syncing = self.shared.syncs.queue.lock().busy_since();
        committing.into_iter().chain(syncing).min().map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.tasks.iter().for_each(task::JoinHandle::abort);
    }
}

impl Shared {
    fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    fn mark_dirty(&self, log: Arc<dyn Flushable>) {
        if self.has_failed() {
            return;
        }
        let mut dirty = self.dirty.lock();
        // A thread that is committing takes the next group without being woken.
        if dirty.insert(log) && dirty.busy_since.is_none() {
            drop(dirty);
            self.has_dirty_logs.notify_one();
        }
    }

    fn request_sync(&self, log: Arc<dyn Flushable>, may_use_journal: bool) {
        self.enqueue(&self.syncs, Request { log, may_use_journal });
    }

    fn enqueue(&self, lane: &Lane, request: Request) {
        if !self.has_failed() && lane.queue.lock().push(request) {
            lane.has_requests.notify_one();
        }
    }

    /// Takes the dirty logs. `None` if there are none: the next one wakes the task.
    fn next_group(&self) -> Option<Vec<Arc<dyn Flushable>>> {
        let mut dirty = self.dirty.lock();
        let logs = std::mem::take(&mut *dirty).logs;
        dirty.busy_since = (!logs.is_empty() && !self.has_failed()).then(Instant::now);
        dirty.busy_since.map(|_| logs)
    }

    /// Commits what the journal can take, and passes the other logs on.
    fn commit(&self, group: Vec<Arc<dyn Flushable>>) -> Result<(), StorageError> {
        let (mut logs, mut flushes) = (Vec::with_capacity(group.len()), Vec::with_capacity(group.len()));
        for log in group {
            match log.begin_flush(&self.log_dir) {
                Some(flush) if flush.is_journaled() && self.journal.is_some() => {
                    logs.push((log, flush.epochs.is_some()));
                    flushes.push(flush);
                }
                Some(_) => self.request_sync(log, self.journal.is_some()),
                None => {}
            }
        }
        let Some(journal) = self.journal.as_ref().filter(|_| !flushes.is_empty()) else { return Ok(()) };
        let began = Instant::now();
        let commit = journal.commit(&mut flushes).or_else(|error| unless_ignored(error).map(|()| Commit::Durable))?;
        if commit == Commit::Durable {
            (self.on_flushed)(began.elapsed());
        }
        for ((log, has_new_epochs), flush) in logs.into_iter().zip(flushes) {
            match commit {
                Commit::Durable => {
                    log.end_flush(&flush);
                    if has_new_epochs {
                        self.enqueue(&self.epoch_checkpoints, Request { log, may_use_journal: false });
                    }
                }
                Commit::NoSpace => self.request_sync(log, false),
                Commit::Stale => self.mark_dirty(log),
            }
        }
        Ok(())
    }

    /// Syncs the files of one log.
    fn sync(&self, request: &Request) -> Result<(), StorageError> {
        let log = &request.log;
        let Some(flush) = log.begin_flush(&self.log_dir) else { return Ok(()) };
        if request.may_use_journal && flush.is_journaled() {
            // Otherwise a log with steady small appends would never return to the journal after a large one.
            self.mark_dirty(Arc::clone(log));
            return Ok(());
        }
        let began = Instant::now();
        match flush.run() {
            Ok(()) => (self.on_flushed)(began.elapsed()),
            Err(error) if error.is_full() => {
                self.retries.lock().insert(Arc::clone(log));
                self.has_retries.notify_one();
                return Ok(());
            }
            Err(error) => unless_ignored(error)?,
        }
        log.end_flush(&flush);
        Ok(())
    }

    fn fail(&self, error: StorageError) {
        self.failed.store(true, Ordering::Release);
        // The logs are dropped without the locks.
        let dirty = std::mem::take(&mut *self.dirty.lock());
        let retries = std::mem::take(&mut *self.retries.lock());
        let syncs = [&self.syncs, &self.epoch_checkpoints].map(|lane| std::mem::take(&mut *lane.queue.lock()));
        drop((dirty, retries, syncs));
        let on_failure = self.on_failure.lock().take();
        if let Some(on_failure) = on_failure {
            tracing::error!(%error, "flush failed, the log directory goes offline");
            on_failure(error);
        }
    }
}

impl Dirty {
    /// Returns whether the log is new here.
    fn insert(&mut self, log: Arc<dyn Flushable>) -> bool {
        let is_new = self.addresses.insert(address_of(&log));
        self.logs.extend(is_new.then_some(log));
        is_new
    }
}

/// Under load, one thread commits group after group without returning to the runtime.
async fn commit_groups(shared: Arc<Shared>) {
    while !shared.has_failed() {
        shared.has_dirty_logs.notified().await;
        // From here on a thread that does not start counts as a stall.
        shared.dirty.lock().busy_since = Some(Instant::now());
        let shared = Arc::clone(&shared);
        task::blocking(move || {
            while let Some(group) = shared.next_group() {
                shared.commit(group).unwrap_or_else(|error| shared.fail(error));
            }
        })
        .await;
    }
}

async fn sync_logs(shared: Arc<Shared>, lane: Arc<Lane>) {
    while !shared.has_failed() {
        let request = lane.queue.lock().start(Instant::now());
        let Some(request) = request else {
            lane.has_requests.notified().await;
            continue;
        };
        let (shared, lane) = (Arc::clone(&shared), Arc::clone(&lane));
        task::blocking(move || {
            let synced = shared.sync(&request);
            lane.queue.lock().finish(&request.log);
            drop(request);
            synced.unwrap_or_else(|error| shared.fail(error));
        })
        .await;
    }
}

async fn retry_syncs(shared: Arc<Shared>) {
    loop {
        shared.has_retries.notified().await;
        tokio::time::sleep(ROOM_RETRY_PAUSE).await;
        let logs = std::mem::take(&mut *shared.retries.lock()).logs;
        logs.into_iter().for_each(|log| shared.request_sync(log, false));
    }
}

async fn maintain_journal(shared: Arc<Shared>) {
    let Some(journal) = &shared.journal else { return };
    journal.until_maintenance_is_due().await;
    while !shared.has_failed() {
        match journal.maintain().await {
            Ok(()) => journal.until_maintenance_is_due().await,
            // Logs sync their own files meanwhile.
            Err(error) if error.is_full() => tokio::time::sleep(ROOM_RETRY_PAUSE).await,
            Err(error) => {
                let shared = Arc::clone(&shared);
                return task::blocking(move || shared.fail(error)).await;
            }
        }
    }
}

/// The simulator checks that it notices when a failed flush counts as a success.
fn unless_ignored(error: StorageError) -> Result<(), StorageError> {
    if mutation::is_off("trap-27") { Ok(()) } else { Err(error) }
}

fn address_of(log: &Arc<dyn Flushable>) -> usize {
    Arc::as_ptr(log).cast::<()>().addr()
}
