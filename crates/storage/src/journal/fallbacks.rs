//! Decides whether a journal is full for so long that the operator should know. Owns no clock.
//!
//! It samples one commit in each second. A count of commits would understate the time, because syncs are slower.

use std::time::Duration;

use tokio::time::Instant;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(60);

/// Half of a window's samples.
const LASTING_SAMPLES: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct Fallbacks {
    last_sample: Option<Instant>,
    /// When the window began, and its samples that found the journal full.
    window: Option<(Instant, u32)>,
}

impl Fallbacks {
    /// Returns true once in each window in which the journal is mostly full.
    pub fn on_commit(&mut self, is_full: bool, now: Instant) -> bool {
        if self.last_sample.is_some_and(|last| now < last + SAMPLE_INTERVAL) {
            return false;
        }
        self.last_sample = Some(now);
        self.window.take_if(|(began, _)| *began + WINDOW <= now);
        is_full && {
            let (_, samples) = self.window.get_or_insert((now, 0));
            *samples += 1;
            *samples == LASTING_SAMPLES
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the reports in three minutes.
    fn reports(commit_interval_ms: usize, is_full: fn(u64) -> bool) -> Vec<u64> {
        let (mut fallbacks, start) = (Fallbacks::default(), Instant::now());
        let is_reported = |ms: &u64| fallbacks.on_commit(is_full(*ms), start + Duration::from_millis(*ms));
        (0..180_000).step_by(commit_interval_ms).filter(is_reported).map(|ms| ms / 1_000).collect()
    }

    #[test]
    fn only_a_lasting_fallback_under_load_is_reported() {
        assert_eq!(reports(10, |_| true), [29, 89, 149]);
        assert_eq!(reports(10, |ms| ms < 20_000), [0; 0], "one stall");
        assert_eq!(reports(10, |ms| ms % 370 < 50), [0; 0], "a moment at each checkpoint");
        assert_eq!(reports(5_000, |_| true), [0; 0], "an almost idle broker");
    }
}
