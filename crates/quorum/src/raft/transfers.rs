//! Detects members that answer heartbeats, but to which entries or snapshots keep failing.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long transfers must fail before a report, and between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct TransferFailures {
    /// For each member whose last transfer failed: the term, and the time of the first failure or the last report.
    failing: BTreeMap<u64, (u64, Instant)>,
    pub reports: u64,
}

impl TransferFailures {
    /// A transfer has succeeded, or the member is down.
    pub fn clear(&mut self, node_id: u64) {
        self.failing.remove(&node_id);
    }

    /// Returns whether to report the failure.
    pub fn on_failure(&mut self, node_id: u64, term: u64, now: Instant) -> bool {
        self.failing.retain(|_, (failed_in, _)| *failed_in == term);
        let (_, since) = self.failing.entry(node_id).or_insert((term, now));
        let is_due = now - *since >= REPORT_INTERVAL;
        if is_due {
            *since = now;
            self.reports += 1;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_failures_are_reported_every_ten_seconds() {
        let mut failures = TransferFailures::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let reported: Vec<u64> = (0..25).filter(|seconds| failures.on_failure(2, 1, at(*seconds))).collect();
        assert_eq!(reported, [10, 20]);
        failures.clear(2);
        assert!(!failures.on_failure(2, 1, at(40)));
        assert!(!failures.on_failure(2, 2, at(60)), "a new term starts over");
        assert_eq!(failures.reports, 2);
    }
}
