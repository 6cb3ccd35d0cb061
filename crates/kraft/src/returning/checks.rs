//! Finds what a return would lose. Each check needs the metadata and at most one node, so a dry run can make it.

use std::collections::BTreeSet;
use std::fmt::Display;

use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::remote::RestoreState;
use vltava_metadata::{ClusterImage, PartitionImage};
use vltava_types::{BrokerId, TopicId, TopicPartition};

use super::configs::connection_options;
use super::{Findings, LOG_STARTS_FILE, Log, Node, Refusal, Release};
use crate::conversion::SHARE_STATE_TOPIC;

/// A finding names no more topics or partitions.
const MAX_NAMES: usize = 10;

pub fn check_cluster(image: &ClusterImage, release: Release, findings: &mut Findings) {
    for mirror in image.mirrors.by_name.keys() {
        match names(image.mirrors.topics_of(mirror).map(|(id, _)| topic_name(image, id))) {
            Some(topics) => findings.refuse(Refusal::Mirror { mirror: mirror.clone(), topics }),
            None => findings.note(format_args!("Kafka has no mirrors, so the settings of mirror {mirror} are dropped")),
        }
    }
    let moving = image.partitions().filter(|(_, partition)| partition.is_reassigning());
    if let Some(partitions) = names(moving.map(|(id, _)| partition_name(image, id))) {
        findings.refuse(Refusal::Reassignment(partitions));
    }
    let restores = image.remote.restores.iter();
    let unfinished = restores.filter(|(_, restore)| !matches!(restore.state, RestoreState::Finished { .. }));
    if let Some(topics) = names(unfinished.map(|(id, _)| topic_name(image, id.topic_id))) {
        findings.refuse(Refusal::Restore(topics));
    }
    let has_sole_copy = |id: &TopicPartition| image.elections.get(id).is_some_and(|state| state.sole_copy.is_some());
    let offline = image.partitions().filter(|(id, it)| has_sole_copy(id) || complete_replicas(it).next().is_none());
    if let Some(partitions) = names(offline.map(|(id, _)| partition_name(image, id))) {
        findings.refuse(Refusal::NoCompleteLog(partitions));
    }
    let with_blocks = image.acls.iter().filter(|acl| release < Release::V4_4 && acl.host.contains('/'));
    if let Some(hosts) = names(with_blocks.map(|acl| &acl.host)) {
        findings.refuse(Refusal::AddressBlocks(hosts));
    }
    if image.topic_id(SHARE_STATE_TOPIC).is_some() {
        findings.refuse(Refusal::ReservedTopic);
    }
    if release == Release::V4_1 {
        findings.note(
            "Kafka 4.1 does not serve streams groups. An application with group.protocol=streams needs 4.2 or later",
        );
    }
}

/// Only for a node that has stopped.
pub fn check_stop(image: &ClusterImage, node_id: BrokerId, node: &Node, findings: &mut Findings) {
    let Some(registration) = image.broker(node_id).filter(|it| it.is_broker) else { return };
    if let Some(id) = registration.log_dirs.iter().find(|id| !node.directory_ids.contains(id)) {
        findings.refuse(Refusal::MissingDirectory(node_id, *id));
    } else if node.clean_epoch != Some(registration.broker_epoch) {
        // The marker of an earlier run would belong to a restored disk.
        findings.refuse(Refusal::UncleanStop(node_id));
    } else {
        let missing = image.partitions_hosted_by(node_id).filter(|(id, _)| !node.logs.contains_key(id));
        let lost = missing.filter(|(_, partition)| complete_replicas(partition).eq([node_id]));
        if let Some(partitions) = names(lost.map(|(id, _)| partition_name(image, id))) {
            findings.refuse(Refusal::NoCompleteLog(partitions));
        }
    }
}

pub fn check_logs(image: &ClusterImage, node_id: BrokerId, node: &Node, findings: &mut Findings) {
    let logs = || image.partitions_hosted_by(node_id).filter_map(|(id, it)| Some((id, it, node.logs.get(&id)?)));
    let doubtful = logs().filter(|(_, partition, log)| log.is_doubtful || partition.leader_epoch < log.latest_epoch());
    if let Some(partitions) = names(doubtful.map(|(id, ..)| partition_name(image, id))) {
        findings.refuse(Refusal::DoubtfulLogs(node_id, partitions));
    }
    // Every replica counts, because each may become Kafka's leader.
    let partial = logs().filter(|(id, _, log)| has_records_only_in_store(image, *id, log));
    if let Some(topics) = names(partial.map(|(id, ..)| topic_name(image, id.topic_id))) {
        findings.refuse(Refusal::Tiered(node_id, topics));
    }
    if logs().any(|(id, _, log)| keeps_deleted_records(image, id, log)) {
        findings.note(format_args!(
            "if a start of Kafka fails, Kafka may serve records again that DeleteRecords has deleted. The return writes \
             {LOG_STARTS_FILE} beside the metadata log. After a failed first start, start Kafka, and run \
             `kafka-delete-records.sh {} --offset-json-file {LOG_STARTS_FILE}` once",
            connection_options(image)
        ));
    }
}

/// Whether only Kafka's checkpoint hides some records. Such a log of `__consumer_offsets` is restated instead.
pub(super) fn keeps_deleted_records(image: &ClusterImage, id: TopicPartition, log: &Log) -> bool {
    log.first_segment < log.start_offset && topic_name(image, id.topic_id) != CONSUMER_OFFSETS_TOPIC
}

fn has_records_only_in_store(image: &ClusterImage, id: TopicPartition, log: &Log) -> bool {
    let Some(remote) = image.remote.logs.get(&id) else { return false };
    remote.segments().next().is_some_and(|first| first.id.base_offset.max(remote.start_offset()) < log.first_offset())
}

/// The replicas that had every committed record when they stopped.
pub(super) fn complete_replicas(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    partition.isr.iter().chain(&partition.eligible_leader_replicas).copied()
}

pub(super) fn topic_name(image: &ClusterImage, id: TopicId) -> &str {
    image.topic_name(id).unwrap_or_default()
}

pub(super) fn partition_name(image: &ClusterImage, id: TopicPartition) -> String {
    format!("{}-{}", topic_name(image, id.topic_id), id.partition)
}

/// `None` if there are none.
pub(super) fn names(all: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let all = BTreeSet::from_iter(all.into_iter().map(|name| name.to_string()));
    let listed = Vec::from_iter(all.iter().take(MAX_NAMES).map(String::as_str)).join(", ");
    match all.len() {
        0 => None,
        1..=MAX_NAMES => Some(listed),
        count => Some(format!("{listed} and {} more", count - MAX_NAMES)),
    }
}
