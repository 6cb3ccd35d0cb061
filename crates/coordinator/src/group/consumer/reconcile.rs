//! Applies the reconciliation to a consumer's partitions.

use vltava_types::{TopicPartition, mutation};

use super::Topics;
use super::state::ConsumerGroup;
use crate::records::consumer_group::{CurrentAssignment, Partitions};

/// The member's next assignment, if it differs from the current one.
pub(super) fn next_assignment(
    group: &ConsumerGroup,
    member_id: &str,
    owned: Option<&Partitions>,
    topics: &Topics,
) -> Option<CurrentAssignment> {
    let member = &group.members[member_id];
    if member.current.awaits_revocation(owned) || (group.is_reconciled(member) && !group.is_target_stale()) {
        return None;
    }
    // A stale target may contain topics from which the member has unsubscribed.
    let mut target = member.target.clone();
    target.retain(|partition| topics.name(partition.topic_id).is_some_and(|name| group.subscribes(member, name)));
    member.current.next(group.target.epoch, &target, owned, |partition| is_unreleased(group, member_id, partition))
}

pub(super) fn is_unreleased(group: &ConsumerGroup, member_id: &str, partition: &TopicPartition) -> bool {
    !mutation::is_off("consumer-group-release") && group.members.is_held_by_another(member_id, partition)
}
