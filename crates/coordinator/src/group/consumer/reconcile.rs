//! Moves a member towards its target: first it revokes, then it gets the partitions that others have released.

use vltava_types::mutation;

use super::Topics;
use super::state::ConsumerGroup;
use crate::records::consumer_group::{AssignedPartitions, CurrentAssignment, MemberState, Partitions};

/// The member's next assignment, if it differs from the current one. `owned` is what the member reports that it consumes;
/// `None` confirms no revocation.
pub(super) fn next_assignment(
    group: &ConsumerGroup,
    member_id: &str,
    owned: Option<&Partitions>,
    topics: &Topics,
) -> Option<CurrentAssignment> {
    let member = &group.members[member_id];
    let current = &member.current;
    let owns_any = |partitions: &AssignedPartitions| {
        partitions.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
    };
    if owns_any(&current.revoking) || (group.is_reconciled(member) && !group.is_target_stale()) {
        return None;
    }
    // A stale target may contain topics from which the member has unsubscribed.
    let mut target = member.target.clone();
    target.retain(|partition| topics.name(partition.topic_id).is_some_and(|name| group.subscribes(member, name)));
    let (mut assigned, revoking): (AssignedPartitions, AssignedPartitions) =
        current.assigned.iter().partition(|(partition, _)| target.contains(partition));
    let previous_epoch = current.epoch;
    if owns_any(&revoking) {
        // The member keeps its epoch, so it can still commit the partitions that it revokes.
        let state = MemberState::UnrevokedPartitions;
        return Some(CurrentAssignment { epoch: current.epoch, previous_epoch, state, assigned, revoking });
    }
    let epoch = group.target.epoch;
    target.retain(|partition| !assigned.contains_key(partition));
    let unreleased = held_by_others(group, member_id, &target);
    assigned.extend(target.difference(&unreleased).map(|partition| (*partition, epoch)));
    let state = if unreleased.is_empty() { MemberState::Stable } else { MemberState::UnreleasedPartitions };
    let has_changed = epoch != current.epoch || state != current.state || assigned != current.assigned;
    has_changed.then(|| CurrentAssignment {
        epoch,
        previous_epoch,
        state,
        assigned,
        revoking: AssignedPartitions::new(),
    })
}

/// Those of `partitions` that another member has not released.
pub(super) fn held_by_others(group: &ConsumerGroup, member_id: &str, partitions: &Partitions) -> Partitions {
    if mutation::is_off("consumer-group-release") {
        return Partitions::new();
    }
    partitions.iter().filter(|partition| group.members.is_held_by_another(member_id, partition)).copied().collect()
}
