//! The [`FlushTimes`] of one log directory, with their clock, and the probes of an idle disk and of the CPU.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use tracing::debug;
use vltava_host::{fs, task};
use vltava_replication::FlushTimes;

use crate::replica_manager::jobs::tasks::Tasks;

const PROBE_FILE: &str = "vltava-flush-probe";

/// Together they span the period of a container's CPU quota.
const SLEEPS: u32 = 5;
const SLEEP: Duration = Duration::from_millis(20);

const MAX_LATEST: usize = 100;

pub(crate) struct FlushTimer {
    started: Instant,
    latest: Mutex<VecDeque<Duration>>,
    /// Since it was last taken.
    longest_us: AtomicU64,
    times: Mutex<FlushTimes>,
    probing_since: Mutex<Option<Instant>>,
}

impl FlushTimer {
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            latest: Mutex::default(),
            longest_us: AtomicU64::new(0),
            times: Mutex::default(),
            probing_since: Mutex::default(),
        }
    }

    pub fn on_flushed(&self, duration: Duration) {
        self.times.lock().on_flushed(duration, self.now_ms());
        self.longest_us.fetch_max(duration.as_micros() as u64, Ordering::Relaxed);
        let mut latest = self.latest.lock();
        latest.truncate(MAX_LATEST - 1);
        latest.push_front(duration);
    }

    pub fn take_longest(&self) -> Duration {
        Duration::from_micros(self.longest_us.swap(0, Ordering::Relaxed))
    }

    pub fn latest(&self) -> Vec<Duration> {
        self.latest.lock().iter().copied().collect()
    }

    /// Times the sync of a small file if the directory is idle. One probe runs at a time.
    pub fn probe_if_due(self: &Arc<Self>, directory: &Path, tasks: &Tasks) {
        let mut probing_since = self.probing_since.lock();
        if probing_since.is_some() || !self.times().is_probe_due(self.now_ms()) {
            return;
        }
        let timer = Arc::clone(self);
        let path = directory.join(PROBE_FILE);
        let began = Instant::now();
        *probing_since = Some(began);
        tasks.spawn(async move {
            match task::blocking(move || probe(&path)).await {
                Ok(()) => timer.on_flushed(began.elapsed()),
                Err(error) => debug!(%error, "could not probe a slow log directory"),
            }
            *timer.probing_since.lock() = None;
        });
    }

    /// While flushes are slow, measures how long a task waits for the CPU.
    pub fn probe_cpu(self: &Arc<Self>, tasks: &Tasks) {
        if !self.times().is_in_slow_period(self.now_ms()) {
            return;
        }
        let timer = Arc::clone(self);
        let due = Instant::now() + SLEEP * SLEEPS;
        tasks.spawn(async move {
            for _ in 0..SLEEPS {
                tokio::time::sleep(SLEEP).await;
            }
            timer.times.lock().on_timer(due.elapsed());
        });
    }

    /// The age of the probe in progress, or zero.
    pub fn probing_for(&self) -> Duration {
        self.probing_since.lock().map_or(Duration::ZERO, |began| began.elapsed())
    }

    pub fn times(&self) -> FlushTimes {
        *self.times.lock()
    }

    pub fn now_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

fn probe(path: &Path) -> io::Result<()> {
    let file = fs::OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
    fs::FileExt::write_all_at(&file, &[0], 0)?;
    file.sync_data()?;
    fs::remove_if_present(path)
}
