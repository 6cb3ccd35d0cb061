//! The counters and histograms of a broker. Gauges (offsets, leadership, sizes) are not stored here; the metrics
//! endpoint reads them at each scrape.
//!
//! Label cardinality is bounded: about sixty API names, the listener names and the SASL mechanisms.

pub(crate) mod clients;
mod counters;
pub(crate) mod group_series;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use vltava_replica::metrics::duration_histogram;
pub use vltava_replica::metrics::{FlushDurations, LogDirLabel};
use vltava_security::sasl::Mechanism;

pub use counters::{Counters, ListenerCounters, TopicCounter, TopicCounts};

/// Shared by all connections of one broker. Cheap to clone: clones count together.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Seconds from the last byte of a request until its response is ready to be written. Includes waits that the
    /// client requested: long polls, replica acknowledgements and rebalances.
    pub request_duration: Family<ApiLabel, Histogram>,
}

/// The API name as a label.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct ApiLabel {
    pub api: &'static str,
}

/// Counts SASL logins. Clones count together.
#[derive(Clone, Debug, Default)]
pub struct Logins(pub Family<LoginLabels, Counter>);

/// The labels of [`Logins`].
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct LoginLabels {
    listener: String,
    mechanism: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LoginOutcome {
    Success,
    Reauthenticated,
    Failure,
    /// A request arrived after its SASL session had expired.
    Expired,
}

impl Logins {
    /// `mechanism` is `None` if the client did not choose an enabled one.
    pub(crate) fn count(&self, listener: &str, mechanism: Option<Mechanism>, outcome: LoginOutcome) {
        let outcome = match outcome {
            LoginOutcome::Success => "success",
            LoginOutcome::Reauthenticated => "reauthenticated",
            LoginOutcome::Failure => "failure",
            LoginOutcome::Expired => "expired",
        };
        let mechanism = mechanism.map_or("none", Mechanism::name);
        self.0.get_or_create(&LoginLabels { listener: listener.to_owned(), mechanism, outcome }).inc();
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self { request_duration: Family::new_with_constructor(duration_histogram) }
    }
}

impl Metrics {
    pub(crate) fn durations(&self, api: &'static str) -> Histogram {
        self.request_duration.get_or_create(&ApiLabel { api }).clone()
    }
}
