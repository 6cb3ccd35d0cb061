//! Work on blocking threads, such as jobs that keep a thread and wait on it for more work.
//!
//! The simulator has only one thread, so such a job is written as a future that awaits wherever its thread would block.
//! In a normal build, the functions here block instead of yielding, and the job runs to its end in one poll. In the
//! simulator, other tasks run at each of those points.

use std::panic::resume_unwind;
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::task;

/// Runs `job` on a separate thread, as [`task::blocking`] runs a closure.
///
/// # Panics
/// If `job` waits for anything other than [`disk_io`] or a [`Condvar`].
pub async fn run<T: Send + 'static>(job: impl Future<Output = T> + Send + 'static) -> T {
    #[cfg(not(vltava_sim))]
    {
        use std::task::{Context, Poll, Waker};
        task::blocking(move || match std::pin::pin!(job).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => panic!("a job on a blocking thread must not yield"),
        })
        .await
    }
    #[cfg(vltava_sim)]
    {
        preempt().await;
        let outcome = job.await;
        preempt().await;
        outcome
    }
}

/// Runs work that may block on a disk, within a job of [`run`]. The simulator delays it as in [`task::blocking`].
#[allow(clippy::unused_async, reason = "only the simulator yields")]
pub async fn disk_io<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(not(vltava_sim))]
    return work();
    #[cfg(vltava_sim)]
    task::with_disk_delay(work).await
}

/// Runs blocking `work` for each item, on up to `threads` threads. No item is begun after an error. The calling thread
/// calls `on_progress` after each item. The simulator runs them all on that thread, in order.
pub fn try_for_each<T, E: Send>(
    threads: usize,
    items: impl ExactSizeIterator<Item = T> + Send,
    work: impl Fn(T) -> Result<(), E> + Sync,
    on_progress: impl Fn(),
) -> Result<(), E> {
    let threads = if cfg!(vltava_sim) { 1 } else { threads.min(items.len()) };
    let items = Mutex::new(Some(items));
    let next = || items.lock().as_mut()?.next();
    let run = |on_progress: &dyn Fn()| {
        while let Some(item) = next() {
            work(item).inspect_err(|_| *items.lock() = None)?;
            on_progress();
        }
        Ok(())
    };
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    let (sender, progress) = mpsc::channel();
    std::thread::scope(|scope| {
        let spawn = |_| {
            let sender = sender.clone();
            let run_and_report = move || run(&|| _ = sender.send(()));
            std::thread::Builder::new().name(name.clone()).spawn_scoped(scope, run_and_report).ok()
        };
        // If the system refuses a thread, the others do its share.
        let helpers: Vec<_> = if threads > 1 { (0..threads).map_while(spawn).collect() } else { vec![] };
        drop(sender);
        progress.iter().for_each(|()| on_progress());
        helpers.into_iter().try_for_each(|helper| helper.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })?;
    // Items are left only if there was no helper.
    run(&on_progress)
}

/// Sleeps on a thread that may block. In the simulator it returns at once.
pub fn sleep(duration: Duration) {
    if !cfg!(vltava_sim) && !duration.is_zero() {
        std::thread::sleep(duration);
    }
}

/// A condition variable on which a job of [`run`] waits.
#[derive(Debug, Default)]
pub struct Condvar {
    #[cfg(not(vltava_sim))]
    waiters: parking_lot::Condvar,
    /// Includes the waiters that have timed out. Their channels are closed.
    #[cfg(vltava_sim)]
    waiters: Mutex<Vec<tokio::sync::oneshot::Sender<()>>>,
}

impl Condvar {
    /// Wakes one waiting job, and returns whether there was one. The wait of that job then returns true. A job that
    /// waits later is not woken.
    #[inline]
    #[allow(clippy::must_use_candidate, reason = "it is called for its effect")]
    pub fn notify_one(&self) -> bool {
        #[cfg(not(vltava_sim))]
        return self.waiters.notify_one();
        #[cfg(vltava_sim)]
        std::iter::from_fn(|| self.waiters.lock().pop()).any(|waiter| waiter.send(()).is_ok())
    }

    /// Waits for a notification, unless `state` is ready. The check and the start of the wait are atomic. Returns false
    /// after `timeout`.
    #[allow(clippy::unused_async, reason = "only the simulator yields")]
    pub async fn wait_unless<T>(&self, state: &Mutex<T>, is_ready: impl FnOnce(&T) -> bool, timeout: Duration) -> bool {
        #[cfg(not(vltava_sim))]
        {
            let mut state = state.lock();
            is_ready(&state) || !self.waiters.wait_for(&mut state, timeout).timed_out()
        }
        #[cfg(vltava_sim)]
        {
            preempt().await;
            if is_ready(&state.lock()) {
                return true;
            }
            let (waiter, notified) = tokio::sync::oneshot::channel();
            self.waiters.lock().push(waiter);
            tokio::time::timeout(timeout, notified).await.is_ok()
        }
    }
}

/// Lets other tasks run, as the operating system may between any two steps of a thread.
#[cfg(vltava_sim)]
async fn preempt() {
    /// One in this many times, the thread loses a millisecond.
    const DELAY_CHANCE: u64 = 4;
    if crate::random::u64().is_multiple_of(DELAY_CHANCE) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    } else {
        tokio::task::yield_now().await;
    }
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::cell::Cell;
    use std::sync::Barrier;

    use super::try_for_each;

    #[test]
    fn the_error_of_any_thread_is_returned() {
        for failing in 0..4 {
            let all_have_begun = Barrier::new(4);
            let work = |item| {
                all_have_begun.wait();
                if item == failing { Err(()) } else { Ok(()) }
            };
            assert_eq!(try_for_each(4, 0..4, work, || {}), Err(()));
        }
    }

    #[test]
    fn every_item_counts_as_progress() {
        for threads in [0, 1, 32] {
            let steps = Cell::new(0);
            assert_eq!(try_for_each(threads, 0..100, |_| Ok::<_, ()>(()), || steps.set(steps.get() + 1)), Ok(()));
            assert_eq!(steps.get(), 100);
        }
    }
}
