//! Classic group membership: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and their timeouts.
//!
//! The rules are those of Kafka 4's classic groups. The join phase ends when every member has rejoined or the largest
//! rebalance timeout has passed. The leader then computes the assignment, which is stored before any member receives
//! it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_protocol::make;
use vltava_protocol::messages::leave_group_response::MemberResponse;
use vltava_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use vltava_types::{ErrorCode, Uuid};

use super::classic::{ClassicGroup, GroupState, Member, owned_protocols};
use super::epoch_group::EpochGroup as _;
use super::explain::{History, Participant, Reason};
use super::timers::{Timer, Timers};
use super::{Caller, Decision, GroupCompletion, GroupConfig, GroupCoordinator, GroupResponse};
use crate::core::{Now, Reply, Token, client_error_of_failed_append};
use crate::records::{MAX_STRING_LENGTH, subscribed_topics};

/// How long a new member's JoinGroup may stay pending. The client cannot send heartbeats yet, so only this timeout
/// detects that it has died.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1000;

/// The minimum interval for rechecking a rebalance that has only unresponsive static members. Their rebalance timeout
/// may be 0, while their sessions may last half an hour.
const MIN_WAIT_FOR_SILENT_MEMBERS_MS: i32 = 100;

/// The longest prefix of a client id that goes into a member id.
const MAX_CLIENT_ID_IN_MEMBER_ID: usize = 1024;

/// A member that rejoins this soon after a failover was in a rebalance with the previous coordinator.
const REJOIN_AFTER_FAILOVER_MS: u64 = 10_000;

/// A step of a rebalance that waits for its record.
#[derive(Debug)]
pub enum Completion {
    /// The leader's assignment is stored, and can be sent to the members.
    Assignment { group_id: String, generation: i32, assignments: BTreeMap<String, Bytes> },
    /// A static member's new id is stored without a rebalance.
    StaticMember(Box<StaticMemberReplaced>),
}

#[derive(Debug)]
pub struct StaticMemberReplaced {
    group_id: String,
    generation: i32,
    instance_id: String,
    old_leader: Option<String>,
    new_member_id: String,
    old_member: Member,
    version: i16,
}

impl GroupCoordinator {
    pub(super) fn join_group(
        &mut self,
        token: Token,
        caller: &Caller,
        request: &JoinGroupRequest,
        new_member: Uuid,
        now: Now,
    ) -> Decision {
        let member_id = request.member_id.as_str();
        if let Err(error) = self.validate_join(request) {
            return answer(token, join_error(member_id, error));
        }
        let has_streams_members = self.streams_group(&request.group_id).is_some_and(|group| !group.is_empty());
        if has_streams_members || self.shares.contains(&request.group_id) {
            return answer(token, join_error("", ErrorCode::InconsistentGroupProtocol));
        }
        if self.consumer_group(&request.group_id).is_some_and(|group| !group.is_empty()) {
            return self.join_consumer_group(token, caller, request, new_member, now);
        }
        let is_unknown_member = member_id.is_empty();
        let is_replacement = self.epoch_group(&request.group_id).is_some();
        if !self.live.contains_key(request.group_id.as_str()) {
            if !is_unknown_member {
                return answer(token, join_error(member_id, ErrorCode::UnknownMemberId));
            }
            let group = ClassicGroup::new(&request.group_id, now.wall_clock);
            self.live.insert(request.group_id.as_str().to_owned(), group);
        }
        let mut decision = self.step(&request.group_id, now, |step| {
            if !step.accepts(member_id) {
                step.remove_member(member_id);
                step.reply(token, join_error("", ErrorCode::GroupMaxSizeReached));
            } else if !step.group.supports(&request.protocol_type, &request.protocols) {
                step.reply(token, join_error(member_id, ErrorCode::InconsistentGroupProtocol));
            } else if is_unknown_member {
                step.join_new_member(token, caller, request, new_member);
            } else {
                step.join_existing_member(token, caller, request);
            }
        });
        if let Some(group) = self.live.get_mut(request.group_id.as_str()) {
            // The classic group replaces an empty consumer group or streams group.
            decision.records.extend(self.consumers.tombstones(&request.group_id));
            decision.records.extend(self.streams.tombstones(&request.group_id));
            if is_replacement && self.replicated.offsets.contains_key(request.group_id.as_str()) {
                // Without a protocol type, retention would count from each commit if the join is never completed.
                let mut empty = ClassicGroup::new(&request.group_id, now.wall_clock);
                empty.protocol_type =
                    Some(group.protocol_type.get_or_insert_with(|| request.protocol_type.to_string()).clone());
                decision.records.push(empty.to_record(&BTreeMap::new()));
            }
        }
        decision
    }

    fn validate_join(&self, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
        if request.group_id.is_empty() || request.group_id.len() > MAX_STRING_LENGTH {
            return Err(ErrorCode::InvalidGroupId);
        }
        let sessions = self.config.min_session_timeout_ms..=self.config.max_session_timeout_ms;
        if !sessions.contains(&request.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let instance_id_length = request.group_instance_id.as_ref().map_or(0, |instance_id| instance_id.len());
        let protocol_names = request.protocols.iter().map(|protocol| protocol.name.len());
        let longest = protocol_names.chain([instance_id_length, request.protocol_type.len()]).max();
        if longest.is_some_and(|length| length > MAX_STRING_LENGTH) {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(())
    }

    pub(super) fn sync_group(&mut self, token: Token, request: &SyncGroupRequest, now: Now) -> Decision {
        if request.group_id.is_empty() {
            return answer(token, sync_error(ErrorCode::InvalidGroupId));
        }
        if self.live.get(request.group_id.as_str()).is_none_or(|group| group.state == GroupState::Empty) {
            return answer(token, sync_error(ErrorCode::UnknownMemberId));
        }
        self.step(&request.group_id, now, |step| match step.validate_sync(request) {
            Err(error) => step.reply(token, sync_error(error)),
            Ok(()) => step.sync(token, request),
        })
    }

    pub(super) fn heartbeat(&mut self, token: Token, request: &HeartbeatRequest, now: Now) -> Decision {
        let result = self.check_heartbeat(request, now);
        if result == Err(ErrorCode::FencedInstanceId) {
            self.observe_fencing(&request.group_id, &request.member_id, request.group_instance_id.as_deref(), now);
        }
        let error_code = result.err().unwrap_or(ErrorCode::None).code();
        answer(token, GroupResponse::Heartbeat(make!(HeartbeatResponse { error_code })))
    }

    fn check_heartbeat(&mut self, request: &HeartbeatRequest, now: Now) -> Result<(), ErrorCode> {
        if request.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let group = self.live.get(request.group_id.as_str()).ok_or(ErrorCode::UnknownMemberId)?;
        group.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let state = group.state;
        self.extend_session(&request.group_id, &request.member_id, now);
        match state {
            GroupState::Empty => Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }

    /// Restarts a member's session timer.
    pub(super) fn extend_session(&mut self, group_id: &str, member_id: &str, now: Now) {
        let member = self.live.get(group_id).and_then(|group| group.members.get(member_id));
        if let Some(timeout_ms) = member.map(|member| member.session_timeout_ms) {
            self.timers.schedule_after(Timer::session(group_id, member_id), now, timeout_ms);
        }
    }

    pub(super) fn leave_group(&mut self, token: Token, request: &LeaveGroupRequest, now: Now) -> Decision {
        if request.group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId.code();
            return answer(token, GroupResponse::LeaveGroup(make!(LeaveGroupResponse { error_code })));
        }
        let mut results = vec![Err(ErrorCode::UnknownMemberId); request.members.len()];
        let mut decision = self.step(&request.group_id, now, |step| {
            for (leaving, result) in request.members.iter().zip(&mut results) {
                *result =
                    step.leave(&leaving.member_id, leaving.group_instance_id.as_deref(), leaving.reason.as_deref());
            }
            step.after_leave(&results);
        });
        let response = leave_response(request, results);
        if decision.records.is_empty() {
            decision.replies.push(Reply { token, outcome: Ok(response) });
        } else {
            decision.completion = Some(GroupCompletion::Answer(token, response));
        }
        decision
    }

    /// Starts a new session for every stored member after a failover.
    pub(super) fn restart_sessions(&mut self, now: Now) -> Decision {
        let group_ids: Vec<String> = self.live.keys().cloned().collect();
        for group_id in group_ids {
            let decision = self.step(&group_id, now, |step| {
                let sessions: Vec<(String, i32)> =
                    step.group.members.values().map(|it| (it.member_id.clone(), it.session_timeout_ms)).collect();
                for (member_id, timeout_ms) in sessions {
                    step.start_session(&member_id, timeout_ms);
                }
                // The limit was lowered. A rebalance lets the surplus members commit before they are rejected.
                if step.group.members.len() > step.config.max_size {
                    step.explain(Reason::Other("the group has more members than group.max.size"));
                    step.prepare_rebalance();
                }
            });
            assert!(
                decision.records.is_empty() && decision.replies.is_empty(),
                "a group that was just loaded has no requests"
            );
            self.rebalance_if_downgraded(&group_id, now);
        }
        Decision::nothing()
    }

    /// A downgrade stores a generation without a leader, whose assignment may be incomplete.
    pub(super) fn rebalance_if_downgraded(&mut self, group_id: &str, now: Now) -> Decision {
        let is_downgraded = self.replicated.groups.get(group_id).is_some_and(|stored| stored.leader.is_none());
        self.step(group_id, now, |step| {
            if is_downgraded && step.group.state == GroupState::Stable {
                step.explain(Reason::Other("the group has returned to the classic protocol"));
                step.prepare_rebalance();
            }
        })
    }

    pub(super) fn expire_session(&mut self, group_id: &str, member_id: &str, now: Now) -> Decision {
        self.step(group_id, now, |step| {
            if step.group.pending_join.contains(member_id) {
                step.group.remove(member_id);
                step.complete_join_if_all_joined();
                return;
            }
            let Some(member) = step.group.members.get(member_id) else { return };
            // A member with a pending request counts as alive, unless it is new: its client may have died, and only
            // this timer would ever remove it.
            let waits = member.awaiting_join.is_some() || member.awaiting_sync.is_some();
            if waits && !member.is_new {
                return;
            }
            let reason = match member.is_new {
                true => Reason::Other("was still waiting for its first generation after five minutes"),
                false => Reason::SessionTimeout { timeout_ms: member.session_timeout_ms },
            };
            step.expel(member_id, reason);
            match step.group.state {
                GroupState::Stable | GroupState::CompletingRebalance => step.prepare_rebalance(),
                GroupState::PreparingRebalance => step.complete_join_if_all_joined(),
                GroupState::Empty => {}
            }
        })
    }

    pub(super) fn expire_join(&mut self, group_id: &str, now: Now) -> Decision {
        self.step(group_id, now, |step| {
            let group = &mut *step.group;
            if group.state != GroupState::PreparingRebalance {
                return;
            }
            if group.is_initial_rebalance && group.new_member_added && group.initial_remaining_ms != 0 {
                // A member joined during the delay. Extend it, up to the rebalance timeout in total.
                group.new_member_added = false;
                let next_delay_ms = step.config.initial_rebalance_delay_ms.min(group.initial_remaining_ms);
                group.initial_remaining_ms = (group.initial_remaining_ms - group.initial_delay_ms).max(0);
                group.initial_delay_ms = next_delay_ms;
                step.schedule_join(next_delay_ms);
            } else {
                step.complete_join();
            }
        })
    }

    /// Removes the members that joined but never sent SyncGroup.
    pub(super) fn expire_sync(&mut self, group_id: &str, now: Now) -> Decision {
        self.step(group_id, now, |step| {
            let is_waiting = matches!(step.group.state, GroupState::CompletingRebalance | GroupState::Stable);
            if !is_waiting || step.group.pending_sync.is_empty() {
                return;
            }
            let timeout_ms = step.group.rebalance_timeout_ms();
            for member_id in std::mem::take(&mut step.group.pending_sync) {
                step.expel(&member_id, Reason::RebalanceTimeout { step: "send SyncGroup", timeout_ms });
            }
            step.prepare_rebalance();
        })
    }

    pub(super) fn complete_rebalance_step(
        &mut self,
        completion: Completion,
        result: Result<(), ErrorCode>,
        now: Now,
    ) -> Decision {
        let result = result.map_err(client_error_of_failed_append);
        match completion {
            Completion::Assignment { group_id, generation, assignments } => self.step(&group_id, now, |step| {
                // The assignment is obsolete if another rebalance has started meanwhile.
                if step.group.generation == generation && step.group.is_storing_assignment {
                    step.finish_sync(result, assignments);
                }
            }),
            Completion::StaticMember(replaced) => {
                let group_id = replaced.group_id.clone();
                self.step(&group_id, now, |step| step.finish_static_member(*replaced, result))
            }
        }
    }

    /// Runs `body` on a live group, if there is one. Afterwards drops the group if it is empty and was never stored.
    fn step(&mut self, group_id: &str, now: Now, body: impl FnOnce(&mut Step<'_>)) -> Decision {
        let Some(group) = self.live.get_mut(group_id) else { return Decision::nothing() };
        let decision = Decision { key: Some(group_id.to_owned()), ..Decision::nothing() };
        let timers = &mut self.timers;
        let history = &mut self.history;
        let mut step = Step { group, timers, history, config: &self.config, now, decision };
        body(&mut step);
        if matches!(step.group.state, GroupState::Stable | GroupState::Empty) {
            step.history.finish(group_id, true, step.group.generation, step.group.members.len(), now);
        }
        let decision = step.decision;
        let is_idle = step.group.state == GroupState::Empty && step.group.pending_join.is_empty();
        if is_idle && decision.records.is_empty() && !self.replicated.groups.contains_key(group_id) {
            self.live.remove(group_id);
        }
        decision
    }
}

/// One event's work on one group.
struct Step<'a> {
    group: &'a mut ClassicGroup,
    timers: &'a mut Timers,
    history: &'a mut History,
    config: &'a GroupConfig,
    now: Now,
    decision: Decision,
}

impl Step<'_> {
    fn reply(&mut self, token: Token, response: GroupResponse) {
        self.decision.replies.push(Reply { token, outcome: Ok(response) });
    }

    fn explain(&mut self, reason: Reason) {
        self.history.cause(&self.group.group_id, None, reason, self.now);
    }

    /// Records that a member causes a rebalance.
    fn blame(&mut self, member_id: &str, reason: Reason) {
        let member = self.group.members.get(member_id).map(Member::participant);
        self.history.cause(&self.group.group_id, member, reason, self.now);
    }

    /// Records that the rebalance no longer waits for a member.
    fn note_progress(&mut self, member_id: &str) {
        let member = self.group.members.get(member_id).map(Member::participant);
        self.history.progress(&self.group.group_id, member, self.now);
    }

    /// As [`Step::note_progress`], unless the member has been waiting itself.
    fn note_arrival(&mut self, member_id: &str) {
        if self.group.members.get(member_id).is_some_and(|it| it.awaiting_join.is_none() && it.awaiting_sync.is_none())
        {
            self.note_progress(member_id);
        }
    }

    fn expel(&mut self, member_id: &str, reason: Reason) {
        self.note_arrival(member_id);
        self.blame(member_id, reason);
        self.remove_member(member_id);
    }

    /// Why a member of the current generation asks for another.
    fn explain_rejoin(&mut self, request: &JoinGroupRequest) {
        let protocol = self.group.protocol_name.as_deref();
        let topics = |metadata: &[u8]| subscribed_topics(metadata).ok().map(BTreeSet::from_iter);
        let old = topics(&self.group.members[request.member_id.as_str()].metadata(protocol));
        let new = request.protocols.iter().find(|offered| Some(offered.name.as_str()) == protocol);
        let given = request.reason.as_deref();
        if self.group.uses_consumer_protocol() && new.is_some_and(|new| topics(&new.metadata) != old) {
            self.blame(&request.member_id, Reason::Resubscribed);
        } else if self.group.is_restored && self.now.monotonic_ms < self.history.loaded_ms + REJOIN_AFTER_FAILOVER_MS {
            self.explain(Reason::CoordinatorMoved);
        } else {
            self.blame(&request.member_id, Reason::of_rejoin(given));
        }
    }

    /// Enforces `group.max.size`. During the join phase only joined members count, so a group above a lowered limit
    /// rejects the members that rejoin last.
    fn accepts(&self, member_id: &str) -> bool {
        let member = self.group.members.get(member_id);
        match self.group.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || self.group.members.len() < self.config.max_size
                    || self.group.count_awaiting_join() < self.config.max_size
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.group.members.len() < self.config.max_size
            }
        }
    }

    fn join_new_member(&mut self, token: Token, caller: &Caller, request: &JoinGroupRequest, new_member: Uuid) {
        let Some(instance_id) = request.group_instance_id.as_deref() else {
            let member_id = new_member_id(&caller.client_id, new_member);
            if caller.version >= 4 {
                // Require a second JoinGroup with this id, so that retries of the first do not create dead members
                // (KIP-394).
                self.start_session(&member_id, request.session_timeout_ms);
                self.reply(token, join_error(&member_id, ErrorCode::MemberIdRequired));
                self.group.pending_join.insert(member_id);
            } else {
                self.add_member(token, caller, request, member_id);
            }
            return;
        };
        let member_id = new_member_id(instance_id, new_member);
        match self.group.static_members.get(instance_id).cloned() {
            Some(old_member_id) => self.replace_static_member(token, caller, request, &old_member_id, member_id),
            None => self.add_member(token, caller, request, member_id),
        }
    }

    fn join_existing_member(&mut self, token: Token, caller: &Caller, request: &JoinGroupRequest) {
        let member_id = request.member_id.as_str();
        let instance_id = request.group_instance_id.as_deref();
        if self.group.pending_join.contains(member_id) {
            if instance_id.is_some() {
                // Only dynamic members get an id before they join.
                self.reply(token, join_error(member_id, ErrorCode::UnknownMemberId));
            } else {
                self.add_member(token, caller, request, member_id.to_owned());
            }
            return;
        }
        if let Err(error) = self.group.validate_member(member_id, instance_id) {
            self.reply(token, join_error(member_id, error));
            return;
        }
        let has_same_protocols = self.group.members[member_id].has_protocols(&request.protocols);
        match self.group.state {
            GroupState::PreparingRebalance => {
                self.note_arrival(member_id);
                self.rejoin(token, request);
            }
            // The member missed the response, so send it again.
            GroupState::CompletingRebalance if has_same_protocols => {
                let response = self.join_response(member_id);
                self.reply(token, GroupResponse::JoinGroup(response));
            }
            // A leader rejoins to reassign topics whose partitions changed. An unchanged follower needs no rebalance.
            GroupState::Stable if has_same_protocols && !self.group.is_leader(member_id) => {
                let response = self.join_response(member_id);
                self.reply(token, GroupResponse::JoinGroup(response));
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.explain_rejoin(request);
                self.rejoin(token, request);
            }
            GroupState::Empty => self.reply(token, join_error(member_id, ErrorCode::UnknownMemberId)),
        }
    }

    fn add_member(&mut self, token: Token, caller: &Caller, request: &JoinGroupRequest, member_id: String) {
        if self.group.state == GroupState::PreparingRebalance && self.group.is_initial_rebalance {
            self.group.new_member_added = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(request.protocol_type.as_str().to_owned());
        }
        self.group.add(Member {
            member_id: member_id.clone(),
            group_instance_id: request.group_instance_id.as_deref().map(str::to_owned),
            client_id: caller.client_id.clone(),
            client_host: caller.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms.max(0),
            session_timeout_ms: request.session_timeout_ms,
            protocols: owned_protocols(&request.protocols),
            assignment: Bytes::new(),
            awaiting_join: Some(token),
            awaiting_sync: None,
            is_new: true,
        });
        self.blame(&member_id, Reason::Joined);
        self.start_session(&member_id, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.prepare_rebalance_or_complete_join();
    }

    fn rejoin(&mut self, token: Token, request: &JoinGroupRequest) {
        self.update_member(&request.member_id, token, request);
        self.prepare_rebalance_or_complete_join();
    }

    fn update_member(&mut self, member_id: &str, token: Token, request: &JoinGroupRequest) {
        let member = self.group.set_protocols(member_id, owned_protocols(&request.protocols));
        member.rebalance_timeout_ms = request.rebalance_timeout_ms.max(0);
        member.session_timeout_ms = request.session_timeout_ms;
        if let Some(superseded) = member.awaiting_join.replace(token) {
            self.reply(superseded, join_error(member_id, ErrorCode::RebalanceInProgress));
        }
    }

    /// Handles a static member that rejoins without its member id. If the group's protocol does not change, it keeps
    /// its assignment without a rebalance (KIP-345). The new id is stored first, so that the old process stays fenced.
    fn replace_static_member(
        &mut self,
        token: Token,
        caller: &Caller,
        request: &JoinGroupRequest,
        old_member_id: &str,
        new_member_id: String,
    ) {
        let instance_id = request.group_instance_id.as_deref().expect("the caller checked the instance id");
        let old_leader = self.group.leader.clone();
        let old_member = self.group.members[old_member_id].clone();
        if let Some(token) = old_member.awaiting_join {
            self.reply(token, join_error(old_member_id, ErrorCode::FencedInstanceId));
        }
        if let Some(token) = old_member.awaiting_sync {
            self.reply(token, sync_error(ErrorCode::FencedInstanceId));
        }
        self.history.displaced(&self.group.group_id, old_member.participant(), self.now);
        self.group.replace_static_member(instance_id, old_member_id, &new_member_id);
        self.cancel_session(old_member_id);
        self.update_member(&new_member_id, token, request);
        self.start_session(&new_member_id, request.session_timeout_ms);
        let member = Participant::calling(caller, &new_member_id, Some(instance_id), request.rebalance_timeout_ms);
        let keeps_generation = self.group.state == GroupState::Stable
            && self.group.protocol_name.as_ref() == Some(&self.group.select_protocol());
        if keeps_generation {
            self.history.replaced(&self.group.group_id, member, self.now);
        } else {
            self.note_progress(&new_member_id);
            self.history.cause(&self.group.group_id, Some(member), Reason::Replaced, self.now);
        }
        match self.group.state {
            GroupState::Stable if keeps_generation => {
                self.decision.records.push(self.group.to_record(&self.group.assignments()));
                let replaced = StaticMemberReplaced {
                    group_id: self.group.group_id.clone(),
                    generation: self.group.generation,
                    instance_id: instance_id.to_owned(),
                    old_leader,
                    new_member_id,
                    old_member: Member { awaiting_join: None, awaiting_sync: None, ..old_member },
                    version: caller.version,
                };
                let completion = Completion::StaticMember(Box::new(replaced));
                self.decision.completion = Some(GroupCompletion::Rebalance(completion));
            }
            // In CompletingRebalance the leader may already be assigning partitions to the old id.
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(),
            GroupState::PreparingRebalance => self.complete_join_if_due(),
            GroupState::Empty => unreachable!("an empty group has no static members"),
        }
    }

    fn finish_static_member(&mut self, replaced: StaticMemberReplaced, result: Result<(), ErrorCode>) {
        let StaticMemberReplaced { generation, instance_id, old_leader, new_member_id, old_member, version, .. } =
            replaced;
        let is_current = self.group.state == GroupState::Stable
            && self.group.generation == generation
            && self.group.static_members.get(&instance_id) == Some(&new_member_id);
        if !is_current {
            // Either a rebalance has started and will send the response, or a third process has taken the instance id.
            return;
        }
        match result {
            Ok(()) => {
                let mut response = self.join_response(&new_member_id);
                if version >= 9 {
                    response.skip_assignment = self.group.is_leader(&new_member_id);
                } else {
                    // An older client would compute a new assignment if it saw itself as leader, so report the old
                    // leader id.
                    response.leader = old_leader.unwrap_or_default().as_str().into();
                    response.members = Vec::new();
                }
                self.answer_join(&new_member_id, response);
                // The session did not run while the request was pending.
                let session_timeout_ms = self.group.members[&new_member_id].session_timeout_ms;
                self.start_session(&new_member_id, session_timeout_ms);
            }
            Err(error) => {
                self.answer_join(&new_member_id, make!(JoinGroupResponse { error_code: error.code() }));
                self.cancel_session(&new_member_id);
                let waiting = self.group.replace_static_member(&instance_id, &new_member_id, &old_member.member_id);
                for token in waiting {
                    self.reply(token, sync_error(error));
                }
                self.start_session(&old_member.member_id, old_member.session_timeout_ms);
                self.group.put(old_member);
            }
        }
    }

    fn answer_join(&mut self, member_id: &str, response: JoinGroupResponse) {
        let member = self.group.members.get_mut(member_id);
        if let Some(token) = member.and_then(|member| member.awaiting_join.take()) {
            self.reply(token, GroupResponse::JoinGroup(response));
        }
    }

    fn validate_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.group.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs = |asked: Option<&str>, own: Option<&String>| asked.is_some() && asked != own.map(String::as_str);
        if differs(request.protocol_type.as_deref(), self.group.protocol_type.as_ref())
            || differs(request.protocol_name.as_deref(), self.group.protocol_name.as_ref())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn sync(&mut self, token: Token, request: &SyncGroupRequest) {
        let member_id = request.member_id.as_str();
        match self.group.state {
            GroupState::Empty => self.reply(token, sync_error(ErrorCode::UnknownMemberId)),
            GroupState::PreparingRebalance => self.reply(token, sync_error(ErrorCode::RebalanceInProgress)),
            GroupState::CompletingRebalance => {
                self.note_sync(member_id);
                let member = self.group.members.get_mut(member_id).expect("the request was validated");
                if let Some(superseded) = member.awaiting_sync.replace(token) {
                    self.reply(superseded, sync_error(ErrorCode::RebalanceInProgress));
                }
                if self.group.is_leader(member_id) && !self.group.is_storing_assignment {
                    self.note_progress(member_id);
                    self.store_assignment(request);
                }
            }
            GroupState::Stable => {
                self.note_sync(member_id);
                let response = self.sync_response(member_id);
                self.reply(token, response);
            }
        }
    }

    fn note_sync(&mut self, member_id: &str) {
        self.group.pending_sync.remove(member_id);
        if self.group.pending_sync.is_empty() {
            self.timers.cancel(&Timer::Sync { group_id: self.group.group_id.clone() });
        }
    }

    /// Stores the assignment before any member receives it. A new coordinator must know every generation in which
    /// members own partitions.
    fn store_assignment(&mut self, request: &SyncGroupRequest) {
        let given: BTreeMap<&str, &Bytes> =
            request.assignments.iter().map(|given| (given.member_id.as_str(), &given.assignment)).collect();
        let assignment_of = |member_id: &String| {
            given.get(member_id.as_str()).map(|assignment| Bytes::copy_from_slice(assignment)).unwrap_or_default()
        };
        let assignments: BTreeMap<String, Bytes> =
            self.group.members.keys().map(|member_id| (member_id.clone(), assignment_of(member_id))).collect();
        self.decision.records.push(self.group.to_record(&assignments));
        self.group.is_storing_assignment = true;
        self.decision.completion = Some(GroupCompletion::Rebalance(Completion::Assignment {
            group_id: self.group.group_id.clone(),
            generation: self.group.generation,
            assignments,
        }));
    }

    fn finish_sync(&mut self, result: Result<(), ErrorCode>, mut assignments: BTreeMap<String, Bytes>) {
        match result {
            Ok(()) => {
                self.group.transition_to(GroupState::Stable, self.now.wall_clock);
                for member in self.group.members.values_mut() {
                    member.assignment = assignments.remove(&member.member_id).unwrap_or_default();
                }
                self.answer_syncs(None);
            }
            Err(error) => {
                self.forget_assignments(error);
                self.explain(Reason::Other("the coordinator could not store the assignment"));
                self.prepare_rebalance();
            }
        }
    }

    /// Responds to all pending SyncGroup requests, and restarts those members' sessions, which did not run meanwhile.
    fn answer_syncs(&mut self, error: Option<ErrorCode>) {
        let member_ids: Vec<String> = self.group.members.keys().cloned().collect();
        for member_id in member_ids {
            let member = self.group.members.get_mut(&member_id).expect("taken from the members");
            let Some(token) = member.awaiting_sync.take() else { continue };
            let timeout_ms = member.session_timeout_ms;
            let response = match error {
                None => self.sync_response(&member_id),
                Some(error) => sync_error(error),
            };
            self.reply(token, response);
            self.start_session(&member_id, timeout_ms);
        }
    }

    fn forget_assignments(&mut self, error: ErrorCode) {
        for member in self.group.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.answer_syncs(Some(error));
    }

    /// Removes a leaving member. Returns `false` if it had only been issued an id and never joined.
    fn leave(&mut self, member_id: &str, instance_id: Option<&str>, reason: Option<&str>) -> Result<bool, ErrorCode> {
        if self.group.pending_join.contains(member_id) {
            self.remove_member(member_id);
            return Ok(false);
        }
        let member_id = if member_id.is_empty() {
            // An administrator removes a static member by its instance id alone (KIP-345).
            let found = instance_id.and_then(|instance_id| self.group.static_members.get(instance_id));
            found.cloned().ok_or(ErrorCode::UnknownMemberId)?
        } else {
            self.group.validate_member(member_id, instance_id)?;
            member_id.to_owned()
        };
        let reason = Reason::of_leave(reason, &self.group.members[&member_id].participant());
        self.expel(&member_id, reason);
        Ok(true)
    }

    fn after_leave(&mut self, results: &[Result<bool, ErrorCode>]) {
        match self.group.state {
            GroupState::Stable | GroupState::CompletingRebalance if results.contains(&Ok(true)) => {
                self.prepare_rebalance();
            }
            GroupState::PreparingRebalance => self.complete_join_if_due(),
            GroupState::Stable | GroupState::CompletingRebalance | GroupState::Empty => {}
        }
    }

    /// Removes a member and fails its pending requests with UNKNOWN_MEMBER_ID, which makes a live client rejoin.
    fn remove_member(&mut self, member_id: &str) {
        self.cancel_session(member_id);
        let Some(member) = self.group.remove(member_id) else { return };
        if let Some(token) = member.awaiting_join {
            self.reply(token, join_error("", ErrorCode::UnknownMemberId));
        }
        if let Some(token) = member.awaiting_sync {
            self.reply(token, sync_error(ErrorCode::UnknownMemberId));
        }
    }

    fn prepare_rebalance_or_complete_join(&mut self) {
        if self.group.state == GroupState::PreparingRebalance {
            self.complete_join_if_due();
        } else {
            self.prepare_rebalance();
        }
    }

    fn prepare_rebalance(&mut self) {
        if self.group.state == GroupState::CompletingRebalance {
            self.forget_assignments(ErrorCode::RebalanceInProgress);
        }
        self.group.pending_sync.clear();
        self.timers.cancel(&Timer::Sync { group_id: self.group.group_id.clone() });
        self.group.transition_to(GroupState::PreparingRebalance, self.now.wall_clock);
        if self.group.is_initial_rebalance {
            // The members of a new group are probably still starting. Delay, to avoid one rebalance for each of them.
            let delay_ms = self.config.initial_rebalance_delay_ms;
            self.group.initial_delay_ms = delay_ms;
            self.group.initial_remaining_ms = (self.group.rebalance_timeout_ms() - delay_ms).max(0);
            self.schedule_join(delay_ms);
        } else if self.group.has_all_members_joined() {
            self.complete_join();
        } else {
            self.schedule_join(self.group.rebalance_timeout_ms());
        }
    }

    /// Completes the join phase if all members have joined. Only its timer ends the initial rebalance.
    fn complete_join_if_due(&mut self) {
        if !self.group.is_initial_rebalance {
            self.complete_join_if_all_joined();
        }
    }

    fn complete_join_if_all_joined(&mut self) {
        if self.group.state == GroupState::PreparingRebalance && self.group.has_all_members_joined() {
            self.complete_join();
        }
    }

    /// Ends the join phase and removes the dynamic members that did not rejoin. Static members stay until their
    /// sessions expire.
    fn complete_join(&mut self) {
        self.timers.cancel(&Timer::Join { group_id: self.group.group_id.clone() });
        let is_absent = |member: &&Member| member.awaiting_join.is_none() && member.group_instance_id.is_none();
        let absent: Vec<String> =
            self.group.members.values().filter(is_absent).map(|member| member.member_id.clone()).collect();
        let timeout_ms = self.group.rebalance_timeout_ms();
        for member_id in absent {
            self.expel(&member_id, Reason::RebalanceTimeout { step: "rejoin", timeout_ms });
        }
        let silent = self.group.members.values().find(|member| member.awaiting_join.is_none());
        self.history.progress(&self.group.group_id, silent.map(Member::participant), self.now);
        if !self.group.elect_joined_leader() && !self.group.members.is_empty() {
            // Only unresponsive static members are left. Wait until they rejoin or their sessions expire.
            self.group.is_initial_rebalance = false;
            self.schedule_join(self.group.rebalance_timeout_ms().max(MIN_WAIT_FOR_SILENT_MEMBERS_MS));
            return;
        }
        self.group.begin_next_generation(self.now.wall_clock);
        if self.group.state == GroupState::Empty {
            self.decision.records.push(self.group.to_record(&BTreeMap::new()));
            return;
        }
        let member_ids: Vec<String> = self.group.members.keys().cloned().collect();
        for member_id in member_ids {
            let response = self.join_response(&member_id);
            self.answer_join(&member_id, response);
            let member = self.group.members.get_mut(&member_id).expect("taken from the members");
            member.is_new = false;
            let timeout_ms = member.session_timeout_ms;
            self.start_session(&member_id, timeout_ms);
            self.group.pending_sync.insert(member_id);
        }
        let timer = Timer::Sync { group_id: self.group.group_id.clone() };
        self.timers.schedule_after(timer, self.now, self.group.rebalance_timeout_ms());
    }

    fn join_response(&self, member_id: &str) -> JoinGroupResponse {
        let members = if self.group.is_leader(member_id) { self.group.join_response_members() } else { Vec::new() };
        make!(JoinGroupResponse {
            generation_id: self.group.generation,
            protocol_type: self.group.protocol_type.as_deref().map(Into::into),
            protocol_name: self.group.protocol_name.as_deref().map(Into::into),
            leader: self.group.leader.as_deref().unwrap_or_default().into(),
            member_id: member_id.into(),
            members,
        })
    }

    fn sync_response(&self, member_id: &str) -> GroupResponse {
        GroupResponse::SyncGroup(make!(SyncGroupResponse {
            protocol_type: self.group.protocol_type.as_deref().map(Into::into),
            protocol_name: self.group.protocol_name.as_deref().map(Into::into),
            assignment: self.group.members.get(member_id).map(|member| member.assignment.clone()).unwrap_or_default(),
        }))
    }

    fn start_session(&mut self, member_id: &str, timeout_ms: i32) {
        self.timers.schedule_after(Timer::session(&self.group.group_id, member_id), self.now, timeout_ms);
    }

    fn cancel_session(&mut self, member_id: &str) {
        let group_id = self.group.group_id.clone();
        self.timers.cancel(&Timer::Session { group_id, member_id: member_id.to_owned() });
    }

    fn schedule_join(&mut self, delay_ms: i32) {
        let group_id = self.group.group_id.clone();
        self.timers.schedule_after(Timer::Join { group_id }, self.now, delay_ms);
    }
}

/// A decision that responds immediately.
pub(super) fn answer(token: Token, response: GroupResponse) -> Decision {
    Decision { replies: vec![Reply { token, outcome: Ok(response) }], ..Decision::nothing() }
}

pub(super) fn join_error(member_id: &str, error: ErrorCode) -> GroupResponse {
    GroupResponse::JoinGroup(make!(JoinGroupResponse { error_code: error.code(), member_id: member_id.into() }))
}

pub(super) fn sync_error(error: ErrorCode) -> GroupResponse {
    GroupResponse::SyncGroup(make!(SyncGroupResponse { error_code: error.code() }))
}

pub(super) fn leave_response<T>(request: &LeaveGroupRequest, results: Vec<Result<T, ErrorCode>>) -> GroupResponse {
    let members = request.members.iter().zip(results).map(|(leaving, result)| {
        make!(MemberResponse {
            member_id: leaving.member_id.clone(),
            group_instance_id: leaving.group_instance_id.clone(),
            error_code: result.err().unwrap_or(ErrorCode::None).code(),
        })
    });
    GroupResponse::LeaveGroup(make!(LeaveGroupResponse { members: members.collect() }))
}

/// The client id (or the instance id of a static member), a dash, and a hyphenated UUID.
fn new_member_id(prefix: &str, random: Uuid) -> String {
    let mut end = prefix.len().min(MAX_CLIENT_ID_IN_MEMBER_ID);
    while !prefix.is_char_boundary(end) {
        end -= 1;
    }
    let hex: String = random.0.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{}-{}-{}-{}-{}", &prefix[..end], &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
