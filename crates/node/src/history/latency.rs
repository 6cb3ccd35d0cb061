//! Samples the number and the durations of a broker's requests, and the durations of its commits to disk.

use vltava_broker::Broker;
use vltava_history::metrics::{NODE_COMMIT_MS, NODE_PRODUCE_MS, NODE_PRODUCE_P99_MS, NODE_REQUEST_MS, NODE_REQUESTS};
use vltava_history::{Samples, Subject};

use crate::histograms::Histograms;

/// The frequent requests that wait neither for records, nor for replicas, nor for a group.
const IMMEDIATE_APIS: [&str; 6] =
    ["ApiVersions", "FindCoordinator", "Heartbeat", "ListOffsets", "Metadata", "OffsetFetch"];

/// The histograms of the previous round.
#[derive(Default)]
pub struct Latency {
    requests: Histograms,
    commits: Histograms,
}

impl Latency {
    /// A mean of no durations is not a number, and so leaves a gap.
    pub fn sample(&mut self, broker: &Broker, samples: &mut Samples) {
        let node = || Subject::node(broker.node_id.value());
        let requests = advance(&mut self.requests, Histograms::read(broker.metrics.request_duration.clone()));
        samples.push_rate(NODE_REQUESTS, node(), requests.0.values().map(|it| it.count()).sum());
        if let Some(produce) = requests.0.get("Produce") {
            samples.push(NODE_PRODUCE_MS, node(), 1000.0 * produce.sum / produce.count() as f64);
            samples.push(NODE_PRODUCE_P99_MS, node(), 1000.0 * produce.quantile(0.99));
        }
        let immediate = IMMEDIATE_APIS.iter().filter_map(|api| requests.0.get(*api));
        let (seconds, count) = immediate.fold((0.0, 0), |(seconds, count), it| (seconds + it.sum, count + it.count()));
        samples.push(NODE_REQUEST_MS, node(), 1000.0 * seconds / count as f64);

        let commits = advance(&mut self.commits, Histograms::read(broker.replicas.flush_durations().clone()));
        let slowest = commits.0.values().map(|it| it.sum / it.count() as f64).fold(f64::NAN, f64::max);
        samples.push(NODE_COMMIT_MS, node(), 1000.0 * slowest);
    }
}

/// Returns what has been added.
fn advance(previous: &mut Histograms, current: Histograms) -> Histograms {
    let added = current.since(previous);
    *previous = current;
    added
}
