//! The records of consumer groups (KIP-848), byte for byte as Kafka 4.3 writes them.
//!
//! Every value is version 0 of a flexible schema. Kind 4, the partition metadata of Kafka 4.0, is neither read nor written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use vltava_types::{PartitionIndex, TimestampMs, TopicId, TopicPartition, Uuid};

use super::codec::{Reader, put_string};
use super::flexible::{
    put_array, put_compact_bytes, put_no_tags, put_tag_zero, put_tagged_i64, put_text, read_array, read_tag_zero,
    skip_tags,
};
use super::{LogRecord, RecordError};

const GROUP_METADATA: i16 = 3;
const MEMBER_METADATA: i16 = 5;
const TARGET_METADATA: i16 = 6;
const MEMBER_TARGET: i16 = 7;
const CURRENT_ASSIGNMENT: i16 = 8;
const PATTERN: i16 = 16;

const VALUE_VERSION: i16 = 0;

pub type Partitions = BTreeSet<TopicPartition>;

/// Partitions, each with the member epoch at which it was assigned (KIP-1251).
pub type AssignedPartitions = BTreeMap<TopicPartition, i32>;

/// A record of one group. The string is a member id or a pattern; `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerGroupRecord {
    GroupMetadata(Option<GroupMetadata>),
    MemberMetadata(String, Option<MemberMetadata>),
    TargetMetadata(Option<TargetMetadata>),
    MemberTarget(String, Option<Partitions>),
    CurrentAssignment(String, Option<CurrentAssignment>),
    Pattern(String, Option<ResolvedPattern>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// Changes when a subscribed topic is created, deleted or given more partitions.
    pub topics_hash: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetMetadata {
    /// The group epoch for which the target assignment was computed.
    pub epoch: i32,
    /// When it was computed, or when the last member left; 0 if unknown.
    pub timestamp: TimestampMs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Shared by the members of a group that name the same topics.
    pub topics: Arc<BTreeSet<String>>,
    /// Empty if the member has none.
    pub pattern: String,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMetadata {
    pub session_timeout_ms: i32,
    /// Assignor names with their embedded subscriptions, in order of preference.
    pub protocols: Vec<(String, Bytes)>,
}

/// What a member holds: partitions, or in a streams group tasks. Each has the member epoch at which it was assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentAssignment<U = TopicPartition> {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: BTreeMap<U, i32>,
    /// What the member must revoke and has not yet confirmed as revoked.
    pub revoking: BTreeMap<U, i32>,
}

impl<U> Default for CurrentAssignment<U> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member holds the target of its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions before it moves to the next epoch.
    UnrevokedPartitions = 1,
    /// Other members still hold a part of this member's target.
    UnreleasedPartitions = 2,
}

/// The topics that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedPattern {
    pub topics: BTreeSet<String>,
    /// The metadata offset at which they were matched.
    pub version: i64,
    pub timestamp: TimestampMs,
}

impl ConsumerGroupRecord {
    /// Returns the group id and the record; `None` for a record of another kind.
    pub fn decode(record: &LogRecord) -> Result<Option<(String, Self)>, RecordError> {
        let mut key = Reader(&record.key);
        let kind = key.i16()?;
        // A key of another kind need not begin with a group id.
        let group_id = key.string("group");
        let decoded = match kind {
            GROUP_METADATA => Self::GroupMetadata(decode_value(record)?),
            MEMBER_METADATA => Self::MemberMetadata(key.string("member")?, decode_value(record)?),
            TARGET_METADATA => Self::TargetMetadata(decode_value(record)?),
            MEMBER_TARGET => Self::MemberTarget(key.string("member")?, decode_value(record)?),
            CURRENT_ASSIGNMENT => Self::CurrentAssignment(key.string("member")?, decode_value(record)?),
            PATTERN => Self::Pattern(key.string("pattern")?, decode_value(record)?),
            _ => return Ok(None),
        };
        Ok(Some((group_id?, decoded)))
    }

    pub(crate) fn encode(&self, group_id: &str) -> LogRecord {
        let (kind, name, value) = match self {
            Self::GroupMetadata(value) => (GROUP_METADATA, None, value.as_ref().map(encode_value)),
            Self::MemberMetadata(id, value) => (MEMBER_METADATA, Some(id), value.as_ref().map(encode_value)),
            Self::TargetMetadata(value) => (TARGET_METADATA, None, value.as_ref().map(encode_value)),
            Self::MemberTarget(id, value) => (MEMBER_TARGET, Some(id), value.as_ref().map(encode_value)),
            Self::CurrentAssignment(id, value) => (CURRENT_ASSIGNMENT, Some(id), value.as_ref().map(encode_value)),
            Self::Pattern(pattern, value) => (PATTERN, Some(pattern), value.as_ref().map(encode_value)),
        };
        let mut key = Vec::new();
        key.put_i16(kind);
        put_string(&mut key, group_id);
        if let Some(name) = name {
            put_string(&mut key, name);
        }
        LogRecord { key: key.into(), value }
    }
}

/// Groups partition numbers by topic, as records and responses list them.
pub fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(partition.topic_id).or_default().push(partition.partition.value());
    }
    topics
}

/// The inverse of [`by_topic`] for one topic.
pub(crate) fn of_topic(
    topic_id: TopicId,
    indexes: impl IntoIterator<Item = i32>,
) -> impl Iterator<Item = TopicPartition> {
    indexes.into_iter().map(move |index| TopicPartition { topic_id, partition: PartitionIndex(index) })
}

pub(super) trait Value: Sized {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError>;
    fn write(&self, bytes: &mut Vec<u8>);
}

pub(super) fn decode_value<V: Value>(record: &LogRecord) -> Result<Option<V>, RecordError> {
    let Some(bytes) = &record.value else { return Ok(None) };
    let mut reader = Reader(bytes);
    match reader.i16()? {
        VALUE_VERSION => V::read(&mut reader).map(Some),
        version => Err(RecordError::UnknownVersion { schema: "a consumer group or share group record", version }),
    }
}

pub(super) fn encode_value(value: &impl Value) -> Bytes {
    let mut bytes = Vec::new();
    bytes.put_i16(VALUE_VERSION);
    value.write(&mut bytes);
    bytes.into()
}

impl Value for GroupMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        Ok(Self { epoch: reader.i32()?, topics_hash: read_tag_zero(reader, Reader::i64)?.unwrap_or(0) })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        put_tagged_i64(bytes, self.topics_hash);
    }
}

impl Value for TargetMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        Ok(Self { epoch: reader.i32()?, timestamp: TimestampMs(read_tag_zero(reader, Reader::i64)?.unwrap_or(0)) })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        put_tagged_i64(bytes, self.timestamp.value());
    }
}

impl Value for MemberMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        Ok(Self {
            instance_id: reader.text(true)?,
            rack_id: reader.text(true)?,
            client_id: reader.compact_string("clientId")?,
            client_host: reader.compact_string("clientHost")?,
            topics: Arc::new(read_array(reader, |reader| reader.compact_string("topic"))?),
            pattern: reader.text(true)?.unwrap_or_default(),
            rebalance_timeout_ms: reader.i32()?,
            assignor: reader.text(true)?,
            classic: read_tag_zero(reader, |field| {
                (field.varint()? != 0).then(|| ClassicMetadata::read(field)).transpose()
            })?
            .flatten(),
        })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_text(bytes, self.instance_id.as_ref());
        put_text(bytes, self.rack_id.as_ref());
        put_text(bytes, Some(&self.client_id));
        put_text(bytes, Some(&self.client_host));
        put_array(bytes, &*self.topics, |bytes, topic| put_text(bytes, Some(topic)));
        put_text(bytes, Some(&self.pattern));
        bytes.put_i32(self.rebalance_timeout_ms);
        put_text(bytes, self.assignor.as_ref());
        // Null is written out: Kafka reads an absent tag as a classic member without protocols.
        put_tag_zero(bytes, |field| {
            field.put_u8(self.classic.is_some().into());
            self.classic.iter().for_each(|classic| classic.write(field));
        });
    }
}

impl Value for ClassicMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let session_timeout_ms = reader.i32()?;
        let protocols = read_array(reader, |reader| {
            let protocol = (reader.compact_string("name")?, reader.blob(true, "metadata")?);
            skip_tags(reader).map(|()| protocol)
        })?;
        skip_tags(reader).map(|()| Self { session_timeout_ms, protocols })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.session_timeout_ms);
        put_array(bytes, &self.protocols, |bytes, (name, metadata)| {
            put_text(bytes, Some(name));
            put_compact_bytes(bytes, metadata);
            put_no_tags(bytes);
        });
        put_no_tags(bytes);
    }
}

impl Value for Partitions {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let topics: Vec<_> = read_array(reader, |reader| {
            let partitions = read_topic(reader)?;
            skip_tags(reader).map(|()| partitions)
        })?;
        skip_tags(reader).map(|()| topics.into_iter().flatten().collect())
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_array(bytes, by_topic(self), |bytes, (topic_id, indexes)| {
            put_topic(bytes, topic_id, &indexes);
            put_no_tags(bytes);
        });
        put_no_tags(bytes);
    }
}

impl Value for CurrentAssignment {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let previous_epoch = reader.i32()?;
        let state = match reader.array()? {
            [0] => MemberState::Stable,
            [1] => MemberState::UnrevokedPartitions,
            // This is also safe for an unknown state: the member is reconciled at its next heartbeat.
            _ => MemberState::UnreleasedPartitions,
        };
        let assigned = read_assigned(reader, epoch)?;
        let revoking = read_assigned(reader, epoch)?;
        skip_tags(reader).map(|()| Self { epoch, previous_epoch, state, assigned, revoking })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        bytes.put_i32(self.previous_epoch);
        bytes.put_u8(self.state as u8);
        for partitions in [&self.assigned, &self.revoking] {
            let mut epochs = partitions.values().copied();
            put_array(bytes, by_topic(partitions.keys()), |bytes, (topic_id, indexes)| {
                put_topic(bytes, topic_id, &indexes);
                put_tag_zero(bytes, |field| put_array(field, epochs.by_ref().take(indexes.len()), BufMut::put_i32));
            });
        }
        put_no_tags(bytes);
    }
}

impl Value for ResolvedPattern {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let topics = read_array(reader, |reader| reader.compact_string("topic"))?;
        let version = reader.i64()?;
        let timestamp = TimestampMs(reader.i64()?);
        skip_tags(reader).map(|()| Self { topics, version, timestamp })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_array(bytes, &self.topics, |bytes, topic| put_text(bytes, Some(topic)));
        bytes.put_i64(self.version);
        bytes.put_i64(self.timestamp.value());
        put_no_tags(bytes);
    }
}

/// Records from before Kafka 4.3 have no assignment epochs; the member epoch takes their place.
fn read_assigned(reader: &mut Reader<'_>, member_epoch: i32) -> Result<AssignedPartitions, RecordError> {
    let topics: Vec<_> = read_array(reader, |reader| {
        let partitions = read_topic(reader)?;
        let epochs: Option<Vec<i32>> =
            read_tag_zero(reader, |field| (0..field.compact_length()?.unwrap_or(0)).map(|_| field.i32()).collect())?;
        Ok(partitions.into_iter().zip(epochs.into_iter().flatten().chain(std::iter::repeat(member_epoch.max(0)))))
    })?;
    Ok(topics.into_iter().flatten().collect())
}

fn read_topic(reader: &mut Reader<'_>) -> Result<Vec<TopicPartition>, RecordError> {
    let topic_id = TopicId(Uuid(reader.array()?));
    read_array(reader, |reader| Ok(TopicPartition { topic_id, partition: PartitionIndex(reader.i32()?) }))
}

fn put_topic(bytes: &mut Vec<u8>, topic_id: TopicId, indexes: &[i32]) {
    bytes.put_slice(&topic_id.0.0);
    put_array(bytes, indexes.iter().copied(), BufMut::put_i32);
}
