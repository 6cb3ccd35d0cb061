//! Tells a blocked data thread from a busy one.
//!
//! A data thread is late if it has neither run a probe nor completed other work since the last check. Late threads are
//! blocked only while none of them is runnable, because one that waits for a CPU may hold a lock that the others need.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::DataThread;

/// A thread that is late for this long counts as blocked from then on, even if it is in an endless loop.
const MAX_LATE: Duration = Duration::from_secs(60);

/// Watches a runtime with one worker.
pub(super) struct Watchdog {
    /// All threads of the runtime have it. [`crate::task::block_in_place`] can make any of them the worker.
    thread_name: String,
    is_probing: Arc<AtomicBool>,
    last: Mutex<Progress>,
}

struct Progress {
    /// Tokio updates it after every few dozen tasks.
    busy: Duration,
    at: Instant,
    blocked_since: Instant,
}

/// The longest time for which one of `threads` has been blocked.
pub(super) fn check(threads: &[DataThread], now: Instant) -> Duration {
    // Read first: a worker that becomes idle after this has run its probe.
    let is_any_probing = threads.iter().any(|thread| thread.watchdog.is_probing.load(Relaxed));
    let runnable = if is_any_probing { runnable_threads() } else { Vec::new() };
    let late: Vec<_> = threads.iter().filter(|thread| thread.watchdog.probe(&thread.runtime, now)).collect();
    let needs_cpu = late.iter().any(|thread| runnable.contains(&thread.watchdog.thread_name));
    let blocked_for = |thread: &DataThread| {
        let mut last = thread.watchdog.last();
        if needs_cpu && now - last.at < MAX_LATE {
            last.blocked_since = now;
        }
        now - last.blocked_since
    };
    late.into_iter().map(blocked_for).max().unwrap_or_default()
}

impl Watchdog {
    pub(super) fn new(thread_name: String) -> Self {
        let now = Instant::now();
        let last = Mutex::new(Progress { busy: Duration::ZERO, at: now, blocked_since: now });
        Self { thread_name, is_probing: Arc::default(), last }
    }

    /// Sends a probe unless one is pending. Returns whether the worker is late.
    fn probe(&self, runtime: &Runtime, now: Instant) -> bool {
        let busy = runtime.metrics().worker_total_busy_duration(0);
        let is_pending = self.is_probing.swap(true, Relaxed);
        if !is_pending {
            let is_probing = Arc::clone(&self.is_probing);
            runtime.spawn(async move { is_probing.store(false, Relaxed) });
        }
        let mut last = self.last();
        let is_late = is_pending && last.busy == busy;
        if !is_late {
            *last = Progress { busy, at: now, blocked_since: now };
        }
        is_late
    }

    fn last(&self) -> MutexGuard<'_, Progress> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn runnable_threads() -> Vec<String> {
    #[cfg(not(vltava_sim))]
    return crate::os::runnable_threads();
    #[cfg(vltava_sim)]
    return Vec::new();
}

#[cfg(all(test, target_os = "linux", not(vltava_sim), not(feature = "portable")))]
mod tests {
    use std::sync::mpsc::{Sender, TryRecvError, channel};

    use super::*;

    /// A thread that computes or sleeps until the sender is dropped.
    fn occupied(name: &str, computes: bool) -> (DataThread, Sender<()>) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name(name).build().expect("a runtime");
        let (running, stopped) = channel();
        let (started, has_started) = channel();
        runtime.spawn(async move {
            started.send(()).expect("the other thread runs");
            while computes && stopped.try_recv() == Err(TryRecvError::Empty) {}
            stopped.recv()
        });
        has_started.recv().expect("the other thread runs");
        while (0..100).any(|_| runnable_threads().iter().any(|runnable| runnable == name) != computes) {}
        (DataThread { runtime, watchdog: Watchdog::new(name.to_owned()) }, running)
    }

    /// The seconds of stall that are reported after 0, 10 and 70 s.
    fn stalls(names: &[&str]) -> [u64; 3] {
        let (threads, _running): (Vec<_>, Vec<_>) =
            names.iter().map(|name| occupied(name, *name == "computes")).unzip();
        let start = Instant::now();
        [0, 10, 70].map(|seconds| check(&threads, start + Duration::from_secs(seconds)).as_secs())
    }

    #[test]
    fn a_sleeping_worker_is_stalled_and_a_computing_one_only_after_a_minute() {
        assert_eq!(stalls(&["sleeps"]), [0, 10, 70]);
        assert_eq!(stalls(&["computes"]), [0, 0, 60]);
        assert_eq!(stalls(&["sleeps", "computes"]), [0, 0, 60]);
    }
}
