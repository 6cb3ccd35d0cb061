//! Tells a follower that keeps delaying commits from one that had a hiccup.
//!
//! Such a follower stays in the ISR until it lags by `replica.lag.time.max.ms`. Its partitions share one link, so a busy
//! topic delays the commits of quiet ones too.

/// A smaller lag is no delay.
const MIN_LAG_MS: i64 = 2_000;

/// A delay ends after this long without such a lag. The lag falls with each acknowledgement, and then grows again.
const MAX_GAP_MS: i64 = 3_000;

/// A delay is reported once it has lasted this long.
const MIN_DURATION_MS: i64 = 10_000;

/// For how long one follower has delayed the commits of a broker. Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct FollowerDelay {
    first_ms: i64,
    last_ms: i64,
    lag_ms: i64,
}

impl FollowerDelay {
    /// Starts or continues a delay with the follower's largest lag in any partition. `None` if there is no delay.
    #[must_use]
    pub fn on_lag(known: Option<Self>, lag_ms: i64, now_ms: i64) -> Option<Self> {
        let known = known.filter(|delay| now_ms - delay.last_ms <= MAX_GAP_MS);
        if lag_ms < MIN_LAG_MS {
            return known;
        }
        Some(Self { first_ms: known.map_or(now_ms, |delay| delay.first_ms), last_ms: now_ms, lag_ms })
    }

    /// The latest lag, if the delay has lasted long enough to be reported.
    #[must_use]
    pub fn lasting_lag_ms(&self) -> Option<i64> {
        (self.last_ms - self.first_ms >= MIN_DURATION_MS).then_some(self.lag_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::FollowerDelay;

    /// Takes one lag for each second, in seconds. Returns the reported lag after each.
    fn check(lags: &str) -> String {
        let mut delay = None;
        let reported = (0..).zip(lags.bytes()).map(|(second, lag)| {
            delay = FollowerDelay::on_lag(delay, i64::from(lag - b'0') * 1000, second * 1000);
            delay.and_then(|delay| delay.lasting_lag_ms()).map_or("-".to_owned(), |lag_ms| (lag_ms / 1000).to_string())
        });
        reported.collect()
    }

    #[test]
    fn only_a_lasting_delay_is_reported_and_only_until_it_ends() {
        assert_eq!(check("23123123123400000"), "----------34444--");
        assert_eq!(check("23456780000234567"), "-----------------");
        assert_eq!(check("11111111111111111"), "-----------------");
    }
}
