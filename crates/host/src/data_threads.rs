//! The threads that serve client connections, replica streams and journal commits (ADR 13).
//!
//! Each is a runtime with one worker, so a task that wakes another task of its thread makes no system call. Unlike a
//! current-thread runtime, it can pass its other tasks on in [`crate::task::block_in_place`].
//!
//! A process that never calls [`start`] has one data thread: the caller's runtime.

mod watchdog;

use std::cell::Cell;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};

use crate::task::{self, JoinHandle};
use watchdog::Watchdog;

/// Each thread has a stream to every leader, so more of them make frames smaller and connections more numerous.
const MAX_DEFAULT_COUNT: usize = 16;

static THREADS: OnceLock<Vec<DataThread>> = OnceLock::new();

struct DataThread {
    runtime: Runtime,
    watchdog: Watchdog,
}

thread_local! {
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// Starts `count` threads, which run until the process ends. With 0, starts one for each core but one, which is left
/// for segment writes and the quorum. Later calls do nothing.
pub fn start(count: usize) -> io::Result<()> {
    if THREADS.get().is_some() {
        return Ok(());
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count = if count == 0 { (cores - 1).clamp(1, MAX_DEFAULT_COUNT) } else { count };
    let build = |index| {
        let name = format!("data-{index}");
        Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(&name)
            .on_thread_start(move || CURRENT.set(index))
            .enable_all()
            .build()
            .map(|runtime| DataThread { runtime, watchdog: Watchdog::new(name) })
    };
    let threads = (0..count).map(build).collect::<io::Result<_>>()?;
    THREADS.get_or_init(|| threads);
    Ok(())
}

/// The number of data threads, at least 1.
#[must_use]
pub fn count() -> usize {
    #[cfg(vltava_sim)]
    return crate::machine::data_threads();
    #[cfg(not(vltava_sim))]
    THREADS.get().map_or(1, Vec::len)
}

/// The index of the calling data thread, or 0 on any other thread.
#[must_use]
pub fn current() -> usize {
    // A simulated task belongs to no thread, so it may be on any.
    #[cfg(vltava_sim)]
    if count() > 1 {
        return crate::random::u64() as usize % count();
    }
    CURRENT.get()
}

/// The runtime of the thread with this index, modulo [`count`].
#[must_use]
pub fn runtime(index: usize) -> Handle {
    THREADS.get().map_or_else(Handle::current, |threads| threads[index % threads.len()].runtime.handle().clone())
}

/// Runs a task on the thread with this index, modulo [`count`]. The tasks that it spawns run there too.
pub fn spawn<F>(index: usize, task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let runtime = runtime(index);
    let _entered = runtime.enter();
    task::spawn(task)
}

/// The longest time for which a thread has been blocked. A thread that is busy, or waits for a CPU, is not blocked. Call
/// it periodically.
#[must_use]
pub fn stalled_for() -> Duration {
    watchdog::check(THREADS.get().map_or(&[][..], Vec::as_slice), Instant::now())
}
