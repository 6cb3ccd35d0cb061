//! The replicated state of one streams group, and its steps that need no request.

use std::sync::Arc;

use vltava_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use vltava_types::{PartitionIndex, TimestampMs, TopicPartition, mutation};

use super::members::{Member, Members};
use crate::group::consumer::GroupError;
use crate::group::epoch_group::{Committer, EpochGroup};
use crate::group::reconcile::INITIAL_EPOCH;
use crate::group::{Assignee, Topics};
use crate::records::consumer_group::{CurrentAssignment, TargetMetadata};
use crate::records::streams_group::{GroupMetadata, NO_TOPOLOGY, Pairs, Role, Task, Tasks, Topology};

pub(super) const GROUP_TYPE: &str = "streams";

/// Cloning takes constant time.
///
/// Invariant: a task is assigned as active only while no other member holds it as active, and in any role only while no
/// other member of the same process holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct StreamsGroup {
    pub(super) metadata: GroupMetadata,
    /// `None` only if the log has refused a part of the group's creation or deletion. The group then has no members.
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) target: TargetMetadata,
    pub(super) members: Members,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        Self {
            metadata: GroupMetadata {
                epoch: INITIAL_EPOCH,
                topics_hash: 0,
                validated_topology_epoch: NO_TOPOLOGY,
                assignment_configs: Pairs::new(),
            },
            topology: None,
            target: TargetMetadata { epoch: INITIAL_EPOCH, timestamp: TimestampMs(0) },
            members: Members::default(),
        }
    }
}

impl StreamsGroup {
    pub(super) fn is_target_stale(&self) -> bool {
        self.target.epoch != self.metadata.epoch
    }

    pub(super) fn raise_epoch(&mut self) {
        self.metadata.epoch = self.metadata.epoch.checked_add(1).unwrap_or(INITIAL_EPOCH);
    }

    /// The sender of a request.
    pub(super) fn member(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Arc<Member>, GroupError> {
        self.members.instances.sender(group_id, member_id, instance_id, self.members.get(member_id))
    }

    pub(super) fn without_member(&self, member_id: &str, now: TimestampMs) -> Self {
        let mut group = self.clone();
        group.members.remove(member_id);
        group.raise_epoch();
        if group.members.is_empty() {
            // Offset retention starts now.
            group.target = TargetMetadata { epoch: group.metadata.epoch, timestamp: now };
        }
        group
    }

    /// The member's next assignment, if it differs from the current one.
    ///
    /// A task that changes its role on one member does so within one assignment. Kafka Streams then keeps the task's
    /// stores open, and one in memory needs no restoration.
    pub(super) fn next_assignment(&self, member_id: &str, owned: Option<&Tasks>) -> Option<CurrentAssignment<Task>> {
        let member = &self.members[member_id];
        let current = &member.current;
        if current.is_reconciled(self.target.epoch) || current.awaits_revocation(owned) {
            return None;
        }
        let is_promoted =
            |task: &&Task| task.role == Role::Standby && member.target.contains(&task.with_role(Role::Active));
        let promoted: Vec<&Task> = current.assigned.keys().filter(is_promoted).collect();
        let target = member.target.iter().chain(promoted.iter().copied()).cloned().collect();
        let is_unreleased =
            |task: &Task| !mutation::is_off("streams-group-release") && self.members.is_blocked(member, task);
        let mut next = current.next(self.target.epoch, &target, owned, is_unreleased)?;
        for standby in promoted {
            if next.assigned.contains_key(&standby.with_role(Role::Active)) {
                next.assigned.remove(standby);
            }
        }
        let demoted = next.revoking.keys().filter(|task| task.role == Role::Active);
        let demoted = demoted.map(|task| task.with_role(Role::Standby)).filter(|task| member.target.contains(task));
        next.assigned.extend(demoted.map(|task| (task, current.epoch)));
        Some(next)
    }
}

impl EpochGroup for StreamsGroup {
    fn type_name(&self) -> &'static str {
        GROUP_TYPE
    }

    fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.topology.as_ref().is_none_or(|it| it.epoch != self.metadata.validated_topology_epoch) {
            "NotReady"
        } else if self.is_target_stale() {
            "Assigning"
        } else if self.members.values().all(|member| member.current.is_reconciled(self.target.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn empty_since(&self) -> Option<TimestampMs> {
        self.members.is_empty().then_some(self.target.timestamp)
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.topology.as_ref().is_some_and(|topology| topology.readers.contains_key(topic))
    }

    fn assignees(&self, topics: &Topics) -> Vec<Assignee> {
        let inputs = |task: &Task| {
            let subtopology = self.topology.as_ref().and_then(|it| it.subtopologies.get(&task.subtopology));
            let names = subtopology.into_iter().flat_map(|subtopology| {
                let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
                subtopology.source_topics.iter().chain(repartitioned)
            });
            let partition = PartitionIndex(task.partition);
            names.filter_map(|name| topics.get(name)).map(move |(topic_id, _)| TopicPartition { topic_id, partition })
        };
        let assignees = self.members.iter().map(|(member_id, member)| Assignee {
            member_id: member_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            partitions: member.current.held().filter(|task| task.role == Role::Active).flat_map(&inputs).collect(),
        });
        assignees.collect()
    }

    fn committer(&self, member_id: &str) -> Option<Committer> {
        self.members.get(member_id).map(|member| Committer { epoch: member.current.epoch, is_classic: false })
    }

    fn has_held(&self, member_id: &str, topic: &OffsetCommitRequestTopic, epoch: i32) -> bool {
        let current = &self.members[member_id].current;
        let reader = self.topology.as_ref().and_then(|topology| topology.readers.get(topic.name.as_str()));
        topic.partitions.iter().all(|committed| {
            let task =
                |id| Task { role: Role::Active, subtopology: Arc::clone(id), partition: committed.partition_index };
            reader.and_then(|id| current.held_since(&task(id))).is_some_and(|since| since <= epoch)
        })
    }
}
