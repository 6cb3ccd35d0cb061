//! Tasks, blocking work and separate runtimes.

use std::future::Future;
use std::sync::{Arc, Mutex};

use tokio::runtime::{Handle, RuntimeFlavor};
pub use tokio::task::JoinHandle;

/// How long a simulated disk takes at most, about that of a good SSD's flush on a bad day.
#[cfg(vltava_sim)]
const MAX_DISK_DELAY_MS: u64 = 4;

/// Of so many pieces of blocking work, one is done at once and its outcome comes late.
#[cfg(vltava_sim)]
const LATE_OUTCOME_CHANCE: u64 = 3;

/// Runs a task on the current runtime.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    #[cfg(vltava_sim)]
    let task = crate::machine::Pausable::new(task);
    tokio::spawn(task)
}

/// A task that the process cannot do without. If it panics, the process ends as in a crash, and does not go on half dead:
/// nothing is closed in order, since the panic may have left it half changed, and the next start recovers.
///
/// Other tasks that panic just end, and whoever joins them learns of it; so tests see their own panics. The simulator ends
/// a run with any panic, as it is.
pub fn vital<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    #[cfg(not(vltava_sim))]
    {
        let mut task = Box::pin(task);
        std::future::poll_fn(move |context| {
            let poll = std::panic::AssertUnwindSafe(|| task.as_mut().poll(context));
            std::panic::catch_unwind(poll).unwrap_or_else(|panic| end_process(name, &*panic))
        })
    }
    #[cfg(vltava_sim)]
    {
        let _ = name;
        task
    }
}

#[cfg(not(vltava_sim))]
fn end_process(task: &str, panic: &(dyn std::any::Any + Send)) -> ! {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    // What the panic itself has printed, a test harness may have kept.
    crate::output::report_fatal(&format!("the process ends: its task {task:?} panicked: {}", text.unwrap_or_default()));
    std::process::abort()
}

/// Runs work that may block on a disk away from the runtime's own threads; in place under the simulator, before or after a
/// random moment: a crash can overtake the work there, and other tasks can overtake its outcome.
pub async fn blocking<T, F>(work: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    #[cfg(not(vltava_sim))]
    return match tokio::task::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(_cancelled) => std::future::pending().await,
        },
    };
    #[cfg(vltava_sim)]
    {
        if !turmoil::in_simulation() {
            return work();
        }
        let delay_ms = crate::random::u64() % (MAX_DISK_DELAY_MS + crate::machine::disk_delay_ms());
        let delay = tokio::time::sleep(std::time::Duration::from_millis(delay_ms));
        if crate::random::u64().is_multiple_of(LATE_OUTCOME_CHANCE) {
            let outcome = work();
            delay.await;
            return outcome;
        }
        delay.await;
        work()
    }
}

/// Runs work that may block on a disk, for a caller that cannot await. If the calling thread is a worker of the runtime, another
/// thread takes over its other tasks first. The calling task still waits.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}

/// Runs work that may block on each of `items`, `threads` at a time. Outcomes come in any order.
pub async fn blocking_each<T, R>(threads: usize, items: Vec<T>, work: impl Fn(T) -> R + Send + Sync + 'static) -> Vec<R>
where
    T: Send + 'static,
    R: Send + 'static,
{
    let items = Arc::new(Mutex::new(items.into_iter()));
    let work = Arc::new(work);
    let workers: Vec<_> = (0..threads.max(1))
        .map(|_| {
            let (items, work) = (Arc::clone(&items), Arc::clone(&work));
            spawn(blocking(move || {
                // The lock is held by this expression only, and not while the item is worked on.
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

    use super::{spawn, vital};

    const IS_CHILD: &str = "VLTAVA_TEST_IS_CHILD";
    const SIGABRT: i32 = 6;

    async fn panics() {
        panic!("on purpose")
    }

    /// Runs itself once more, as a process that may end.
    #[tokio::test]
    async fn a_panic_of_a_vital_task_ends_the_process_and_is_told() {
        if std::env::var_os(IS_CHILD).is_some() {
            let _ = spawn(vital("doomed", panics())).await;
            return;
        }
        let child = Command::new(std::env::current_exe().expect("the test's own file"))
            .args(["--exact", "task::tests::a_panic_of_a_vital_task_ends_the_process_and_is_told"])
            .env(IS_CHILD, "1")
            .output()
            .expect("it runs");
        let told = String::from_utf8_lossy(&child.stderr);
        assert_eq!(child.status.signal(), Some(SIGABRT), "{told}");
        assert!(told.contains(r#"its task "doomed" panicked: on purpose"#), "{told}");
    }
}
