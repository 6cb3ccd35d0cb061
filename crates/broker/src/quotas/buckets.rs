//! Token buckets for client quotas. Pure: the time is an argument.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use vltava_host::rate::TokenBucket;

/// Clients choose their ids, so the number of buckets needs a limit.
const MAX_BUCKETS: usize = 100_000;

/// A full table is searched for unused buckets at most this often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The longest single delay. It bounds how long a connection that its client has closed stays open.
const MAX_DELAY: Duration = Duration::from_secs(600);

/// A bucket, and the quota that it is charged against.
#[derive(Clone, Copy, Debug)]
pub(super) struct Account {
    /// Identifies the quota type and the clients that share the bucket.
    pub id: u64,
    /// The bucket to use while the table is full.
    pub overflow_id: u64,
    /// Units per second; positive.
    pub rate: f64,
}

/// All buckets of one broker.
pub(super) struct Buckets {
    /// A client that was idle may use its quota for this much time at once.
    burst: Duration,
    buckets: HashMap<u64, Bucket>,
    next_sweep: Instant,
}

/// A missing bucket is equivalent to one without usage.
#[derive(Clone, Copy)]
struct Bucket {
    usage: TokenBucket,
    rate: f64,
}

impl Buckets {
    pub fn new(burst: Duration, now: Instant) -> Self {
        Self { burst, buckets: HashMap::new(), next_sweep: now }
    }

    /// Adds `amount` to an account's usage. Returns how long its clients must wait to be within their quota.
    pub fn charge(&mut self, account: Account, amount: f64, now: Instant) -> Duration {
        let usage = self.usage(account, now);
        usage.charge(amount);
        usage.backlog(account.rate).saturating_sub(self.burst).min(MAX_DELAY)
    }

    /// Adds `amount`, but forgives what would keep the account over its quota for longer than `max_delay`.
    pub fn charge_up_to(&mut self, account: Account, amount: f64, max_delay: Duration, now: Instant) {
        let max_debt = self.burst.saturating_add(max_delay).as_secs_f64() * account.rate;
        let usage = self.usage(account, now);
        usage.charge(amount.min(max_debt - usage.debt()));
    }

    /// Adds `amount` unless the account is over its quota for longer than `tolerance`. The error is for how long.
    pub fn try_charge(
        &mut self,
        account: Account,
        amount: f64,
        tolerance: Duration,
        now: Instant,
    ) -> Result<(), Duration> {
        let delay = self.charge(account, 0.0, now);
        if delay.as_millis() > tolerance.as_millis() {
            return Err(delay);
        }
        self.charge(account, amount, now);
        Ok(())
    }

    fn usage(&mut self, account: Account, now: Instant) -> &mut TokenBucket {
        let id = if self.has_capacity_for(account.id, now) { account.id } else { account.overflow_id };
        let Bucket { usage, rate } =
            self.buckets.entry(id).or_insert(Bucket { usage: TokenBucket::new(), rate: account.rate });
        // Usage within the burst of a higher quota must not turn into a long delay when the quota is lowered.
        let forgiven = usage.pay(*rate, now).debt() * (1.0 - (account.rate / *rate).min(1.0));
        usage.charge(-forgiven);
        *rate = account.rate;
        usage
    }

    fn has_capacity_for(&mut self, id: u64, now: Instant) -> bool {
        if self.buckets.len() >= MAX_BUCKETS && now >= self.next_sweep {
            self.buckets.retain(|_, bucket| bucket.usage.pay(bucket.rate, now).debt() > 0.0);
            self.next_sweep = now + SWEEP_INTERVAL;
        }
        self.buckets.len() < MAX_BUCKETS || self.buckets.contains_key(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn account(id: u64, rate: f64) -> Account {
        Account { id, overflow_id: u64::MAX, rate }
    }

    fn buckets() -> (Buckets, Instant) {
        let now = Instant::now();
        (Buckets::new(10 * SECOND, now), now)
    }

    #[test]
    fn the_delay_is_the_excess_over_the_burst_divided_by_the_quota() {
        let (mut buckets, now) = buckets();
        assert_eq!(buckets.charge(account(1, 100.0), 1000.0, now), Duration::ZERO);
        assert_eq!(buckets.charge(account(1, 100.0), 300.0, now), 3 * SECOND);
        assert_eq!(buckets.charge(account(2, 100.0), 300.0, now), Duration::ZERO);
        assert_eq!(buckets.charge(account(1, 100.0), 0.0, now + 2 * SECOND), SECOND);
    }

    #[test]
    fn a_refused_charge_adds_nothing_and_an_admitted_one_may_exceed_the_burst() {
        let (mut buckets, now) = buckets();
        assert_eq!(buckets.try_charge(account(1, 1.0), 15.0, Duration::ZERO, now), Ok(()));
        assert_eq!(buckets.try_charge(account(1, 1.0), 1.0, Duration::ZERO, now), Err(5 * SECOND));
        assert_eq!(buckets.try_charge(account(1, 1.0), 1.0, Duration::ZERO, now + 4 * SECOND), Err(SECOND));
        assert_eq!(buckets.try_charge(account(1, 1.0), 1.0, Duration::ZERO, now + 5 * SECOND), Ok(()));
        assert_eq!(buckets.try_charge(account(1, 1.0), 1.0, SECOND, now + 5 * SECOND), Ok(()));
        assert_eq!(buckets.try_charge(account(1, 1.0), 1.0, SECOND, now + 5 * SECOND), Err(2 * SECOND));
    }

    #[test]
    fn usage_beyond_the_longest_delay_is_forgiven() {
        let (mut buckets, now) = buckets();
        buckets.charge_up_to(account(1, 100.0), 1100.0, 3 * SECOND, now);
        assert_eq!(buckets.charge(account(1, 100.0), 0.0, now), SECOND);
        buckets.charge_up_to(account(1, 100.0), 1e9, 3 * SECOND, now);
        assert_eq!(buckets.charge(account(1, 100.0), 0.0, now), 3 * SECOND);
    }

    #[test]
    fn idle_time_saves_one_burst_at_most() {
        let (mut buckets, now) = buckets();
        buckets.charge(account(1, 100.0), 1.0, now);
        assert_eq!(buckets.charge(account(1, 100.0), 1100.0, now + 3600 * SECOND), SECOND);
    }

    #[test]
    fn a_client_that_obeys_throttling_gets_its_quota() {
        let (mut buckets, start) = buckets();
        let mut now = start;
        let mut sent = 0.0;
        for size in [1.0, 700.0, 16_384.0, 90.0].into_iter().cycle().take(4000) {
            sent += size;
            now += buckets.charge(account(1, 1000.0), size, now);
        }
        let rate = sent / ((now - start).as_secs_f64() + 10.0);
        assert!((rate - 1000.0).abs() < 0.01, "{rate}");
    }

    #[test]
    fn a_changed_quota_applies_at_once_and_not_to_the_past() {
        let (mut buckets, now) = buckets();
        assert_eq!(buckets.charge(account(1, 1024.0), 12_288.0, now), 2 * SECOND);
        assert_eq!(buckets.charge(account(1, 1.0), 0.0, now), 2 * SECOND);
        assert_eq!(buckets.charge(account(1, 1024.0), 0.0, now), Duration::ZERO);
    }

    #[test]
    fn extreme_quotas_give_bounded_delays() {
        let (mut buckets, now) = buckets();
        assert_eq!(buckets.charge(account(1, f64::MIN_POSITIVE), 1e9, now), MAX_DELAY);
        assert_eq!(buckets.charge(account(2, f64::MAX), 1e9, now), Duration::ZERO);
        assert_eq!(buckets.charge(account(2, f64::MAX), 1e9, now + 5 * SECOND), Duration::ZERO);
    }

    #[test]
    fn new_clients_share_a_bucket_while_the_table_is_full() {
        let (mut buckets, now) = buckets();
        let full = MAX_BUCKETS as u64;
        for id in 0..full {
            buckets.charge(account(id, 100.0), 100.0, now);
        }
        assert_eq!(buckets.charge(account(full, 100.0), 1000.0, now), Duration::ZERO);
        assert_eq!(buckets.charge(account(full + 1, 100.0), 100.0, now), SECOND);
        assert_eq!(buckets.buckets.len(), MAX_BUCKETS + 1);

        assert_eq!(buckets.charge(account(full + 2, 100.0), 1000.0, now + 2 * SECOND), Duration::ZERO);
        assert_eq!(buckets.buckets.len(), 2);
    }
}
