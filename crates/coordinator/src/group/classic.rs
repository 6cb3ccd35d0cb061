//! The in-memory state of one classic group: its members, protocols and state transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use vltava_protocol::make;
use vltava_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use vltava_protocol::messages::join_group_response::JoinGroupResponseMember;
use vltava_types::{ErrorCode, TimestampMs};

use super::explain::Participant;
use crate::core::{LogRecord, Token};
use crate::counts::Counts;
use crate::records::{GroupMetadataValue, GroupRecord, MemberMetadata, subscribed_topics};

/// The protocol type of consumers, whose subscriptions the coordinator can read.
pub(super) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The state of a classic group. Kafka's fifth state, Dead, is represented by the group's absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupState {
    /// No members; offsets may remain.
    #[default]
    Empty,
    /// Members must rejoin. Those that have rejoined wait for the others.
    PreparingRebalance,
    /// All members have joined. The leader's assignment has not arrived, or is being stored.
    CompletingRebalance,
    /// The assignment is stored, and SyncGroup returns it.
    Stable,
}

impl GroupState {
    /// As Kafka's tools print it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub member_id: String,
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// In order of preference: name and metadata.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// The JoinGroup that waits for the join phase to end.
    pub awaiting_join: Option<Token>,
    /// The SyncGroup that waits for the assignment to be stored.
    pub awaiting_sync: Option<Token>,
    /// The member has not received its first generation, so it cannot send heartbeats yet.
    pub is_new: bool,
}

/// Invariants: every static member is a member; `leader` is a member unless there are none; a member waits for at most
/// one of join and sync.
#[derive(Clone, Debug, Default)]
pub(super) struct ClassicGroup {
    pub group_id: String,
    pub state: GroupState,
    /// The current rebalance is the first of an empty group, and is delayed so that more members can join.
    pub is_initial_rebalance: bool,
    pub current_state_timestamp: Option<TimestampMs>,
    pub protocol_type: Option<String>,
    pub protocol_name: Option<String>,
    pub generation: i32,
    pub leader: Option<String>,
    pub members: BTreeMap<String, Member>,
    /// Member ids by group instance id (KIP-345).
    pub static_members: BTreeMap<String, String>,
    /// Member ids that were issued but have not been used to join yet (KIP-394).
    pub pending_join: BTreeSet<String>,
    /// Members that have not sent SyncGroup yet.
    pub pending_sync: BTreeSet<String>,
    /// `None` if unknown: not consumers, or a subscription that cannot be read.
    pub subscribed_topics: Option<BTreeSet<String>>,
    /// A member joined during the initial rebalance delay, so the delay may be extended.
    pub new_member_added: bool,
    /// The current initial rebalance delay, and the time left for extensions. Valid only during the initial rebalance.
    pub initial_delay_ms: i32,
    pub initial_remaining_ms: i32,
    /// The leader's assignment for this generation is being stored.
    pub is_storing_assignment: bool,
    /// The generation was read from the log, and not formed by this coordinator.
    pub is_restored: bool,
    /// How many members support each protocol.
    protocols: Counts<String>,
    /// The member last found not to have joined. The next search starts there, so a join phase visits each member once.
    last_absent: String,
}

impl ClassicGroup {
    pub fn new(group_id: &str, now: TimestampMs) -> Self {
        Self { group_id: group_id.to_owned(), current_state_timestamp: Some(now), ..Self::default() }
    }

    /// Restores a group from its last stored generation.
    pub fn from_stored(group_id: &str, stored: &GroupMetadataValue) -> Self {
        let mut group = Self::new(group_id, stored.current_state_timestamp);
        group.current_state_timestamp =
            Some(stored.current_state_timestamp).filter(|timestamp| *timestamp != TimestampMs::NONE);
        group.state = if stored.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        group.generation = stored.generation;
        group.is_restored = true;
        group.protocol_type = Some(stored.protocol_type.clone()).filter(|name| !name.is_empty());
        group.protocol_name = stored.protocol.clone();
        for stored_member in &stored.members {
            let protocol = stored.protocol.clone().unwrap_or_default();
            let rebalance_timeout_ms = match stored_member.rebalance_timeout_ms {
                -1 => stored_member.session_timeout_ms,
                timeout_ms => timeout_ms,
            };
            group.add(Member {
                member_id: stored_member.member_id.clone(),
                group_instance_id: stored_member.group_instance_id.clone(),
                client_id: stored_member.client_id.clone(),
                client_host: stored_member.client_host.clone(),
                rebalance_timeout_ms,
                session_timeout_ms: stored_member.session_timeout_ms,
                protocols: vec![(protocol, stored_member.subscription.clone())],
                assignment: stored_member.assignment.clone(),
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        let stored_leader = stored.leader.clone().filter(|leader| group.members.contains_key(leader));
        group.leader = stored_leader.or_else(|| group.members.keys().next().cloned());
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// The stored form of this generation, with these assignments; members without one get an empty one.
    pub fn to_record(&self, assignments: &BTreeMap<String, Bytes>) -> LogRecord {
        let protocol = self.protocol_name.as_deref();
        let members = self.members.values().map(|member| MemberMetadata {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: assignments.get(&member.member_id).cloned().unwrap_or_default(),
        });
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol_name.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.current_state_timestamp.unwrap_or(TimestampMs::NONE),
            members: members.collect(),
        };
        GroupRecord::GroupMetadata { group_id: self.group_id.clone(), value: Some(value) }.encode()
    }

    /// The assignments that the members hold now.
    pub fn assignments(&self) -> BTreeMap<String, Bytes> {
        self.members.iter().map(|(member_id, member)| (member_id.clone(), member.assignment.clone())).collect()
    }

    pub fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Whether a running consumer is subscribed to the topic, so that its offsets must not be deleted. An unknown
    /// subscription counts as subscribed.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    pub fn transition_to(&mut self, state: GroupState, now: TimestampMs) {
        let allowed = match state {
            GroupState::Empty | GroupState::CompletingRebalance => self.state == GroupState::PreparingRebalance,
            GroupState::PreparingRebalance => self.state != GroupState::PreparingRebalance,
            GroupState::Stable => self.state == GroupState::CompletingRebalance,
        };
        assert!(allowed, "invalid group state transition from {:?} to {state:?}", self.state);
        if state == GroupState::PreparingRebalance {
            self.is_initial_rebalance = self.state == GroupState::Empty;
            self.new_member_added = false;
        }
        self.is_storing_assignment = false;
        self.state = state;
        self.current_state_timestamp = Some(now);
    }

    pub fn add(&mut self, member: Member) {
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), member.member_id.clone());
        }
        self.pending_join.remove(&member.member_id);
        self.leader.get_or_insert_with(|| member.member_id.clone());
        self.put(member);
    }

    /// Stores a member in place of any with its id.
    pub fn put(&mut self, member: Member) {
        count_protocols(&mut self.protocols, &member.protocols, Counts::add);
        if let Some(replaced) = self.members.insert(member.member_id.clone(), member) {
            count_protocols(&mut self.protocols, &replaced.protocols, Counts::remove);
        }
    }

    /// Replaces the protocols of an existing member, and returns the member.
    pub fn set_protocols(&mut self, member_id: &str, protocols: Vec<(String, Bytes)>) -> &mut Member {
        let member = self.members.get_mut(member_id).expect("the caller has found this member");
        count_protocols(&mut self.protocols, &protocols, Counts::add);
        count_protocols(&mut self.protocols, &member.protocols, Counts::remove);
        member.protocols = protocols;
        member
    }

    /// Removes a member. If it was the leader, another member becomes leader.
    pub fn remove(&mut self, member_id: &str) -> Option<Member> {
        self.pending_join.remove(member_id);
        self.pending_sync.remove(member_id);
        let removed = self.members.remove(member_id);
        if let Some(member) = &removed {
            count_protocols(&mut self.protocols, &member.protocols, Counts::remove);
        }
        if let Some(instance_id) = removed.as_ref().and_then(|member| member.group_instance_id.as_deref()) {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        removed
    }

    /// Moves a returning static member to a new member id, keeping its state. Returns its pending requests, which the
    /// caller must fail.
    pub fn replace_static_member(&mut self, instance_id: &str, old_id: &str, new_id: &str) -> Vec<Token> {
        let mut member = self.members.remove(old_id).expect("every static member is a member");
        let waiting = [member.awaiting_join.take(), member.awaiting_sync.take()];
        member.member_id = new_id.to_owned();
        member.is_new = false;
        self.members.insert(new_id.to_owned(), member);
        if self.is_leader(old_id) {
            self.leader = Some(new_id.to_owned());
        }
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(new_id.to_owned());
        }
        self.static_members.insert(instance_id.to_owned(), new_id.to_owned());
        waiting.into_iter().flatten().collect()
    }

    /// Checks membership, and fences a static member whose instance id has passed to a newer process (KIP-345).
    pub fn validate_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(current) if current != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Whether a member with these protocols can be part of the group.
    pub fn supports(&self, protocol_type: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.is_supported_by_all(protocol.name.as_str()))
    }

    fn is_supported_by_all(&self, protocol: &str) -> bool {
        self.protocols.count(protocol) == self.members.len()
    }

    /// The protocol that most members prefer among those that all support; a tie goes to the leader's preference.
    pub fn select_protocol(&self) -> String {
        // The first member's protocols include every protocol that all members support.
        let first = self.members.values().next().map(|member| member.protocols.as_slice()).unwrap_or_default();
        let candidates: BTreeSet<&str> =
            first.iter().map(|(name, _)| name.as_str()).filter(|name| self.is_supported_by_all(name)).collect();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let vote = member.protocols.iter().map(|(name, _)| name.as_str()).find(|name| candidates.contains(name));
            if let Some(vote) = vote {
                *votes.entry(vote).or_default() += 1;
            }
        }
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let preference = |name: &str| {
            let position = leader.and_then(|leader| leader.protocols.iter().position(|(own, _)| own == name));
            std::cmp::Reverse(position.unwrap_or(usize::MAX))
        };
        let winner = votes.into_iter().max_by_key(|(name, count)| (*count, preference(name)));
        winner.map(|(name, _)| name.to_owned()).expect("a member is admitted only with a protocol that all support")
    }

    pub fn has_all_members_joined(&mut self) -> bool {
        if !self.pending_join.is_empty() {
            return false;
        }
        let rest = self.members.range::<str, _>((Bound::Included(self.last_absent.as_str()), Bound::Unbounded));
        let absent = rest.chain(&self.members).find(|(_, member)| member.awaiting_join.is_none());
        absent.inspect(|(member_id, _)| self.last_absent.clone_from(member_id)).is_none()
    }

    pub fn count_awaiting_join(&self) -> usize {
        self.members.values().filter(|member| member.awaiting_join.is_some()).count()
    }

    pub fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// If the leader has not rejoined, elects a member that has. Returns `false` if no member has rejoined.
    pub fn elect_joined_leader(&mut self) -> bool {
        let has_joined = |member: &&Member| member.awaiting_join.is_some();
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        if leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let Some(member) = self.members.values().find(has_joined) else { return false };
        self.leader = Some(member.member_id.clone());
        true
    }

    /// Ends the join phase.
    pub fn begin_next_generation(&mut self, now: TimestampMs) {
        // Wraps to 1: 0 marks a group that never had a generation, and negative values mark requests without one.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.is_restored = false;
        self.pending_sync.clear();
        if self.members.is_empty() {
            self.protocol_name = None;
            self.subscribed_topics = self.compute_subscribed_topics();
            self.transition_to(GroupState::Empty, now);
        } else {
            self.protocol_name = Some(self.select_protocol());
            self.subscribed_topics = self.compute_subscribed_topics();
            self.transition_to(GroupState::CompletingRebalance, now);
        }
    }

    fn compute_subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscribed_topics(&member.metadata(self.protocol_name.as_deref())).ok()?);
        }
        Some(topics)
    }

    /// The member list from which the leader computes the assignment.
    pub fn join_response_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol_name.as_deref();
        let members = self.members.values().map(|member| {
            make!(JoinGroupResponseMember {
                member_id: member.member_id.as_str().into(),
                group_instance_id: member.group_instance_id.as_deref().map(Into::into),
                metadata: member.metadata(protocol),
            })
        });
        members.collect()
    }
}

impl Member {
    pub fn participant(&self) -> Participant {
        let instance_id = self.group_instance_id.as_deref();
        Participant::new(&self.member_id, instance_id, &self.client_id, &self.client_host, self.rebalance_timeout_ms)
    }

    /// The metadata for the protocol; empty if the member does not know it.
    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| Some(name.as_str()) == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    pub fn has_protocols(&self, protocols: &[JoinGroupRequestProtocol]) -> bool {
        self.protocols.len() == protocols.len()
            && self
                .protocols
                .iter()
                .zip(protocols)
                .all(|((name, metadata), other)| *name == *other.name && *metadata == other.metadata)
    }
}

/// Applies `count` once to each name, which a member may list twice.
pub(super) fn count_protocols(
    counts: &mut Counts<String>,
    protocols: &[(String, Bytes)],
    count: fn(&mut Counts<String>, &String) -> bool,
) {
    for name in protocols.iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
        count(counts, name);
    }
}

/// Copied out of the request, so that a member does not keep a whole frame in memory.
pub(super) fn owned_protocols(protocols: &[JoinGroupRequestProtocol]) -> Vec<(String, Bytes)> {
    let owned = protocols
        .iter()
        .map(|protocol| (protocol.name.as_str().to_owned(), Bytes::copy_from_slice(&protocol.metadata)));
    owned.collect()
}
