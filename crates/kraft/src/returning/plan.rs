//! Decides how Kafka finds the cluster: one metadata snapshot for all nodes, and the records that its queues need.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_coordinator::records::LogRecord;
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord, PartitionImage, PartitionRecord};
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
    TimestampMs, TopicId, TopicPartition,
};

use super::checks::{
    check_cluster, check_logs, check_stop, complete_replicas, keeps_deleted_records, names, partition_name, topic_name,
};
use super::snapshot::{self, Partition, Snapshot};
use super::{Findings, Log, Node, Refusal, Release, configs, queues, settings};
use crate::LogEnd;
use crate::conversion::SHARE_STATE_TOPIC;

/// The file for [`Plan::log_starts`].
pub const LOG_STARTS_FILE: &str = "log-start-offsets.json";

/// Kafka's default.
const SHARE_STATE_PARTITIONS: i32 = 50;

/// A follower refuses no batch for its size, but a smaller one fits every buffer.
const BATCH_BYTES: usize = 512 << 10;

/// A stopped cluster, as the voter with the most recent metadata log sees it.
pub struct Stopped<'a> {
    pub image: &'a ClusterImage,
    pub voters: &'a BTreeSet<BrokerId>,
    pub nodes: &'a BTreeMap<BrokerId, Node>,
    pub release: Release,
    /// Random, for the logins of Kafka's nodes.
    pub secret: &'a str,
    /// Random, for `__share_group_state`.
    pub new_topic_id: TopicId,
    pub now: TimestampMs,
}

#[derive(Debug)]
pub struct Plan {
    /// It names the snapshot's file.
    pub snapshot_end: LogEnd,
    pub snapshot: Bytes,
    pub appends: BTreeMap<BrokerId, Vec<Append>>,
    /// JSON with which `kafka-delete-records.sh` restores the log start offsets that Kafka can forget.
    pub log_starts: Option<String>,
}

/// Batches for the end of a leader's log. The log of `__share_group_state` is new.
#[derive(Clone, Debug)]
pub struct Append {
    pub topic: String,
    pub partition: TopicPartition,
    pub directory_id: DirectoryId,
    /// No replica has a record of this epoch, so one with a longer log truncates it.
    pub leader_epoch: LeaderEpoch,
    pub base_offset: Offset,
    pub batches: Bytes,
    /// The batches repeat the log's live records, and Kafka must not read the earlier ones.
    pub is_log_start: bool,
}

/// Where a copy of the metadata log ends.
#[must_use]
pub fn metadata_end(image: &ClusterImage) -> LogEnd {
    LogEnd { epoch: i32::try_from(image.term).unwrap_or(i32::MAX), offset: image.offset.0 + 1 }
}

/// The partitions of `__consumer_offsets` that Kafka can load from only some replicas. Any replica may lead later, so the
/// nodes must describe them again, as logs that need a restatement.
#[must_use]
pub fn restated_for_other_replicas(nodes: &BTreeMap<BrokerId, Node>, release: Release) -> BTreeSet<PartitionIndex> {
    let logs = || nodes.values().flat_map(|node| &node.logs);
    let is_refused = |log: &Log| queues::needs_restatement(&log.queue_records, release);
    let refused = BTreeSet::from_iter(logs().filter(|(_, log)| is_refused(log)).map(|(id, _)| id));
    logs().filter(|(id, log)| refused.contains(id) && !is_refused(log)).map(|(id, _)| id.partition).collect()
}

impl Stopped<'_> {
    /// `None` if `findings` has a refusal afterwards.
    pub fn plan(&self, findings: &mut Findings) -> Option<Plan> {
        check_cluster(self.image, self.release, findings);
        for (&node_id, node) in self.nodes {
            check_stop(self.image, node_id, node, findings);
            check_logs(self.image, node_id, node, findings);
            if metadata_end(self.image) < node.metadata_end {
                findings.refuse(Refusal::MetadataLog(node_id));
            }
        }
        if !findings.refusals.is_empty() {
            return None;
        }
        let mut partitions = self.elect_leaders(findings)?;
        let mut image = self.image.clone();
        let introductions = self.nodes.iter().map(|(id, node)| (*id, node.introduction.clone())).collect();
        let Self { release, voters, secret, .. } = *self;
        let cluster = settings::Cluster { image: self.image, release, voters, nodes: &introductions, secret };
        image.replay_all(&settings::records_for_nodes(&cluster));
        let appends = self.convert_queues(&mut image, &mut partitions, findings);
        let configs = configs::to_kafka(&image, release, findings);
        let mut snapshot_end = metadata_end(self.image);
        // Kafka takes a broker's next epoch from the offset of its registration.
        snapshot_end.offset = snapshot_end.offset.max(image.last_broker_epoch.0 + 1);
        let has_queues = !appends.is_empty();
        let snapshot = Snapshot { image: &image, partitions: &partitions, configs: &configs, release, has_queues };
        let snapshot = snapshot::encode(&snapshot, snapshot_end, self.now);
        let log_starts = self.log_starts(&partitions);
        findings.refusals.is_empty().then_some(Plan { snapshot_end, snapshot, appends, log_starts })
    }

    /// The offsets are the leaders', because those of a diverged replica may belong to other records.
    fn log_starts(&self, partitions: &BTreeMap<TopicPartition, Partition>) -> Option<String> {
        let mut entries = vec![];
        for (&id, partition) in partitions {
            let mut logs = partition.replicas.iter().filter_map(|broker| self.log(*broker, id));
            if logs.any(|log| keeps_deleted_records(self.image, id, log)) {
                let offset = self.log(partition.leader, id).expect("a leader has a log").first_offset().value();
                // No character of a topic's name needs an escape.
                let topic = topic_name(self.image, id.topic_id);
                let index = id.partition;
                entries.push(format!(r#"{{"topic":"{topic}","partition":{index},"offset":{offset}}}"#));
            }
        }
        (!entries.is_empty()).then(|| format!("{{\"version\":1,\"partitions\":[\n{}\n]}}\n", entries.join(",\n")))
    }

    fn elect_leaders(&self, findings: &mut Findings) -> Option<BTreeMap<TopicPartition, Partition>> {
        let mut partitions = BTreeMap::new();
        let mut leaderless = vec![];
        for (id, partition) in self.image.partitions() {
            match self.leader(id, partition) {
                Some(leader) => _ = partitions.insert(id, self.led_by(leader, id, partition)),
                None => leaderless.push(partition_name(self.image, id)),
            }
        }
        if let Some(leaderless) = names(leaderless) {
            findings.refuse(Refusal::NoCompleteLog(leaderless));
            return None;
        }
        Some(partitions)
    }

    /// The most up-to-date of the complete replicas, which also keeps the most `acks=1` records.
    fn leader(&self, id: TopicPartition, partition: &PartitionImage) -> Option<BrokerId> {
        let rank = |(broker, log): &(BrokerId, &Log)| {
            (log.last_epoch(), log.end_offset, log.start_offset, partition.preferred_leader() == Some(*broker))
        };
        let candidates = complete_replicas(partition).filter_map(|broker| Some((broker, self.log(broker, id)?)));
        let (leader, log) = candidates.max_by_key(rank)?;
        // Vltava's next leader would repeat a DeleteRecords that it has missed. Kafka's would serve the records again.
        let deleted = self.image.elections.get(&id).and_then(|state| state.deleted);
        let has_missed_deletion = deleted.is_some_and(|(_, (epoch, end_offset))| {
            log.first_offset() < end_offset
                && end_offset <= log.end_offset
                && log.epochs.epoch_of(end_offset.plus(-1)) == Some(epoch)
        });
        let has_missed_trim = self.image.remote.logs.get(&id).is_some_and(|it| log.first_offset() < it.start_offset());
        (!has_missed_deletion && !has_missed_trim).then_some(leader)
    }

    /// The leader is the only member of the ISR, so Kafka waits for it instead of electing a shorter log.
    fn led_by(&self, leader: BrokerId, id: TopicPartition, partition: &PartitionImage) -> Partition {
        let directory = |broker: &BrokerId| match self.log(*broker, id) {
            Some(log) => log.directory_id,
            None => self.nodes.get(broker).and_then(|node| node.directory_ids.first().copied()).unwrap_or_default(),
        };
        Partition {
            replicas: partition.replicas.clone(),
            directories: partition.replicas.iter().map(directory).collect(),
            leader,
            leader_epoch: LeaderEpoch(partition.leader_epoch.0 + 1),
            partition_epoch: PartitionEpoch(partition.partition_epoch.0 + 1),
        }
    }

    fn log(&self, broker: BrokerId, id: TopicPartition) -> Option<&Log> {
        self.nodes.get(&broker)?.logs.get(&id)
    }

    /// Adds `__share_group_state` if a queue has progress.
    fn convert_queues(
        &self,
        image: &mut ClusterImage,
        partitions: &mut BTreeMap<TopicPartition, Partition>,
        findings: &mut Findings,
    ) -> BTreeMap<BrokerId, Vec<Append>> {
        let mut appends = BTreeMap::<_, Vec<_>>::new();
        let Some(offsets_topic) = self.image.topic_by_name(CONSUMER_OFFSETS_TOPIC) else { return appends };
        let of_offsets = |partition| TopicPartition { topic_id: offsets_topic.topic_id, partition };
        let leader_log = |id| self.log(partitions.get(&id)?.leader, id);
        let records = offsets_topic.indexed_partitions().filter_map(|(index, _)| {
            let log = leader_log(of_offsets(index))?;
            Some((index, log.queue_records.clone()))
        });
        let source = queues::Source {
            image: self.image,
            release: self.release,
            records: &records.collect(),
            epoch_end: &|id, epoch| Some(leader_log(id)?.end_of_epoch(epoch)),
            state_partitions: SHARE_STATE_PARTITIONS,
            now_ms: self.now.value(),
        };
        let converted = queues::to_kafka(&source, findings);
        if !converted.state_topic.is_empty() {
            self.add_state_topic(offsets_topic.topic_id, image, partitions);
        }
        let topics = [
            (CONSUMER_OFFSETS_TOPIC, offsets_topic.topic_id, converted.offsets_topic),
            (SHARE_STATE_TOPIC, self.new_topic_id, converted.state_topic),
        ];
        for (topic, topic_id, by_partition) in topics {
            for (partition, records) in by_partition.into_iter().filter(|(_, records)| !records.is_empty()) {
                let id = TopicPartition { topic_id, partition };
                let Partition { leader, leader_epoch, .. } = partitions[&id];
                let base_offset = self.log(leader, id).map_or(Offset(0), |log| log.end_offset);
                let pending = converted.restated.get(&partition).filter(|_| topic == CONSUMER_OFFSETS_TOPIC);
                let mut bytes = Vec::from(batches(&records, base_offset, leader_epoch, self.now));
                let mut next_offset = base_offset.plus(records.len() as i64);
                for (producer, records) in pending.into_iter().flatten() {
                    bytes.extend(batches_of(Some(*producer), records, next_offset, leader_epoch, self.now));
                    next_offset = next_offset.plus(records.len() as i64);
                }
                appends.entry(leader).or_default().push(Append {
                    topic: topic.to_owned(),
                    partition: id,
                    directory_id: partitions[&id].leader_directory(),
                    leader_epoch,
                    base_offset,
                    batches: bytes.into(),
                    is_log_start: pending.is_some(),
                });
            }
        }
        appends
    }

    /// It has the configs that Kafka would give it, and the placement of `__consumer_offsets`.
    fn add_state_topic(
        &self,
        offsets_topic_id: TopicId,
        image: &mut ClusterImage,
        partitions: &mut BTreeMap<TopicPartition, Partition>,
    ) {
        let topic_id = self.new_topic_id;
        let models = Vec::from_iter(self.image.topics[&offsets_topic_id].indexed_partitions());
        image.replay(&MetadataRecord::Topic { topic_id, name: SHARE_STATE_TOPIC.to_owned() });
        for (index, (model_index, model)) in (0..SHARE_STATE_PARTITIONS).map(PartitionIndex).zip(models.iter().cycle())
        {
            let record: PartitionRecord = model.to_record(topic_id, index);
            image.replay(&MetadataRecord::Partition(record));
            let model = partitions[&TopicPartition { topic_id: offsets_topic_id, partition: *model_index }].clone();
            partitions.insert(TopicPartition { topic_id, partition: index }, model);
        }
        let is_replicated = models.iter().all(|(_, model)| model.replicas.len() >= 3);
        let configs = [
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("min.insync.replicas", if is_replicated { "2" } else { "1" }),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
            ("segment.bytes", "104857600"),
        ];
        for (name, value) in configs {
            let name = name.to_owned();
            let value = Some(value.to_owned());
            image.replay(&MetadataRecord::Config { resource: ConfigResource::Topic(topic_id), name, value });
        }
    }
}

pub(crate) fn batches(records: &[LogRecord], base_offset: Offset, epoch: LeaderEpoch, now: TimestampMs) -> Bytes {
    batches_of(None, records, base_offset, epoch, now).into()
}

/// `transaction` names the producer of transactional batches.
fn batches_of(
    transaction: Option<(ProducerId, ProducerEpoch)>,
    records: &[LogRecord],
    base_offset: Offset,
    epoch: LeaderEpoch,
    now: TimestampMs,
) -> Vec<u8> {
    let mut bytes = vec![];
    let mut next_offset = base_offset;
    let mut records = records.iter().peekable();
    while records.peek().is_some() {
        let mut batch = BatchBuilder::new().base_offset(next_offset).leader_epoch(epoch);
        if let Some((producer_id, producer_epoch)) = transaction {
            // A coordinator's batches all have this sequence.
            batch = batch.producer(producer_id, producer_epoch, Sequence(0)).transactional();
        }
        while let Some(record) = records.next_if(|_| batch.uncompressed_size() < BATCH_BYTES) {
            // A metadata record has no key.
            let key = Some(&record.key[..]).filter(|key| !key.is_empty());
            batch.append(now, key, record.value.as_deref(), &[]);
            next_offset = next_offset.plus(1);
        }
        bytes.extend_from_slice(&batch.build());
    }
    bytes
}
