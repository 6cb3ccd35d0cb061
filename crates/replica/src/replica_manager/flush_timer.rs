//! The [`FlushTimes`] of one log directory, with their clock.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use vltava_replication::FlushTimes;

pub(super) struct FlushTimer {
    started: Instant,
    times: Mutex<FlushTimes>,
}

impl FlushTimer {
    pub fn start() -> Self {
        Self { started: Instant::now(), times: Mutex::default() }
    }

    pub fn on_flushed(&self, duration: Duration) {
        self.times.lock().on_flushed(duration, self.now_ms());
    }

    pub fn times(&self) -> FlushTimes {
        *self.times.lock()
    }

    pub fn now_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}
