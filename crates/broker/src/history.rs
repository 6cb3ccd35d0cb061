//! The sources of a broker's history. Each reads counters that the broker keeps anyway, off the request paths.

mod traffic;

mod groups;
mod hot_partitions;
pub(crate) mod producers;
mod write_waits;

use vltava_history::Samples;

use crate::Broker;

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
