//! Measures how long the node stood still, and how much its data threads waited for a CPU.
//!
//! A task on each data thread measures how late its timer fires. Linux says how much of that time the thread ran or was
//! ready to run. A task on the node's own runtime tells a blocked data thread from a paused process.

use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_history::{Metric, Samples, Subject, metrics};
use vltava_host::task::{self, JoinHandle};
use vltava_host::{data_threads, fs, process};
use vltava_types::BrokerId;

/// A stall is measured too short by up to this much.
const TICK: Duration = Duration::from_millis(200);

/// A shorter delay is noise.
const MIN_DELAY: Duration = Duration::from_millis(50);

/// A shorter delay does not count for the findings.
const MIN_STALL: Duration = Duration::from_millis(300);

/// A stall of this length is recorded before it ends.
const LONG_STALL: Duration = Duration::from_secs(5);

pub struct Stalls {
    data_threads: Vec<Probe>,
    node: Probe,
}

/// Watches one runtime until it is dropped.
struct Probe {
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

struct State {
    due: Instant,
    delays: Delays,
}

/// What a probe has seen since the previous round.
#[derive(Clone, Copy, Default)]
struct Delays {
    longest: Duration,
    stalled: Duration,
    /// The part of `stalled` in which the thread ran, or waited for a CPU.
    stalled_for_cpu: Duration,
    cpu: CpuTimes,
}

#[derive(Clone, Copy, Default)]
struct CpuTimes {
    running: Duration,
    waiting: Duration,
}

impl Stalls {
    /// Call it on the node's runtime.
    pub fn start() -> Self {
        let data_threads = (0..data_threads::count()).map(|index| Probe::start(Some(index))).collect();
        Self { data_threads, node: Probe::start(None) }
    }

    pub fn sample(&self, node_id: BrokerId, samples: &mut Samples) {
        let threads = Vec::from_iter(self.data_threads.iter().map(Probe::take));
        let paused = self.node.take().stalled;
        let highest = |value: fn(&Delays) -> Duration| threads.iter().map(value).max().unwrap_or_default();
        let worst = threads.iter().copied().max_by_key(|delays| delays.stalled).unwrap_or_default();
        let elapsed_ms = samples.elapsed_ms().max(1) as f64;
        let percent = |time: Duration| (100.0 * time.as_millis() as f64 / elapsed_ms).min(100.0);
        let mut push = |metric: Metric, value: f64| samples.push(metric, Subject::node(node_id.value()), value);

        push(metrics::NODE_STALL_MS, highest(|it| it.longest).as_millis() as f64);
        push(metrics::NODE_STALLED_MS, worst.stalled.as_millis() as f64);
        push(metrics::NODE_STALLED_FOR_CPU_MS, worst.stalled_for_cpu.as_millis() as f64);
        push(metrics::NODE_PAUSED_MS, paused.as_millis() as f64);
        if process::HAS_PROCFS {
            push(metrics::NODE_CPU_WAIT, percent(highest(|it| it.cpu.waiting)));
            push(metrics::NODE_THREAD_BUSY, percent(highest(|it| it.cpu.running + it.cpu.waiting)));
        }
    }
}

impl Probe {
    /// Without a data thread, it watches the caller's runtime.
    fn start(data_thread: Option<usize>) -> Self {
        let state = Arc::new(Mutex::new(State { due: Instant::now() + TICK, delays: Delays::default() }));
        let task = match data_thread {
            Some(index) => data_threads::spawn(index, watch(Arc::clone(&state), thread_cpu_times)),
            None => task::spawn(watch(Arc::clone(&state), || None)),
        };
        Self { state, task }
    }

    fn take(&self) -> Delays {
        let mut state = self.state.lock();
        let now = Instant::now();
        if now >= state.due + LONG_STALL {
            state.on_tick(now, CpuTimes::default());
        }
        std::mem::take(&mut state.delays)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl State {
    /// `cpu` is how the thread has spent the time since the previous tick.
    fn on_tick(&mut self, now: Instant, cpu: CpuTimes) {
        let late = now.saturating_duration_since(self.due);
        self.due = now + TICK;
        let delays = &mut self.delays;
        delays.cpu.running += cpu.running;
        delays.cpu.waiting += cpu.waiting;
        if late >= MIN_DELAY {
            delays.longest = delays.longest.max(late);
        }
        if late >= MIN_STALL {
            delays.stalled += late;
            delays.stalled_for_cpu += late.min(cpu.running + cpu.waiting);
        }
    }
}

async fn watch(state: Arc<Mutex<State>>, cpu_times: fn() -> Option<(ThreadId, CpuTimes)>) {
    let mut previous = cpu_times();
    loop {
        let due = state.lock().due;
        tokio::time::sleep_until(due).await;
        let current = cpu_times();
        // A runtime changes its thread when a task blocks in place.
        let cpu = match (previous, current) {
            (Some((earlier_thread, earlier)), Some((thread, times))) if earlier_thread == thread => CpuTimes {
                running: times.running.saturating_sub(earlier.running),
                waiting: times.waiting.saturating_sub(earlier.waiting),
            },
            _ => CpuTimes::default(),
        };
        previous = current;
        state.lock().on_tick(Instant::now(), cpu);
    }
}

/// The totals of the calling thread.
fn thread_cpu_times() -> Option<(ThreadId, CpuTimes)> {
    if !process::HAS_PROCFS || cfg!(vltava_sim) {
        return None;
    }
    let text = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let mut times = text.split(' ').map(|nanoseconds| nanoseconds.parse().ok().map(Duration::from_nanos));
    Some((std::thread::current().id(), CpuTimes { running: times.next()??, waiting: times.next()?? }))
}
