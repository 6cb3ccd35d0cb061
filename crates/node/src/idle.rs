//! How much of their time the threads that serve requests are idle.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::RuntimeMetrics;
use tokio::time::Instant;

/// The minimum period that the ratio covers, once the node has run that long.
const WINDOW: Duration = Duration::from_secs(30);

/// Reads the busy time of a Tokio runtime's workers at each scrape.
pub(super) struct IdleMeter {
    runtime: RuntimeMetrics,
    first: Sample,
    samples: Mutex<Samples>,
}

/// What a scrape reports.
pub(super) struct Idle {
    /// From 0 to 1, over the last 30 seconds or more.
    pub ratio: f64,
    /// The idle time of an average worker since the node's start.
    pub total: Duration,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    /// The busy time of an average worker.
    busy: Duration,
}

struct Samples {
    older: Sample,
    newer: Sample,
    /// A worker reports its busy time only when it pauses, so the difference from the elapsed time can fall a little.
    highest_total: Duration,
}

impl IdleMeter {
    /// Measures the runtime of the calling task, which must be the one that serves requests.
    pub(super) fn start() -> Self {
        let runtime = tokio::runtime::Handle::current().metrics();
        let first = Sample::take(&runtime);
        Self {
            runtime,
            first,
            samples: Mutex::new(Samples { older: first, newer: first, highest_total: Duration::ZERO }),
        }
    }

    pub(super) fn read(&self) -> Idle {
        let mut samples = self.samples.lock();
        let now = Sample::take(&self.runtime);
        if now.at - samples.newer.at >= WINDOW {
            samples.older = std::mem::replace(&mut samples.newer, now);
        }
        samples.highest_total = samples.highest_total.max(now.idle_since(self.first));
        let elapsed = now.at - samples.older.at;
        let ratio = if elapsed.is_zero() { 1.0 } else { now.idle_since(samples.older).div_duration_f64(elapsed) };
        Idle { ratio, total: samples.highest_total }
    }
}

impl Sample {
    fn take(runtime: &RuntimeMetrics) -> Self {
        let workers = runtime.num_workers();
        let busy: Duration = (0..workers).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
        Self { at: Instant::now(), busy: busy.div_f64(workers as f64) }
    }

    fn idle_since(self, earlier: Self) -> Duration {
        (self.at - earlier.at).saturating_sub(self.busy.saturating_sub(earlier.busy))
    }
}
