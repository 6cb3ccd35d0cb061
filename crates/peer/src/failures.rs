//! Counts failed transfers between brokers, and logs those that keep failing. A single failure is routine: every
//! restart of a broker causes some.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_types::BrokerId;

/// Failures are logged once they have gone on for this long.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A failure after a longer gap starts a new streak. It exceeds every call's timeout.
const MAX_GAP: Duration = Duration::from_secs(30);

/// What a broker exchanges with another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Transfer {
    ReplicaStream,
    Transactions,
    Shares,
    Positions,
}

/// One broker's failed transfers.
#[derive(Default)]
pub struct TransferFailures(Mutex<BTreeMap<(Transfer, BrokerId), Streak>>);

struct Streak {
    /// Includes earlier streaks.
    total: u64,
    last: Instant,
    report_at: Instant,
}

impl Transfer {
    const ALL: [Self; 4] = [Self::ReplicaStream, Self::Transactions, Self::Shares, Self::Positions];

    const fn name(self) -> &'static str {
        match self {
            Self::ReplicaStream => "replica_stream",
            Self::Transactions => "transactions",
            Self::Shares => "shares",
            Self::Positions => "positions",
        }
    }
}

impl TransferFailures {
    pub fn record(&self, transfer: Transfer, broker: BrokerId, error: &dyn Display) {
        let now = Instant::now();
        let kind = transfer.name();
        let mut streaks = self.0.lock();
        if streaks.entry((transfer, broker)).or_insert_with(|| Streak::new(now)).on_failure(now) {
            tracing::warn!(
                name: "every-5-minutes",
                %kind, %broker, %error,
                "transfers with another broker keep failing; check that it runs, and the network between the two"
            );
        } else {
            tracing::debug!(%kind, %broker, %error, "a transfer with another broker failed");
        }
    }

    /// The name of each kind of transfer, and its failures since the start.
    #[must_use]
    pub fn totals(&self) -> Vec<(&'static str, u64)> {
        let streaks = self.0.lock();
        let total = |of| streaks.iter().filter(|((transfer, _), _)| *transfer == of).map(|(_, it)| it.total).sum();
        Transfer::ALL.into_iter().map(|transfer| (transfer.name(), total(transfer))).collect()
    }
}

impl Streak {
    fn new(now: Instant) -> Self {
        Self { total: 0, last: now, report_at: now + REPORT_AFTER }
    }

    /// Returns whether to log this failure.
    fn on_failure(&mut self, now: Instant) -> bool {
        if self.last + MAX_GAP < now {
            self.report_at = now + REPORT_AFTER;
        }
        (self.total, self.last) = (self.total + 1, now);
        let is_due = self.report_at <= now;
        if is_due {
            self.report_at = now + REPORT_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_are_logged_once_a_minute() {
        let start = Instant::now();
        let mut streak = Streak::new(start);
        let mut seconds = vec![0, 1, 100, 104, 105, 125, 145, 165, 300];
        seconds.retain(|second| streak.on_failure(start + Duration::from_secs(*second)));
        assert_eq!((seconds, streak.total), (vec![105, 165], 9));
    }
}
