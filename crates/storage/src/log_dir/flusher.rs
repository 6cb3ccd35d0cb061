//! Group commit: one flush makes the pending appends of all logs in a directory durable.
//!
//! A thread takes the dirty logs and commits their small appends to the [`Journal`]. Logs that become dirty meanwhile
//! form the next group (see [`schedule`]). Logs that must sync their own files, or for which that is cheaper (see
//! [`cost`]), go to a pool of tasks and delay no commit. Leader epoch checkpoints after a commit are written one at a
//! time: no acknowledgement waits for them, and an election can produce thousands.
//!
//! A failed flush takes the directory offline and is never retried. The kernel may have dropped the dirty pages, so a
//! retry could succeed without the data. A checkpoint that cannot be written because the disk is full is not a failed
//! flush, and is retried later.

mod commit;
mod cost;
mod gathering;
mod queue;
mod schedule;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::error;
use vltava_host::thread::{self, Condvar};
use vltava_host::{data_threads, task};
use vltava_types::mutation;

use crate::file::pacer::{Flushed, SYNC_BYTES};
use crate::{Flush, Journal, LogDir, StorageError};

#[cfg(vltava_sim)]
pub use commit::EARLY_COMMITS;
use cost::Costs;
use queue::{Request, SyncQueue};
use schedule::{Kind, Schedule};

/// The pause before a retry after a lack of free space or file descriptors.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A busy log waits this long before a small sync, so that the sync takes all of a producer's requests in flight.
const GATHER_TIME: Duration = Duration::from_millis(1);

/// How many logs start their writeback at the same time. That takes mostly CPU time.
const WRITEBACK_TASKS: usize = 4;

/// The flusher's view of a log that its owner keeps behind a lock. The methods are called from a blocking thread.
pub trait Flushable: Send + Sync + 'static {
    /// Briefly takes the lock and calls [`crate::Log::begin_flush`]. Must return `None` if the log has moved out of
    /// `log_dir` since it was marked dirty. Otherwise a failure would take the wrong directory offline, and the failed
    /// one would stay online.
    fn begin_flush(&self, log_dir: &Path) -> Option<Flush>;

    /// Called when the flush is on disk. Takes the lock, calls [`crate::Log::end_flush`], and wakes the tasks that wait
    /// for durability.
    fn end_flush(&self, flush: &Flush);

    /// Whether the lock is held for longer than an append takes, as over a truncation. A commit does not wait for such a log.
    fn is_blocked(&self) -> bool {
        false
    }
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
    commits: Mutex<Commits>,
    /// Wakes the committing thread while it lingers. Otherwise `needs_committer` starts one.
    has_dirty_logs: Condvar,
    needs_committer: Notify,
    /// Wakes the committing thread while it waits for the rest of a group.
    is_gathered: Condvar,
    is_early_commit_due: Notify,
    costs: Mutex<Costs>,
    syncs: Arc<Lane>,
    /// Logs whose next bytes can go to the disk while they wait for a sync.
    writebacks: Lane,
    epoch_checkpoints: Arc<Lane>,
    /// Logs whose flush must be retried, because free space or file descriptors were lacking.
    retries: Mutex<Dirty>,
    has_retries: Notify,
    failed: AtomicBool,
    on_flushed: Box<dyn Fn(Duration) + Send + Sync>,
    on_failure: Mutex<Option<OnFailure>>,
}

/// Logs that wait for one of the tasks that run [`sync_logs`] or [`start_writebacks`].
#[derive(Default)]
struct Lane {
    queue: Mutex<SyncQueue>,
    has_requests: Notify,
}

#[derive(Default)]
struct Commits {
    /// The next group.
    dirty: Dirty,
    schedule: Schedule,
}

/// Logs, each once.
#[derive(Default)]
struct Dirty {
    logs: Vec<Arc<dyn Flushable>>,
    addresses: HashSet<usize>,
}

impl Flusher {
    /// Starts the tasks of a log directory on the current runtime. They end when the flusher is dropped.
    ///
    /// Up to `parallelism` logs are synced at the same time. `on_flushed` receives the duration of each flush.
    /// `on_failure` is called once, with the first error. Nothing is flushed after that, so the caller must take the
    /// directory offline: waits for durability would never end.
    #[must_use]
    pub fn start(
        log_dir: PathBuf,
        parallelism: usize,
        on_flushed: impl Fn(Duration) + Send + Sync + 'static,
        on_failure: impl FnOnce(StorageError) + Send + 'static,
    ) -> Self {
        Self::spawn(log_dir, None, parallelism, Box::new(on_flushed), Box::new(on_failure))
    }

    /// Like [`Flusher::start`], but commits small appends to the directory's journal, and maintains the journal.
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
            commits: Mutex::default(),
            is_early_commit_due: Notify::new(),
            costs: Mutex::default(),
            has_dirty_logs: Condvar::default(),
            needs_committer: Notify::new(),
            is_gathered: Condvar::default(),
            syncs: Arc::default(),
            writebacks: Lane::default(),
            epoch_checkpoints: Arc::default(),
            retries: Mutex::default(),
            has_retries: Notify::new(),
            failed: AtomicBool::new(false),
            on_flushed,
            on_failure: Mutex::new(Some(on_failure)),
        });
        let mut tasks = vec![
            task::spawn(task::critical("write-behind", write_behind(Arc::clone(&shared)))),
            task::spawn(task::critical("flush retries", retry_syncs(Arc::clone(&shared)))),
            task::spawn(task::critical("journal", maintain_journal(Arc::clone(&shared)))),
            data_threads::spawn(0, task::critical("early commits", commit::run_early(Arc::clone(&shared)))),
            data_threads::spawn(0, task::critical("flusher", commit::run(Arc::clone(&shared)))),
        ];
        for lane in std::iter::repeat_n(&shared.syncs, parallelism.max(1)).chain([&shared.epoch_checkpoints]) {
            tasks.push(task::spawn(task::critical("syncs", sync_logs(Arc::clone(&shared), Arc::clone(lane)))));
        }
        for _ in 0..WRITEBACK_TASKS {
            tasks.push(task::spawn(task::critical("writebacks", start_writebacks(Arc::clone(&shared)))));
        }
        Self { shared, tasks }
    }

    /// Schedules a flush of the log, together with all others that are dirty by then. Never blocks, and may be called
    /// during a flush. A log is queued at most once.
    pub fn mark_dirty(&self, log: Arc<dyn Flushable>) {
        self.shared.mark_dirty([log]);
    }

    /// Like [`Flusher::mark_dirty`], but no commit begins with only some of the logs.
    pub fn mark_all_dirty(&self, logs: impl IntoIterator<Item = Arc<dyn Flushable>>) {
        self.shared.mark_dirty(logs);
    }

    /// Whether the directory failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.shared.has_failed()
    }

    /// How long the oldest running flush has taken so far. A hung disk may never return an error.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        let committing = self.shared.commits.lock().schedule.busy_since();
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

    /// Commits to another volume would wait for each other, because each records the ends of both files.
    fn has_spare_file(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.journal_dir().is_none() && journal.has_spare_file())
    }

    fn mark_dirty(&self, logs: impl IntoIterator<Item = Arc<dyn Flushable>>) {
        if self.has_failed() {
            return;
        }
        let mut commits = self.commits.lock();
        logs.into_iter().for_each(|log| commits.dirty.insert(log));
        let is_gathered = commits.schedule.gathering.on_request(Instant::now);
        self.wake_committer(commits);
        if is_gathered {
            self.is_gathered.notify_one();
        }
    }

    /// A thread that is committing takes the next group without being woken.
    fn wake_committer(&self, mut commits: MutexGuard<'_, Commits>) {
        let kind = if commits.dirty.logs.is_empty() { None } else { commits.schedule.on_dirty(Instant::now) };
        drop(commits);
        match kind {
            Some(Kind::Main) if self.has_dirty_logs.notify_one() => {}
            // Unlike `notify_one`, this is lost on a task that still waits for its thread to end.
            Some(Kind::Main) if mutation::is_off("commit-wake-up") => self.needs_committer.notify_waiters(),
            Some(Kind::Main) => self.needs_committer.notify_one(),
            Some(Kind::Early) => self.is_early_commit_due.notify_one(),
            None => {}
        }
    }

    /// Whether to commit a flush to the journal, instead of running it. A large flush that `has_waited` for the previous
    /// one shows that the disk is short of bandwidth.
    fn chooses_journal(&self, flush: &Flush, has_waited: bool) -> bool {
        let bytes = flush.journaled_bytes();
        let is_busy = || (has_waited && bytes >= SYNC_BYTES) || self.costs.lock().bypasses_journal(bytes);
        flush.is_journaled() && self.journal.is_some() && !is_busy()
    }

    /// Takes note of a commit or a sync, and returns its duration. `how` is `None` if no acknowledgement waits for it.
    fn on_durable(&self, how: Option<Flushed>, began: Instant) -> Duration {
        let now = Instant::now();
        (self.on_flushed)(now - began);
        if let Some((journal, how)) = self.journal.as_ref().zip(how) {
            journal.pacer.on_flushed(how, now - began);
            let mut costs = self.costs.lock();
            if matches!(how, Flushed::ByCommit) {
                costs.on_committed(now - began);
            }
            costs.on_flushed(journal.pacer.appended_bytes(), now);
        }
        now - began
    }

    fn request_sync(&self, log: Arc<dyn Flushable>, may_use_journal: bool) {
        self.enqueue(&self.syncs, Request { log, may_use_journal });
    }

    fn enqueue(&self, lane: &Lane, request: Request) {
        if !self.has_failed() && lane.queue.lock().push(request) {
            lane.has_requests.notify_one();
        }
    }

    /// Syncs the files of one log. Returns whether it left the log for a commit instead.
    fn sync(&self, request: &Request, began: Instant) -> Result<bool, StorageError> {
        let log = &request.log;
        let Some(mut flush) = log.begin_flush(&self.log_dir) else { return Ok(false) };
        if request.may_use_journal && self.chooses_journal(&flush, true) {
            return Ok(true);
        }
        if self.costs.lock().bypasses_journal(flush.journaled_bytes()) {
            thread::sleep(GATHER_TIME.saturating_sub(began.elapsed()));
            let Some(larger) = log.begin_flush(&self.log_dir) else { return Ok(false) };
            flush = larger;
        }
        match flush.run() {
            Ok(()) => _ = self.on_durable(flush.is_awaited.then_some(Flushed::BySync), began),
            Err(error) if error.is_full() => {
                self.retries.lock().insert(Arc::clone(log));
                self.has_retries.notify_one();
                return Ok(false);
            }
            Err(error) => unless_ignored(error)?,
        }
        log.end_flush(&flush);
        Ok(false)
    }

    fn fail(&self, error: StorageError) {
        self.failed.store(true, Ordering::Release);
        // The logs are dropped without the locks.
        let dirty = std::mem::take(&mut *self.commits.lock());
        let retries = std::mem::take(&mut *self.retries.lock());
        let lanes = [&self.syncs, &self.writebacks, &self.epoch_checkpoints];
        let syncs = lanes.map(|lane| std::mem::take(&mut *lane.queue.lock()));
        drop((dirty, retries, syncs));
        let on_failure = self.on_failure.lock().take();
        if let Some(on_failure) = on_failure {
            error!(
                name: "has-own-check",
                %error,
                "flush failed; taking the log directory offline"
            );
            on_failure(error);
        }
    }
}

impl Lane {
    /// Waits for a request, and returns it with the time of its start. Call [`SyncQueue::finish`] afterwards.
    async fn next(&self) -> (Request, Instant) {
        loop {
            let began = Instant::now();
            if let Some(request) = self.queue.lock().start(began) {
                return (request, began);
            }
            self.has_requests.notified().await;
        }
    }
}

impl Dirty {
    /// `empty` keeps its capacity here.
    fn move_to(&mut self, empty: &mut Vec<Arc<dyn Flushable>>) {
        std::mem::swap(&mut self.logs, empty);
        self.addresses.clear();
    }

    fn insert(&mut self, log: Arc<dyn Flushable>) {
        // A producer's requests for one log often follow each other.
        let is_last = self.logs.last().is_some_and(|last| address_of(last) == address_of(&log));
        let is_new = !is_last && self.addresses.insert(address_of(&log));
        self.logs.extend(is_new.then_some(log));
    }
}

async fn write_behind(shared: Arc<Shared>) {
    let Some(journal) = &shared.journal else { return };
    let error = journal.write_behind.run().await;
    task::blocking(move || shared.fail(error)).await;
}

async fn sync_logs(shared: Arc<Shared>, lane: Arc<Lane>) {
    while !shared.has_failed() {
        let (request, began) = lane.next().await;
        let shared = Arc::clone(&shared);
        let lane = Arc::clone(&lane);
        task::blocking(move || {
            let synced = shared.sync(&request, began);
            lane.queue.lock().finish(&request.log, matches!(synced, Ok(true)));
            match synced {
                // Only now, because a commit skips the logs in the queue.
                Ok(true) => shared.mark_dirty([request.log]),
                Ok(false) => {}
                Err(error) => {
                    drop(request);
                    shared.fail(error);
                }
            }
        })
        .await;
    }
}

/// A sync writes the data and then the metadata. This takes the first step for a log's next sync while one is running.
async fn start_writebacks(shared: Arc<Shared>) {
    while !shared.has_failed() {
        let (Request { log, .. }, _) = shared.writebacks.next().await;
        let shared = Arc::clone(&shared);
        task::blocking(move || {
            if let Some(flush) = log.begin_flush(&shared.log_dir) {
                flush.start();
            }
            shared.writebacks.queue.lock().finish(&log, false);
        })
        .await;
    }
}

async fn retry_syncs(shared: Arc<Shared>) {
    loop {
        shared.has_retries.notified().await;
        tokio::time::sleep(RETRY_PAUSE).await;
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
            Err(error) if error.is_full() => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => {
                let shared = Arc::clone(&shared);
                return task::blocking(move || shared.fail(error)).await;
            }
        }
    }
}

/// Returns the error. The simulator can switch this rule off, to check that it detects a failed flush that counts as a
/// success.
fn unless_ignored(error: StorageError) -> Result<(), StorageError> {
    if mutation::is_off("failed-flush") { Ok(()) } else { Err(error) }
}

fn address_of(log: &Arc<dyn Flushable>) -> usize {
    Arc::as_ptr(log).cast::<()>().addr()
}
