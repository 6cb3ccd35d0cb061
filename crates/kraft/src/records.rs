//! Decodes the records of Kafka's metadata log. All are flexible, and unknown tagged fields are skipped as in Kafka.
//!
//! Kafka 3.3 to 4.4 agree on the layout of every version that they write. Older releases define other layouts for SCRAM
//! credentials and delegation tokens, but never write them.

use std::collections::BTreeMap;

use vltava_coordinator::records::RecordError;
use vltava_coordinator::records::codec::Reader;
use vltava_metadata::scram::{ScramCredential, ScramMechanism};
use vltava_metadata::{BrokerRegistration, Endpoint, PartitionChange, PartitionRecord};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, HostPort, IncarnationId, LeaderEpoch, PartitionEpoch, PartitionIndex,
    ProducerId, TopicId, Uuid,
};

use crate::{Damage, Refusal};

const FRAME_VERSION: usize = 1;
const SECURITY_PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const NO_LEADER_CHANGE: i32 = -2;

/// What the import needs of a record.
#[derive(Debug)]
pub(crate) enum Record {
    RegisterBroker(Box<BrokerRegistration>),
    UnregisterBroker(BrokerId),
    LogDirs(BrokerId, Vec<DirectoryId>),
    Topic(String, TopicId),
    RemoveTopic(TopicId),
    Partition(Box<PartitionRecord>),
    PartitionChange(Box<PartitionChange>),
    /// Of one topic, or of all if the name is empty.
    ClearElr(String),
    Config(ConfigOwner, String, Option<String>),
    /// `None` removes it.
    Acl(Uuid, Option<Box<Acl>>),
    Scram(String, ScramMechanism, Option<Box<ScramCredential>>),
    Quota(QuotaOwner, String, Option<f64>),
    Token {
        id: String,
        exists: bool,
    },
    Feature(String, i16),
    ProducerIds(ProducerId),
    ZooKeeperMigration {
        is_running: bool,
    },
    BeginTransaction,
    EndTransaction,
    AbortTransaction,
    /// Fencing and the registrations of controllers, which every node renews at its start.
    Transient,
}

/// A resource's type and name.
pub(crate) type ConfigOwner = (i8, String);

/// By entity type, a name or the default.
pub(crate) type QuotaOwner = BTreeMap<String, Option<String>>;

/// With Kafka's codes.
#[derive(Clone, Debug)]
pub(crate) struct Acl {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

/// Each voter's addresses, by listener name.
pub(crate) type Voters = BTreeMap<BrokerId, Vec<(String, HostPort)>>;

pub(crate) fn decode(value: &[u8]) -> Result<Record, Refusal> {
    let reader = &mut Reader(value);
    let frame = reader.varint()?;
    let kind = reader.varint()?;
    let version = reader.varint()?;
    let unknown = || Refusal::UnknownRecord { what: "a metadata record", kind: kind as i64, version: version as i64 };
    if frame != FRAME_VERSION {
        return Err(if frame == 0 { Refusal::OlderRelease } else { unknown() });
    }
    Ok(match (kind, version) {
        (0, 0..=4) => Record::RegisterBroker(Box::new(registration(reader, version)?)),
        (1, 0) => Record::UnregisterBroker(broker(reader)?),
        (2, 0) => Record::Topic(text(reader)?, TopicId(uuid(reader)?)),
        (3, 0..=2) => Record::Partition(Box::new(partition(reader, version)?)),
        (4, 0) => Record::Config((byte(reader)?, text(reader)?), text(reader)?, reader.text(true)?),
        (5, 0..=2) => Record::PartitionChange(Box::new(partition_change(reader)?)),
        (7 | 8 | 20 | 27 | 29, 0) => Record::Transient,
        (9, 0) => Record::RemoveTopic(TopicId(uuid(reader)?)),
        (10, 0) => Record::Token { id: token_id(reader)?, exists: true },
        (11, 0) => Record::Scram(text(reader)?, mechanism(reader)?, Some(Box::new(credential(reader)?))),
        (12, 0) => Record::Feature(text(reader)?, reader.i16()?),
        (14, 0) => quota(reader)?,
        (15, 0) => {
            reader.take(size_of::<i32>() + size_of::<i64>())?;
            Record::ProducerIds(ProducerId(reader.i64()?))
        }
        (17, 0..=3) => registration_change(reader)?,
        (18, 0) => Record::Acl(uuid(reader)?, Some(Box::new(acl(reader)?))),
        (19, 0) => Record::Acl(uuid(reader)?, None),
        (21, 0) => Record::ZooKeeperMigration { is_running: matches!(byte(reader)?, 1 | 2) },
        (22, 0) => Record::Scram(text(reader)?, mechanism(reader)?, None),
        (23, 0) => Record::BeginTransaction,
        (24, 0) => Record::EndTransaction,
        (25, 0) => Record::AbortTransaction,
        (26, 0) => Record::Token { id: text(reader)?, exists: false },
        (28, 0) => Record::ClearElr(text(reader)?),
        _ => return Err(unknown()),
    })
}

/// The value of the control record that lists the voters of a dynamic quorum (KIP-853).
pub(crate) fn decode_voters(value: &[u8]) -> Result<Voters, Refusal> {
    let reader = &mut Reader(value);
    let version = reader.i16()?;
    if version != 0 {
        return Err(Refusal::UnknownRecord { what: "a control record", kind: 6, version: version.into() });
    }
    let voters = structs(reader, |reader| {
        let id = broker(reader)?;
        let _directory = uuid(reader)?;
        let addresses = structs(reader, |reader| Ok((text(reader)?, address(reader)?)))?;
        reader.take(2 * size_of::<i16>())?;
        skip_tags(reader).map(|()| (id, addresses))
    })?;
    Ok(voters.into_iter().collect())
}

/// The broker is fenced. It has no port for other nodes until it registers again.
fn registration(reader: &mut Reader<'_>, version: usize) -> Result<BrokerRegistration, Refusal> {
    let broker_id = broker(reader)?;
    reader.take(usize::from(version >= 2))?;
    let incarnation_id = IncarnationId(uuid(reader)?);
    let broker_epoch = BrokerEpoch(reader.i64()?);
    let listeners = structs(reader, |reader| {
        let name = text(reader)?;
        let HostPort { host, port } = address(reader)?;
        let protocol = reader.i16()?;
        let protocol = usize::try_from(protocol).ok().and_then(|index| SECURITY_PROTOCOLS.get(index));
        let security_protocol = (*protocol.ok_or(RecordError::InvalidLength)?).to_owned();
        Ok((name, Endpoint { host, port, security_protocol }))
    })?;
    structs(reader, |reader| text(reader).and_then(|_| reader.take(2 * size_of::<i16>()).map(drop)))?;
    let rack = reader.text(true)?;
    reader.take(1 + usize::from(version >= 1))?;
    let mut log_dirs = vec![];
    reader.tagged_fields(|tag, mut field| {
        if tag == 0 {
            log_dirs = directories(&mut field)?;
        }
        Ok(())
    })?;
    let (_, first) = listeners.first().ok_or(Damage::Inconsistent("a broker has no listener"))?;
    let peer = Endpoint { port: 0, ..first.clone() };
    Ok(BrokerRegistration {
        broker_id,
        broker_epoch,
        incarnation_id,
        listeners: listeners.into_iter().collect(),
        peer,
        rack,
        log_dirs,
        is_broker: true,
        fenced: true,
        in_controlled_shutdown: false,
    })
}

fn registration_change(reader: &mut Reader<'_>) -> Result<Record, RecordError> {
    let id = broker(reader)?;
    let _epoch = reader.i64()?;
    let mut log_dirs = vec![];
    reader.tagged_fields(|tag, mut field| {
        if tag == 2 {
            log_dirs = directories(&mut field)?;
        }
        Ok(())
    })?;
    Ok(if log_dirs.is_empty() { Record::Transient } else { Record::LogDirs(id, log_dirs) })
}

fn partition(reader: &mut Reader<'_>, version: usize) -> Result<PartitionRecord, RecordError> {
    let mut record = PartitionRecord {
        partition: PartitionIndex(reader.i32()?),
        topic_id: TopicId(uuid(reader)?),
        replicas: brokers(reader)?,
        isr: brokers(reader)?,
        removing_replicas: brokers(reader)?,
        adding_replicas: brokers(reader)?,
        leader: leader(reader.i32()?),
        leader_epoch: LeaderEpoch(reader.i32()?),
        partition_epoch: PartitionEpoch(reader.i32()?),
        eligible_leader_replicas: vec![],
        last_known_eligible_replicas: vec![],
        last_known_leader: None,
        leader_recovering: false,
    };
    if version >= 1 {
        directories(reader)?;
    }
    reader.tagged_fields(|tag, mut field| {
        match tag {
            1 => record.eligible_leader_replicas = nullable_brokers(&mut field)?.unwrap_or_default(),
            2 => record.last_known_eligible_replicas = nullable_brokers(&mut field)?.unwrap_or_default(),
            _ => {}
        }
        Ok(())
    })?;
    Ok(record)
}

fn partition_change(reader: &mut Reader<'_>) -> Result<PartitionChange, RecordError> {
    let partition = PartitionIndex(reader.i32()?);
    let topic_id = TopicId(uuid(reader)?);
    let mut change = PartitionChange { topic_id, partition, ..PartitionChange::default() };
    reader.tagged_fields(|tag, mut field| {
        match tag {
            0 => change.isr = nullable_brokers(&mut field)?,
            1 => change.leader = Some(field.i32()?).filter(|id| *id != NO_LEADER_CHANGE).map(leader),
            2 => change.replicas = nullable_brokers(&mut field)?,
            3 => change.removing_replicas = nullable_brokers(&mut field)?,
            4 => change.adding_replicas = nullable_brokers(&mut field)?,
            6 => change.eligible_leader_replicas = nullable_brokers(&mut field)?,
            7 => change.last_known_eligible_replicas = nullable_brokers(&mut field)?,
            _ => {}
        }
        Ok(())
    })?;
    // Also if the leader stays the same.
    change.bump_leader_epoch = change.leader.is_some();
    Ok(change)
}

fn acl(reader: &mut Reader<'_>) -> Result<Acl, RecordError> {
    Ok(Acl {
        resource_type: byte(reader)?,
        resource_name: text(reader)?,
        pattern_type: byte(reader)?,
        principal: text(reader)?,
        host: text(reader)?,
        operation: byte(reader)?,
        permission: byte(reader)?,
    })
}

fn credential(reader: &mut Reader<'_>) -> Result<ScramCredential, RecordError> {
    let mut key = || reader.blob(true, "a key").map(Vec::from);
    Ok(ScramCredential { salt: key()?, stored_key: key()?, server_key: key()?, iterations: reader.i32()? })
}

fn mechanism(reader: &mut Reader<'_>) -> Result<ScramMechanism, Refusal> {
    match byte(reader)? {
        1 => Ok(ScramMechanism::Sha256),
        2 => Ok(ScramMechanism::Sha512),
        other => Err(Refusal::UnknownRecord { what: "a SCRAM mechanism", kind: other.into(), version: 0 }),
    }
}

fn quota(reader: &mut Reader<'_>) -> Result<Record, RecordError> {
    let owner = structs(reader, |reader| Ok((text(reader)?, reader.text(true)?)))?;
    let key = text(reader)?;
    let value = f64::from_be_bytes(reader.array()?);
    let is_removed = byte(reader)? != 0;
    Ok(Record::Quota(owner.into_iter().collect(), key, (!is_removed).then_some(value)))
}

fn token_id(reader: &mut Reader<'_>) -> Result<String, RecordError> {
    let _owner = text(reader)?;
    let _requester = text(reader)?;
    let _renewers = list(reader, text)?;
    reader.take(3 * size_of::<i64>())?;
    text(reader)
}

fn leader(id: i32) -> Option<BrokerId> {
    (id >= 0).then_some(BrokerId(id))
}

fn byte(reader: &mut Reader<'_>) -> Result<i8, RecordError> {
    reader.array().map(i8::from_be_bytes)
}

fn text(reader: &mut Reader<'_>) -> Result<String, RecordError> {
    reader.compact_string("a string")
}

fn uuid(reader: &mut Reader<'_>) -> Result<Uuid, RecordError> {
    reader.array().map(Uuid)
}

fn broker(reader: &mut Reader<'_>) -> Result<BrokerId, RecordError> {
    reader.i32().map(BrokerId)
}

fn address(reader: &mut Reader<'_>) -> Result<HostPort, RecordError> {
    Ok(HostPort { host: text(reader)?, port: u16::from_be_bytes(reader.array()?) })
}

fn directories(reader: &mut Reader<'_>) -> Result<Vec<DirectoryId>, RecordError> {
    list(reader, |reader| uuid(reader).map(DirectoryId))
}

fn brokers(reader: &mut Reader<'_>) -> Result<Vec<BrokerId>, RecordError> {
    list(reader, broker)
}

fn nullable_brokers(field: &mut Reader<'_>) -> Result<Option<Vec<BrokerId>>, RecordError> {
    if field.0 == [0] { Ok(None) } else { brokers(field).map(Some) }
}

/// Each element takes at least a byte, so a false length only ends the input.
fn list<'a, T>(
    reader: &mut Reader<'a>,
    mut element: impl FnMut(&mut Reader<'a>) -> Result<T, RecordError>,
) -> Result<Vec<T>, RecordError> {
    (0..reader.array_length(true)?).map(|_| element(reader)).collect()
}

/// A list whose elements end with tagged fields.
fn structs<'a, T>(
    reader: &mut Reader<'a>,
    mut fields: impl FnMut(&mut Reader<'a>) -> Result<T, RecordError>,
) -> Result<Vec<T>, RecordError> {
    list(reader, |reader| fields(reader).and_then(|element| skip_tags(reader).map(|()| element)))
}

fn skip_tags(reader: &mut Reader<'_>) -> Result<(), RecordError> {
    reader.tagged_fields(|_, _| Ok(()))
}
