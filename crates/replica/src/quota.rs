//! A byte-rate limiter whose rate may change at any time. It throttles replication to out-of-sync replicas (KIP-73) and
//! moves between log directories (KIP-113).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A shorter pause is not worth a timer. It is carried over to the next pause.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// The longest pause, however low the rate is.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// A rate limiter. The caller waits until [`Quota::pause`] returns zero, transfers data, and then calls
/// [`Quota::record`].
pub struct Quota(Mutex<Debt>);

/// The bytes transferred in excess of the rate.
#[derive(Clone, Copy, Debug)]
struct Debt {
    bytes: f64,
    at: Instant,
}

impl Default for Quota {
    fn default() -> Self {
        Self(Mutex::new(Debt { bytes: 0.0, at: Instant::now() }))
    }
}

impl Quota {
    /// Records transferred bytes.
    pub fn record(&self, bytes: u64) {
        self.0.lock().bytes += bytes as f64;
    }

    /// How long to wait until the recorded bytes are within the current rate.
    pub fn pause(&self, bytes_per_second: u64) -> Duration {
        let mut debt = self.0.lock();
        *debt = debt.after(Instant::now(), bytes_per_second);
        debt.pause(bytes_per_second)
    }
}

impl Debt {
    /// Reduces the debt by the elapsed time. Idle time earns no credit.
    fn after(self, now: Instant, bytes_per_second: u64) -> Self {
        let elapsed = now.saturating_duration_since(self.at).as_secs_f64();
        Self { bytes: (self.bytes - elapsed * bytes_per_second as f64).max(0.0), at: now }
    }

    fn pause(self, bytes_per_second: u64) -> Duration {
        let seconds = self.bytes / bytes_per_second.max(1) as f64;
        let pause = Duration::try_from_secs_f64(seconds).unwrap_or(MAX_PAUSE).min(MAX_PAUSE);
        if pause < MIN_PAUSE { Duration::ZERO } else { pause }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Debt, MAX_PAUSE};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debt_decreases_with_time() {
        let start = Instant::now();
        let debt = Debt { bytes: 3000.0, at: start };
        assert_eq!(debt.pause(1000), 3 * SECOND);
        let debt = debt.after(start + SECOND, 1000);
        assert_eq!(debt.pause(1000), 2 * SECOND);
        assert_eq!(debt.after(start + 10 * SECOND, 1000).pause(1000), Duration::ZERO);
    }

    #[test]
    fn idle_time_earns_no_credit() {
        let start = Instant::now();
        let mut debt = Debt { bytes: 0.0, at: start }.after(start + 60 * SECOND, 1000);
        debt.bytes += 2000.0;
        assert_eq!(debt.pause(1000), 2 * SECOND);
    }

    #[test]
    fn a_new_rate_applies_at_once() {
        let start = Instant::now();
        let debt = Debt { bytes: 1e9, at: start };
        assert_eq!(debt.pause(0), MAX_PAUSE);
        let debt = debt.after(start + SECOND, 0);
        assert_eq!(debt.pause(1_000_000_000), SECOND);
        assert_eq!(debt.after(start + 2 * SECOND, i64::MAX.unsigned_abs()).pause(1), Duration::ZERO);
    }
}
