//! Compares the busiest partition that this broker leads in each topic with the topic's other partitions.
//!
//! The local replicas rule out most topics. For the others, the broker asks the leaders of the remaining partitions
//! where their logs end. It uses the answers in the next round, so that no round waits for another broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use vltava_history::{Samples, Subject, Totals, metrics};
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::{ClusterImage, TopicImage};
use vltava_peer::positions::Position;
use vltava_protocol::batch;
use vltava_types::{Offset, PartitionIndex, TopicPartition};

use crate::Broker;
use crate::metrics::TopicCounter;
use crate::partition::{Isolation, Partition, ReadMode, ReadRequest};

/// A partition with fewer records in a round is not compared.
const MIN_RECORDS: u64 = 50;

/// The busiest candidates are compared, with at most this many partitions of other brokers in all.
const MAX_CANDIDATES: usize = 100;
const MAX_REMOTE_PARTITIONS: usize = 5_000;

/// A larger batch is not searched for a key.
const MAX_BATCH_BYTES: usize = 64 << 10;
const MAX_UNCOMPRESSED_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HotPartitions {
    topic_records: Totals,
    local_ends: Totals,
    remote_ends: Totals,
    /// Those of the previous round, which lasted `elapsed_ms`.
    candidates: Vec<Candidate>,
    elapsed_ms: u64,
    asking: Option<JoinHandle<BTreeMap<TopicPartition, Offset>>>,
}

/// A partition that has got more records than the other local replicas of its topic together.
struct Candidate {
    topic: Arc<TopicImage>,
    id: TopicPartition,
    records: u64,
    other_local_records: u64,
    /// The partitions without an in-sync replica on this broker.
    remote: Vec<TopicPartition>,
}

impl HotPartitions {
    pub fn sample(&mut self, broker: &Broker, samples: &mut Samples) {
        self.push_candidates(broker, samples);
        let image = broker.image();
        self.candidates = self.find_candidates(broker, &image);
        self.elapsed_ms = samples.elapsed_ms();
        self.ask_leaders(broker, image);
    }

    fn push_candidates(&mut self, broker: &Broker, samples: &mut Samples) {
        let answer = self.asking.take().and_then(|asking| {
            asking.abort();
            asking.now_or_never()?.ok()
        });
        let ends = answer.unwrap_or_default().into_iter();
        let growth = ends.filter_map(|(id, end)| Some((id, growth(&mut self.remote_ends, id, end)?)));
        let growth = BTreeMap::from_iter(growth);
        self.remote_ends.end_round();

        let per_second = |records: u64| records as f64 * 1000.0 / self.elapsed_ms.max(1) as f64;
        for candidate in &self.candidates {
            let remote_records: Option<u64> = candidate.remote.iter().map(|id| growth.get(id)).sum();
            let Some(remote_records) = remote_records else { continue };
            let other_records = candidate.other_local_records + remote_records;
            if candidate.records <= other_records {
                continue;
            }
            let topic = Subject::topic(&candidate.topic.name);
            let partition = topic.clone().with_partition(candidate.id.partition.value());
            let has_keys = broker.replicas.partition(candidate.id).and_then(|replica| has_keys(&replica));
            samples.push(metrics::TOPIC_PARTITIONS, topic, candidate.topic.partitions.len() as f64);
            samples.push(metrics::HOT_PARTITION_HAS_KEYS, partition.clone(), f64::from(has_keys == Some(true)));
            samples.push(metrics::HOT_PARTITION_OTHER_RECORDS, partition.clone(), per_second(other_records));
            samples.push(metrics::HOT_PARTITION_RECORDS, partition, per_second(candidate.records));
        }
    }

    fn find_candidates(&mut self, broker: &Broker, image: &ClusterImage) -> Vec<Candidate> {
        let mut candidates = vec![];
        for (name, counts) in broker.counters.topics(image).1 {
            let Some(topic) = image.topic_by_name(name) else { continue };
            let is_written = self.topic_records.growth(topic.topic_id, counts.get(TopicCounter::RecordsIn)) > 0;
            if is_written && topic.partitions.len() > 1 {
                candidates.extend(self.candidate(broker, topic));
            }
        }
        self.topic_records.end_round();
        self.local_ends.end_round();

        candidates.sort_by_key(|candidate| std::cmp::Reverse(candidate.records));
        candidates.truncate(MAX_CANDIDATES);
        let mut allowed = MAX_REMOTE_PARTITIONS;
        candidates.retain(|candidate| {
            let Some(left) = allowed.checked_sub(candidate.remote.len()) else { return false };
            allowed = left;
            true
        });
        candidates
    }

    fn candidate(&mut self, broker: &Broker, topic: &Arc<TopicImage>) -> Option<Candidate> {
        let mut local = vec![];
        let mut remote = vec![];
        for (index, state) in (0..).zip(&topic.partitions) {
            // Producers avoid a partition without a leader.
            let is_led_here = state.leader? == broker.node_id;
            let id = TopicPartition { topic_id: topic.topic_id, partition: PartitionIndex(index) };
            match broker.replicas.partition(id).filter(|_| state.isr.contains(&broker.node_id)) {
                Some(replica) => {
                    local.push((growth(&mut self.local_ends, id, replica.log_end_offset()), is_led_here, id));
                }
                None => remote.push(id),
            }
        }
        let total = local.iter().map(|(records, ..)| *records).sum::<Option<u64>>()?;
        let (records, is_led_here, id) = local.into_iter().max()?;
        let records = records?;
        let other_local_records = total - records;
        if !is_led_here || records < MIN_RECORDS || records <= other_local_records {
            return None;
        }
        Some(Candidate { topic: Arc::clone(topic), id, records, other_local_records, remote })
    }

    fn ask_leaders(&mut self, broker: &Broker, image: Arc<ClusterImage>) {
        let remote = self.candidates.iter().flat_map(|candidate| &candidate.remote);
        let at_end = |id: &TopicPartition| Position { partition: *id, offset: Offset(i64::MAX), with_timestamp: false };
        let positions = Vec::from_iter(remote.map(at_end));
        if positions.is_empty() {
            return;
        }
        let replicas = Arc::clone(&broker.replicas);
        self.asking = Some(task::spawn(async move {
            let found = replicas.ask_leaders(&image, &positions).await;
            found.into_iter().map(|(index, info)| (positions[index].partition, info.high_watermark)).collect()
        }));
    }
}

impl Drop for HotPartitions {
    fn drop(&mut self) {
        self.asking.iter().for_each(JoinHandle::abort);
    }
}

fn growth(ends: &mut Totals, id: TopicPartition, end: Offset) -> Option<u64> {
    ends.growth_if_known(id, end.value().unsigned_abs())
}

/// Looks at one of the last records. `None` if that would need the disk.
fn has_keys(replica: &Partition) -> Option<bool> {
    let request = ReadRequest {
        // The very last may be a transaction's marker.
        offset: Offset(replica.high_watermark().value() - 2),
        max_bytes: MAX_BATCH_BYTES,
        max_copied_bytes: MAX_BATCH_BYTES,
        at_least_one_batch: false,
        isolation: Isolation::ReadUncommitted,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        allow_follower: false,
    };
    let bytes = replica.read_records(&request, ReadMode::WarmCopy).ok()?.read.records;
    if batch::BatchHeader::parse(&bytes).ok()?.is_control() {
        return None;
    }
    let record = batch::records(&bytes, MAX_UNCOMPRESSED_BYTES).ok()?.next()?.ok()?;
    Some(record.key.is_some())
}
