//! The token bucket behind all rate limits. It owns no clock and no rate, so a new rate applies at once.

use std::time::Duration;

use tokio::time::Instant;

/// A shorter pause is not worth a timer. It is carried over to the next pause.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// The longest pause, however low the rate is.
const MAX_PAUSE: Duration = Duration::from_hours(1);

/// Absorbs the rounding of an event that is due exactly now.
const EPSILON: f64 = 1e-6;

/// Counts the usage that a rate has not paid for yet. Idle time earns no credit.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    debt: f64,
    paid_until: Option<Instant>,
}

impl TokenBucket {
    /// A bucket without debt.
    #[must_use]
    pub const fn new() -> Self {
        Self { debt: 0.0, paid_until: None }
    }

    /// The usage that the rate had not paid for at the last [`TokenBucket::pay`].
    #[must_use]
    pub const fn debt(&self) -> f64 {
        self.debt
    }

    /// Adds usage. A negative amount forgives some.
    pub fn charge(&mut self, amount: f64) {
        self.debt = (self.debt + amount).max(0.0);
    }

    /// Reduces the debt by what the rate has paid for since the previous call.
    pub fn pay(&mut self, per_second: f64, now: Instant) -> &mut Self {
        let since = *self.paid_until.get_or_insert(now);
        self.charge(-now.saturating_duration_since(since).as_secs_f64() * per_second);
        self.paid_until = Some(now.max(since));
        self
    }

    /// How long the rate takes to pay the debt.
    #[must_use]
    pub fn backlog(&self, per_second: f64) -> Duration {
        Duration::try_from_secs_f64(self.debt / per_second).unwrap_or(Duration::MAX)
    }

    /// The backlog as a pause between two transfers: zero, or from a millisecond to an hour.
    #[must_use]
    pub fn pause(&self, bytes_per_second: f64) -> Duration {
        Some(self.backlog(bytes_per_second.max(1.0)).min(MAX_PAUSE)).filter(|it| MIN_PAUSE <= *it).unwrap_or_default()
    }

    /// Whether an event may happen now, if `burst` may happen at once and then one in each `interval`. Counts it if so.
    pub fn admit(&mut self, interval: Duration, burst: u32, now: Instant) -> bool {
        let is_admitted = self.pay(interval.as_secs_f64().recip(), now).debt + 1.0 <= f64::from(burst) + EPSILON;
        self.charge(f64::from(u8::from(is_admitted)));
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debt_decreases_with_time_and_idle_time_earns_no_credit() {
        let mut bucket = TokenBucket::new();
        let start = Instant::now();
        bucket.pay(1000.0, start).charge(3000.0);
        assert_eq!(bucket.pause(1000.0), 3 * SECOND);
        assert_eq!(bucket.pay(1000.0, start + SECOND).pause(1000.0), 2 * SECOND);
        bucket.pay(1000.0, start + 60 * SECOND).charge(2000.0);
        assert_eq!(bucket.pause(1000.0), 2 * SECOND);
    }

    #[test]
    fn a_new_rate_applies_at_once() {
        let mut bucket = TokenBucket::new();
        let start = Instant::now();
        bucket.pay(0.0, start).charge(1e9);
        assert_eq!(bucket.pause(0.0), MAX_PAUSE);
        assert_eq!(bucket.pay(0.0, start + SECOND).pause(1e9), SECOND);
        assert_eq!(bucket.pay(f64::MAX, start + 3 * SECOND).pause(1.0), Duration::ZERO);
    }

    #[test]
    fn short_pauses_add_up() {
        let mut bucket = TokenBucket::new();
        bucket.charge(9.0);
        assert_eq!(bucket.pause(10_000.0), Duration::ZERO);
        bucket.charge(11.0);
        assert_eq!(bucket.pause(10_000.0), Duration::from_millis(2));
    }

    #[test]
    fn events_beyond_the_burst_wait_for_the_interval() {
        let mut bucket = TokenBucket::new();
        let start = Instant::now();
        let admitted = (0..25).filter(|second| bucket.admit(10 * SECOND, 2, start + *second * SECOND));
        assert_eq!(Vec::from_iter(admitted), [0, 1, 10, 20]);
    }
}
