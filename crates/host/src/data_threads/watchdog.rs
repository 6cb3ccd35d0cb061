//! Tells a blocked data thread from a busy one.
//!
//! A thread is blocked if it does not run a probe, completes no other work, and sleeps in the kernel at every check.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

/// A runnable thread that completes nothing for this long is in an endless loop, and counts as blocked from then on.
const MAX_BUSY: Duration = Duration::from_secs(60);

/// Watches a runtime with one worker.
#[derive(Default)]
pub(super) struct Watchdog {
    /// The worker's thread, which changes in [`crate::task::block_in_place`].
    #[cfg_attr(vltava_sim, allow(dead_code, reason = "the simulator starts no threads"))]
    thread_id: AtomicU32,
    is_probing: AtomicBool,
    last: Mutex<Option<Progress>>,
}

struct Progress {
    /// Tokio updates it after every few dozen tasks.
    busy: Duration,
    at: Instant,
    runnable_at: Instant,
}

impl Watchdog {
    pub(super) fn install(builder: &mut Builder) -> Arc<Self> {
        let watchdog = Arc::new(Self::default());
        let unparked = Arc::clone(&watchdog);
        builder.on_thread_unpark(move || unparked.record_thread());
        watchdog
    }

    /// For how long the worker has been blocked.
    pub(super) fn check(self: &Arc<Self>, runtime: &Runtime, now: Instant) -> Duration {
        // Read first: a worker that goes to sleep after this has run the probe.
        let is_runnable = self.is_probing.load(Relaxed) && self.is_runnable();
        let busy = runtime.metrics().worker_total_busy_duration(0);
        let has_answered = !self.is_probing.swap(true, Relaxed);
        if has_answered {
            let watchdog = Arc::clone(self);
            runtime.spawn(async move {
                watchdog.record_thread();
                watchdog.is_probing.store(false, Relaxed);
            });
        }
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|last| has_answered || last.busy != busy);
        let last = last.get_or_insert(Progress { busy, at: now, runnable_at: now });
        if is_runnable && now - last.at < MAX_BUSY {
            last.runnable_at = now;
        }
        now - last.runnable_at
    }

    fn record_thread(&self) {
        #[cfg(not(vltava_sim))]
        {
            thread_local!(static ID: u32 = crate::os::thread_id().unwrap_or(0));
            self.thread_id.store(ID.with(|id| *id), Relaxed);
        }
    }

    fn is_runnable(&self) -> bool {
        #[cfg(not(vltava_sim))]
        return crate::os::is_runnable(self.thread_id.load(Relaxed));
        #[cfg(vltava_sim)]
        return false;
    }
}

#[cfg(all(test, target_os = "linux", not(vltava_sim), not(feature = "portable")))]
mod tests {
    use std::sync::mpsc::{Receiver, TryRecvError, channel};

    use super::*;

    /// The seconds of stall that are reported after 0, 10 and 70 s of `work`.
    fn stalls(is_runnable: bool, work: fn(Receiver<()>)) -> [u64; 3] {
        let mut builder = Builder::new_multi_thread();
        let watchdog = Watchdog::install(&mut builder);
        let runtime = builder.worker_threads(1).build().unwrap();
        let (_running, stopped) = channel();
        let (on_worker, (started, has_started)) = (Arc::clone(&watchdog), channel());
        runtime.spawn(async move {
            on_worker.record_thread();
            started.send(()).unwrap();
            work(stopped);
        });
        has_started.recv().unwrap();
        while (0..100).any(|_| watchdog.is_runnable() != is_runnable) {
            std::thread::yield_now();
        }
        let start = Instant::now();
        [0, 10, 70].map(|seconds| watchdog.check(&runtime, start + Duration::from_secs(seconds)).as_secs())
    }

    #[test]
    fn a_sleeping_worker_is_stalled_and_a_computing_one_only_after_a_minute() {
        assert_eq!(stalls(false, |stopped| _ = stopped.recv()), [0, 10, 70]);
        assert_eq!(stalls(true, |stopped| while stopped.try_recv() == Err(TryRecvError::Empty) {}), [0, 0, 60]);
    }
}
