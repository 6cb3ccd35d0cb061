//! The records in which Kafka stores the progress of share groups (KIP-932): snapshots and updates in
//! `__share_group_state`, and each group's list of partitions in `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::BufMut as _;
use vltava_coordinator::partition_for;
use vltava_coordinator::records::codec::{Reader, put_string};
use vltava_coordinator::records::flexible::{
    put_array, put_compact_bytes, put_no_tags, put_tag_zero, read_array, skip_tags,
};
use vltava_coordinator::records::share_group::{put_partition, read_partition};
use vltava_coordinator::records::{LogRecord, RecordError};
use vltava_types::{Offset, PartitionIndex, TopicId, TopicPartition, Uuid};

pub(crate) const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// `ShareGroupStatePartitionMetadata`
pub(crate) const PARTITION_LIST: i16 = 15;

const VALUE_VERSION: i16 = 0;

pub(crate) const AVAILABLE: u8 = 0;
pub(crate) const ACKNOWLEDGED: u8 = 2;
pub(crate) const ARCHIVING: u8 = 3;
pub(crate) const ARCHIVED: u8 = 4;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateKey {
    pub group_id: String,
    pub partition: TopicPartition,
}

/// A record that no batch covers is finished below the start offset, and available from there on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// `None` in a snapshot while `share.auto.offset.reset` applies, and in an update that keeps the start offset.
    pub start_offset: Option<Offset>,
    pub batches: Vec<StateBatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateBatch {
    pub offsets: Range<Offset>,
    pub delivery_state: u8,
    pub delivery_count: i16,
}

pub(crate) enum StateRecord {
    /// Its tombstone also ends the updates.
    Snapshot(Option<State>),
    Update(State),
}

/// The partitions for which a group has a state. Those of a topic that is being deleted from it are in neither map.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionList {
    pub initializing: Topics,
    pub initialized: Topics,
}

/// Each topic's name and partitions.
pub(crate) type Topics = BTreeMap<TopicId, (String, BTreeSet<PartitionIndex>)>;

impl StateKey {
    /// The partition of `__share_group_state` that has the state.
    pub fn place(&self, partition_count: i32) -> PartitionIndex {
        let TopicPartition { topic_id, partition } = self.partition;
        partition_for(&format!("{}:{}:{partition}", self.group_id, topic_id.0), partition_count)
    }
}

impl StateRecord {
    pub fn decode(record: &LogRecord) -> Result<(StateKey, Self), RecordError> {
        let mut reader = Reader(&record.key);
        let kind = reader.i16()?;
        if kind != SNAPSHOT && kind != UPDATE {
            return Err(RecordError::UnknownVersion { schema: "a share partition's key", version: kind });
        }
        let key = StateKey { group_id: reader.string("group")?, partition: read_partition(&mut reader)? };
        let state = record.value.as_deref().map(|value| State::read(kind, value)).transpose()?;
        Ok((key, if kind == SNAPSHOT { Self::Snapshot(state) } else { Self::Update(state.unwrap_or_default()) }))
    }
}

impl State {
    /// Its epochs are 0, so they fence no leader and no reset.
    pub fn to_snapshot(&self, key: &StateKey, now_ms: i64) -> LogRecord {
        let mut key_bytes = key_of(SNAPSHOT, &key.group_id);
        put_partition(&mut key_bytes, key.partition);
        let mut value = Vec::from(VALUE_VERSION.to_be_bytes());
        // The epochs of the snapshot, the state and the leader.
        value.put_bytes(0, 3 * size_of::<i32>());
        value.put_i64(self.start_offset.map_or(-1, Offset::value));
        // The times of its creation and of this write.
        value.put_i64(now_ms);
        value.put_i64(now_ms);
        put_array(&mut value, &self.batches, |bytes, batch| {
            bytes.put_i64(batch.offsets.start.value());
            bytes.put_i64(batch.offsets.end.value() - 1);
            bytes.put_u8(batch.delivery_state);
            bytes.put_i16(batch.delivery_count);
            put_no_tags(bytes);
        });
        match self.start_offset {
            Some(_) => put_tag_zero(&mut value, |field| field.put_i32(self.delivery_complete_count())),
            None => put_no_tags(&mut value),
        }
        LogRecord { key: key_bytes.into(), value: Some(value.into()) }
    }

    /// From 4.2 on, Kafka subtracts it from the lag (KIP-1226).
    fn delivery_complete_count(&self) -> i32 {
        let finished = self.batches.iter().filter(|batch| batch.is_finished());
        let count: i64 = finished.map(|batch| batch.offsets.end.value() - batch.offsets.start.value()).sum();
        count.try_into().unwrap_or(i32::MAX)
    }

    fn read(kind: i16, value: &[u8]) -> Result<Self, RecordError> {
        let mut reader = open(value, "a share partition's state")?;
        let (epochs, timestamps) = if kind == SNAPSHOT { (3, 2) } else { (2, 0) };
        reader.take(epochs * size_of::<i32>())?;
        let start_offset = Some(Offset(reader.i64()?)).filter(|offset| Offset(0) <= *offset);
        reader.take(timestamps * size_of::<i64>())?;
        let batches = read_array(&mut reader, StateBatch::read)?;
        skip_tags(&mut reader)?;
        // The early access of Kafka 4.0 had other fields under the same version.
        if !reader.0.is_empty() {
            return Err(RecordError::InvalidLength);
        }
        Ok(Self { start_offset, batches })
    }
}

impl StateBatch {
    pub const fn is_finished(&self) -> bool {
        matches!(self.delivery_state, ACKNOWLEDGED | ARCHIVED)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let first = reader.i64()?;
        let end = reader.i64()?.checked_add(1).ok_or(RecordError::InvalidLength)?;
        let [delivery_state] = reader.array()?;
        if ARCHIVED < delivery_state {
            return Err(RecordError::UnknownVersion { schema: "the delivery state", version: delivery_state.into() });
        }
        let delivery_count = reader.i16()?.max(0);
        skip_tags(reader).map(|()| Self { offsets: Offset(first)..Offset(end), delivery_state, delivery_count })
    }
}

impl PartitionList {
    /// Returns the group id too. `None` for a tombstone, and for a record of another kind.
    pub fn decode(record: &LogRecord) -> Result<Option<(String, Self)>, RecordError> {
        let mut key = Reader(&record.key);
        let (PARTITION_LIST, Some(value)) = (key.i16()?, &record.value) else { return Ok(None) };
        let mut reader = open(value, "a share group's list of partitions")?;
        let list = Self { initializing: read_topics(&mut reader)?, initialized: read_topics(&mut reader)? };
        Ok(Some((key.string("group")?, list)))
    }

    pub fn partitions(&self) -> BTreeSet<TopicPartition> {
        let mut partitions = BTreeSet::new();
        for (&topic_id, (_, indexes)) in self.initializing.iter().chain(&self.initialized) {
            partitions.extend(indexes.iter().map(|&partition| TopicPartition { topic_id, partition }));
        }
        partitions
    }

    pub fn encode(&self, group_id: &str) -> LogRecord {
        let mut value = Vec::from(VALUE_VERSION.to_be_bytes());
        // The last array has the topics that are being deleted.
        for topics in [&self.initializing, &self.initialized, &Topics::new()] {
            put_array(&mut value, topics, |bytes, (topic_id, (name, partitions))| {
                bytes.put_slice(&topic_id.0.0);
                put_compact_bytes(bytes, name.as_bytes());
                put_array(bytes, partitions, |bytes, partition| bytes.put_i32(partition.value()));
                put_no_tags(bytes);
            });
        }
        put_no_tags(&mut value);
        LogRecord { key: key_of(PARTITION_LIST, group_id).into(), value: Some(value.into()) }
    }
}

fn read_topics(reader: &mut Reader<'_>) -> Result<Topics, RecordError> {
    read_array(reader, |reader| {
        let topic_id = TopicId(Uuid(reader.array()?));
        let name = reader.compact_string("topicName")?;
        let partitions = read_array(reader, |reader| reader.i32().map(PartitionIndex))?;
        skip_tags(reader).map(|()| (topic_id, (name, partitions)))
    })
}

fn key_of(kind: i16, group_id: &str) -> Vec<u8> {
    let mut key = Vec::from(kind.to_be_bytes());
    put_string(&mut key, group_id);
    key
}

/// Reads past a value's version.
fn open<'a>(value: &'a [u8], schema: &'static str) -> Result<Reader<'a>, RecordError> {
    let mut reader = Reader(value);
    match reader.i16()? {
        VALUE_VERSION => Ok(reader),
        version => Err(RecordError::UnknownVersion { schema, version }),
    }
}
