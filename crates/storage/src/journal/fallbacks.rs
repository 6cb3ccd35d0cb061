//! Decides whether a journal is full for so long that the operator should know. Owns no clock.
//!
//! It samples one commit in each second. A count of commits would understate the time, because syncs are slower.

use std::time::Duration;

use tokio::time::Instant;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(60);

/// A longer time without a commit shows an idle directory rather than slow syncs.
const MAX_SAMPLE_GAP: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Fallbacks {
    /// With whether it found the journal full.
    last_sample: Option<(Instant, bool)>,
    /// When the window began, and for how long the journal has been full since.
    window: Option<(Instant, Duration)>,
}

impl Fallbacks {
    /// Returns true whenever the journal has been full for half of a window.
    pub fn on_commit(&mut self, is_full: bool, now: Instant) -> bool {
        if self.last_sample.is_some_and(|(last, _)| now < last + SAMPLE_INTERVAL) {
            return false;
        }
        self.window.take_if(|(began, _)| *began + WINDOW <= now);
        if let Some((last, true)) = self.last_sample.replace((now, is_full))
            && now <= last + MAX_SAMPLE_GAP
        {
            self.window.get_or_insert((last, Duration::ZERO)).1 += now - last;
        }
        self.window.take_if(|(_, full_for)| WINDOW / 2 <= *full_for).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the reports in three minutes.
    fn reports(commit_interval_ms: usize, is_full: fn(u64) -> bool) -> Vec<u64> {
        let mut fallbacks = Fallbacks::default();
        let start = Instant::now();
        let is_reported = |ms: &u64| fallbacks.on_commit(is_full(*ms), start + Duration::from_millis(*ms));
        (0..180_000).step_by(commit_interval_ms).filter(is_reported).map(|ms| ms / 1_000).collect()
    }

    #[test]
    fn only_a_lasting_fallback_under_load_is_reported() {
        assert_eq!(reports(10, |_| true), [30, 60, 90, 120, 150]);
        assert_eq!(reports(5_000, |ms| ms < 50_000), [30], "very slow syncs");
        assert_eq!(reports(10, |ms| ms < 20_000), [0; 0], "one stall");
        assert_eq!(reports(10, |ms| ms % 370 < 50), [0; 0], "a moment at each checkpoint");
        assert_eq!(reports(20_000, |_| true), [0; 0], "an almost idle broker");
    }
}
