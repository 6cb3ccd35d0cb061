//! Partition reassignment (KIP-455).
//!
//! During a reassignment, the replica list holds the target replicas followed by the removing ones. It completes when
//! every target replica is in the ISR and no removing replica is. [`super::elections::partition_update`] detects that in the
//! change that causes it. A removing leader is replaced once it has confirmed that the ISR has its `acks=1` records.
//!
//! After a cancellation or redirection, a replica that was being added and is no longer wanted is both adding and
//! removing. A return to the original replicas needs only one of them in the ISR.

use std::collections::BTreeSet;

use vltava_types::{BrokerId, ErrorCode, TopicPartition};

use super::balancing::{on_assigned_by_operator, on_relieved_by_operator, on_used_by_operator};
use super::draft::{Draft, error};
use super::placement::check_manual_assignment;
use super::{Controller, ControllerError, Decision, Reassignment, growth};
use crate::image::{ClusterImage, PartitionImage};

type Reassignments = Vec<(TopicPartition, Result<(), ControllerError>)>;

impl Controller {
    pub(super) fn alter_partition_reassignments(
        &self,
        image: &ClusterImage,
        reassignments: &[Reassignment],
        allow_replication_factor_change: bool,
    ) -> Decision<Reassignments> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let mut relieved = BTreeSet::new();
        let answers = reassignments
            .iter()
            .map(|reassignment| {
                let partition = reassignment.partition;
                let answer = match &reassignment.replicas {
                    Some(replicas) => reassign(&mut draft, partition, replicas, allow_replication_factor_change),
                    None => cancel(&mut draft, partition),
                };
                if answer.is_ok() {
                    on_assigned_by_operator(&mut draft, partition, reassignment.replicas.is_some());
                    on_used_by_operator(&mut draft, partition);
                    growth::end_default_growth(&mut draft, partition.topic_id);
                }
                let before = image.partition(partition.topic_id, partition.partition);
                if let (Ok(()), Some(target), Some(before)) = (&answer, &reassignment.replicas, before) {
                    // The operator may not know of the balancer's new replicas.
                    let is_known =
                        |id| !before.adding_replicas.contains(&id) || !image.balancer.is_moving_unasked(partition);
                    relieved.extend(before.target_replicas().filter(|id| !target.contains(id) && is_known(*id)));
                }
                (partition, answer)
            })
            .collect();
        on_relieved_by_operator(&mut draft, &relieved);
        draft.decide(answers)
    }
}

pub(super) fn reassign(
    draft: &mut Draft<'_>,
    partition: TopicPartition,
    target: &[BrokerId],
    allow_replication_factor_change: bool,
) -> Result<(), ControllerError> {
    check_exists(draft, partition)?;
    let mut update = draft.update(partition);
    let current = update.target.replicas.clone();
    check_manual_assignment(draft, target, &current, None)?;
    let adding = std::mem::take(&mut update.target.adding_replicas);
    // The replicas from before any reassignment in progress.
    let original: Vec<BrokerId> = current.iter().copied().filter(|replica| !adding.contains(replica)).collect();
    if !allow_replication_factor_change && original.len() != target.len() {
        let from = original.len();
        let to = target.len();
        let message = format!("The replication factor is changed from {from} to {to}");
        return Err(error(ErrorCode::InvalidReplicationFactor, message));
    }
    // An unwanted adding replica is dropped at once, unless it may be elected or may still believe that it leads.
    let is_needed = |replica: &BrokerId| {
        update.target.awaits_log_ends() || update.target.is_leader_candidate(*replica) || draft.is_stopping(*replica)
    };
    let is_dropped_now = |replica: &BrokerId| adding.contains(replica) && !is_needed(replica);
    let removing: Vec<BrokerId> =
        current.iter().copied().filter(|replica| !target.contains(replica) && !is_dropped_now(replica)).collect();
    update.target.replicas = [target, &removing].concat();
    update.target.removing_replicas = removing;
    let is_new = |replica: &BrokerId| !original.contains(replica);
    update.target.adding_replicas = update.target.replicas.iter().copied().filter(is_new).collect();
    draft.apply(update);
    Ok(())
}

/// Reverts to the replicas from before the reassignment.
///
/// An adding replica may be the leader, so it is removed as in any other reassignment. But the removal waits for only
/// one original replica to be in sync, because the others may be the reason for the cancellation.
pub(super) fn cancel(draft: &mut Draft<'_>, partition: TopicPartition) -> Result<(), ControllerError> {
    check_exists(draft, partition)?;
    let mut update = draft.update(partition);
    if !update.target.is_reassigning() {
        return Err(error(ErrorCode::NoReassignmentInProgress, "No partition reassignment is in progress."));
    }
    let adding = update.target.adding_replicas.clone();
    update.target.replicas.retain(|replica| !adding.contains(replica));
    if update.target.replicas.is_empty() {
        let message = "Invalid replica assignment: addingReplicas contains all replicas";
        return Err(error(ErrorCode::InvalidReplicaAssignment, message));
    }
    if !can_remove_safely(&update.target, &adding) {
        let name = draft.describe(partition);
        let message = format!(
            "Unable to revert partition assignment for {name} because it would require an unclean leader election"
        );
        return Err(error(ErrorCode::InvalidReplicaAssignment, message));
    }
    update.target.replicas.extend(&adding);
    update.target.removing_replicas = adding;
    draft.apply(update);
    Ok(())
}

/// Whether a remaining replica is as certain to hold the acknowledged records as the `leaving` ones.
///
/// An ISR member holds them and is available. An ELR member holds them but may never return, so it counts only if the
/// ISR is empty. In the last known ELR, possibly only one unknown member holds them, so all members must remain.
fn can_remove_safely(partition: &PartitionImage, leaving: &[BrokerId]) -> bool {
    let stays = |replica: &BrokerId| !leaving.contains(replica);
    let PartitionImage { isr, eligible_leader_replicas, last_known_eligible_replicas, .. } = partition;
    let holders = if isr.is_empty() { eligible_leader_replicas } else { isr };
    if holders.is_empty() {
        return !last_known_eligible_replicas.is_empty() && last_known_eligible_replicas.iter().all(stays);
    }
    holders.iter().any(stays)
}

fn check_exists(draft: &Draft<'_>, partition: TopicPartition) -> Result<(), ControllerError> {
    match draft.image.partition(partition.topic_id, partition.partition) {
        Some(_) => Ok(()),
        None => Err(error(ErrorCode::UnknownTopicOrPartition, "The topic or partition does not exist.")),
    }
}
