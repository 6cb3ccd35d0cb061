//! Counts and recent percentiles of requests, derived at the scrape from the histograms of their durations.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use vltava_broker::metrics::Metrics;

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

/// By API, each bucket's upper bound in seconds and the number of requests up to it. The last bound is infinite.
type Histograms = BTreeMap<String, Vec<(f64, u64)>>;

impl RequestTimes {
    pub(super) fn read(&self, metrics: &Metrics, now: Instant) -> Vec<Requests> {
        let mut samples = self.0.lock();
        let current = histograms(metrics);
        if samples.newer_at.is_none_or(|at| now.duration_since(at) >= WINDOW) {
            samples.older = std::mem::replace(&mut samples.newer, current.clone());
            samples.newer_at = Some(now);
        }
        let requests = current.into_iter().map(|(api, mut buckets)| {
            let count = buckets.last().map_or(0, |(_, count)| *count);
            for ((_, count), (_, older)) in buckets.iter_mut().zip(samples.older.get(&api).into_iter().flatten()) {
                *count = count.saturating_sub(*older);
            }
            let percentiles = QUANTILES.map(|(label, rank)| (label, 1000.0 * quantile(&buckets, rank)));
            Requests { api, count, percentiles }
        });
        requests.collect()
    }
}

/// `prometheus_client` reveals a histogram's buckets only by encoding them.
fn histograms(metrics: &Metrics) -> Histograms {
    let (mut registry, mut encoded) = (Registry::default(), String::new());
    registry.register("duration", "", metrics.request_duration.clone());
    text::encode(&mut encoded, &registry).expect("writing to a string does not fail");
    let mut histograms = Histograms::new();
    for (api, bucket) in encoded.lines().filter_map(parse_bucket) {
        histograms.entry(api.to_owned()).or_default().push(bucket);
    }
    histograms
}

fn parse_bucket(line: &str) -> Option<(&str, (f64, u64))> {
    let (bound, rest) = line.strip_prefix("duration_bucket{le=\"")?.split_once("\",api=\"")?;
    let (api, count) = rest.split_once("\"} ")?;
    Some((api, (bound.parse().ok()?, count.parse().ok()?)))
}

/// As PromQL's `histogram_quantile`: linear within a bucket, and at most the highest finite bound.
fn quantile(buckets: &[(f64, u64)], rank: f64) -> f64 {
    let wanted = rank * buckets.last().map_or(0, |(_, count)| *count) as f64;
    let (mut lower, mut below) = (0.0, 0);
    for &(upper, count) in buckets {
        if count > 0 && count as f64 >= wanted {
            let share = (wanted - below as f64) / (count - below) as f64;
            return if upper.is_finite() { lower + (upper - lower) * share } else { lower };
        }
        (lower, below) = (upper, count);
    }
    f64::NAN
}

#[cfg(test)]
mod tests {
    use vltava_broker::metrics::ApiLabel;

    use super::*;

    #[test]
    fn percentiles_forget_old_requests_and_the_count_does_not() {
        let (metrics, times, start) = (Metrics::default(), RequestTimes::default(), Instant::now());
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
