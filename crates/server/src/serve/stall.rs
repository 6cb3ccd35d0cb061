//! Decides when a shutdown gives up.

use std::time::Duration;

use tokio::time::sleep;

/// How long a shutdown may go without progress.
const MAX_IDLE_SECONDS: u64 = 20;

/// A smaller drop of the dirty bytes is not progress.
const MIN_WRITTEN_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the shutdown made no progress for {MAX_IDLE_SECONDS} s; check the disks. The next start will recover the logs"
)]
pub(super) struct Stalled;

/// Returns once the shutdown has stalled. The handover of leaderships has its own timeout, and is not watched.
pub(super) async fn detect(
    handover_timeout: Duration,
    steps: impl Fn() -> u64,
    dirty_bytes: impl Fn() -> Option<u64>,
) -> Stalled {
    sleep(handover_timeout).await;
    let sample = || Sample { steps: steps(), dirty_bytes: dirty_bytes().unwrap_or(0) };
    let mut watch = Watch { last_progress: sample(), idle_seconds: 0 };
    loop {
        sleep(Duration::from_secs(1)).await;
        if watch.is_stalled_at(sample()) {
            return Stalled;
        }
    }
}

struct Sample {
    steps: u64,
    /// The sync of a large file is one step, however long it takes. The page cache drains meanwhile.
    dirty_bytes: u64,
}

struct Watch {
    last_progress: Sample,
    idle_seconds: u64,
}

impl Watch {
    /// Takes one sample a second. Only a new low of the dirty bytes counts, so other disks cannot hide one that hangs.
    fn is_stalled_at(&mut self, now: Sample) -> bool {
        let last = &self.last_progress;
        self.idle_seconds += 1;
        if last.steps < now.steps || now.dirty_bytes + MIN_WRITTEN_BYTES <= last.dirty_bytes {
            *self = Self { last_progress: now, idle_seconds: 0 };
        }
        MAX_IDLE_SECONDS <= self.idle_seconds
    }
}

#[cfg(test)]
mod tests {
    use super::{Sample, Watch};

    /// The functions give the steps and the dirty MiB at each second.
    fn gives_up_at(steps: fn(u64) -> u64, dirty: fn(u64) -> u64) -> Option<u64> {
        let sample = |second| Sample { steps: steps(second), dirty_bytes: dirty(second) << 20 };
        let mut watch = Watch { last_progress: sample(0), idle_seconds: 0 };
        (1..1000).find(|second| watch.is_stalled_at(sample(*second)))
    }

    #[test]
    fn a_shutdown_goes_on_while_logs_close_or_the_page_cache_drains() {
        assert_eq!(gives_up_at(|second| second / 19, |_| 0), None);
        assert_eq!(gives_up_at(|_| 0, |second| 1000 - second), None);
    }

    #[test]
    fn a_shutdown_gives_up_after_its_last_progress_despite_other_writers() {
        assert_eq!(gives_up_at(|second| second.min(100), |_| 0), Some(120));
        assert_eq!(gives_up_at(|_| 0, |second| 500 + second % 5 * 100), Some(20));
    }
}
