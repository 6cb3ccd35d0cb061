//! The replicated state of one consumer group, and the values derived from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_types::{ErrorCode, TimestampMs};

use super::member::Member;
use super::members::Members;
use super::{Assignor, ConsumerGroupConfig, GroupError};
use crate::records::consumer_group::{GroupMetadata, MemberState, ResolvedPattern, TargetMetadata};

/// Member epoch 0 means "joining", so a group begins above it.
pub(super) const INITIAL_EPOCH: i32 = 1;

/// Members and patterns are shared, so that a draft copies only those that it changes.
///
/// Invariant: a partition is assigned to a member only while no other member holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct ConsumerGroup {
    pub(super) metadata: GroupMetadata,
    pub(super) target: TargetMetadata,
    pub(super) members: Members,
    pub(super) patterns: BTreeMap<String, Arc<ResolvedPattern>>,
}

impl ConsumerGroup {
    pub(super) fn at_epoch(epoch: i32) -> Self {
        Self {
            metadata: GroupMetadata { epoch, topics_hash: 0 },
            target: TargetMetadata { epoch, timestamp: TimestampMs(0) },
            members: Members::default(),
            patterns: BTreeMap::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// As Kafka's tools print it.
    pub fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.is_target_stale() {
            "Assigning"
        } else if self.members.values().all(|member| self.is_reconciled(member)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(super) fn is_target_stale(&self) -> bool {
        self.target.epoch != self.metadata.epoch
    }

    pub(super) fn is_reconciled(&self, member: &Member) -> bool {
        member.current.state == MemberState::Stable && member.current.epoch == self.target.epoch
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.named_topics().contains(topic)
            || self.members.patterns().filter_map(|used| self.patterns.get(used)).any(|it| it.topics.contains(topic))
    }

    pub(super) fn subscribes(&self, member: &Member, topic: &str) -> bool {
        member.metadata.topics.contains(topic)
            || self.patterns.get(&member.metadata.pattern).is_some_and(|pattern| pattern.topics.contains(topic))
    }

    /// The topics that a member names or that match its pattern; a topic may appear twice.
    pub(super) fn subscription<'a>(&'a self, member: &'a Member) -> impl Iterator<Item = &'a String> {
        let matched = self.patterns.get(&member.metadata.pattern).into_iter().flat_map(|pattern| &pattern.topics);
        member.metadata.topics.iter().chain(matched)
    }

    /// The assignor that most members ask for; a tie goes to the one configured first.
    pub(super) fn assignor(&self, config: &ConsumerGroupConfig) -> Assignor {
        let votes = |assignor: &Assignor| self.members.votes(assignor.name());
        config.assignors.iter().copied().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// The id of the member that holds an instance id.
    pub(super) fn static_member(&self, instance_id: Option<&str>) -> Option<&String> {
        self.members.static_member(instance_id?)
    }

    /// Finds the sender of a request, and fences it if its instance id has passed to another member.
    pub(super) fn member(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Arc<Member>, GroupError> {
        let member = self.members.get(member_id);
        let Some(instance) = instance_id else {
            return member.ok_or_else(|| {
                let message = format!("Member {member_id} is not a member of group {group_id}.");
                GroupError::new(ErrorCode::UnknownMemberId, message)
            });
        };
        member.filter(|member| member.metadata.instance_id.as_deref() == instance_id).ok_or_else(|| {
            match self.static_member(instance_id) {
                None => GroupError::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown.")),
                Some(holder) => GroupError::new(
                    ErrorCode::FencedInstanceId,
                    format!("Static member {member_id} with instance id {instance} was fenced by member {holder}."),
                ),
            }
        })
    }
}
