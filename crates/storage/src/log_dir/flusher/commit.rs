//! Commits groups of dirty logs to the journal.
//!
//! Every data thread has a task for the main commits, and one of them runs at a time: that of the thread whose append
//! found the flusher idle. With io_uring, a commit therefore wakes no other thread. Without it, a blocking thread commits.
//! So it does for early commits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use vltava_host::direct_io::Ring;
use vltava_host::task;

use super::queue::Request;
use super::{Flushable, Shared, unless_ignored};
use crate::file::pacer::Flushed;
use crate::log::Flush;
use crate::{Commit, Journal, StorageError};

const LOG_TARGET: &str = "vltava_storage::flusher::commit";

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
}

pub(super) async fn run(shared: Arc<Shared>, thread: usize) {
    let mut group = Group::default();
    shared.has_dirty_logs[thread].notified().await;
    let mut ring = open_ring(&shared);
    while !shared.has_failed() {
        // The simulator has no ring, but other tasks must run during its commits.
        if ring.is_some() || cfg!(vltava_sim) {
            while group.begin_main(&shared) {
                group = commit_on(ring.as_mut(), &shared, group).await;
            }
        } else {
            // Under load, the thread commits group after group without returning to the runtime.
            let (shared, mut began) = (Arc::clone(&shared), Instant::now());
            group = task::blocking(move || {
                while group.begin_main(&shared) {
                    group.commit(&shared, Journal::commit, began);
                    began = Instant::now();
                }
                group
            })
            .await;
        }
        shared.has_dirty_logs[thread].notified().await;
    }
}

pub(super) async fn run_early(shared: Arc<Shared>) {
    let mut group = Group::default();
    loop {
        shared.is_early_commit_due.notified().await;
        let (shared, began) = (Arc::clone(&shared), Instant::now());
        group = task::blocking(move || {
            shared.commits.lock().dirty.move_to(&mut group.dirty);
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

fn open_ring(shared: &Shared) -> Option<Ring> {
    // A task that waits for the journal's lock must be able to pass the committing task to another thread.
    let can_block = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    let ring = (can_block && shared.uses_io_uring.load(Ordering::Relaxed)).then(Ring::new)?;
    if let Err(error) = &ring
        && shared.uses_io_uring.swap(false, Ordering::Relaxed)
    {
        tracing::info!(target: LOG_TARGET, %error, "io_uring is not available; a thread commits the journal instead");
    }
    ring.ok()
}

async fn commit_on(ring: Option<&mut Ring>, shared: &Arc<Shared>, mut group: Group) -> Group {
    // A commit that completes at once does not yield.
    tokio::task::consume_budget().await;
    if group.flushes.is_empty() {
        return group;
    }
    let began = Instant::now();
    if let Some((ring, journal)) = ring.zip(shared.journal.as_ref())
        && let Some(commit) = journal.commit_on(ring, &group.flushes).await.transpose()
    {
        let commit = commit.inspect(|commit| Flush::on_commit(&mut group.flushes, *commit));
        group.end(shared, commit, began);
        return group;
    }
    let shared = Arc::clone(shared);
    task::blocking(move || {
        group.commit(&shared, Journal::commit, began);
        group
    })
    .await
}

impl Group {
    /// Takes the dirty logs for a main commit. Returns false if there are none, and the next dirty log then wakes a task.
    fn begin_main(&mut self, shared: &Shared) -> bool {
        let mut commits = shared.commits.lock();
        commits.dirty.move_to(&mut self.dirty);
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

    /// Begins the flushes of the dirty logs, and queues those that do not go to the journal for a sync of their own files.
    fn prepare(&mut self, shared: &Shared, has_waited: bool) {
        for log in self.dirty.drain(..) {
            // A commit would repeat the bytes that are being synced.
            if shared.syncs.queue.lock().contains(&log) {
                shared.request_sync(log, true);
                continue;
            }
            match log.begin_flush(&shared.log_dir) {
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
            shared.commits.lock().schedule.on_committed(took);
        }
        for ((log, has_new_epochs), flush) in members {
            match commit {
                Commit::Durable => {
                    log.end_flush(&flush);
                    if has_new_epochs {
                        shared.enqueue(&shared.epoch_checkpoints, Request { log, may_use_journal: false });
                    }
                }
                Commit::NoSpace => shared.request_sync(log, false),
                Commit::Stale => shared.mark_dirty(log),
            }
        }
    }
}
