//! Commits groups of dirty logs to the journal.
//!
//! Every data thread has a task for this, and one of them runs at a time: that of the thread whose append found the
//! flusher idle. With io_uring, a commit therefore wakes no other thread. Without it, a blocking thread commits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use vltava_host::direct_io::Ring;
use vltava_host::task;

use super::queue::Request;
use super::{Flush, Flushable, Shared, unless_ignored};
use crate::{Commit, Journal, StorageError};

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
        if let Some((ring, journal)) = ring.as_mut().zip(shared.journal.as_ref()) {
            while group.begin(&shared) {
                group = commit_on(ring, journal, &shared, group).await;
            }
        } else {
            // Under load, the thread commits group after group without returning to the runtime.
            let (shared, mut began) = (Arc::clone(&shared), Instant::now());
            group = task::blocking(move || {
                while group.begin(&shared) {
                    group.commit(&shared, began);
                    began = Instant::now();
                }
                group
            })
            .await;
        }
        shared.has_dirty_logs[thread].notified().await;
    }
}

fn open_ring(shared: &Shared) -> Option<Ring> {
    // A task that waits for the journal's lock must be able to pass the committing task to another thread.
    let can_block = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    let ring = (can_block && shared.uses_io_uring.load(Ordering::Relaxed)).then(Ring::new)?;
    if let Err(error) = &ring
        && shared.uses_io_uring.swap(false, Ordering::Relaxed)
    {
        tracing::info!(%error, "io_uring is not available; a thread commits the journal instead");
    }
    ring.ok()
}

async fn commit_on(ring: &mut Ring, journal: &Journal, shared: &Arc<Shared>, mut group: Group) -> Group {
    // A commit that completes at once does not yield.
    tokio::task::consume_budget().await;
    if group.flushes.is_empty() {
        return group;
    }
    let began = Instant::now();
    if let Some(commit) = journal.commit_on(ring, &mut group.flushes).await.transpose() {
        group.end(shared, commit, began);
        return group;
    }
    let shared = Arc::clone(shared);
    task::blocking(move || {
        group.commit(&shared, began);
        group
    })
    .await
}

impl Group {
    /// Takes the dirty logs, and queues those that the journal cannot take for a sync of their own files. Returns false
    /// if there are none, and the next dirty log then wakes a task.
    fn begin(&mut self, shared: &Shared) -> bool {
        let mut dirty = shared.dirty.lock();
        dirty.busy_since = (!dirty.logs.is_empty() && !shared.has_failed()).then(Instant::now);
        let has_work = dirty.busy_since.is_some();
        std::mem::swap(&mut dirty.logs, &mut self.dirty);
        dirty.addresses.clear();
        drop(dirty);
        for log in self.dirty.drain(..).filter(|_| has_work) {
            match log.begin_flush(&shared.log_dir) {
                Some(flush) if flush.is_journaled() && shared.journal.is_some() => {
                    self.logs.push((log, flush.epochs.is_some()));
                    self.flushes.push(flush);
                }
                Some(_) => shared.request_sync(log, shared.journal.is_some()),
                None => {}
            }
        }
        has_work
    }

    /// Blocks for the commit. Its duration counts from `began`, and includes the wait for a thread.
    fn commit(&mut self, shared: &Shared, began: Instant) {
        if let Some(journal) = shared.journal.as_ref().filter(|_| !self.flushes.is_empty()) {
            let commit = journal.commit(&mut self.flushes);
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
            (shared.on_flushed)(began.elapsed());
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
