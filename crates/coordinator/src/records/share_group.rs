//! The records of share groups (KIP-932). Those of groups and members are Kafka's. The records of a share partition are
//! Vltava's own (ADR 17), with kinds that Kafka's tools skip.

use std::collections::BTreeSet;

use bytes::BufMut as _;
use vltava_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid};

use super::codec::{Reader, put_string, put_varint};
use super::consumer_group::{MemberState, Partitions, Value, decode_value, encode_value};
use super::flexible::{
    put_array, put_compact_bytes, put_no_tags, put_tagged_i64, put_text, read_array, read_tag_zero, skip_tags,
};
use super::{LogRecord, RecordError};
use crate::share::{Page, Snapshot};

const MEMBER_METADATA: i16 = 10;
const GROUP_METADATA: i16 = 11;
const CURRENT_ASSIGNMENT: i16 = 14;
pub const SHARE_PARTITION: i16 = 0x564c;
pub const SHARE_PAGE: i16 = 0x564d;

/// A record of one group. The string is a member id; `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareGroupRecord {
    Group(Option<GroupMetadata>),
    Member(String, Option<MemberMetadata>),
    Assignment(String, Option<Assignment>),
    Partition(TopicPartition, Option<StoredPartition>),
    /// By slot. Written from `share.state.version` 1 on.
    Page(TopicPartition, i64, Option<Page>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// Changes when a subscribed topic is created, deleted or given more partitions.
    pub topics_hash: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub partitions: Partitions,
}

/// A share partition, with the numbers of its last [`StateWrite`](vltava_types::share::StateWrite).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredPartition {
    pub leader_epoch: LeaderEpoch,
    /// 0 until a leader loads this state.
    pub owner: u64,
    pub sequence: u64,
    /// `None` until a leader has applied `share.auto.offset.reset`.
    pub snapshot: Option<Snapshot>,
    /// The runs below this offset are in pages, and not in `snapshot`.
    pub paged_end: Offset,
}

impl ShareGroupRecord {
    /// Returns the group id and the record; `None` for a record of another kind.
    pub fn decode(record: &LogRecord) -> Result<Option<(String, Self)>, RecordError> {
        let mut key = Reader(&record.key);
        let kind = key.i16()?;
        let group_id = key.string("group");
        let decoded = match kind {
            GROUP_METADATA => Self::Group(decode_value(record)?),
            MEMBER_METADATA => Self::Member(key.string("member")?, decode_value(record)?),
            CURRENT_ASSIGNMENT => Self::Assignment(key.string("member")?, decode_value(record)?),
            SHARE_PARTITION => Self::Partition(read_partition(&mut key)?, decode_value(record)?),
            SHARE_PAGE => Self::Page(read_partition(&mut key)?, key.varlong()?, decode_value(record)?),
            _ => return Ok(None),
        };
        Ok(Some((group_id?, decoded)))
    }

    #[must_use]
    pub fn encode(&self, group_id: &str) -> LogRecord {
        let (kind, value) = match self {
            Self::Group(value) => (GROUP_METADATA, value.as_ref().map(encode_value)),
            Self::Member(_, value) => (MEMBER_METADATA, value.as_ref().map(encode_value)),
            Self::Assignment(_, value) => (CURRENT_ASSIGNMENT, value.as_ref().map(encode_value)),
            Self::Partition(_, value) => (SHARE_PARTITION, value.as_ref().map(encode_value)),
            Self::Page(_, _, value) => (SHARE_PAGE, value.as_ref().map(encode_value)),
        };
        let mut key = Vec::new();
        key.put_i16(kind);
        put_string(&mut key, group_id);
        match self {
            Self::Group(_) => {}
            Self::Member(member_id, _) | Self::Assignment(member_id, _) => put_string(&mut key, member_id),
            Self::Partition(id, _) => put_partition(&mut key, *id),
            Self::Page(id, slot, _) => {
                put_partition(&mut key, *id);
                put_varint(&mut key, slot.cast_unsigned());
            }
        }
        LogRecord { key: key.into(), value }
    }
}

pub fn read_partition(key: &mut Reader<'_>) -> Result<TopicPartition, RecordError> {
    Ok(TopicPartition { topic_id: TopicId(Uuid(key.array()?)), partition: PartitionIndex(key.i32()?) })
}

pub fn put_partition(key: &mut Vec<u8>, id: TopicPartition) {
    key.put_slice(&id.topic_id.0.0);
    key.put_i32(id.partition.value());
}

impl Default for GroupMetadata {
    /// As in Kafka, the first member gets epoch 2.
    fn default() -> Self {
        Self { epoch: 1, topics_hash: 0 }
    }
}

impl Value for GroupMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let topics_hash = reader.i64()?;
        skip_tags(reader).map(|()| Self { epoch, topics_hash })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        bytes.put_i64(self.topics_hash);
        put_no_tags(bytes);
    }
}

impl Value for MemberMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let metadata = Self {
            rack_id: reader.text(true)?,
            client_id: reader.compact_string("clientId")?,
            client_host: reader.compact_string("clientHost")?,
            topics: read_array(reader, |reader| reader.compact_string("topic"))?,
        };
        skip_tags(reader).map(|()| metadata)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_text(bytes, self.rack_id.as_ref());
        put_text(bytes, Some(&self.client_id));
        put_text(bytes, Some(&self.client_host));
        put_array(bytes, &self.topics, |bytes, topic| put_text(bytes, Some(topic)));
        put_no_tags(bytes);
    }
}

impl Value for Assignment {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let previous_epoch = reader.i32()?;
        let [_state] = reader.array()?;
        Ok(Self { epoch, previous_epoch, partitions: Partitions::read(reader)? })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        bytes.put_i32(self.previous_epoch);
        bytes.put_u8(MemberState::Stable as u8);
        self.partitions.write(bytes);
    }
}

impl Value for StoredPartition {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let leader_epoch = LeaderEpoch(reader.i32()?);
        let owner = reader.i64()?.cast_unsigned();
        let sequence = reader.i64()?.cast_unsigned();
        let length = reader.array_length(true)?;
        let snapshot = (length > 0).then(|| Snapshot::decode(reader.take(length)?)).transpose()?;
        let paged_end = Offset(read_tag_zero(reader, Reader::i64)?.unwrap_or(0));
        if !snapshot.as_ref().map_or(paged_end == Offset(0), |head| head.fits(paged_end)) {
            return Err(RecordError::InvalidLength);
        }
        Ok(Self { leader_epoch, owner, sequence, snapshot, paged_end })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.leader_epoch.value());
        bytes.put_u64(self.owner);
        bytes.put_u64(self.sequence);
        put_compact_bytes(bytes, &self.snapshot.as_ref().map(Snapshot::encode).unwrap_or_default());
        put_tagged_i64(bytes, self.paged_end.value());
    }
}

impl Value for Page {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let page = Self::read_runs(reader)?;
        skip_tags(reader).map(|()| page)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        self.put_runs(bytes);
        put_no_tags(bytes);
    }
}
