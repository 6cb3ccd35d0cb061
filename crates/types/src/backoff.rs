//! The growing pause between failed attempts.

use std::time::Duration;

/// A pause that doubles after each failure, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// No pause exceeds `max`, not even the first.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0 }
    }

    /// The pause after this many consecutive failures, for a caller that counts them itself. Zero without a failure.
    #[must_use]
    pub fn after(&self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn on_failure(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.pause()
    }

    /// The pause before the next attempt.
    #[must_use]
    pub fn pause(&self) -> Duration {
        self.after(self.failures)
    }

    /// Forgets the failures.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(50));
        assert_eq!([(); 5].map(|()| backoff.on_failure().as_millis()), [10, 20, 40, 50, 50]);
        assert_eq!(backoff.after(u32::MAX).as_millis(), 50);
        backoff.reset();
        assert_eq!([backoff.pause(), backoff.on_failure()].map(|pause| pause.as_millis()), [0, 10]);
    }
}
