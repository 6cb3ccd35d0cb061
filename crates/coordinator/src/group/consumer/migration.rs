//! Converts a classic group to a consumer group and back, while its members keep their partitions.
//!
//! The classic group's single record decides the type. An upgrade writes its tombstone last and a downgrade writes the
//! record first, so a conversion is atomic even if only some of its batches survive a failover.

use std::sync::Arc;

use vltava_types::ErrorCode;

use super::member::Member;
use super::state::ConsumerGroup;
use super::{GroupError, MAX_RECORD_BYTES, Topics, embedded};
use crate::core::{LogRecord, Now, Reply};
use crate::group::classic::{self, CONSUMER_PROTOCOL_TYPE, ClassicGroup};
use crate::group::rebalance::{join_error, sync_error};
use crate::group::reconcile::INITIAL_EPOCH;
use crate::group::timers::Timer;
use crate::group::{Decision, GroupCoordinator};
use crate::records::consumer_group::{ClassicMetadata, CurrentAssignment, MemberMetadata, MemberState, Partitions};
use crate::records::{self, GroupMetadataValue, GroupRecord};

impl GroupCoordinator {
    /// The group that the first member of the consumer protocol joins.
    pub(super) fn create_or_upgrade(&self, group_id: &str) -> Result<ConsumerGroup, GroupError> {
        let Some(classic) = self.live.get(group_id).filter(|group| !group.members.is_empty()) else {
            return Ok(ConsumerGroup::at_epoch(INITIAL_EPOCH));
        };
        self.upgrade(classic).map_err(|reason| {
            let message = format!("Cannot upgrade classic group {group_id} to consumer group because {reason}.");
            GroupError::new(ErrorCode::GroupIdNotFound, message)
        })
    }

    /// The result has no topics hash, so the heartbeat that follows raises its epoch and completes its target assignment.
    fn upgrade(&self, classic: &ClassicGroup) -> Result<ConsumerGroup, &'static str> {
        if !self.consumers.config.migration_policy.upgrade {
            return Err("online upgrade is disabled");
        }
        if !classic.uses_consumer_protocol() {
            return Err("the group does not use the consumer embedded protocol");
        }
        if classic.members.len() > self.consumers.config.max_size {
            return Err("the group size exceeds the consumer group maximum size");
        }
        let cluster = (self.consumers.cluster)();
        let mut group = ConsumerGroup::at_epoch(classic.generation.max(INITIAL_EPOCH));
        for (member_id, member) in &classic.members {
            let member = upgrade_member(member, classic.generation, &cluster.topics)?;
            group.members.insert(member_id, member);
        }
        Ok(group)
    }

    /// Completes the decision of an upgrade, if a classic group exists. Its pending requests fail, so that those
    /// members rejoin.
    pub(in crate::group) fn retire_classic_group(&mut self, group_id: &str, now: Now, decision: &mut Decision) {
        let Some(classic) = self.live.get_mut(group_id) else { return };
        decision.records.push(GroupRecord::GroupMetadata { group_id: group_id.to_owned(), value: None }.encode());
        for (member_id, member) in &mut classic.members {
            let join =
                member.awaiting_join.take().map(|token| (token, join_error(member_id, ErrorCode::RebalanceInProgress)));
            let sync = member.awaiting_sync.take().map(|token| (token, sync_error(ErrorCode::RebalanceInProgress)));
            decision
                .replies
                .extend(join.into_iter().chain(sync).map(|(token, response)| Reply { token, outcome: Ok(response) }));
            self.timers.schedule_after(Timer::session(group_id, member_id), now, member.session_timeout_ms);
            // An earlier time as a consumer group may have left this timer.
            self.timers.cancel(&Timer::rebalance(group_id, member_id));
        }
    }

    /// The records that replace a group of classic members with a classic group, if that is possible.
    pub(super) fn downgrade(
        &mut self,
        group_id: &str,
        group: &ConsumerGroup,
        topics: &Topics,
        now: Now,
    ) -> Option<Vec<LogRecord>> {
        if !self.consumers.config.migration_policy.downgrade || group.members.len() > self.config.max_size {
            return None;
        }
        let value = Some(classic_generation(group, topics, now)?);
        let record = GroupRecord::GroupMetadata { group_id: group_id.to_owned(), value }.encode();
        if record.value.as_ref()?.len() > MAX_RECORD_BYTES {
            return None;
        }
        self.timers.schedule(Timer::Downgraded { group_id: group_id.to_owned() }, now.monotonic_ms);
        Some([record].into_iter().chain(self.consumers.tombstones(group_id)).collect())
    }
}

fn upgrade_member(member: &classic::Member, generation: i32, topics: &Topics) -> Result<Member, &'static str> {
    let subscription = member.protocols.first().and_then(|(_, bytes)| embedded::decode_subscription(bytes, topics));
    let (subscription, assignment) = subscription
        .zip(embedded::decode_assignment(&member.assignment, topics))
        .ok_or("the embedded consumer protocol is malformed")?;
    if assignment.has_user_data {
        return Err(
            "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default \
                    assignor before re-attempting the upgrade",
        );
    }
    // During a cooperative rebalance a member still consumes partitions that its stored assignment lacks.
    let revoking = &subscription.owned - &assignment.partitions;
    let with_epoch = |partitions: &Partitions| partitions.iter().map(|partition| (*partition, generation)).collect();
    let current = CurrentAssignment {
        epoch: generation,
        previous_epoch: generation,
        state: if revoking.is_empty() { MemberState::Stable } else { MemberState::UnrevokedPartitions },
        assigned: with_epoch(&assignment.partitions),
        revoking: with_epoch(&revoking),
    };
    let metadata = MemberMetadata {
        instance_id: member.group_instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: Arc::new(subscription.topics),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(ClassicMetadata {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
        ..MemberMetadata::default()
    };
    Ok(Member { metadata, target: assignment.partitions, current })
}

/// `None` unless the group has members and all are classic. The generation has no leader, which makes any coordinator
/// that loads it start a rebalance.
fn classic_generation(group: &ConsumerGroup, topics: &Topics, now: Now) -> Option<GroupMetadataValue> {
    if !group.members.are_all_classic() {
        return None;
    }
    let protocols = group.members.values().next()?.classic_protocols();
    let (protocol, _) = protocols.iter().find(|(name, _)| group.members.support_classic_protocol(name))?;
    let members = group.members.iter().map(|(member_id, member)| {
        Some(records::MemberMetadata {
            member_id: member_id.clone(),
            group_instance_id: member.metadata.instance_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
            session_timeout_ms: member.metadata.classic.as_ref()?.session_timeout_ms,
            subscription: member.classic_subscription(protocol)?.clone(),
            assignment: embedded::encode_assignment(member, topics),
        })
    });
    Some(GroupMetadataValue {
        protocol_type: CONSUMER_PROTOCOL_TYPE.to_owned(),
        generation: group.members.values().map(|member| member.current.epoch).max()?,
        protocol: Some(protocol.clone()),
        leader: None,
        current_state_timestamp: now.wall_clock,
        members: members.collect::<Option<_>>()?,
    })
}
