//! The registry's metrics. `docs/develop/schemas.md` lists them.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::Registry;

type Status = [(&'static str, u16); 1];

pub struct Metrics(Family<Status, Histogram>);

impl Default for Metrics {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.00025, 4.0, 9))))
    }
}

impl Metrics {
    pub fn on_response(&self, status: u16, duration: Duration) {
        self.0.get_or_create(&[("status", status)]).observe(duration.as_secs_f64());
    }
}

impl Registry {
    /// Adds the metrics of one scrape, if the registry is in use. Also starts catching up, for the next scrape.
    pub fn register_metrics(&self, metrics: &mut prometheus_client::registry::Registry) {
        let Some(is_available) = self.0.reader.is_available() else { return };
        self.0.reader.refresh();
        let metrics = metrics.sub_registry_with_prefix("vltava_schema_registry");
        metrics.register("request_duration_seconds", "HTTP requests, by status", self.0.metrics.0.clone());
        let usage = self.0.reader.last().state.usage();
        for (name, help, value) in [
            ("available", "Whether the last attempt to read _schemas succeeded", is_available.into()),
            ("versions", "Versions of all subjects, including soft-deleted ones", usage.versions),
            ("schema_bytes", "The size of all distinct schemas", usage.bytes),
            ("skipped_records", "Records of _schemas that cannot be used", usage.skipped_records),
        ] {
            metrics.register(name, help, ConstGauge::new(value as i64));
        }
    }
}
