//! Limits the rate of new client connections: for the broker, for a listener and for an address (KIP-612).

use std::hash::{BuildHasher as _, Hash};
use std::time::Duration;

use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::quotas::IpQuota;

use super::buckets::{Account, Buckets};
use super::{QuotaLabel, Quotas};
use crate::api::ConnectionInfo;
use crate::config::BrokerConfig;

const SETTING: &str = "max.connection.creation.rate";

/// Clients give up a connection after this long by default.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// What to do with a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    ServeAfter(Duration),
    /// The delay keeps the client from reconnecting at once.
    CloseAfter(Duration),
}

impl Quotas {
    pub(crate) fn on_connection(&self, config: &BrokerConfig, image: &ClusterImage, info: &ConnectionInfo) -> Verdict {
        let configured = |name: &str| {
            let rate = config.with_image(image).broker_number(name).filter(|rate| *rate < i64::from(i32::MAX))?;
            Some(self.connection_account(SETTING, name, rate as f64))
        };
        // As in Kafka, the inter-broker listener has only its own limit, unless it is the only listener.
        let is_exempt = info.listener == config.inter_broker_listener && config.listeners.len() > 1;
        let broker = configured(SETTING).filter(|_| !is_exempt);
        let listener = configured(&format!("listener.name.{}.{SETTING}", info.listener.to_ascii_lowercase()));
        let ip = info.peer.ip();
        let address =
            image.client_quotas.connection_rate(ip).map(|rate| self.connection_account(IpQuota::KEY, ip, rate.into()));
        let limits = [(address, Duration::ZERO), (listener, MAX_WAIT), (broker, MAX_WAIT)];
        let limits: Vec<_> = limits.into_iter().filter_map(|(account, wait)| Some((account?, wait))).collect();
        let verdict = decide(&mut self.buckets.lock(), &limits, self.window, Instant::now());
        let (Verdict::ServeAfter(delay) | Verdict::CloseAfter(delay)) = verdict;
        self.throttled.get_or_create(&QuotaLabel { quota: IpQuota::KEY }).inc_by(delay.as_secs_f64());
        verdict
    }

    /// As in Kafka, a rate of 0 still admits a connection each second.
    fn connection_account(&self, kind: &str, owner: impl Hash, rate: f64) -> Account {
        Account {
            id: self.hasher.hash_one((kind, owner)),
            overflow_id: self.hasher.hash_one(kind),
            rate: rate.max(1.0),
        }
    }
}

/// Each limit is an account, and the longest that a connection waits for it. A closed connection is charged to none.
fn decide(buckets: &mut Buckets, limits: &[(Account, Duration)], window: Duration, now: Instant) -> Verdict {
    let mut longest = Duration::ZERO;
    for (index, (account, max_wait)) in limits.iter().enumerate() {
        let delay = buckets.charge(*account, 1.0, now);
        if delay > *max_wait {
            for (charged, _) in &limits[..=index] {
                buckets.charge(*charged, -1.0, now);
            }
            return Verdict::CloseAfter(delay.min(window));
        }
        longest = longest.max(delay);
    }
    Verdict::ServeAfter(longest)
}

#[cfg(test)]
mod tests {
    use super::Verdict::{CloseAfter, ServeAfter};
    use super::*;

    #[test]
    fn connections_wait_up_to_a_limit_and_closed_ones_cost_nothing() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut buckets = Buckets::new(second, start);
        let limits = [(Account { id: 1, overflow_id: 0, rate: 1.0 }, second)];
        let verdicts = [0, 0, 0, 0, 1].map(|at| decide(&mut buckets, &limits, second, start + at * second));
        let expected = [
            ServeAfter(Duration::ZERO),
            ServeAfter(second),
            CloseAfter(second),
            CloseAfter(second),
            ServeAfter(second),
        ];
        assert_eq!(verdicts, expected);
    }
}
