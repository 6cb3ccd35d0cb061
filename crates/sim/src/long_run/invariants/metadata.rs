//! The invariants of a partition's metadata (KIP-966), which must hold in every image.

use vltava_metadata::{ClusterImage, PartitionImage};
use vltava_types::{LeaderEpoch, PartitionEpoch, TopicPartition};

/// Checks a partition's metadata, both on its own and against its previous state. Returns the first violation.
pub fn check_partition(
    image: &ClusterImage,
    id: TopicPartition,
    partition: &PartitionImage,
    before: Option<&PartitionImage>,
) -> Option<String> {
    let PartitionImage { replicas, isr, eligible_leader_replicas: elr, leader, .. } = partition;
    let name = image.topic_name(id.topic_id)?;
    let violation = |what: &str| Some(format!("{name}-{}: {what}", id.partition));
    if !isr.iter().chain(elr).chain(&partition.last_known_eligible_replicas).all(|member| replicas.contains(member)) {
        return violation("a member of the ISR, ELR or last known ELR is not a replica");
    }
    if isr.iter().any(|member| elr.contains(member)) {
        return violation("a replica is in both the ISR and the ELR");
    }
    let last_known = &partition.last_known_eligible_replicas;
    if isr.iter().chain(elr).any(|member| last_known.contains(member)) {
        return violation("a member of the ISR or ELR is also in the last known ELR");
    }
    if leader.is_some_and(|leader| !isr.contains(&leader)) {
        return violation("the leader is not in the ISR");
    }
    if let Some(fenced) = isr.iter().find(|member| !image.is_unfenced(**member)) {
        return violation(&format!("fenced broker {fenced} is in the ISR"));
    }
    let (leader_epoch, partition_epoch): (LeaderEpoch, PartitionEpoch) = match before {
        Some(before) => (before.leader_epoch, before.partition_epoch),
        None => return None,
    };
    if partition.leader_epoch < leader_epoch || partition.partition_epoch < partition_epoch {
        return violation("an epoch decreased");
    }
    if before.is_some_and(|before| before.leader != *leader) && partition.leader_epoch == leader_epoch {
        return violation("the leader changed without a new leader epoch");
    }
    None
}
