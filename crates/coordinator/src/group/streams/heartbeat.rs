//! StreamsGroupHeartbeat: how a member joins, reports changes, learns its tasks and leaves.

use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::streams_group_heartbeat_response::{self as wire, TaskIds};
use vltava_protocol::messages::{StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response};
use vltava_types::{ErrorCode, TimestampMs};

use super::members::Member;
use super::partitioning::{Partitioning, Status};
use super::state::{GROUP_TYPE, StreamsGroup};
use super::{StreamsConfig, StreamsHeartbeat, Volatile, assignor, endpoints, request};
use crate::core::Now;
use crate::group::consumer::GroupError;
use crate::group::explain::Heartbeat;
use crate::group::reconcile::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::timers::{Timer, Timers};
use crate::group::{Caller, Decision, GroupCoordinator, GroupState, Topics};
use crate::records::consumer_group::TargetMetadata;
use crate::records::streams_group::{MemberMetadata, NO_TOPOLOGY, Pairs, Role, Task, Tasks, Topology, by_subtopology};

const STALE_TOPOLOGY: i8 = 0;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
/// Clients of version 0 fail on this status.
const MISSING_CLIENT_TAGS: i8 = 6;

impl GroupCoordinator {
    /// The response must wait until the group's records are durable, including those of earlier decisions.
    pub(in crate::group) fn streams_group_heartbeat(
        &mut self,
        caller: &Caller,
        request: &Request,
        now: Now,
    ) -> (Decision, StreamsHeartbeat) {
        let outcome = request::validate(request).and_then(|()| match request.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => self.leave_streams_group(request, now),
            _ => self.advance_streams_member(caller, request, now),
        });
        let heartbeat = Heartbeat {
            group_id: &request.group_id,
            caller,
            member_id: &request.member_id,
            instance_id: request.instance_id.as_deref(),
            epoch: request.member_epoch,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topics: None,
            pattern: None,
        };
        self.observe_heartbeat(&heartbeat, outcome.as_ref().map(|(decision, _)| !decision.records.is_empty()), now);
        let (decision, result) = outcome.unwrap_or_else(|error| {
            let error_code = error.code.code();
            let error_message = Some(error.message.into());
            let response = make!(Response { error_code, error_message });
            (Decision::nothing(), StreamsHeartbeat { response, ..StreamsHeartbeat::default() })
        });
        (Decision { key: Some(request.group_id.as_str().to_owned()), ..decision }, result)
    }

    fn advance_streams_member(
        &mut self,
        caller: &Caller,
        request: &Request,
        now: Now,
    ) -> Result<(Decision, StreamsHeartbeat), GroupError> {
        let group_id = request.group_id.as_str();
        let member_id = request.member_id.as_str();
        let cluster = (self.consumers.cluster)();
        let config = cluster.streams_config(group_id);
        let sent_topology = request.topology.as_ref().map(request::topology).transpose()?;
        let owned = request::owned_tasks(request);
        let mut group = match self.require_streams_group(group_id) {
            Ok(group) => group.clone(),
            Err(_) if request.member_epoch == JOIN_EPOCH && self.may_become_streams_group(group_id) => {
                StreamsGroup::default()
            }
            Err(error) => return Err(error),
        };
        let was_empty = group.members.is_empty();
        let is_new = identify(&mut group, request, owned.as_ref(), config)?;
        let topology = agree_on_topology(&mut group, sent_topology)?;
        let partitioning = self.streams.partitioning(group_id, &topology, &cluster)?;
        for tasks in
            [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].into_iter().flatten().flatten()
        {
            partitioning.check_tasks(&tasks.subtopology_id, &tasks.partitions)?;
        }

        // The request is accepted. Only from here on may timers and volatile state change.
        let volatile = self.streams.volatile.entry(group_id.to_owned()).or_default();
        volatile.partitioning = Some((Arc::clone(&topology), cluster.topics_version, Arc::clone(&partitioning)));
        volatile.record(request, &topology);
        let before = Arc::clone(&group.members[member_id]);
        let timers = &mut self.timers;
        let mut step =
            Step { request, config, topology: &topology, partitioning: &partitioning, volatile, group, timers, now };
        if was_empty {
            step.start_initial_delay();
        }
        step.update_epoch(is_new, request::updated_metadata(&before.metadata, caller, request));
        let delay = step.update_target();
        step.reconcile(owned.as_ref());
        let mut response = step.response(&before, owned.as_ref(), &cluster.topics);
        response.status = Some(step.statuses(delay, caller.version));

        let group = step.group;
        let mut decision = Decision { records: self.streams.changes(group_id, &group), ..Decision::nothing() };
        // An empty classic group may hide the remains of a consumer group. Its own tombstone completes the conversion.
        decision.records.extend(self.consumers.tombstones(group_id));
        self.retire_classic_group(group_id, now, &mut decision);
        Ok((decision, StreamsHeartbeat { response, missing_topics: Arc::clone(&partitioning.missing_topics) }))
    }

    /// Only an empty classic group converts, or offsets without a group.
    fn may_become_streams_group(&self, group_id: &str) -> bool {
        self.live.get(group_id).is_none_or(|classic| classic.state == GroupState::Empty)
            && !self.is_consumer_group(group_id)
            && !self.shares.contains(group_id)
    }

    fn leave_streams_group(&mut self, request: &Request, now: Now) -> Result<(Decision, StreamsHeartbeat), GroupError> {
        let group_id = request.group_id.as_str();
        let member_id = request.member_id.as_str();
        let mut group = self.require_streams_group(group_id)?.clone();
        group.member(group_id, member_id, request.instance_id.as_deref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            group.members.update(member_id, |member| member.current = member.current.while_away());
        } else {
            group = group.without_member(member_id, now.wall_clock);
        }
        self.streams.volatile.entry(group_id.to_owned()).or_default().record_shutdown(request);
        let member_id = request.member_id.clone();
        let member_epoch = request.member_epoch;
        let response = make!(Response { member_id, member_epoch, status: Some(Vec::new()) });
        let decision = Decision { records: self.streams.changes(group_id, &group), ..Decision::nothing() };
        Ok((decision, StreamsHeartbeat { response, ..StreamsHeartbeat::default() }))
    }
}

/// Finds the sender, or admits it if it joins. Returns whether the group has one more member.
fn identify(
    group: &mut StreamsGroup,
    request: &Request,
    owned: Option<&Tasks>,
    config: &StreamsConfig,
) -> Result<bool, GroupError> {
    let group_id = request.group_id.as_str();
    let member_id = request.member_id.as_str();
    let instance_id = request.instance_id.as_deref();
    if request.member_epoch != JOIN_EPOCH {
        let member = group.member(group_id, member_id, instance_id)?;
        // A member that has missed a response still owns the standby of a task that has become active on it.
        let as_assigned = |task: &Task| {
            let active = Task { role: Role::Active, ..task.clone() };
            if member.current.assigned.contains_key(&active) { active } else { task.clone() }
        };
        let is_retry = request.member_epoch != member.current.epoch;
        let owned: Option<Tasks> = owned.filter(|_| is_retry).map(|owned| owned.iter().map(as_assigned).collect());
        return member.current.check_epoch(GROUP_TYPE, request.member_epoch, owned.as_ref()).map(|()| false);
    }
    let members = &group.members;
    members
        .instances
        .check_released(member_id, instance_id, |holder| members[holder].current.epoch == STATIC_LEAVE_EPOCH)?;
    let holder = members.instances.holder(instance_id).cloned();
    if members.contains_key(member_id) {
        return group.member(group_id, member_id, holder.and(instance_id)).map(|_| false);
    }
    if holder.is_none() && members.len() >= config.max_size {
        let message = format!("The streams group has reached its maximum capacity of {} members.", config.max_size);
        return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
    }
    // A static member inherits the tasks of its instance id's last holder.
    let inherited = holder.and_then(|holder| group.members.remove(&holder));
    let is_new = inherited.is_none();
    group.members.update(member_id, |member| {
        *member = Arc::unwrap_or_clone(inherited.unwrap_or_default());
        (member.current.epoch, member.current.previous_epoch) = (JOIN_EPOCH, JOIN_EPOCH);
    });
    Ok(is_new)
}

/// The first member sets the topology. Later ones must bring the same, or one of a lower epoch.
fn agree_on_topology(group: &mut StreamsGroup, sent: Option<Topology>) -> Result<Arc<Topology>, GroupError> {
    match (&group.topology, sent) {
        (Some(stored), Some(sent)) if sent.epoch >= stored.epoch && sent != **stored => Err(GroupError::new(
            ErrorCode::InvalidRequest,
            "Topology updates are not supported yet. Stop the application, and run the new version once with \
             group.protocol=classic, which keeps its offsets. Or use another application.id.",
        )),
        (Some(stored), _) => Ok(Arc::clone(stored)),
        (None, Some(sent)) => Ok(Arc::clone(group.topology.insert(Arc::new(sent)))),
        (None, None) => Err(GroupError::new(ErrorCode::UnknownMemberId, "The group has no topology. Join it again.")),
    }
}

impl Volatile {
    fn record(&mut self, request: &Request, topology: &Topology) {
        self.record_shutdown(request);
        if let Some(offsets) = &request.task_offsets {
            self.reported.entry(request.member_id.to_string()).or_default().positions =
                request::task_offsets(offsets, topology);
        }
        if let Some(offsets) = &request.task_end_offsets {
            self.reported.entry(request.member_id.to_string()).or_default().ends =
                request::task_offsets(offsets, topology);
        }
    }

    fn record_shutdown(&mut self, request: &Request) {
        if request.shutdown_application {
            self.shutdown_requester.get_or_insert_with(|| request.member_id.to_string());
        }
    }
}

/// An accepted heartbeat, and its copy of the group.
struct Step<'a> {
    request: &'a Request,
    config: &'a StreamsConfig,
    topology: &'a Topology,
    partitioning: &'a Partitioning,
    volatile: &'a Volatile,
    group: StreamsGroup,
    timers: &'a mut Timers,
    now: Now,
}

impl Step<'_> {
    fn member(&self) -> &Member {
        &self.group.members[self.request.member_id.as_str()]
    }

    fn initial_delay(&self) -> Timer {
        Timer::StreamsInitialDelay { group_id: self.request.group_id.to_string() }
    }

    /// The first member waits for others, but not for the assignment interval.
    fn start_initial_delay(&mut self) {
        self.group.target.timestamp = TimestampMs(0);
        let timer = self.initial_delay();
        if self.config.initial_rebalance_delay_ms > 0 && !self.timers.is_scheduled(&timer) {
            self.timers.schedule_after(timer, self.now, self.config.initial_rebalance_delay_ms);
        }
    }

    /// Stores the member's metadata, and raises the group epoch if an input of the assignment has changed.
    fn update_epoch(&mut self, is_new: bool, metadata: MemberMetadata) {
        let old = &self.member().metadata;
        // A static member may return from another host, with another client id or endpoint, without a rebalance.
        let has_moved = (old.topology_epoch, &old.rack_id, &old.client_tags, &old.process_id)
            != (metadata.topology_epoch, &metadata.rack_id, &metadata.client_tags, &metadata.process_id);
        let has_changed = *old != metadata;
        let affects_assignment = is_new || has_moved || (has_changed && self.request.instance_id.is_none());
        if has_changed {
            self.group.members.update(&self.request.member_id, |member| member.metadata = metadata);
        }
        let mut inputs = self.group.metadata.clone();
        inputs.topics_hash = self.partitioning.topics_hash;
        inputs.validated_topology_epoch =
            if self.partitioning.obstacle.is_none() { self.topology.epoch } else { NO_TOPOLOGY };
        inputs.assignment_configs = assignment_configs(self.config);
        if affects_assignment || inputs != self.group.metadata {
            self.group.metadata = inputs;
            self.group.raise_epoch();
        }
    }

    /// Brings the target assignment up to date, or returns the setting that delays it.
    fn update_target(&mut self) -> Option<&'static str> {
        if self.timers.is_scheduled(&self.initial_delay()) {
            return Some("initial rebalance delay");
        }
        if !self.group.is_target_stale() {
            return None;
        }
        let age_ms = self.now.wall_clock.value().saturating_sub(self.group.target.timestamp.value());
        if (0..self.config.timings.assignment_interval_ms.into()).contains(&age_ms) {
            return Some("assignment interval");
        }
        let members = self.group.members.clone();
        let positions = |member_id| self.volatile.reported.get(member_id).map(|reported| &reported.positions);
        let assignees: Vec<_> = members.iter().map(|(member_id, member)| (&**member, positions(member_id))).collect();
        let targets = assignor::assign(&assignees, &self.partitioning.subtopologies, self.config);
        for ((member_id, member), target) in members.iter().zip(targets) {
            if member.target != target {
                self.group.members.set_target(member_id, target);
            }
        }
        self.group.target = TargetMetadata { epoch: self.group.metadata.epoch, timestamp: self.now.wall_clock };
        None
    }

    /// Moves the member one step towards its target, and extends its session.
    fn reconcile(&mut self, owned: Option<&Tasks>) {
        let group_id = self.request.group_id.as_str();
        let member_id = self.request.member_id.as_str();
        let revocation = Timer::streams_revocation(group_id, member_id);
        if let Some(next) = self.group.next_assignment(member_id, owned) {
            self.timers.cancel(&revocation);
            self.group.members.update(member_id, |member| member.current = next);
        }
        if !self.member().current.revoking.is_empty() && !self.timers.is_scheduled(&revocation) {
            let timeout_ms = self.member().metadata.rebalance_timeout_ms;
            self.timers.schedule_after(revocation, self.now, timeout_ms);
        }
        let timeout_ms = self.config.timings.session_timeout_ms;
        self.timers.schedule_after(Timer::streams_session(group_id, member_id), self.now, timeout_ms);
    }

    fn response(&self, before: &Member, owned: Option<&Tasks>, topics: &Topics) -> Response {
        let current = &self.member().current;
        // After an error a client reports its tasks again. If they differ, it may have missed a response.
        let needs_tasks = self.request.member_epoch == JOIN_EPOCH
            || !current.assigned.keys().eq(before.current.assigned.keys())
            || owned.is_some_and(|owned| !current.assigned.keys().eq(owned));
        let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
            let listed = |(id, partitions): (&str, _)| make!(TaskIds { subtopology_id: id.into(), partitions });
            needs_tasks.then(|| by_subtopology(current.assigned.keys(), role).into_iter().map(listed).collect())
        });
        let endpoint_information_epoch = endpoints::epoch(&self.group);
        let needs_endpoints = endpoint_information_epoch != self.request.endpoint_information_epoch;
        make!(Response {
            member_id: self.request.member_id.clone(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: self.config.timings.heartbeat_interval_ms,
            task_offset_interval_ms: self.config.task_offset_interval_ms,
            acceptable_recovery_lag: self.config.acceptable_recovery_lag,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch,
            partitions_by_user_endpoint: needs_endpoints.then(|| endpoints::list(&self.group, self.topology, topics)),
        })
    }

    fn statuses(&self, delay: Option<&str>, version: i16) -> Vec<wire::Status> {
        let MemberMetadata { topology_epoch, client_tags, .. } = &self.member().metadata;
        let mut statuses: Vec<Status> = Vec::new();
        if *topology_epoch < self.topology.epoch {
            let epoch = self.topology.epoch;
            let text =
                format!("The member's topology epoch {topology_epoch} is behind the group's topology epoch {epoch}.");
            statuses.push((STALE_TOPOLOGY, text));
        }
        statuses.extend(
            delay.map(|delay| (ASSIGNMENT_DELAYED, format!("Assignment delayed due to the configured {delay}."))),
        );
        statuses.extend(self.partitioning.obstacle.clone());
        if let Some(requester) = &self.volatile.shutdown_requester {
            let text = format!(
                "Streams group member {requester:.1000} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            statuses.push((SHUTDOWN_APPLICATION, text));
        }
        let missing: Vec<&str> =
            self.config.rack_tags.iter().filter(|tag| !client_tags.contains_key(*tag)).map(String::as_str).collect();
        if version >= 1 && !missing.is_empty() {
            let text = format!(
                "Missing required client tags for rack-aware standby assignment: [{:.1000}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            statuses.push((MISSING_CLIENT_TAGS, text));
        }
        statuses
            .into_iter()
            .map(|(status_code, text)| make!(wire::Status { status_code, status_detail: text.into() }))
            .collect()
    }
}

/// Under Kafka's names.
fn assignment_configs(config: &StreamsConfig) -> Pairs {
    let mut configs = Pairs::from([("num.standby.replicas".to_owned(), config.standby_replicas.to_string())]);
    if !config.rack_tags.is_empty() {
        configs.insert("rack.aware.assignment.tags".to_owned(), config.rack_tags.join(","));
    }
    configs
}
