//! Converts between the messages of a return and the values of its decisions.

use anyhow::Context as _;
use bytes::Bytes;
use vltava_kraft::LogEnd;
use vltava_kraft::returning::settings::Introduction;
use vltava_kraft::returning::{Append, Findings, Log, LogRecord, Node, Plan, Release, Stopped};
use vltava_peer::import::EpochStart;
use vltava_peer::import::returning as wire;
use vltava_replication::{EpochCache, EpochEntry};
use vltava_types::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid,
};

pub(super) fn description(node: Node, release: Release, findings: &Findings) -> wire::Description {
    wire::Description {
        release: release.to_string(),
        metadata_epoch: node.metadata_end.epoch,
        metadata_end_offset: node.metadata_end.offset,
        directory_ids: node.directory_ids.iter().map(|id| uuid(id.0)).collect(),
        clean_epoch: node.clean_epoch.map(|epoch| epoch.0),
        logs: node.logs.into_iter().map(log).collect(),
        introduction: node.introduction.into_iter().collect(),
        refusals: findings.refusals.iter().cloned().collect(),
    }
}

pub(super) fn read_description(description: wire::Description) -> anyhow::Result<Node> {
    let directory_ids = description.directory_ids.iter().map(|id| read_uuid(id).map(DirectoryId));
    Ok(Node {
        metadata_end: LogEnd { epoch: description.metadata_epoch, offset: description.metadata_end_offset },
        directory_ids: directory_ids.collect::<Result<_, _>>()?,
        clean_epoch: description.clean_epoch.map(BrokerEpoch),
        logs: description.logs.into_iter().map(read_log).collect::<Result<_, _>>()?,
        introduction: description.introduction.into_iter().collect(),
    })
}

fn log((id, log): (TopicPartition, Log)) -> wire::LogDescription {
    let epoch = |it: &EpochEntry| EpochStart { epoch: it.epoch.0, start_offset: it.start_offset.value() };
    let record = |LogRecord { key, value }| wire::CoordinatorRecord { key, value };
    wire::LogDescription {
        topic_id: uuid(id.topic_id.0),
        partition: id.partition.value(),
        directory_id: uuid(log.directory_id.0),
        start_offset: log.start_offset.value(),
        first_segment: log.first_segment.value(),
        end_offset: log.end_offset.value(),
        epochs: log.epochs.entries().iter().map(epoch).collect(),
        is_doubtful: log.is_doubtful,
        queue_records: log.queue_records.into_iter().map(record).collect(),
    }
}

fn read_log(log: wire::LogDescription) -> anyhow::Result<(TopicPartition, Log)> {
    let epoch = |it: EpochStart| EpochEntry { epoch: LeaderEpoch(it.epoch), start_offset: Offset(it.start_offset) };
    let record = |wire::CoordinatorRecord { key, value }| LogRecord { key, value };
    let id = read_partition(&log.topic_id, log.partition)?;
    let log = Log {
        directory_id: DirectoryId(read_uuid(&log.directory_id)?),
        start_offset: Offset(log.start_offset),
        first_segment: Offset(log.first_segment),
        end_offset: Offset(log.end_offset),
        epochs: EpochCache::from_entries(log.epochs.into_iter().map(epoch)),
        is_doubtful: log.is_doubtful,
        queue_records: log.queue_records.into_iter().map(record).collect(),
    };
    Ok((id, log))
}

/// One node's part of the plan.
pub(super) fn conversion(stopped: &Stopped<'_>, plan: &Plan, node_id: BrokerId) -> wire::Conversion {
    let introduction = |(id, node): (&BrokerId, &Node)| wire::Introduction {
        node_id: id.value(),
        facts: node.introduction.clone().into_iter().collect(),
    };
    wire::Conversion {
        snapshot: plan.snapshot.clone(),
        snapshot_epoch: plan.snapshot_end.epoch,
        snapshot_end_offset: plan.snapshot_end.offset,
        appends: plan.appends.get(&node_id).into_iter().flatten().map(append).collect(),
        voters: stopped.voters.iter().map(|id| id.value()).collect(),
        nodes: stopped.nodes.iter().map(introduction).collect(),
        secret: stopped.secret.to_owned(),
        log_starts: plan.log_starts.clone(),
    }
}

pub(super) fn read_introduction(node: &wire::Introduction) -> (BrokerId, Introduction) {
    (BrokerId(node.node_id), node.facts.clone().into_iter().collect())
}

fn append(append: &Append) -> wire::Append {
    wire::Append {
        topic: append.topic.clone(),
        topic_id: uuid(append.partition.topic_id.0),
        partition: append.partition.partition.value(),
        directory_id: uuid(append.directory_id.0),
        leader_epoch: append.leader_epoch.0,
        base_offset: append.base_offset.value(),
        batches: append.batches.clone(),
        is_log_start: append.is_log_start,
    }
}

pub(super) fn read_append(append: &wire::Append) -> anyhow::Result<Append> {
    Ok(Append {
        topic: append.topic.clone(),
        partition: read_partition(&append.topic_id, append.partition)?,
        directory_id: DirectoryId(read_uuid(&append.directory_id)?),
        leader_epoch: LeaderEpoch(append.leader_epoch),
        base_offset: Offset(append.base_offset),
        batches: append.batches.clone(),
        is_log_start: append.is_log_start,
    })
}

fn read_partition(topic_id: &[u8], partition: i32) -> anyhow::Result<TopicPartition> {
    Ok(TopicPartition { topic_id: TopicId(read_uuid(topic_id)?), partition: PartitionIndex(partition) })
}

fn uuid(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(&id.0)
}

fn read_uuid(bytes: &[u8]) -> anyhow::Result<Uuid> {
    bytes.try_into().map(Uuid).context("a node has sent a malformed id")
}
