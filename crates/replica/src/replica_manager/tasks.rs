//! The handles of the background tasks, and the loop that periodic tasks share.
//!
//! Between two rounds of work a task holds only a weak reference to its job. An idle task therefore keeps no log open
//! and no directory locked after the replica manager is dropped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use vltava_host::task::{self, JoinHandle};

/// Running tasks. Dropping the set aborts them.
#[derive(Default)]
pub(super) struct Tasks {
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

/// Sleeps for `interval` and runs `work`, repeatedly, until `job` is dropped.
pub(super) fn every<J, W, F>(interval: Duration, job: &Arc<J>, work: W) -> impl Future<Output = ()> + use<J, W, F>
where
    W: Fn(Arc<J>) -> F,
    F: Future<Output = ()>,
{
    let job = Arc::downgrade(job);
    async move {
        loop {
            tokio::time::sleep(interval).await;
            let Some(job) = job.upgrade() else { return };
            work(job).await;
        }
    }
}
