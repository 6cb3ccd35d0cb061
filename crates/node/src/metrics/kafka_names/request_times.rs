//! Counts and recent percentiles of requests, derived at the scrape from the histograms of their durations.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_broker::metrics::Metrics;

use crate::histograms::Histograms;

/// The minimum period that the percentiles cover, once the node has run that long.
const WINDOW: Duration = Duration::from_secs(60);

/// Kafka's percentiles, as the JMX Exporter's rules label them.
const QUANTILES: [(&str, f64); 6] =
    [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];

/// Remembers the histograms of two earlier scrapes.
#[derive(Default)]
pub(super) struct RequestTimes(Mutex<Samples>);

/// The requests of one API.
pub(super) struct Requests {
    pub api: String,
    /// Since the node's start.
    pub count: u64,
    /// Milliseconds by quantile. NaN without a recent request.
    pub percentiles: [(&'static str, f64); QUANTILES.len()],
}

#[derive(Default)]
struct Samples {
    older: Histograms,
    newer: Histograms,
    newer_at: Option<Instant>,
}

impl RequestTimes {
    pub(super) fn read(&self, metrics: &Metrics, now: Instant) -> Vec<Requests> {
        let mut samples = self.0.lock();
        let current = Histograms::read(metrics.request_duration.clone());
        if samples.newer_at.is_none_or(|at| now.duration_since(at) >= WINDOW) {
            samples.older = std::mem::replace(&mut samples.newer, current.clone());
            samples.newer_at = Some(now);
        }
        let recent = current.since(&samples.older);
        let requests = current.0.into_iter().zip(recent.0.values()).map(|((api, all), recent)| {
            let percentiles = QUANTILES.map(|(label, rank)| (label, 1000.0 * recent.quantile(rank)));
            Requests { api, count: all.count(), percentiles }
        });
        requests.collect()
    }
}

#[cfg(test)]
mod tests {
    use vltava_broker::metrics::ApiLabel;

    use super::*;

    #[test]
    fn percentiles_forget_old_requests_and_the_count_does_not() {
        let metrics = Metrics::default();
        let times = RequestTimes::default();
        let start = Instant::now();
        let check = |at_s, durations: &[f64], expected: &str| {
            let histogram = metrics.request_duration.get_or_create(&ApiLabel { api: "Produce" }).clone();
            durations.iter().for_each(|seconds| histogram.observe(*seconds));
            let read = times.read(&metrics, start + Duration::from_secs(at_s));
            let Requests { api, count, percentiles: [(_, median), .., (_, highest)] } = &read[0];
            assert_eq!(format!("{api} {count} {median:.1} {highest:.1}"), expected);
        };
        check(0, &[0.001, 0.001], "Produce 2 1.2 1.6");
        check(30, &[3600.0], "Produce 3 1.4 13107.2");
        check(60, &[], "Produce 3 13107.2 13107.2");
        check(120, &[], "Produce 3 NaN NaN");
    }
}
