//! The threads that serve client connections, replica streams and journal commits (ADR 13).
//!
//! Each is a runtime with one worker, so a task that wakes another task of its thread makes no system call. Unlike a
//! current-thread runtime, it can pass its other tasks on in [`crate::task::block_in_place`].
//!
//! A process that never calls [`start`], such as the simulator, has one data thread: the caller's runtime.

use std::cell::Cell;
use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::task::{self, JoinHandle};

/// Each thread has a stream to every leader, so more of them make frames smaller and connections more numerous.
const MAX_DEFAULT_COUNT: usize = 16;

static RUNTIMES: OnceLock<Vec<Runtime>> = OnceLock::new();

thread_local! {
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// Starts `count` threads, which run until the process ends. With 0, starts one for each core but one, which is left
/// for segment writes and the quorum. Later calls do nothing.
pub fn start(count: usize) -> io::Result<()> {
    if RUNTIMES.get().is_some() {
        return Ok(());
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count = if count == 0 { (cores - 1).clamp(1, MAX_DEFAULT_COUNT) } else { count };
    let build = |index| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(format!("data-{index}"))
            .on_thread_start(move || CURRENT.set(index))
            .enable_all()
            .build()
    };
    let runtimes = (0..count).map(build).collect::<io::Result<_>>()?;
    RUNTIMES.get_or_init(|| runtimes);
    Ok(())
}

/// The number of data threads, at least 1.
#[must_use]
pub fn count() -> usize {
    RUNTIMES.get().map_or(1, Vec::len)
}

/// The index of the calling data thread, or 0 on any other thread.
#[must_use]
pub fn current() -> usize {
    CURRENT.get()
}

/// The runtime of the thread with this index, modulo [`count`].
#[must_use]
pub fn runtime(index: usize) -> Handle {
    RUNTIMES.get().map_or_else(Handle::current, |runtimes| runtimes[index % runtimes.len()].handle().clone())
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
