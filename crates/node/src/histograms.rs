//! Reads the buckets of a family of histograms, which `prometheus_client` reveals only by encoding them.

use std::collections::BTreeMap;

use prometheus_client::encoding::text;
use prometheus_client::registry::{Metric, Registry};

/// By the value of the family's one label.
#[derive(Clone, Default)]
pub struct Histograms(pub BTreeMap<String, Histogram>);

#[derive(Clone, Default)]
pub struct Histogram {
    pub sum: f64,
    /// Each bucket's upper bound, and the number of values up to it. The last bound is infinite.
    buckets: Vec<(f64, u64)>,
}

impl Histograms {
    pub fn read(family: impl Metric) -> Self {
        let mut registry = Registry::default();
        let mut encoded = String::new();
        registry.register("duration", "", family);
        text::encode(&mut encoded, &registry).expect("writing to a string does not fail");
        let mut histograms = Self::default();
        for line in encoded.lines() {
            histograms.parse(line);
        }
        histograms
    }

    /// What has been added since an earlier reading.
    pub fn since(&self, earlier: &Self) -> Self {
        let mut added = self.clone();
        for (label, histogram) in &mut added.0 {
            let Some(earlier) = earlier.0.get(label) else { continue };
            histogram.sum -= earlier.sum;
            for ((_, count), (_, earlier)) in histogram.buckets.iter_mut().zip(&earlier.buckets) {
                *count = count.saturating_sub(*earlier);
            }
        }
        added
    }

    fn parse(&mut self, line: &str) -> Option<()> {
        let (labels, value) = line.rsplit_once("\"} ")?;
        if let Some(labels) = labels.strip_prefix("duration_sum{") {
            let (_, label) = labels.split_once("=\"")?;
            self.0.entry(label.to_owned()).or_default().sum = value.parse().ok()?;
        } else {
            let (bound, labels) = labels.strip_prefix("duration_bucket{le=\"")?.split_once("\",")?;
            let (_, label) = labels.split_once("=\"")?;
            self.0.entry(label.to_owned()).or_default().buckets.push((bound.parse().ok()?, value.parse().ok()?));
        }
        Some(())
    }
}

impl Histogram {
    pub fn count(&self) -> u64 {
        self.buckets.last().map_or(0, |(_, count)| *count)
    }

    /// As PromQL's `histogram_quantile`: linear within a bucket, and at most the highest finite bound.
    pub fn quantile(&self, rank: f64) -> f64 {
        let wanted = rank * self.count() as f64;
        let mut lower = 0.0;
        let mut below = 0;
        for &(upper, count) in &self.buckets {
            if count > 0 && count as f64 >= wanted {
                let share = (wanted - below as f64) / (count - below) as f64;
                return if upper.is_finite() { lower + (upper - lower) * share } else { lower };
            }
            (lower, below) = (upper, count);
        }
        f64::NAN
    }
}
