//! The handles of the background tasks, and the loop that periodic tasks share.
//!
//! Between two rounds of work a task holds only a weak reference to its job. An idle task therefore keeps no log open
//! and no directory locked after the replica manager is dropped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_host::schedule::Job;
use vltava_host::task::{self, JoinHandle};

/// Running tasks. Dropping the set aborts them.
#[derive(Default)]
pub(crate) struct Tasks {
    handles: Mutex<Vec<JoinHandle<()>>>,
}

impl Tasks {
    pub fn extend(&self, handles: impl IntoIterator<Item = JoinHandle<()>>) {
        self.handles.lock().extend(handles);
    }

    /// Spawns a task, and drops the handles of those that have finished.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        let mut handles = self.handles.lock();
        handles.retain(|handle| !handle.is_finished());
        handles.push(task::spawn(future));
    }

    pub fn abort_all(&self) {
        for handle in self.handles.lock().drain(..) {
            handle.abort();
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.abort_all();
    }
}

/// Gives `work` a turn after each interval, until `owner` is dropped. `work` returns whether it has succeeded.
pub(crate) fn every<O, W, F>(
    job: Job,
    interval: Duration,
    owner: &Arc<O>,
    work: W,
) -> impl Future<Output = ()> + use<O, W, F>
where
    W: Fn(Arc<O>) -> F,
    F: Future<Output = bool>,
{
    every_after(job, [interval; 2], owner, move |owner, _| work(owner))
}

/// As [`every`], with another pause before the first turn. `work` also gets the result of [`Job::wait`].
pub(crate) fn every_after<O, W, F>(
    mut job: Job,
    [mut pause, interval]: [Duration; 2],
    owner: &Arc<O>,
    work: W,
) -> impl Future<Output = ()> + use<O, W, F>
where
    W: Fn(Arc<O>, Duration) -> F,
    F: Future<Output = bool>,
{
    let owner = Arc::downgrade(owner);
    async move {
        loop {
            let elapsed = job.wait(std::mem::replace(&mut pause, interval)).await;
            let Some(owner) = owner.upgrade() else { return };
            job.succeed_if(work(owner, elapsed).await);
        }
    }
}
