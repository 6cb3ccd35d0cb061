//! The replicated state of one consumer group, and the values derived from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use vltava_types::{TimestampMs, TopicId};

use super::member::Member;
use super::members::Members;
use super::{Assignor, ConsumerGroupConfig, GroupError};
use crate::group::epoch_group::{Committer, EpochGroup};
use crate::group::{Assignee, Topics};
use crate::records::consumer_group::{GroupMetadata, ResolvedPattern, TargetMetadata, of_topic};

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

    pub(super) fn is_target_stale(&self) -> bool {
        self.target.epoch != self.metadata.epoch
    }

    pub(super) fn is_reconciled(&self, member: &Member) -> bool {
        member.current.is_reconciled(self.target.epoch)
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
        self.members.instances.holder(instance_id)
    }

    /// Finds the sender of a request, and fences it if its instance id has passed to another member.
    pub(super) fn member(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Arc<Member>, GroupError> {
        self.members.instances.sender(group_id, member_id, instance_id, self.members.get(member_id))
    }
}

impl EpochGroup for ConsumerGroup {
    fn type_name(&self) -> &'static str {
        "consumer"
    }

    fn state_name(&self) -> &'static str {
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

    fn empty_since(&self) -> Option<TimestampMs> {
        self.is_empty().then_some(self.target.timestamp)
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.named_topics().contains(topic)
            || self.members.patterns().filter_map(|used| self.patterns.get(used)).any(|it| it.topics.contains(topic))
    }

    fn assignees(&self, _topics: &Topics) -> Vec<Assignee> {
        let assignees = self.members.iter().map(|(member_id, member)| Assignee {
            member_id: member_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            partitions: member.held().copied().collect(),
        });
        assignees.collect()
    }

    fn committer(&self, member_id: &str) -> Option<Committer> {
        self.members.get(member_id).map(|it| Committer { epoch: it.current.epoch, is_classic: it.is_classic() })
    }

    fn has_held(&self, member_id: &str, topic: &OffsetCommitRequestTopic, epoch: i32) -> bool {
        let current = &self.members[member_id].current;
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        of_topic(TopicId::from_wire(topic.topic_id), indexes)
            .all(|partition| current.held_since(&partition).is_some_and(|since| since <= epoch))
    }
}
