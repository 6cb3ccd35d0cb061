//! The classic APIs in a consumer group, for the members that a rolling migration has not replaced yet.
//!
//! Each classic member rebalances alone. Heartbeat tells it to rejoin, JoinGroup reports its partitions and reconciles
//! it, and SyncGroup returns its assignment. It is never the leader, and its generation is its member epoch.

use std::convert::Infallible;
use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::leave_group_request::MemberIdentity;
use vltava_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
    SyncGroupResponse,
};
use vltava_types::{ErrorCode, Uuid};

use super::draft::Draft;
use super::member::Member;
use super::{MAX_RECORD_BYTES, embedded, reconcile};
use crate::core::{LogRecord, Now, Token};
use crate::group::classic::{CONSUMER_PROTOCOL_TYPE, owned_protocols};
use crate::group::explain::{Converging as _, Heartbeat, Reason};
use crate::group::rebalance::{answer, join_error, leave_response, sync_error};
use crate::group::{Caller, Decision, GroupCompletion, GroupCoordinator, GroupResponse};
use crate::records::MAX_STRING_LENGTH;
use crate::records::consumer_group::{ClassicMetadata, MemberMetadata, MemberState};

impl GroupCoordinator {
    pub(in crate::group) fn join_consumer_group(
        &mut self,
        token: Token,
        caller: &Caller,
        request: &JoinGroupRequest,
        new_member: Uuid,
        now: Now,
    ) -> Decision {
        let joined =
            self.edit_consumer_group(&request.group_id, None, now, |draft| draft.join(caller, request, new_member));
        let (records, response) = joined.unwrap_or_else(|error| (Vec::new(), join_error("", error)));
        if let GroupResponse::JoinGroup(joined) = &response {
            let heartbeat = Heartbeat {
                group_id: &request.group_id,
                caller,
                member_id: &joined.member_id,
                instance_id: request.group_instance_id.as_deref(),
                epoch: 0,
                rebalance_timeout_ms: request.rebalance_timeout_ms,
                topics: None,
                pattern: None,
            };
            self.observe_heartbeat(&heartbeat, Ok(!records.is_empty()), now);
        }
        answer_when_durable(token, &request.group_id, records, response)
    }

    pub(in crate::group) fn sync_consumer_group(
        &mut self,
        token: Token,
        request: &SyncGroupRequest,
        now: Now,
    ) -> Decision {
        let synced = self.edit_consumer_group(&request.group_id, None, now, |draft| draft.sync(request));
        let (records, response) = synced.unwrap_or_else(|error| (Vec::new(), sync_error(error)));
        answer_when_durable(token, &request.group_id, records, response)
    }

    pub(in crate::group) fn classic_heartbeat_in_consumer_group(
        &mut self,
        token: Token,
        request: &HeartbeatRequest,
        now: Now,
    ) -> Decision {
        let checked = self.edit_consumer_group(&request.group_id, None, now, |draft| draft.classic_heartbeat(request));
        let (records, error) = checked.unwrap_or_else(|error| (Vec::new(), error));
        if !records.is_empty() {
            let member = self.consumer_group(&request.group_id).and_then(|group| group.participant(&request.member_id));
            self.observe(&request.group_id, Vec::from_iter(member.map(|it| (it, Reason::TopicsChanged))), now);
        }
        let response = GroupResponse::Heartbeat(make!(HeartbeatResponse { error_code: error.code() }));
        Decision { records, key: Some(request.group_id.as_str().to_owned()), ..answer(token, response) }
    }

    /// Administrators remove members of either protocol this way.
    pub(in crate::group) fn leave_consumer_group(
        &mut self,
        token: Token,
        request: &LeaveGroupRequest,
        now: Now,
    ) -> Decision {
        let Ok((records, results)) = self.edit_consumer_group(&request.group_id, None, now, |draft| {
            let results: Vec<_> = request.members.iter().map(|leaving| draft.identify(leaving)).collect();
            draft.remove_members(results.iter().flatten().map(String::as_str));
            Ok::<_, Infallible>(results)
        });
        let actors = request.members.iter().zip(&results).filter_map(|(leaving, result)| {
            let member = self.consumer_group(&request.group_id)?.participant(result.as_ref().ok()?)?;
            let reason = Reason::of_leave(leaving.reason.as_deref(), &member);
            Some((member, reason))
        });
        self.observe(&request.group_id, actors.collect(), now);
        answer_when_durable(token, &request.group_id, records, leave_response(request, results))
    }
}

impl Draft<'_> {
    fn join(
        &mut self,
        caller: &Caller,
        request: &JoinGroupRequest,
        new_member: Uuid,
    ) -> Result<GroupResponse, ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        let is_new = request.member_id.is_empty();
        let member_id = if is_new { &new_member.to_string() } else { request.member_id.as_str() };
        self.check_capacity(member_id, instance_id)?;
        self.validate_join(request)?;
        if is_new && instance_id.is_none() && caller.version >= 4 {
            return Ok(join_error(member_id, ErrorCode::MemberIdRequired));
        }
        let protocol = &request.protocols[0];
        let subscription = embedded::decode_subscription(&protocol.metadata, self.topics)
            .ok_or(ErrorCode::InconsistentGroupProtocol)?;
        if !is_new && instance_id.is_some() {
            self.group.member(self.group_id, member_id, instance_id)?;
        }
        self.admit(member_id, instance_id)?;
        let metadata = MemberMetadata {
            instance_id: instance_id.map(str::to_owned),
            rack_id: subscription.rack_id,
            client_id: caller.client_id.clone(),
            client_host: caller.client_host.clone(),
            topics: Arc::new(subscription.topics),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            classic: Some(ClassicMetadata {
                session_timeout_ms: request.session_timeout_ms,
                protocols: owned_protocols(&request.protocols),
            }),
            ..MemberMetadata::default()
        };
        self.advance(member_id, metadata, Some(&subscription.owned));
        // The deadline for JoinGroup ends and the one for SyncGroup begins.
        self.cancel_rebalance_timeout(member_id);
        self.start_rebalance_timeout(member_id);
        Ok(GroupResponse::JoinGroup(make!(JoinGroupResponse {
            member_id: member_id.into(),
            generation_id: self.member(member_id).current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol_name: Some(protocol.name.clone()),
        })))
    }

    fn validate_join(&self, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
        let policy = self.config.migration_policy;
        // The classic members must share an assignor, which they need after a downgrade.
        let is_compatible = (policy.upgrade || policy.downgrade)
            && request.protocol_type.as_str() == CONSUMER_PROTOCOL_TYPE
            && request.protocols.iter().any(|protocol| self.group.members.support_classic_protocol(&protocol.name));
        if !is_compatible {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // The record holds the first subscription twice: embedded, and as topic names.
        let stored = request.protocols.iter().chain(request.protocols.first());
        let size: usize = stored.map(|protocol| protocol.name.len() + protocol.metadata.len()).sum();
        if size > MAX_RECORD_BYTES || request.member_id.len() > MAX_STRING_LENGTH {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(())
    }

    fn sync(&mut self, request: &SyncGroupRequest) -> Result<GroupResponse, ErrorCode> {
        let member_id = request.member_id.as_str();
        let member = self.classic_member(member_id, request.group_instance_id.as_deref(), request.generation_id)?;
        if request.protocol_type.as_deref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE)
            || request.protocol_name.as_deref().is_some_and(|name| member.classic_subscription(name).is_none())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // A member that must revoke partitions learns which ones from this response.
        if member.current.epoch != self.group.target.epoch && !member.is_revoking() {
            self.start_rebalance_timeout(member_id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assignment = embedded::encode_assignment(member, self.topics);
        self.cancel_rebalance_timeout(member_id);
        self.extend_session(member_id);
        Ok(GroupResponse::SyncGroup(make!(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
        })))
    }

    /// Returns the response's code, which for a valid member says whether it must rejoin.
    fn classic_heartbeat(&mut self, request: &HeartbeatRequest) -> Result<ErrorCode, ErrorCode> {
        let member_id = request.member_id.as_str();
        self.classic_member(member_id, request.group_instance_id.as_deref(), request.generation_id)?;
        self.extend_session(member_id);
        // If downgrades are disabled, the group may have no other kind of member to do this.
        self.update_target();
        let member = self.member(member_id);
        let must_rejoin = member.current.epoch != self.group.target.epoch
            || match member.current.state {
                MemberState::Stable => false,
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => {
                    !member.target.iter().any(|partition| reconcile::is_unreleased(&self.group, member_id, partition))
                }
            };
        if !must_rejoin {
            return Ok(ErrorCode::None);
        }
        self.start_rebalance_timeout(member_id);
        Ok(ErrorCode::RebalanceInProgress)
    }

    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&Member, ErrorCode> {
        match self.group.member(self.group_id, member_id, instance_id)? {
            member if !member.is_classic() => Err(ErrorCode::UnknownMemberId),
            member if member.current.epoch != generation => Err(ErrorCode::IllegalGeneration),
            member => Ok(member),
        }
    }

    /// An administrator may name a static member by its instance id alone.
    fn identify(&self, leaving: &MemberIdentity) -> Result<String, ErrorCode> {
        let instance_id = leaving.group_instance_id.as_deref();
        if leaving.member_id.is_empty() {
            return self.group.static_member(instance_id).cloned().ok_or(ErrorCode::UnknownMemberId);
        }
        self.group.member(self.group_id, &leaving.member_id, instance_id)?;
        Ok(leaving.member_id.as_str().to_owned())
    }
}

fn answer_when_durable(token: Token, group_id: &str, records: Vec<LogRecord>, response: GroupResponse) -> Decision {
    let completion = Some(GroupCompletion::Answer(token, response));
    Decision { records, completion, key: Some(group_id.to_owned()), ..Decision::nothing() }
}
