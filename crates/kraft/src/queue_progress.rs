//! Carries the progress of share groups from Kafka's `__share_group_state` into `__consumer_offsets` (ADR 17).
//!
//! The two topics have their replicas on different brokers, so the founder reads all of them. It chooses one replica of
//! each partition of `__consumer_offsets`, which appends the converted records and must then become the first leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_coordinator::records::share_group::{ShareGroupRecord, StoredPartition};
use vltava_coordinator::records::{LogRecord, RecordError};
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::{MetadataRecord, PartitionChange, PartitionRecord};
use vltava_types::{BrokerId, LeaderEpoch, Offset, TimestampMs, TopicPartition};

use crate::KafkaMetadata;
use crate::conversion::SHARE_STATE_TOPIC;
use crate::returning::batches;
use crate::share_records::{PartitionList, State, StateKey};
use crate::share_states::ShareStates;

/// One broker's log of a partition of either topic.
#[derive(Clone, Debug)]
pub struct Replica {
    /// Of the last record.
    pub last_epoch: LeaderEpoch,
    pub end_offset: Offset,
    /// Whether recovery will find neither a torn batch nor a loss at its end.
    pub is_intact: bool,
    /// Those of [`crate::InternalLog::queue_records`].
    pub records: Vec<LogRecord>,
}

/// By partition, every broker that is not lost, with its log if it has one.
pub type Logs = BTreeMap<TopicPartition, BTreeMap<BrokerId, Option<Replica>>>;

/// Batches for the end of one replica of `__consumer_offsets`, in a leader epoch that no replica has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Append {
    pub partition: TopicPartition,
    pub broker: BrokerId,
    pub batches: Bytes,
}

/// Why the progress cannot be carried over.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    #[error("a record cannot be read: {0}")]
    Record(#[from] RecordError),
    #[error("no broker has the log of {SHARE_STATE_TOPIC}-{0}. Add or mount the directory that has it")]
    MissingLog(i32),
    #[error(
        "the log of {CONSUMER_OFFSETS_TOPIC}-{partition} on broker {broker} has a damaged end. Start Kafka, wait until \
         its replicas are in sync, and stop it cleanly"
    )]
    DamagedEnd { partition: i32, broker: BrokerId },
}

impl Append {
    /// Follows the recovery of the quorum. Two replicas without the batches could otherwise elect one of themselves.
    #[must_use]
    pub fn only_candidate(&self) -> MetadataRecord {
        let TopicPartition { topic_id, partition } = self.partition;
        let last_known_eligible_replicas = Some(vec![self.broker]);
        let change = PartitionChange { topic_id, partition, last_known_eligible_replicas, ..Default::default() };
        MetadataRecord::PartitionChange(change)
    }
}

/// Whether the topic has a part of the progress.
#[must_use]
pub fn is_source(topic: &str) -> bool {
    [SHARE_STATE_TOPIC, CONSUMER_OFFSETS_TOPIC].contains(&topic)
}

impl KafkaMetadata {
    /// Whether a share group may have progress.
    #[must_use]
    pub fn has_queues(&self) -> bool {
        self.topic_ids.contains_key(SHARE_STATE_TOPIC)
    }

    /// `is_complete` says that no voter is lost, so that this metadata knows the last ISRs.
    pub fn convert_queues(&self, logs: &Logs, is_complete: bool, now: TimestampMs) -> Result<Vec<Append>, Obstacle> {
        let state_partitions = self.partitions_of(SHARE_STATE_TOPIC);
        let mut states = ShareStates::default();
        let mut missing = vec![];
        for partition in &state_partitions {
            let replicas = logs.get(&id_of(partition));
            match replicas.and_then(|replicas| best(partition, replicas, is_complete)) {
                Some((_, log)) => log.records.iter().try_for_each(|record| states.replay(record))?,
                None if replicas.is_some_and(|replicas| !replicas.is_empty()) => missing.push(partition.partition),
                None => {}
            }
        }
        let state_of = |key: &StateKey| match states.0.get(key) {
            // A killed broker may lack a log that has no record, so only a log that is needed counts.
            None if !missing.is_empty() && missing.contains(&key.place(state_partitions.len() as i32)) => {
                Err(Obstacle::MissingLog(key.place(state_partitions.len() as i32).value()))
            }
            state => Ok(state),
        };
        let mut appends = vec![];
        for partition in self.partitions_of(CONSUMER_OFFSETS_TOPIC) {
            let Some(replicas) = logs.get(&id_of(partition)) else { continue };
            let Some((broker, log)) = best(partition, replicas, is_complete) else { continue };
            let records = self.convert_groups(&log.records, state_of)?;
            if records.is_empty() {
                continue;
            }
            if !log.is_intact {
                return Err(Obstacle::DamagedEnd { partition: partition.partition.value(), broker });
            }
            let used = replicas.values().flatten().map(|log| log.last_epoch).fold(partition.leader_epoch, Ord::max);
            let batches = batches(&records, log.end_offset, LeaderEpoch(used.0.saturating_add(1)), now);
            appends.push(Append { partition: id_of(partition), broker, batches });
        }
        Ok(appends)
    }

    /// A state that no group lists belongs to a deleted group, or to deleted offsets.
    fn convert_groups<'a>(
        &self,
        lists: &[LogRecord],
        state_of: impl Fn(&StateKey) -> Result<Option<&'a State>, Obstacle>,
    ) -> Result<Vec<LogRecord>, Obstacle> {
        let mut records = vec![];
        for record in lists {
            let Some((group_id, list)) = PartitionList::decode(record)? else { continue };
            for partition in list.partitions() {
                let topic = self.topics.get(&partition.topic_id);
                if !topic.is_some_and(|topic| topic.partitions.contains_key(&partition.partition.value())) {
                    continue;
                }
                let state = state_of(&StateKey { group_id: group_id.clone(), partition })?;
                let stored = StoredPartition { snapshot: state.and_then(State::to_vltava), ..Default::default() };
                records.push(ShareGroupRecord::Partition(partition, Some(stored)).encode(&group_id));
            }
        }
        Ok(records)
    }

    fn partitions_of(&self, topic: &str) -> Vec<&PartitionRecord> {
        self.topic_ids.get(topic).into_iter().flat_map(|id| self.topics[id].partitions.values()).collect()
    }
}

/// The most up-to-date of the replicas that may lead.
fn best<'a>(
    partition: &PartitionRecord,
    replicas: &'a BTreeMap<BrokerId, Option<Replica>>,
    is_complete: bool,
) -> Option<(BrokerId, &'a Replica)> {
    let lists = [&partition.isr, &partition.eligible_leader_replicas, &partition.last_known_eligible_replicas];
    let logs = replicas.iter().filter_map(|(broker, log)| Some((*broker, log.as_ref()?)));
    logs.max_by_key(|(broker, log)| {
        let is_candidate = is_complete && lists.iter().any(|list| list.contains(broker));
        (is_candidate, log.last_epoch, log.end_offset, log.is_intact, partition.replicas.first() == Some(broker))
    })
}

const fn id_of(partition: &PartitionRecord) -> TopicPartition {
    TopicPartition { topic_id: partition.topic_id, partition: partition.partition }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId, Uuid};

    use super::*;
    use crate::internal_logs::records_of;
    use crate::records::Record;
    use crate::tests::leaderless;

    const OFFSETS: u8 = 1;
    const STATES: u8 = 2;
    const JOBS: u8 = 3;
    const DELETED: u8 = 4;

    fn id(topic: u8) -> TopicPartition {
        TopicPartition { topic_id: TopicId(Uuid([topic; 16])), partition: PartitionIndex(0) }
    }

    /// Each topic has one partition, in leader epoch 5. Broker 3 is out of sync.
    fn metadata() -> KafkaMetadata {
        let mut metadata = KafkaMetadata::default();
        for (name, topic) in [(CONSUMER_OFFSETS_TOPIC, OFFSETS), (SHARE_STATE_TOPIC, STATES), ("jobs", JOBS)] {
            let partition = leaderless(id(topic), &[1, 2, 3], &[1], &[2]);
            metadata.apply(Record::Topic(name.to_owned(), partition.topic_id)).unwrap();
            metadata.apply(Record::Partition(Box::new(partition))).unwrap();
        }
        metadata
    }

    fn replica(end_offset: i64, records: Vec<LogRecord>) -> Replica {
        Replica { last_epoch: LeaderEpoch(4), end_offset: Offset(end_offset), is_intact: true, records }
    }

    /// The logs are longer on each further broker. Group `listed` starts at ten times the broker's id.
    fn logs() -> Logs {
        let topics = [JOBS, DELETED].map(|topic| (id(topic).topic_id, (String::new(), [PartitionIndex(0)].into())));
        let list = PartitionList { initialized: topics.into(), ..PartitionList::default() }.encode("listed");
        let mut logs = Logs::new();
        for broker in 1..=3 {
            let state = State { start_offset: Some(Offset((10 * broker).into())), batches: vec![] };
            let snapshots = [("listed", JOBS), ("listed", DELETED), ("unlisted", JOBS)].map(|(group_id, topic)| {
                state.to_snapshot(&StateKey { group_id: group_id.to_owned(), partition: id(topic) }, 0)
            });
            for (topic, records) in [(OFFSETS, vec![list.clone()]), (STATES, snapshots.into())] {
                logs.entry(id(topic)).or_default().insert(BrokerId(broker), Some(replica(broker.into(), records)));
            }
        }
        logs
    }

    fn check(logs: &Logs, is_complete: bool) -> Result<Vec<String>, Obstacle> {
        let mut lines = vec![];
        for Append { broker, batches, .. } in metadata().convert_queues(logs, is_complete, TimestampMs(0))? {
            for (header, offset, record) in records_of(&batches, Offset(0)) {
                let Some((group_id, ShareGroupRecord::Partition(_, Some(stored)))) = ShareGroupRecord::decode(&record)?
                else {
                    panic!("it is the state of a share partition");
                };
                let epoch = header.partition_leader_epoch;
                let start = stored.snapshot.unwrap().end_offset();
                lines.push(format!("broker {broker}, offset {offset}, epoch {epoch}: {group_id} at {start}"));
            }
        }
        Ok(lines)
    }

    #[test]
    fn the_longest_logs_that_may_lead_give_and_take_the_listed_states() {
        assert_eq!(check(&logs(), true).unwrap(), ["broker 2, offset 2, epoch 6: listed at 20"]);
        assert_eq!(check(&logs(), false).unwrap(), ["broker 3, offset 3, epoch 6: listed at 30"]);
    }

    #[test]
    fn a_missing_or_torn_log_is_an_obstacle() {
        let mut without_states = logs();
        without_states.insert(id(STATES), [(BrokerId(1), None)].into());
        assert_eq!(check(&without_states, true), Err(Obstacle::MissingLog(0)));
        let mut torn = logs();
        torn.get_mut(&id(OFFSETS)).unwrap().values_mut().flatten().for_each(|log| log.is_intact = false);
        assert_eq!(check(&torn, true), Err(Obstacle::DamagedEnd { partition: 0, broker: BrokerId(2) }));
    }
}
