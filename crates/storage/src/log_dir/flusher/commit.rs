//! Commits groups of dirty logs to the journal.
//!
//! One blocking thread at a time runs the main commits, and another the early ones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_host::{task, thread};

use super::queue::Request;
use super::{Commits, Flushable, Shared, unless_ignored};
use crate::file::pacer::Flushed;
use crate::log::Flush;
use crate::{Commit, Journal, StorageError};

/// How long the committing thread waits for more work. Waking it costs less than starting another blocking job.
const LINGER: Duration = Duration::from_millis(10);

#[cfg(vltava_sim)]
thread_local! {
    /// The durable early commits of all simulated brokers, so that the simulator can assert that it reaches them.
    pub static EARLY_COMMITS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The logs of one commit. The lists are reused.
#[derive(Default)]
struct Group {
    dirty: Vec<Arc<dyn Flushable>>,
    /// Those that the journal can take, each with whether its epoch checkpoint is due.
    logs: Vec<(Arc<dyn Flushable>, bool)>,
    flushes: Vec<Flush>,
    /// How many requests have marked them dirty.
    requests: u32,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let mut group = Group::default();
    while !shared.has_failed() {
        shared.needs_committer.notified().await;
        let shared = Arc::clone(&shared);
        let mut began = Instant::now();
        group = thread::run(async move {
            loop {
                if gather(&shared).await {
                    began = Instant::now();
                }
                if !group.begin_main(&shared) && !linger(&shared).await {
                    break;
                }
                if !group.flushes.is_empty() {
                    thread::disk_io(|| group.commit(&shared, Journal::commit, began)).await;
                }
                began = Instant::now();
            }
            group
        })
        .await;
    }
}

/// Waits for the rest of a group, if more requests are expected. Returns whether it has waited.
async fn gather(shared: &Shared) -> bool {
    let timeout = {
        let mut commits = shared.commits.lock();
        if commits.dirty.logs.is_empty() { None } else { commits.schedule.begin_gathering(Instant::now) }
    };
    let Some(timeout) = timeout else { return false };
    let is_gathered = |commits: &Commits| commits.schedule.gathering.deadline().is_none();
    shared.is_gathered.wait_unless(&shared.commits, is_gathered, timeout).await;
    true
}

/// Waits for a dirty log. Returns false if the thread should end.
async fn linger(shared: &Shared) -> bool {
    let is_dirty = |commits: &Commits| !commits.dirty.logs.is_empty();
    !shared.has_failed() && shared.has_dirty_logs.wait_unless(&shared.commits, is_dirty, LINGER).await
}

pub(super) async fn run_early(shared: Arc<Shared>) {
    let mut group = Group::default();
    loop {
        shared.is_early_commit_due.notified().await;
        let shared = Arc::clone(&shared);
        let began = Instant::now();
        group = task::blocking(move || {
            group.take_dirty(&mut shared.commits.lock());
            group.prepare(&shared, true);
            group.commit(&shared, commit_early, began);
            let mut commits = shared.commits.lock();
            commits.schedule.end_early(shared.has_spare_file());
            shared.wake_committer(commits);
            group
        })
        .await;
    }
}

fn commit_early(journal: &Journal, flushes: &mut [Flush]) -> Result<Commit, StorageError> {
    let commit = journal.commit_beside(flushes)?;
    #[cfg(vltava_sim)]
    EARLY_COMMITS.set(EARLY_COMMITS.get() + u64::from(commit == Commit::Durable));
    Ok(commit)
}

impl Group {
    /// Takes the dirty logs for a main commit. Returns false if there are none, and the next dirty log then wakes a task.
    fn begin_main(&mut self, shared: &Shared) -> bool {
        let mut commits = shared.commits.lock();
        self.take_dirty(&mut commits);
        if self.dirty.is_empty() || shared.has_failed() {
            commits.schedule.end_main();
            drop(commits);
            self.dirty.clear();
            return false;
        }
        let has_waited = commits.schedule.begin_main(Instant::now());
        drop(commits);
        self.prepare(shared, has_waited);
        let bytes = self.flushes.iter().map(Flush::journaled_bytes).sum();
        shared.commits.lock().schedule.on_main_prepared(bytes, shared.has_spare_file());
        true
    }

    fn take_dirty(&mut self, commits: &mut Commits) {
        commits.dirty.move_to(&mut self.dirty);
        self.requests = commits.schedule.gathering.take_requests();
    }

    /// Begins the flushes of the dirty logs, and queues those that do not go to the journal for a sync of their own files.
    fn prepare(&mut self, shared: &Shared, has_waited: bool) {
        for log in self.dirty.drain(..) {
            let is_syncing = shared.syncs.queue.lock().contains(&log);
            // It returns once its lock is free.
            if log.is_blocked() {
                shared.request_sync(log, true);
                continue;
            }
            match log.begin_flush(&shared.log_dir) {
                // A commit would repeat the bytes that are being synced.
                flush if is_syncing => {
                    if flush.is_some_and(|flush| flush.is_worth_starting()) {
                        shared.enqueue(&shared.writebacks, Request { log: Arc::clone(&log), may_use_journal: false });
                    }
                    shared.request_sync(log, true);
                }
                Some(flush) if shared.chooses_journal(&flush, has_waited) => {
                    self.logs.push((log, flush.epochs.is_some()));
                    self.flushes.push(flush);
                }
                Some(_) => shared.request_sync(log, false),
                None => {}
            }
        }
    }

    /// Blocks for the commit. Its duration counts from `began`, and includes the wait for a thread.
    fn commit(
        &mut self,
        shared: &Shared,
        commit: fn(&Journal, &mut [Flush]) -> Result<Commit, StorageError>,
        began: Instant,
    ) {
        if let Some(journal) = shared.journal.as_ref().filter(|_| !self.flushes.is_empty()) {
            let commit = commit(journal, &mut self.flushes);
            self.end(shared, commit, began);
        }
    }

    fn end(&mut self, shared: &Shared, commit: Result<Commit, StorageError>, began: Instant) {
        let members = self.logs.drain(..).zip(self.flushes.drain(..));
        let commit = match commit.or_else(|error| unless_ignored(error).map(|()| Commit::Durable)) {
            Ok(commit) => commit,
            Err(error) => return shared.fail(error),
        };
        if commit == Commit::Durable {
            let took = shared.on_durable(Some(Flushed::ByCommit), began);
            shared.commits.lock().schedule.on_committed(self.requests, took, Instant::now());
        }
        for ((log, has_new_epochs), flush) in members {
            match commit {
                // A later flush repeats its bytes.
                Commit::Durable if log.is_blocked() => shared.request_sync(log, true),
                Commit::Durable => {
                    log.end_flush(&flush);
                    if has_new_epochs {
                        shared.enqueue(&shared.epoch_checkpoints, Request { log, may_use_journal: false });
                    }
                }
                Commit::NoSpace => shared.request_sync(log, false),
                Commit::Stale => shared.mark_dirty([log]),
            }
        }
    }
}
