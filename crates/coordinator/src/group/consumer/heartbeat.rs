//! ConsumerGroupHeartbeat: how a member joins, reports changes, learns its assignment and leaves.

use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use vltava_protocol::messages::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response, StrBytes, WireId,
};
use vltava_types::{ErrorCode, TopicId, Uuid};

use super::draft::Draft;
use super::{ConsumerGroupConfig, GroupError, MAX_RECORD_BYTES, TopicFilter, patterns};
use crate::core::Now;
use crate::group::explain::Heartbeat;
use crate::group::reconcile::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::{Caller, Decision, GroupCoordinator};
use crate::records::MAX_STRING_LENGTH;
use crate::records::consumer_group::{MemberMetadata, Partitions, by_topic, of_topic};

/// Like a null field, this means "unchanged".
const NO_TIMEOUT: i32 = -1;

impl GroupCoordinator {
    /// The response must wait until the group's records are durable, including those of earlier decisions.
    pub(in crate::group) fn consumer_group_heartbeat(
        &mut self,
        caller: &Caller,
        request: &Request,
        new_member: Uuid,
        describable: Option<TopicFilter>,
        now: Now,
    ) -> (Decision, Response) {
        let outcome = self.try_heartbeat(caller, request, new_member, describable, now);
        let given_id = outcome.as_ref().ok().and_then(|(_, response)| response.member_id.as_deref());
        let heartbeat = Heartbeat {
            group_id: &request.group_id,
            caller,
            member_id: given_id.unwrap_or(&request.member_id),
            instance_id: request.instance_id.as_deref(),
            epoch: request.member_epoch,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topics: request.subscribed_topic_names.as_deref(),
            pattern: request.subscribed_topic_regex.as_deref(),
        };
        self.observe_heartbeat(&heartbeat, outcome.as_ref().map(|(decision, _)| !decision.records.is_empty()), now);
        let (decision, response) = outcome.unwrap_or_else(|error| {
            (
                Decision::nothing(),
                make!(Response { error_code: error.code.code(), error_message: Some(error.message.into()) }),
            )
        });
        (Decision { key: Some(request.group_id.as_str().to_owned()), ..decision }, response)
    }

    fn try_heartbeat(
        &mut self,
        caller: &Caller,
        request: &Request,
        new_member: Uuid,
        describable: Option<TopicFilter>,
        now: Now,
    ) -> Result<(Decision, Response), GroupError> {
        validate(request, caller.version).map_err(|message| GroupError::new(ErrorCode::InvalidRequest, message))?;
        validate_assignor(request, &self.consumers.config)?;
        let group_id = request.group_id.as_str();
        let new_group = match (self.require_consumer_group(group_id), request.member_epoch) {
            (Ok(_), _) => None,
            (Err(_), JOIN_EPOCH) if !self.shares.contains(group_id) && self.streams_group(group_id).is_none() => {
                Some(self.create_or_upgrade(group_id)?)
            }
            (Err(error), 1..) if !self.exists(group_id) => {
                return Err(GroupError::new(error.code, format!("Consumer group {group_id} not found.")));
            }
            (Err(error), _) => return Err(error),
        };
        let (records, response) = self.edit_consumer_group(group_id, new_group, now, |draft| {
            draft.describable = describable;
            match request.member_epoch {
                LEAVE_EPOCH | STATIC_LEAVE_EPOCH => draft.leave(request),
                _ if request.member_id.is_empty() => draft.heartbeat(&new_member.to_string(), caller, request),
                _ => draft.heartbeat(&request.member_id, caller, request),
            }
        })?;
        let mut decision = Decision { records, ..Decision::nothing() };
        // A classic group may hide the remains of a streams group.
        decision.records.extend(self.streams.tombstones(group_id));
        self.retire_classic_group(group_id, now, &mut decision);
        Ok((decision, response))
    }
}

impl Draft<'_> {
    fn heartbeat(&mut self, member_id: &str, caller: &Caller, request: &Request) -> Result<Response, GroupError> {
        let instance_id = request.instance_id.as_deref();
        let owned: Option<Partitions> = request.topic_partitions.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|topic| of_topic(TopicId::from_wire(topic.topic_id), topic.partitions.iter().copied()))
                .collect()
        });
        self.check_capacity(member_id, instance_id)?;
        if request.member_epoch == JOIN_EPOCH {
            self.check_instance_is_released(member_id, instance_id)?;
            self.admit(member_id, instance_id)?;
        } else {
            let member = self.group.member(self.group_id, member_id, instance_id)?;
            member.current.check_epoch("consumer", request.member_epoch, owned.as_ref())?;
        }
        let before = Arc::clone(self.member(member_id));
        let metadata = updated_metadata(&before.metadata, caller, request);
        if metadata.pattern != before.metadata.pattern {
            patterns::validate(&metadata.pattern)?;
        }
        self.advance(member_id, metadata, owned.as_ref());

        let after = Arc::clone(self.member(member_id));
        if after.current.revoking != before.current.revoking {
            self.cancel_rebalance_timeout(member_id);
        }
        if after.is_revoking() {
            self.start_rebalance_timeout(member_id);
        }
        // A client sends all fields when it joins and after any error, when it may have missed a response.
        let is_full = request.rebalance_timeout_ms != NO_TIMEOUT && has_subscription(request) && owned.is_some();
        let assignment = (is_full || after.current.assigned != before.current.assigned).then(|| {
            let topics = by_topic(after.current.assigned.keys()).into_iter();
            let topics = topics.map(|(id, partitions)| make!(TopicPartitions { topic_id: id.to_wire(), partitions }));
            make!(Assignment { topic_partitions: topics.collect() })
        });
        Ok(make!(Response {
            member_id: Some(member_id.into()),
            member_epoch: after.current.epoch,
            heartbeat_interval_ms: self.timings.heartbeat_interval_ms,
            assignment,
        }))
    }

    /// A classic static member never announces that it leaves, so its instance id counts as released.
    fn check_instance_is_released(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        self.group.members.instances.check_released(member_id, instance_id, |holder_id| {
            let holder = self.member(holder_id);
            holder.is_classic() || holder.current.epoch == STATIC_LEAVE_EPOCH
        })
    }

    fn leave(&mut self, request: &Request) -> Result<Response, GroupError> {
        let member_id = request.member_id.as_str();
        self.group.member(self.group_id, member_id, request.instance_id.as_deref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            let current = self.member(member_id).current.while_away();
            self.members_mut().set_current(member_id, current);
        } else {
            self.remove_members([member_id]);
        }
        Ok(make!(Response { member_id: Some(member_id.into()), member_epoch: request.member_epoch }))
    }
}

fn updated_metadata(old: &MemberMetadata, caller: &Caller, request: &Request) -> MemberMetadata {
    let updated = |new: &Option<StrBytes>, old: &Option<String>| new.as_deref().or(old.as_deref()).map(str::to_owned);
    MemberMetadata {
        instance_id: updated(&request.instance_id, &old.instance_id),
        rack_id: updated(&request.rack_id, &old.rack_id),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics: match &request.subscribed_topic_names {
            Some(names) => Arc::new(names.iter().map(|name| name.as_str().to_owned()).collect()),
            None => Arc::clone(&old.topics),
        },
        pattern: request.subscribed_topic_regex.as_deref().unwrap_or(&old.pattern).to_owned(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            NO_TIMEOUT => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        assignor: updated(&request.server_assignor, &old.assignor),
        classic: None,
    }
}

fn has_subscription(request: &Request) -> bool {
    request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some()
}

fn validate(request: &Request, version: i16) -> Result<(), String> {
    // In version 0 the coordinator chooses the id of a joining member.
    let needs_member_id = version >= 1 || matches!(request.member_epoch, LEAVE_EPOCH | 1..);
    for (field, value, is_required) in [
        ("MemberId", Some(&request.member_id), needs_member_id),
        ("GroupId", Some(&request.group_id), true),
        ("InstanceId", request.instance_id.as_ref(), true),
        ("RackId", request.rack_id.as_ref(), true),
        ("SubscribedTopicRegex", request.subscribed_topic_regex.as_ref(), false),
    ] {
        if is_required && value.is_some_and(|value| value.trim().is_empty()) {
            return Err(format!("{field} can't be empty."));
        }
        if value.is_some_and(|value| value.len() > MAX_STRING_LENGTH) {
            return Err(format!("{field} can't be longer than {MAX_STRING_LENGTH} bytes."));
        }
    }
    if request.subscribed_topic_names.iter().flatten().map(|name| name.len() + 1).sum::<usize>() > MAX_RECORD_BYTES {
        return Err(format!("SubscribedTopicNames can't be longer than {MAX_RECORD_BYTES} bytes in total."));
    }
    let problem = match request.member_epoch {
        JOIN_EPOCH if request.rebalance_timeout_ms == NO_TIMEOUT => {
            "RebalanceTimeoutMs must be provided in first request."
        }
        JOIN_EPOCH if !request.topic_partitions.as_ref().is_some_and(Vec::is_empty) => {
            "TopicPartitions must be empty when (re-)joining."
        }
        JOIN_EPOCH if !has_subscription(request) => {
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => "InstanceId can't be null.",
        ..STATIC_LEAVE_EPOCH => "MemberEpoch is invalid.",
        _ => return Ok(()),
    };
    Err(problem.to_owned())
}

fn validate_assignor(request: &Request, config: &ConsumerGroupConfig) -> Result<(), GroupError> {
    let Some(name) = request.server_assignor.as_deref() else { return Ok(()) };
    let supported: Vec<&str> = config.assignors.iter().map(|assignor| assignor.name()).collect();
    if supported.contains(&name) {
        return Ok(());
    }
    let message = format!("ServerAssignor {name} is not supported. Supported assignors: {}.", supported.join(", "));
    Err(GroupError::new(ErrorCode::UnsupportedAssignor, message))
}
