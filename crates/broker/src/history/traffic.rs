//! Samples the traffic and the size of a broker, of its topics and of its busiest partitions.

use std::collections::BTreeMap;

use vltava_history::metrics::{
    NODE_BYTES_IN, NODE_BYTES_OUT, NODE_DISK_USED, NODE_RECORDS_IN, PARTITION_RECORDS_IN, TOPIC_BYTES_IN,
    TOPIC_BYTES_OUT, TOPIC_RECORDS_IN, TOPIC_SIZE,
};
use vltava_history::{Samples, Subject, Totals};
use vltava_metadata::ClusterImage;

use crate::Broker;
use crate::metrics::TopicCounter;

#[derive(Default)]
pub(super) struct Traffic {
    counters: Totals,
    log_end_offsets: Totals,
}

impl Traffic {
    pub fn sample(&mut self, broker: &Broker, samples: &mut Samples) {
        let image = broker.image();
        self.sample_requests(broker, &image, samples);
        self.sample_logs(broker, &image, samples);
    }

    fn sample_requests(&mut self, broker: &Broker, image: &ClusterImage, samples: &mut Samples) {
        let (total, topics) = broker.counters.topics(image);
        for (counter, of_node, of_topic) in [
            (TopicCounter::BytesIn, NODE_BYTES_IN, TOPIC_BYTES_IN),
            (TopicCounter::BytesOut, NODE_BYTES_OUT, TOPIC_BYTES_OUT),
            (TopicCounter::RecordsIn, NODE_RECORDS_IN, TOPIC_RECORDS_IN),
        ] {
            let count = self.counters.growth(of_node.name, total.get(counter));
            samples.push_rate(of_node, Subject::node(broker.node_id.value()), count);
            for (name, counts) in &topics {
                let count = self.counters.growth((of_topic.name, image.topic_id(name)), counts.get(counter));
                samples.push_with(of_topic, samples.rate(count), || Subject::topic(name));
            }
        }
        self.counters.end_round();
    }

    /// A partition's rate is that of its log end offset, so the markers of transactions count as records.
    fn sample_logs(&mut self, broker: &Broker, image: &ClusterImage, samples: &mut Samples) {
        let mut used_bytes = 0;
        let mut led_bytes = BTreeMap::<&str, u64>::new();
        for (id, partition) in image.partitions_hosted_by(broker.node_id) {
            let Some((replica, topic)) = broker.replicas.partition(id).zip(image.topic_name(id.topic_id)) else {
                continue;
            };
            let size_bytes = replica.size_bytes();
            used_bytes += size_bytes;
            if partition.leader != Some(broker.node_id) {
                continue;
            }
            *led_bytes.entry(topic).or_default() += size_bytes;
            let log_end_offset = u64::try_from(replica.log_end_offset().value()).unwrap_or(0);
            if let Some(count @ 1..) = self.log_end_offsets.growth_if_known(id, log_end_offset) {
                let subject = || Subject::topic(topic).with_partition(id.partition.value());
                samples.push_with(PARTITION_RECORDS_IN, samples.rate(count), subject);
            }
        }
        self.log_end_offsets.end_round();
        samples.push(NODE_DISK_USED, Subject::node(broker.node_id.value()), used_bytes as f64);
        for (topic, bytes) in led_bytes {
            samples.push_with(TOPIC_SIZE, bytes as f64, || Subject::topic(topic));
        }
    }
}
