//! Tasks, blocking work and separate runtimes.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use tokio::runtime::{Handle, RuntimeFlavor};
pub use tokio::task::JoinHandle;

use crate::work::{WorkTime, count};

/// The maximum latency of a simulated disk, about that of a slow flush on a good SSD.
#[cfg(vltava_sim)]
const MAX_DISK_DELAY_MS: u64 = 4;

/// One in this many blocking jobs runs before its delay instead of after it.
#[cfg(vltava_sim)]
const LATE_OUTCOME_CHANCE: u64 = 3;

/// A future that is compiled once, in the crate that boxes it. The body of an `async fn` is compiled again in every
/// optimized crate that awaits it.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs a task on the current runtime.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    // Tokio's task code is compiled four times for each type of future. Boxed tasks with the same output share it.
    let task: Boxed<'static, F::Output> = Box::pin(pausable(task));
    tokio::spawn(task)
}

/// Lets the simulator pause a task that passes through neither [`spawn`] nor [`critical`], such as one in a `JoinSet`.
/// Other builds return the task unchanged.
pub fn pausable<F: Future>(task: F) -> impl Future<Output = F::Output> {
    #[cfg(vltava_sim)]
    let task = crate::machine::Pausable::new(task);
    task
}

/// Marks a task that the process cannot run without. If the task panics, the process aborts instead of continuing half
/// broken. There is no clean shutdown, because the panic may have left state inconsistent; the next start recovers.
///
/// A panic in any other task ends only that task and is reported when it is joined, so tests see their own panics. The
/// simulator fails a run on any panic.
pub fn critical<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    #[cfg(not(vltava_sim))]
    {
        let mut task = Box::pin(task);
        std::future::poll_fn(move |context| {
            let poll = std::panic::AssertUnwindSafe(|| task.as_mut().poll(context));
            std::panic::catch_unwind(poll).unwrap_or_else(|panic| abort_process(name, &*panic))
        })
    }
    #[cfg(vltava_sim)]
    {
        let _ = name;
        pausable(task)
    }
}

#[cfg(not(vltava_sim))]
fn abort_process(task: &str, panic: &(dyn std::any::Any + Send)) -> ! {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    // Repeat the panic message, because a test harness may have captured the panic hook's output.
    crate::output::report_fatal(&format!("aborting: critical task {task:?} panicked: {}", text.unwrap_or_default()));
    std::process::abort()
}

/// Runs work that may block on a disk on a separate thread. It counts towards the caller's [`WorkTime`].
///
/// The simulator runs it inline, before or after a random delay. A crash can therefore happen before the work, and
/// other tasks can run between the work and the delivery of its result.
pub async fn blocking<T, F>(work: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let time = WorkTime::current();
    let work = move || count(time.as_ref(), work);
    // Boxed for the same reason as in `spawn`.
    #[cfg(not(vltava_sim))]
    return match tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(_cancelled) => std::future::pending().await,
        },
    };
    #[cfg(vltava_sim)]
    with_disk_delay(work).await
}

#[cfg(vltava_sim)]
pub(crate) async fn with_disk_delay<T>(work: impl FnOnce() -> T) -> T {
    if !turmoil::in_simulation() {
        return work();
    }
    // No job on a slow disk finishes at once.
    let min_delay_ms = crate::machine::disk_delay_ms() / 2;
    if min_delay_ms > 0 {
        tokio::time::sleep(std::time::Duration::from_millis(min_delay_ms)).await;
    }
    let delay_ms = crate::random::u64() % (MAX_DISK_DELAY_MS + min_delay_ms);
    let delay = tokio::time::sleep(std::time::Duration::from_millis(delay_ms));
    if crate::random::u64().is_multiple_of(LATE_OUTCOME_CHANCE) {
        let outcome = work();
        delay.await;
        return outcome;
    }
    delay.await;
    work()
}

/// Runs work that may block on a disk, for a caller that cannot await. If the calling thread is a worker of the
/// runtime, another thread takes over its other tasks first. The calling task still waits.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}

/// Runs blocking work for each of `items`, on `threads` threads. Results are returned in any order.
pub async fn blocking_each<T, R>(threads: usize, items: Vec<T>, work: impl Fn(T) -> R + Send + Sync + 'static) -> Vec<R>
where
    T: Send + 'static,
    R: Send + 'static,
{
    let items = Arc::new(Mutex::new(items.into_iter()));
    let work = Arc::new(work);
    let workers: Vec<_> = (0..threads.max(1))
        .map(|_| {
            let items = Arc::clone(&items);
            let work = Arc::clone(&work);
            spawn(blocking(move || {
                // The lock is released before the item is processed.
                let next = || items.lock().expect("an iterator over values does not panic").next();
                std::iter::from_fn(next).map(|item| work(item)).collect::<Vec<R>>()
            }))
        })
        .collect();
    let mut outcomes = Vec::new();
    for worker in workers {
        match worker.await {
            Ok(more) => outcomes.extend(more),
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and this task with it.
                Err(_cancelled) => std::future::pending().await,
            },
        }
    }
    outcomes
}

/// Runs `task` to its end on a runtime and threads of its own, so that a saturated data path cannot starve it.
/// Dropping the handle stops the runtime. Under the simulator it is a task like any other.
pub fn spawn_isolated<F>(name: &str, threads: usize, task: F) -> std::io::Result<Isolated>
where
    F: Future<Output = ()> + Send + 'static,
{
    #[cfg(not(vltava_sim))]
    {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .enable_all()
            .build()?;
        let task = runtime.spawn(task);
        Ok(Isolated { runtime: Some(runtime), task })
    }
    #[cfg(vltava_sim)]
    {
        let _ = (name, threads);
        Ok(Isolated { task: spawn(task) })
    }
}

/// A task on a runtime of its own; see [`spawn_isolated`].
pub struct Isolated {
    #[cfg(not(vltava_sim))]
    runtime: Option<tokio::runtime::Runtime>,
    task: JoinHandle<()>,
}

impl Isolated {
    /// Waits for the task to end by itself; panics if it panicked.
    pub async fn join(mut self) {
        if let Err(error) = (&mut self.task).await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

impl Drop for Isolated {
    fn drop(&mut self) {
        self.task.abort();
        #[cfg(not(vltava_sim))]
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::{critical, spawn};

    const IS_CHILD: &str = "VLTAVA_TEST_IS_CHILD";
    const SIGABRT: i32 = 6;

    async fn panics() {
        panic!("on purpose")
    }

    /// Runs itself again in a child process, which aborts.
    #[tokio::test]
    async fn a_critical_task_panic_is_reported_and_aborts_the_process() {
        if std::env::var_os(IS_CHILD).is_some() {
            let _ = spawn(critical("doomed", panics())).await;
            return;
        }
        let child = Command::new(std::env::current_exe().expect("the test's own file"))
            .args(["--exact", "task::tests::a_critical_task_panic_is_reported_and_aborts_the_process"])
            .env(IS_CHILD, "1")
            .output()
            .expect("the child process starts");
        let stderr = String::from_utf8_lossy(&child.stderr);
        assert_eq!(child.status.signal(), Some(SIGABRT), "{stderr}");
        assert!(stderr.contains(r#"critical task "doomed" panicked: on purpose"#), "{stderr}");
    }
}
