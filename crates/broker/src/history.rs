//! The sources of a broker's history. Each reads counters that the broker keeps anyway, off the request paths.

mod traffic;

mod groups;
mod hot_partitions;
pub(crate) mod producers;
mod write_waits;

use vltava_history::Samples;
use vltava_history::findings::Finding;
use vltava_types::PartitionIndex;

use crate::Broker;
use crate::topic_creation::TRANSACTION_STATE_TOPIC;

/// What the sources remember from one round to the next.
#[derive(Default)]
pub struct Sources {
    groups: groups::Groups,
    hot_partitions: hot_partitions::HotPartitions,
    traffic: traffic::Traffic,
}

impl Sources {
    /// Takes the locks of partitions, so call it on a thread that may block.
    pub fn sample(&mut self, broker: &Broker, samples: &mut Samples) {
        self.groups.sample(broker, samples);
        self.hot_partitions.sample(broker, samples);
        producers::sample(broker, samples);
        write_waits::sample(broker, samples);
        self.traffic.sample(broker, samples);
        broker.counters.clients.sample(&broker.image(), samples);
    }
}

/// Whether this broker can still observe a finding. That of a group or a transactional id moves with its coordinator, and
/// that of a partition with its leader.
#[must_use]
pub fn is_judged_here(broker: &Broker, finding: &Finding) -> bool {
    let subject = &finding.subject;
    if let Some(group_id) = &subject.group {
        return broker.group_lags.watcher.follows(group_id);
    }
    let Some(index) = subject.partition else { return true };
    let image = broker.image();
    let topic = image.topic_by_name(subject.topic.as_deref().unwrap_or(TRANSACTION_STATE_TOPIC));
    let partition = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
    partition.is_none_or(|partition| partition.leader == Some(broker.node_id))
}
