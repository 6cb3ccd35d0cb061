//! The check that any one rack can be lost: the voters and each partition's in-sync replicas span the racks.

use std::collections::BTreeSet;

use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

use super::plan::Plan;

/// Describes the voters and the ISRs that miss a rack, if the plan requires them to span the racks.
pub fn missing_racks(plan: &Plan, image: &ClusterImage) -> Vec<String> {
    if !plan.availability.is_some_and(|required| required.spans_racks) {
        return vec![];
    }
    let racks = BTreeSet::from_iter((1..=i32::from(plan.nodes())).map(|node| plan.rack(node)));
    let count_in = |nodes: &[BrokerId], rack| nodes.iter().filter(|node| plan.rack(node.value()) == rack).count();
    let mut missing = vec![];
    // The configured voters span the racks, and are recorded only with their first change.
    let voters = Vec::from_iter(image.voters.iter().copied());
    if racks.iter().any(|rack| count_in(&voters, *rack) > voters.len().div_ceil(racks.len())) {
        missing.push(format!("the voters {voters:?} are not spread over the racks"));
    }
    for (id, partition) in image.partitions() {
        if racks.iter().any(|rack| count_in(&partition.isr, *rack) == 0) {
            let name = image.topic_name(id.topic_id).unwrap_or_default();
            missing.push(format!("the ISR of {name}-{} misses a rack: {partition:?}", id.partition));
        }
    }
    missing
}
