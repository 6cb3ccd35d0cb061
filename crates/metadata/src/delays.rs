//! Stretches a failure detector's timeout while heartbeats keep arriving late (ADR 24).
//!
//! Invariant: observed delays postpone elections and fencing, but never lengthen a lease.

use std::collections::VecDeque;

/// The most by which a timeout exceeds the configured one. A longer gap is an outage, and is ignored.
const MAX_STRETCH_MS: i64 = 5_000;

/// How long a gap counts.
const WINDOW_MS: i64 = 30_000;

/// This many of the longest gaps are ignored, so that an earlier fault does not delay the detection of the next one.
const OUTLIERS: usize = 2;

/// The most gaps that are kept. The default timeouts never reach it.
const MAX_GAPS: usize = 128;

/// The recent gaps between one sender's heartbeats. Times are monotonic milliseconds.
#[derive(Clone, Debug, Default)]
pub struct DelayEstimator {
    /// The end and the length of each gap, oldest first.
    gaps: VecDeque<(i64, i64)>,
}

impl DelayEstimator {
    /// Records that a heartbeat has arrived `gap_ms` after the previous one.
    pub fn observe(&mut self, gap_ms: i64, configured_ms: i64, now_ms: i64) {
        self.gaps.retain(|(end_ms, _)| now_ms.saturating_sub(*end_ms) < WINDOW_MS);
        if configured_ms / 2 < gap_ms && gap_ms <= configured_ms.saturating_add(MAX_STRETCH_MS) {
            if self.gaps.len() == MAX_GAPS {
                self.gaps.pop_front();
            }
            self.gaps.push_back((now_ms, gap_ms));
        }
    }

    /// Twice the third longest gap of the last 30 seconds, between `configured_ms` and 5 seconds more.
    #[must_use]
    pub fn timeout_ms(&self, configured_ms: i64, now_ms: i64) -> i64 {
        let recent = self.gaps.iter().filter(|(end_ms, _)| now_ms.saturating_sub(*end_ms) < WINDOW_MS);
        let mut gaps_ms: Vec<i64> = recent.map(|(_, gap_ms)| *gap_ms).collect();
        gaps_ms.sort_unstable();
        let recurring_ms = gaps_ms.into_iter().nth_back(OUTLIERS).unwrap_or(0);
        recurring_ms.saturating_mul(2).clamp(configured_ms, configured_ms.saturating_add(MAX_STRETCH_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a timeout of 2 seconds becomes after these gaps.
    fn timeout_after(gaps_ms: &[i64]) -> i64 {
        let mut delays = DelayEstimator::default();
        let mut now_ms = 0;
        for gap_ms in gaps_ms {
            now_ms += gap_ms;
            delays.observe(*gap_ms, 2000, now_ms);
        }
        delays.timeout_ms(2000, now_ms)
    }

    #[test]
    fn only_recurring_delays_stretch_the_timeout() {
        assert_eq!(timeout_after(&[500, 900, 1000, 1000, 1000]), 2000);
        assert_eq!(timeout_after(&[6000, 500, 6000]), 2000);
        assert_eq!(timeout_after(&[8000, 8000, 8000]), 2000);
        assert_eq!(timeout_after(&[1900, 500, 1500, 6000]), 3000);
    }

    #[test]
    fn the_stretch_is_bounded_and_ends() {
        assert_eq!(timeout_after(&[6000; 3]), 7000);
        assert_eq!(timeout_after(&[[6000; 60], [500; 60]].concat()), 2000);
    }
}
