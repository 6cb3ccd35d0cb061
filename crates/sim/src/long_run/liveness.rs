//! The liveness checks: what must work again after all faults are healed.

use std::time::Duration;

use super::history::{History, Outcome, PartitionKey};
use super::invariants::InvariantChecker;
use super::plan::{AdminOp, Plan, TopicKind};
use super::racks::missing_racks;
use super::workload::Context;
use crate::cluster::Cluster;

/// The interval at which admin operations are retried until they succeed.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// One operation of each kind.
fn operations(plan: &Plan) -> Vec<AdminOp> {
    let mut all = vec![
        AdminOp::CreatePartitions { topic: 0, total: plan.topics[0].partitions + 3 },
        AdminOp::Reassign {
            topic: 0,
            partition: 0,
            replicas: (1..=i32::from(plan.topics[0].replication_factor)).rev().collect(),
        },
        AdminOp::ElectPreferred,
        AdminOp::DescribeQuorum,
        AdminOp::AlterConfig { topic: 0, name: "segment.ms", value: "10000".to_owned() },
    ];
    let trimmed = plan.topics.iter().position(|topic| topic.kind == TopicKind::Trimmed);
    all.extend(trimmed.map(|topic| AdminOp::DeleteRecords { topic }));
    if plan.data_disks > 1 {
        // Broker 1 hosts this partition once the reassignment above completes.
        all.push(AdminOp::MoveReplica { topic: 0, partition: 0, broker: 1, disk: 1 });
    }
    all
}

/// Requests each admin operation that has not succeeded since the faults were healed.
pub fn request_operations(context: &Context) {
    let all = operations(&context.plan);
    let is_due =
        |op: &AdminOp| context.history().operations.get(op.kind()).is_none_or(|it| it.succeeded_after_healing == 0);
    // A request that the faults delayed can cancel or replace the reassignment on which the move depends.
    let is_move_due = all.iter().any(|op| matches!(op, AdminOp::MoveReplica { .. }) && is_due(op));
    for op in all {
        if is_due(&op) || (is_move_due && matches!(op, AdminOp::Reassign { .. })) {
            context.request(op);
        }
    }
}

/// Describes each liveness condition that is not met yet.
pub fn unmet_conditions(
    cluster: &Cluster,
    invariants: &InvariantChecker,
    plan: &Plan,
    history: &History,
) -> Vec<String> {
    let mut missing = vec![];
    for broker in 1..=i32::from(plan.nodes()) {
        match cluster.view(broker) {
            None => missing.push(format!("broker {broker} is not running")),
            Some(view) => {
                if let Err(reason) = view.readiness() {
                    missing.push(format!("broker {broker}: {reason}"));
                }
                if view.image().offset != invariants.newest().offset {
                    missing.push(format!("broker {broker} has stale metadata"));
                }
            }
        }
    }
    let image = invariants.newest();
    for (id, partition) in image.partitions() {
        let name = image.topic_name(id.topic_id).unwrap_or_default();
        if partition.leader.is_none() || partition.isr.len() < partition.replicas.len() {
            missing.push(format!("{name}-{}: {partition:?}", id.partition));
        }
        if !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty() {
            missing.push(format!("{name}-{} is being moved: {partition:?}", id.partition));
        }
    }
    missing.extend(missing_racks(plan, image));
    let silent = (0..plan.producers.len()).filter(|producer| !history.has_produced_after_healing(*producer));
    missing.extend(silent.map(|producer| format!("producer {producer} has no acknowledgement")));
    let mut kinds: Vec<&str> = operations(plan).iter().map(AdminOp::kind).collect();
    kinds.extend(["ListOffsets", "OffsetCommit", "OffsetFetch"]);
    if !plan.readers.is_empty() {
        kinds.push("Fetch");
    }
    if plan.transactions.is_some() {
        kinds.push("EndTxn");
    }
    for kind in kinds {
        if history.operations.get(kind).is_none_or(|done| done.succeeded_after_healing == 0) {
            missing.push(format!("no {kind} has succeeded"));
        }
    }
    missing
}

/// Describes the writes that are still pending, and the readers and groups that have not caught up.
pub fn remaining_lag(cluster: &Cluster, invariants: &InvariantChecker, plan: &Plan, history: &History) -> Vec<String> {
    let pending = history.writes.iter().filter(|write| write.outcome == Outcome::Pending).count();
    let mut missing = vec![];
    if history.transactional_writers > 0 {
        missing.push(format!("{} transactional writers have not stopped", history.transactional_writers));
    }
    if pending > 0 {
        missing.push(format!("{pending} writes have no outcome"));
    }
    let image = invariants.newest();
    for (topic, planned) in plan.topics.iter().enumerate() {
        let Some(topic_image) = image.topic_by_name(&planned.name) else { continue };
        for (index, partition) in topic_image.indexed_partitions() {
            let key: PartitionKey = (planned.name.clone(), index.value());
            let Some(end) = partition.leader.and_then(|leader| {
                let view = cluster.view(leader.value())?;
                let id = vltava_types::TopicPartition { topic_id: topic_image.topic_id, partition: index };
                Some(view.broker()?.replicas.partition(id)?.high_watermark().value())
            }) else {
                missing.push(format!("{}-{index} has no leader", planned.name));
                continue;
            };
            for reader in (0..plan.readers.len()).filter(|reader| plan.readers[*reader].topic == topic) {
                let position = history.reads.get(&(reader, key.clone())).map_or(0, |reads| reads.position);
                if position < end {
                    missing.push(format!("reader {reader} is at {position} of {end} in {}-{index}", planned.name));
                }
            }
            for group in (0..plan.groups.len()).filter(|group| plan.groups[*group].topics.contains(&topic)) {
                let committed = history.committed.get(&(group, key.clone())).copied().unwrap_or(0);
                if committed < end {
                    missing.push(format!("group {group} is at {committed} of {end} in {}-{index}", planned.name));
                }
            }
        }
    }
    missing
}
