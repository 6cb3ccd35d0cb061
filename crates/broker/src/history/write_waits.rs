//! The longest times for which writes have waited for a disk and for each follower.

use vltava_history::{Samples, Subject, metrics};

use crate::Broker;

pub(super) fn sample(broker: &Broker, samples: &mut Samples) {
    let node = Subject::node(broker.node_id.value());
    for (follower, lag_ms) in broker.replicas.take_longest_follower_lags() {
        samples.push(metrics::NODE_FOLLOWER_WAIT_MS, node.clone().with_label(follower.to_string()), lag_ms as f64);
    }
    samples.push(metrics::NODE_LONGEST_COMMIT_MS, node, broker.replicas.take_longest_flush().as_millis() as f64);
}
