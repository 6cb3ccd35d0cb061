//! A byte-rate limit that tasks share, and whose rate may change at any time. It throttles replication to out-of-sync
//! replicas (KIP-73), moves between log directories (KIP-113), compaction, the scrub and tiered storage.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::rate::TokenBucket;

/// A rate limiter. The caller waits until [`Quota::pause`] returns zero, transfers data, and then calls
/// [`Quota::record`].
pub struct Quota(Mutex<TokenBucket>);

impl Default for Quota {
    fn default() -> Self {
        Self(Mutex::new(*TokenBucket::new().pay(0.0, Instant::now())))
    }
}

impl Quota {
    /// Records transferred bytes.
    pub fn record(&self, bytes: u64) {
        self.0.lock().charge(bytes as f64);
    }

    /// How long to wait until the recorded bytes are within the current rate.
    pub fn pause(&self, bytes_per_second: u64) -> Duration {
        self.0.lock().pay(bytes_per_second as f64, Instant::now()).pause(bytes_per_second as f64)
    }

    /// Records bytes whose transfer began at `began`, and returns the pause after them.
    pub(crate) fn pause_after(&self, bytes: u64, bytes_per_second: f64, began: Instant) -> Duration {
        let mut bucket = self.0.lock();
        bucket.pay(bytes_per_second, began).charge(bytes as f64);
        bucket.pay(bytes_per_second, Instant::now()).pause(bytes_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_transfer_counts_but_idle_time_does_not() {
        let quota = Quota::default();
        let ms = Duration::from_millis;
        for (spent, pause) in [(0, 250), (125, 125), (300, 0)] {
            tokio::time::sleep(ms(1000)).await;
            let began = Instant::now();
            tokio::time::advance(ms(spent)).await;
            assert_eq!(quota.pause_after(1000, 4000.0, began), ms(pause));
        }
    }
}
