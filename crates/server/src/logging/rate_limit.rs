//! Limits the rate of events by call site, so that a flood of one kind cannot crowd out the others.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::Metadata;
use tracing::callsite::Identifier;
use vltava_host::rate::TokenBucket;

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
        self.buckets.lock().entry(event.callsite()).or_default().admit(self.rate, now)
    }
}

#[derive(Default)]
struct Bucket {
    events: TokenBucket,
    dropped: u64,
}

impl Bucket {
    fn admit(&mut self, rate: Rate, now: Instant) -> Option<u64> {
        let is_admitted = self.events.admit(rate.interval, rate.burst, now);
        self.dropped += u64::from(!is_admitted);
        is_admitted.then(|| std::mem::take(&mut self.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_beyond_the_burst_are_dropped_and_counted() {
        let rate = Rate { burst: 20_000, interval: Duration::from_millis(10) };
        let start = Instant::now();
        let mut bucket = Bucket::default();
        assert_eq!((0..20_007).filter_map(|_| bucket.admit(rate, start)).count(), 20_000);
        assert_eq!([(); 3].map(|()| bucket.admit(rate, start + 2 * rate.interval)), [Some(7), Some(0), None]);
    }
}
