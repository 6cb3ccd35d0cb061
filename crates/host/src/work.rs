//! Measures how long the work for one client occupies threads, including the threads that it is handed to.
//!
//! [`crate::task::blocking`] counts its job for the caller. Code that queues work for another task passes
//! [`WorkTime::current`] along, and that task calls [`count`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: WorkTime;
}

/// A sum of thread time. Clones share it. It starts disabled, and reads no clock while it is.
#[derive(Clone, Debug, Default)]
pub struct WorkTime(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_enabled: AtomicBool,
    nanoseconds: AtomicU64,
}

impl WorkTime {
    /// The sum that the calling code counts towards.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Takes effect at the next poll of each measured future.
    #[inline]
    pub fn set_enabled(&self, is_enabled: bool) {
        self.0.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Adds the time that polling `future` takes. Its waits are free.
    pub fn measure<F: Future>(&self, mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            if !self.0.is_enabled.load(Ordering::Relaxed) {
                return future.as_mut().poll(context);
            }
            count(Some(self), || CURRENT.sync_scope(self.clone(), || future.as_mut().poll(context)))
        })
    }

    /// The time since the last call.
    #[must_use]
    pub fn take(&self) -> Duration {
        Duration::from_nanos(self.0.nanoseconds.swap(0, Ordering::Relaxed))
    }
}

/// Runs `work`, and adds its duration to `time`.
pub fn count<T>(time: Option<&WorkTime>, work: impl FnOnce() -> T) -> T {
    let begun = time.map(|time| (time, Instant::now()));
    let output = work();
    if let Some((time, begun)) = begun {
        time.0.nanoseconds.fetch_add(u64::try_from(begun.elapsed().as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }
    output
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::{task, thread};

    #[tokio::test]
    async fn a_blocking_job_counts_for_its_caller_while_that_is_enabled() {
        const JOB: Duration = Duration::from_millis(5);
        let time = WorkTime::default();
        time.measure(pin!(task::blocking(|| thread::sleep(JOB)))).await;
        assert_eq!(time.take(), Duration::ZERO);

        time.set_enabled(true);
        time.measure(pin!(task::blocking(|| thread::sleep(JOB)))).await;
        assert!(time.take() >= JOB);

        task::blocking(|| thread::sleep(JOB)).await;
        assert_eq!(time.take(), Duration::ZERO);
    }
}
