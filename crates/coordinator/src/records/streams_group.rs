//! The records of streams groups (KIP-1071), in Kafka's schemas. They are written from `streams.version` 1 on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BufMut;

use super::codec::{Reader, put_string};
use super::consumer_group::{CurrentAssignment, MemberState, TargetMetadata, Value, decode_value, encode_value};
use super::flexible::{
    put_array, put_compact_bytes, put_no_tags, put_tag_zero, put_tags, put_text, read_array, read_tag_zero, skip_tags,
};
use super::{LogRecord, RecordError};

const GROUP_METADATA: i16 = 17;
const MEMBER_METADATA: i16 = 19;
const TARGET_METADATA: i16 = 20;
const MEMBER_TARGET: i16 = 21;
const CURRENT_ASSIGNMENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// In place of a topology epoch.
pub(crate) const NO_TOPOLOGY: i32 = -1;

pub type Tasks = BTreeSet<Task>;

/// Configs or client tags.
pub type Pairs = BTreeMap<String, String>;

/// A record of one group. The string is a member id; `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamsGroupRecord {
    GroupMetadata(Option<GroupMetadata>),
    Topology(Option<Arc<Topology>>),
    MemberMetadata(String, Option<MemberMetadata>),
    TargetMetadata(Option<TargetMetadata>),
    MemberTarget(String, Option<Tasks>),
    CurrentAssignment(String, Option<CurrentAssignment<Task>>),
}

/// One copy of the work on a partition number of a subtopology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Task {
    pub role: Role,
    pub subtopology: Arc<str>,
    pub partition: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Processes the input.
    Active,
    /// Follows the changelogs, so that it can become active without restoring them.
    Standby,
    /// Part of the protocol, but never assigned.
    Warmup,
}

/// The group epoch, and the inputs of the assignment besides the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// Changes when a topic of the topology is created, deleted or given more partitions.
    pub topics_hash: i64,
    /// The topology's epoch if its topics exist with the right partition counts, and otherwise -1.
    pub validated_topology_epoch: i32,
    pub assignment_configs: Pairs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The same for all stream threads of one application instance, which share a state directory.
    pub process_id: Arc<str>,
    /// The host and port for interactive queries.
    pub endpoint: Option<(String, u16)>,
    pub client_tags: Pairs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
    /// For each source and repartition topic, the subtopology that reads it. Derived, and not stored.
    pub(crate) readers: BTreeMap<String, Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    pub source_topics: Vec<String>,
    pub changelog_topics: Vec<InternalTopic>,
    pub repartition_sink_topics: Vec<String>,
    pub repartition_source_topics: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or repartition topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: String,
    /// 0 if the coordinator derives it.
    pub partitions: i32,
    /// 0 or -1 for the cluster's default.
    pub replication_factor: i16,
    pub configs: Pairs,
}

/// Topics that need equal partition counts, as indexes into their subtopology's lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

impl Role {
    /// In the order of the lists in records and messages.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

impl Task {
    #[must_use]
    pub fn with_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }
}

/// Groups the partition numbers of one role by subtopology, as records and responses list them.
pub fn by_subtopology<'a>(tasks: impl IntoIterator<Item = &'a Task>, role: Role) -> BTreeMap<&'a str, Vec<i32>> {
    let mut subtopologies: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for task in tasks.into_iter().filter(|task| task.role == role) {
        subtopologies.entry(&task.subtopology).or_default().push(task.partition);
    }
    subtopologies
}

/// The inverse of [`by_subtopology`] for one subtopology.
pub(crate) fn of_subtopology(role: Role, id: &str, partitions: &[i32]) -> Vec<Task> {
    let subtopology: Arc<str> = id.into();
    partitions.iter().map(|&partition| Task { role, subtopology: Arc::clone(&subtopology), partition }).collect()
}

impl StreamsGroupRecord {
    /// Returns the group id and the record; `None` for a record of another kind.
    pub fn decode(record: &LogRecord) -> Result<Option<(String, Self)>, RecordError> {
        let mut key = Reader(&record.key);
        let kind = key.i16()?;
        let group_id = key.string("group");
        let decoded = match kind {
            GROUP_METADATA => Self::GroupMetadata(decode_value(record)?),
            TOPOLOGY => Self::Topology(decode_value(record)?.map(Arc::new)),
            MEMBER_METADATA => Self::MemberMetadata(key.string("member")?, decode_value(record)?),
            TARGET_METADATA => Self::TargetMetadata(decode_value(record)?),
            MEMBER_TARGET => Self::MemberTarget(key.string("member")?, decode_value(record)?),
            CURRENT_ASSIGNMENT => Self::CurrentAssignment(key.string("member")?, decode_value(record)?),
            _ => return Ok(None),
        };
        Ok(Some((group_id?, decoded)))
    }

    pub(crate) fn encode(&self, group_id: &str) -> LogRecord {
        let (kind, member_id, value) = match self {
            Self::GroupMetadata(value) => (GROUP_METADATA, None, value.as_ref().map(encode_value)),
            Self::Topology(value) => (TOPOLOGY, None, value.as_deref().map(encode_value)),
            Self::MemberMetadata(id, value) => (MEMBER_METADATA, Some(id), value.as_ref().map(encode_value)),
            Self::TargetMetadata(value) => (TARGET_METADATA, None, value.as_ref().map(encode_value)),
            Self::MemberTarget(id, value) => (MEMBER_TARGET, Some(id), value.as_ref().map(encode_value)),
            Self::CurrentAssignment(id, value) => (CURRENT_ASSIGNMENT, Some(id), value.as_ref().map(encode_value)),
        };
        let mut key = Vec::new();
        key.put_i16(kind);
        put_string(&mut key, group_id);
        if let Some(member_id) = member_id {
            put_string(&mut key, member_id);
        }
        LogRecord { key: key.into(), value }
    }
}

impl Subtopology {
    /// Its source and repartition topics.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitioned = self.repartition_source_topics.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned).map(String::as_str)
    }
}

impl Topology {
    pub(crate) fn new(epoch: i32, subtopologies: BTreeMap<Arc<str>, Subtopology>) -> Self {
        let readers =
            subtopologies.iter().flat_map(|(id, it)| it.inputs().map(|topic| (topic.to_owned(), Arc::clone(id))));
        Self { epoch, readers: readers.collect(), subtopologies }
    }

    /// The size of its record's value.
    pub(crate) fn encoded_len(&self) -> usize {
        encode_value(self).len()
    }
}

impl Value for GroupMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let topics_hash = reader.i64()?;
        let mut validated_topology_epoch = NO_TOPOLOGY;
        let mut assignment_configs = Pairs::new();
        reader.tagged_fields(|tag, mut field| {
            match (tag, field.0) {
                (0, _) => validated_topology_epoch = field.i32()?,
                // Anything but null.
                (1, [1..=255, ..]) => assignment_configs = read_pairs(&mut field)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self { epoch, topics_hash, validated_topology_epoch, assignment_configs })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        bytes.put_i64(self.topics_hash);
        let mut configs = Vec::new();
        put_pairs(&mut configs, &self.assignment_configs);
        put_tags(bytes, &[&self.validated_topology_epoch.to_be_bytes(), &configs]);
    }
}

impl Value for MemberMetadata {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let metadata = Self {
            instance_id: reader.text(true)?,
            rack_id: reader.text(true)?,
            client_id: reader.compact_string("clientId")?,
            client_host: reader.compact_string("clientHost")?,
            rebalance_timeout_ms: reader.i32()?,
            topology_epoch: reader.i32()?,
            process_id: reader.compact_string("processId")?.into(),
            endpoint: (i8::from_be_bytes(reader.array()?) >= 0).then(|| read_endpoint(reader)).transpose()?,
            client_tags: read_pairs(reader)?,
        };
        skip_tags(reader).map(|()| metadata)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_text(bytes, self.instance_id.as_ref());
        put_text(bytes, self.rack_id.as_ref());
        put_name(bytes, &self.client_id);
        put_name(bytes, &self.client_host);
        bytes.put_i32(self.rebalance_timeout_ms);
        bytes.put_i32(self.topology_epoch);
        put_name(bytes, &self.process_id);
        bytes.put_i8(if self.endpoint.is_some() { 1 } else { -1 });
        if let Some((host, port)) = &self.endpoint {
            put_name(bytes, host);
            bytes.put_u16(*port);
            put_no_tags(bytes);
        }
        put_pairs(bytes, &self.client_tags);
        put_no_tags(bytes);
    }
}

impl Value for Tasks {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let tasks = read_tasks(reader, 0)?.into_keys().collect();
        skip_tags(reader).map(|()| tasks)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        for role in Role::ALL {
            put_array(bytes, by_subtopology(self, role), |bytes, (id, partitions)| {
                put_task_ids(bytes, id, &partitions);
                put_no_tags(bytes);
            });
        }
        put_no_tags(bytes);
    }
}

/// Unlike Kafka, this stores the assignment epochs of standby tasks too. Kafka's readers ignore them.
impl Value for CurrentAssignment<Task> {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let previous_epoch = reader.i32()?;
        let state = match reader.array()? {
            [1] => MemberState::Stable,
            [2] => MemberState::UnrevokedPartitions,
            // This is also safe for an unknown state: the member is reconciled at its next heartbeat.
            _ => MemberState::UnreleasedPartitions,
        };
        let assigned = read_tasks(reader, epoch.max(0))?;
        let revoking = read_tasks(reader, epoch.max(0))?;
        skip_tags(reader).map(|()| Self { epoch, previous_epoch, state, assigned, revoking })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        bytes.put_i32(self.previous_epoch);
        // These states are numbered from 1.
        bytes.put_u8(self.state as u8 + 1);
        for tasks in [&self.assigned, &self.revoking] {
            let mut epochs = tasks.values().copied();
            for role in Role::ALL {
                put_array(bytes, by_subtopology(tasks.keys(), role), |bytes, (id, partitions)| {
                    put_task_ids(bytes, id, &partitions);
                    let epochs = epochs.by_ref().take(partitions.len());
                    put_tag_zero(bytes, |field| put_array(field, epochs, BufMut::put_i32));
                });
            }
        }
        put_no_tags(bytes);
    }
}

impl Value for Topology {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let epoch = reader.i32()?;
        let subtopologies = read_array(reader, |reader| {
            Ok((Arc::from(reader.compact_string("subtopologyId")?), Subtopology::read(reader)?))
        })?;
        skip_tags(reader).map(|()| Self::new(epoch, subtopologies))
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch);
        put_array(bytes, &self.subtopologies, |bytes, (id, subtopology)| {
            put_name(bytes, id);
            subtopology.write(bytes);
        });
        put_no_tags(bytes);
    }
}

/// Patterns of source topics are refused, so their lists are empty.
impl Value for Subtopology {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let source_topics = read_names(reader)?;
        let _patterns = read_names(reader)?;
        let subtopology = Self {
            source_topics,
            changelog_topics: read_array(reader, InternalTopic::read)?,
            repartition_sink_topics: read_names(reader)?,
            repartition_source_topics: read_array(reader, InternalTopic::read)?,
            copartition_groups: read_array(reader, CopartitionGroup::read)?,
        };
        skip_tags(reader).map(|()| subtopology)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_names(bytes, &self.source_topics);
        put_names(bytes, &[]);
        put_array(bytes, &self.changelog_topics, |bytes, topic| topic.write(bytes));
        put_names(bytes, &self.repartition_sink_topics);
        put_array(bytes, &self.repartition_source_topics, |bytes, topic| topic.write(bytes));
        put_array(bytes, &self.copartition_groups, |bytes, group| group.write(bytes));
        put_no_tags(bytes);
    }
}

impl Value for InternalTopic {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let topic = Self {
            name: reader.compact_string("name")?,
            partitions: reader.i32()?,
            replication_factor: reader.i16()?,
            configs: read_pairs(reader)?,
        };
        skip_tags(reader).map(|()| topic)
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        put_name(bytes, &self.name);
        bytes.put_i32(self.partitions);
        bytes.put_i16(self.replication_factor);
        put_pairs(bytes, &self.configs);
        put_no_tags(bytes);
    }
}

impl Value for CopartitionGroup {
    fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let mut indexes = || read_array::<i16, Vec<i16>>(reader, Reader::i16);
        let source_topics = indexes()?;
        let _patterns = indexes()?;
        let repartition_source_topics = indexes()?;
        skip_tags(reader).map(|()| Self { source_topics, repartition_source_topics })
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        for indexes in [&self.source_topics, &Vec::new(), &self.repartition_source_topics] {
            put_array(bytes, indexes.iter().copied(), BufMut::put_i16);
        }
        put_no_tags(bytes);
    }
}

/// One list for each role. A task without an assignment epoch gets `default_epoch`.
fn read_tasks(reader: &mut Reader<'_>, default_epoch: i32) -> Result<BTreeMap<Task, i32>, RecordError> {
    let mut tasks = BTreeMap::new();
    for role in Role::ALL {
        for _ in 0..reader.array_length(true)? {
            let id = reader.compact_string("subtopologyId")?;
            let partitions: Vec<i32> = read_array(reader, Reader::i32)?;
            let epochs: Option<Vec<i32>> = read_tag_zero(reader, |field| {
                (0..field.compact_length()?.unwrap_or(0)).map(|_| field.i32()).collect()
            })?;
            let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default_epoch));
            tasks.extend(of_subtopology(role, &id, &partitions).into_iter().zip(epochs));
        }
    }
    Ok(tasks)
}

fn put_task_ids(bytes: &mut Vec<u8>, subtopology: &str, partitions: &[i32]) {
    put_name(bytes, subtopology);
    put_array(bytes, partitions.iter().copied(), BufMut::put_i32);
}

fn read_endpoint(reader: &mut Reader<'_>) -> Result<(String, u16), RecordError> {
    let endpoint = (reader.compact_string("host")?, u16::from_be_bytes(reader.array()?));
    skip_tags(reader).map(|()| endpoint)
}

fn read_pairs(reader: &mut Reader<'_>) -> Result<Pairs, RecordError> {
    read_array(reader, |reader| {
        let pair = (reader.compact_string("key")?, reader.compact_string("value")?);
        skip_tags(reader).map(|()| pair)
    })
}

fn put_pairs(bytes: &mut Vec<u8>, pairs: &Pairs) {
    put_array(bytes, pairs, |bytes, (key, value)| {
        put_name(bytes, key);
        put_name(bytes, value);
        put_no_tags(bytes);
    });
}

fn read_names(reader: &mut Reader<'_>) -> Result<Vec<String>, RecordError> {
    read_array(reader, |reader| reader.compact_string("topic"))
}

fn put_names(bytes: &mut Vec<u8>, names: &[String]) {
    put_array(bytes, names, |bytes, name| put_name(bytes, name));
}

fn put_name(bytes: &mut Vec<u8>, name: &str) {
    put_compact_bytes(bytes, name.as_bytes());
}
