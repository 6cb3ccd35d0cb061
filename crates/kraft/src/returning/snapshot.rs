//! Encodes a KRaft snapshot. It is the inverse of [`crate::records`], in the versions that Kafka 4.1 to 4.4 all read.

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes};
use vltava_coordinator::records::LogRecord;
use vltava_coordinator::records::codec::put_varint;
use vltava_metadata::quotas::{EntityName, IpQuota, QuotaEntity};
use vltava_metadata::{BrokerRegistration, ClusterImage, features};
use vltava_protocol::batch::{BatchBuilder, ControlKind};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionEpoch, TimestampMs, TopicPartition, Uuid,
};

use super::Release;
use super::configs::ConfigEntry;
use super::plan::batches;
use crate::LogEnd;

const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;

/// The first level that Kafka 4 supports, 3.3-IV3.
const MIN_METADATA_LEVEL: i16 = 7;

pub(super) struct Snapshot<'a> {
    pub image: &'a ClusterImage,
    pub partitions: &'a BTreeMap<TopicPartition, Partition>,
    pub configs: &'a [ConfigEntry],
    pub release: Release,
    pub has_queues: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub replicas: Vec<BrokerId>,
    /// One for each replica.
    pub directories: Vec<DirectoryId>,
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

impl Partition {
    pub fn leader_directory(&self) -> DirectoryId {
        let position = self.replicas.iter().position(|replica| *replica == self.leader);
        self.directories[position.expect("a leader is a replica")]
    }
}

pub(super) fn encode(snapshot: &Snapshot<'_>, end: LogEnd, now: TimestampMs) -> Bytes {
    let epoch = LeaderEpoch(end.epoch);
    let control = |offset: usize, kind: i16, value: &[u8]| {
        let mut batch = BatchBuilder::new().control().base_offset(Offset(offset as i64)).leader_epoch(epoch);
        batch.append_control(now, ControlKind::Other(kind), value);
        batch.build()
    };
    let records = snapshot.records();
    // Both begin with their version, and end without tagged fields.
    let header = control(0, SNAPSHOT_HEADER, &[&[0, 0][..], &now.value().to_be_bytes(), &[0]].concat());
    let footer = control(1 + records.len(), SNAPSHOT_FOOTER, &[0, 0, 0]);
    [header, batches(&records, Offset(1), epoch, now), footer].concat().into()
}

impl Snapshot<'_> {
    fn records(&self) -> Vec<LogRecord> {
        let image = self.image;
        let levels = self.feature_levels();
        let mut records = Vec::from_iter(levels.iter().map(|(name, level)| Writer::of(12, 0).text(name).i16(*level)));
        let brokers = image.brokers.values().filter(|broker| broker.is_broker);
        records.extend(brokers.map(|broker| registration(broker, &levels)));
        for topic in image.topics.values() {
            records.push(Writer::of(2, 0).text(&topic.name).uuid(topic.topic_id.0));
            for (index, _) in topic.indexed_partitions() {
                let id = TopicPartition { topic_id: topic.topic_id, partition: index };
                records.push(partition(id, &self.partitions[&id]));
            }
        }
        for ConfigEntry { resource_type, resource_name, name, value } in self.configs {
            records.push(Writer::of(4, 0).i8(*resource_type).text(resource_name).text(name).text(value));
        }
        records.push(Writer::of(15, 0).i32(BrokerId::NONE.0).i64(BrokerEpoch::NONE.0).i64(image.next_producer_id.0));
        // Kafka needs only distinct ids, and reserves those below 100.
        for (id, acl) in (1_u128 << 64..).zip(image.acls.iter()) {
            let record = Writer::of(18, 0).uuid(Uuid(id.to_be_bytes()));
            let record = record.i8(acl.resource_type.code()).text(&acl.resource_name).i8(acl.pattern_type.code());
            records
                .push(record.text(&acl.principal).text(&acl.host).i8(acl.operation.code()).i8(acl.permission.code()));
        }
        for user in image.scram_credentials.users() {
            for (mechanism, it) in image.scram_credentials.of_user(user) {
                let record = Writer::of(11, 0).text(user).i8(mechanism as i8);
                records.push(record.blob(&it.salt).blob(&it.stored_key).blob(&it.server_key).i32(it.iterations));
            }
        }
        for (entity, values) in image.client_quotas.iter() {
            records.extend(values.iter().map(|(key, value)| quota(&quota_owner(entity), key.name(), value.0)));
        }
        for IpQuota { address, rate, .. } in image.client_quotas.ips() {
            records.extend(rate.map(|rate| quota(&[("ip", address.as_deref())], IpQuota::KEY, rate.into())));
        }
        records.into_iter().map(Writer::finish).collect()
    }

    /// The release's `metadata.version` comes first. The other levels mean the same in Kafka and in Vltava.
    fn feature_levels(&self) -> Vec<(&'static str, i16)> {
        let (metadata, share, streams) = match self.release {
            // Its share groups are a preview, and are off by default.
            Release::V4_1 => (27, i16::from(self.has_queues), 0),
            Release::V4_2 => (29, 1, 1),
            Release::V4_3 => (30, 1, 1),
            Release::V4_4 => (33, 2, 1),
        };
        let limits = [
            (features::GROUP_VERSION, 1),
            (features::SHARE_VERSION, share),
            (features::STREAMS_VERSION, streams),
            (features::TRANSACTION_VERSION, 2),
        ];
        let mut levels = vec![(features::METADATA_VERSION.name, metadata)];
        levels.push((features::ELIGIBLE_LEADER_REPLICAS_VERSION.name, 1));
        levels.extend(limits.map(|(feature, limit)| (feature.name, feature.level(self.image).min(limit))));
        levels.retain(|(_, level)| *level > 0);
        levels
    }
}

/// The broker is fenced. It keeps its epoch, by which Kafka recognizes its clean shutdown.
fn registration(broker: &BrokerRegistration, levels: &[(&str, i16)]) -> Writer {
    let mut record = Writer::of(0, 3).i32(broker.broker_id.0).i8(0).uuid(broker.incarnation_id.0);
    record = record.i64(broker.broker_epoch.0).length(broker.listeners.len());
    for (name, endpoint) in &broker.listeners {
        let protocol = endpoint.protocol();
        record = record.text(name).text(&endpoint.host).i16(endpoint.port.cast_signed()).i16(protocol as i16).no_tags();
    }
    record = record.length(levels.len());
    for (name, level) in levels {
        let min_level = if *name == features::METADATA_VERSION.name { MIN_METADATA_LEVEL } else { 0 };
        record = record.text(name).i16(min_level).i16(*level).no_tags();
    }
    let is_fenced = 1;
    let is_in_controlled_shutdown = 0;
    record = record.nullable_text(broker.rack.as_deref()).i8(is_fenced).i8(is_in_controlled_shutdown);
    Writer { first_tag: Some(Writer::default().directories(&broker.log_dirs).bytes), ..record }
}

fn partition(id: TopicPartition, partition: &Partition) -> Writer {
    let Partition { replicas, directories, leader, leader_epoch, partition_epoch } = partition;
    let isr = [*leader];
    let removing = [];
    let adding = [];
    let record = Writer::of(3, 2).i32(id.partition.0).uuid(id.topic_id.0);
    let record = record.brokers(replicas).brokers(&isr).brokers(&removing).brokers(&adding);
    record.i32(leader.0).i32(leader_epoch.0).i32(partition_epoch.0).directories(directories)
}

/// By entity type, a name or the default.
fn quota_owner(entity: &QuotaEntity) -> Vec<(&str, Option<&str>)> {
    let parts = [(QuotaEntity::USER, &entity.user), (QuotaEntity::CLIENT_ID, &entity.client_id)];
    let present = parts.into_iter().filter_map(|(kind, name)| match name {
        EntityName::Absent => None,
        EntityName::Default => Some((kind, None)),
        EntityName::Named(name) => Some((kind, Some(name.as_str()))),
    });
    present.collect()
}

fn quota(owner: &[(&str, Option<&str>)], key: &str, value: f64) -> Writer {
    let mut record = Writer::of(14, 0).length(owner.len());
    for (kind, name) in owner {
        record = record.text(kind).nullable_text(*name).no_tags();
    }
    let is_removed = 0;
    record.text(key).put(&value.to_be_bytes()).i8(is_removed)
}

/// The fields of one flexible record.
#[derive(Default)]
struct Writer {
    bytes: Vec<u8>,
    /// The tagged field 0.
    first_tag: Option<Vec<u8>>,
}

impl Writer {
    fn of(kind: u8, version: u8) -> Self {
        const FRAME_VERSION: u8 = 1;
        Self::default().put(&[FRAME_VERSION, kind, version])
    }

    fn put(mut self, bytes: &[u8]) -> Self {
        self.bytes.put_slice(bytes);
        self
    }

    fn i8(self, value: i8) -> Self {
        self.put(&value.to_be_bytes())
    }

    fn i16(self, value: i16) -> Self {
        self.put(&value.to_be_bytes())
    }

    fn i32(self, value: i32) -> Self {
        self.put(&value.to_be_bytes())
    }

    fn i64(self, value: i64) -> Self {
        self.put(&value.to_be_bytes())
    }

    fn uuid(self, id: Uuid) -> Self {
        self.put(&id.0)
    }

    fn varint(mut self, value: usize) -> Self {
        put_varint(&mut self.bytes, value as u64);
        self
    }

    /// Of a compact string or array, where 0 stands for null.
    fn length(self, length: usize) -> Self {
        self.varint(length + 1)
    }

    fn blob(self, bytes: &[u8]) -> Self {
        self.length(bytes.len()).put(bytes)
    }

    fn text(self, text: &str) -> Self {
        self.blob(text.as_bytes())
    }

    fn nullable_text(self, text: Option<&str>) -> Self {
        match text {
            Some(text) => self.text(text),
            None => self.varint(0),
        }
    }

    fn brokers(self, ids: &[BrokerId]) -> Self {
        ids.iter().fold(self.length(ids.len()), |record, id| record.i32(id.0))
    }

    fn directories(self, ids: &[DirectoryId]) -> Self {
        ids.iter().fold(self.length(ids.len()), |record, id| record.uuid(id.0))
    }

    fn no_tags(self) -> Self {
        self.varint(0)
    }

    fn finish(mut self) -> LogRecord {
        let record = match self.first_tag.take() {
            Some(field) => self.varint(1).varint(0).varint(field.len()).put(&field),
            None => self.no_tags(),
        };
        LogRecord { key: Bytes::new(), value: Some(record.bytes.into()) }
    }
}
