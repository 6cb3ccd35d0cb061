//! Invariants of a partition's metadata (KIP-966), which every image keeps by itself.

use vltava_metadata::{ClusterImage, ConfigResource, PartitionImage};
use vltava_types::{LeaderEpoch, PartitionEpoch, TopicPartition};

/// What is wrong with a partition's metadata by itself, or after what it was before.
pub fn shape(
    image: &ClusterImage,
    id: TopicPartition,
    partition: &PartitionImage,
    before: Option<&PartitionImage>,
) -> Option<String> {
    let PartitionImage { replicas, isr, eligible_leader_replicas: elr, leader, .. } = partition;
    let name = image.topic_name(id.topic_id)?;
    let wrong = |what: &str| Some(format!("{name}-{}: {what}", id.partition));
    if !isr.iter().chain(elr).chain(&partition.last_known_eligible_replicas).all(|member| replicas.contains(member)) {
        return wrong("a candidate is no replica");
    }
    if isr.iter().any(|member| elr.contains(member)) {
        return wrong("in sync and not in sync at once");
    }
    let last_known = &partition.last_known_eligible_replicas;
    if isr.iter().chain(elr).any(|member| last_known.contains(member)) {
        return wrong("trusted and not trusted at once");
    }
    if leader.is_some_and(|leader| !isr.contains(&leader)) {
        return wrong("the leader is not in sync");
    }
    if let Some(fenced) = isr.iter().find(|member| !image.is_unfenced(**member)) {
        return wrong(&format!("{fenced} is in sync and fenced"));
    }
    // Of topics that do not set it, it is not known.
    let configured = image.config(&ConfigResource::Topic(id.topic_id), "min.insync.replicas");
    let required = configured.and_then(|value| value.parse::<usize>().ok()).map(|least| least.min(replicas.len()));
    if required.is_some_and(|required| isr.len() >= required) && !(elr.is_empty() && last_known.is_empty()) {
        return wrong("enough in-sync replicas, and eligible ones besides");
    }
    let (leader_epoch, partition_epoch): (LeaderEpoch, PartitionEpoch) = match before {
        Some(before) => (before.leader_epoch, before.partition_epoch),
        None => return None,
    };
    if partition.leader_epoch < leader_epoch || partition.partition_epoch < partition_epoch {
        return wrong("an epoch went back");
    }
    if before.is_some_and(|before| before.leader != *leader) && partition.leader_epoch == leader_epoch {
        return wrong("another leader in the same epoch");
    }
    None
}
