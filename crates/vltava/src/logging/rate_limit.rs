//! Limits the rate of events by call site, so that a flood of one kind cannot crowd out the others.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::Metadata;
use tracing::callsite::Identifier;

/// Each call site may log a burst of events, and then one per interval.
#[derive(Clone, Copy)]
pub struct Rate {
    pub burst: u32,
    pub interval: Duration,
}

pub struct RateLimits {
    rate: Rate,
    buckets: Mutex<HashMap<Identifier, Bucket>>,
}

impl RateLimits {
    pub fn new(rate: Rate) -> Self {
        Self { rate, buckets: Mutex::default() }
    }

    /// `None` drops the event. Otherwise the number of events that its call site dropped since the last admitted one.
    pub fn admit(&self, event: &Metadata<'_>) -> Option<u64> {
        let now = Instant::now();
        self.buckets.lock().entry(event.callsite()).or_insert(Bucket::new(now)).admit(self.rate, now)
    }
}

/// A token bucket, kept as the time at which it will be full again.
struct Bucket {
    full_at: Instant,
    dropped: u64,
}

impl Bucket {
    const fn new(now: Instant) -> Self {
        Self { full_at: now, dropped: 0 }
    }

    fn admit(&mut self, rate: Rate, now: Instant) -> Option<u64> {
        let full_at = self.full_at.max(now) + rate.interval;
        if full_at > now + rate.interval * rate.burst {
            self.dropped += 1;
            return None;
        }
        self.full_at = full_at;
        Some(std::mem::take(&mut self.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_beyond_the_burst_are_dropped_and_counted() {
        let rate = Rate { burst: 20_000, interval: Duration::from_millis(10) };
        let start = Instant::now();
        let mut bucket = Bucket::new(start);
        assert_eq!((0..20_007).filter_map(|_| bucket.admit(rate, start)).count(), 20_000);
        assert_eq!([(); 3].map(|()| bucket.admit(rate, start + 2 * rate.interval)), [Some(7), Some(0), None]);
    }
}
