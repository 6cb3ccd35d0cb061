//! A coordinator on a log in memory, for the tests of consumer groups and streams groups. Topic names are one letter, which is also the id.

mod authorization;
mod growth;
mod properties;
mod record_bytes;
mod script;
mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use vltava_protocol::make;
use vltava_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use vltava_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use vltava_protocol::messages::*;
use vltava_types::{ErrorCode, ProducerId, TimestampMs, TopicId, Uuid};

use super::member::Member;
use super::{ClusterSnapshot, ConsumerGroupConfig, Topics, embedded};
use crate::group::{Caller, GroupConfig, GroupEvent, GroupService, ServiceEvent, ServiceResponse};
use crate::records::consumer_group::{Partitions, by_topic, of_topic};
use crate::{Coordinator, Decision, LogRecord, Now, Outcome, Token};

pub(in crate::group) struct World {
    pub service: GroupService,
    pub cluster: Arc<Mutex<ClusterSnapshot>>,
    /// Records outside transactions.
    pub log: Vec<LogRecord>,
    /// While set, the log accepts only this many records of a decision and rejects the rest.
    pub append_limit: Option<usize>,
    /// While set, records are written in this producer's transaction.
    pub producer: Option<ProducerId>,
    pub replies: BTreeMap<Token, Outcome<ServiceResponse>>,
    /// The messages of the events so far. Those of warnings begin with `!`.
    pub events: Vec<String>,
    last_token: u64,
    now_ms: u64,
}

impl World {
    /// Has topic `t` with four partitions, and no assignment interval.
    pub fn new(config: ConsumerGroupConfig) -> Self {
        let cluster = Arc::new(Mutex::new(ClusterSnapshot::default()));
        cluster.lock().unwrap().default_timings.assignment_interval_ms = 0;
        let source = Arc::clone(&cluster);
        let source = Arc::new(move || Arc::new(source.lock().unwrap().clone()));
        let service =
            GroupService::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }, config, source);
        let mut world = Self {
            service,
            cluster,
            log: Vec::new(),
            append_limit: None,
            producer: None,
            replies: BTreeMap::new(),
            events: Vec::new(),
            last_token: 0,
            now_ms: 0,
        };
        world.set_topic("t", 4);
        world.failover();
        world
    }

    fn topics(&self) -> Arc<Topics> {
        Arc::clone(&self.cluster.lock().unwrap().topics)
    }

    /// A count of 0 deletes the topic.
    pub fn set_topic(&mut self, name: &str, count: i32) {
        let mut cluster = self.cluster.lock().unwrap();
        let others = cluster.topics.names().filter(|other| *other != name);
        let topics = others
            .map(|other| (other.as_str(), cluster.topics.get(other).unwrap().1))
            .chain((count > 0).then_some((name, count)));
        cluster.topics = Arc::new(topics.map(|(name, count)| (name.to_owned(), topic_id(name), count)).collect());
        cluster.topics_version += 1;
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.now_ms, wall_clock: TimestampMs(1_700_000_000_000 + self.now_ms as i64) }
    }

    pub fn send(&mut self, event: impl FnOnce(&Self, Token) -> ServiceEvent) -> Token {
        self.last_token += 1;
        let token = Token(self.last_token);
        let decision = self.service.handle(event(self, token), self.now());
        self.execute(decision);
        self.advance(0);
        token
    }

    fn execute(&mut self, mut decision: Decision<GroupService>) {
        self.replies.extend(decision.replies.into_iter().map(|reply| (reply.token, reply.outcome)));
        let limit = self.append_limit.unwrap_or(usize::MAX);
        let result = if decision.records.len() > limit { Err(ErrorCode::NotEnoughReplicas) } else { Ok(()) };
        decision.records.truncate(limit);
        for record in decision.records {
            if let Some(producer_id) = self.producer {
                self.service.replay_transactional(producer_id, &record).unwrap();
            } else {
                self.service.replay(&record).unwrap();
                self.log.push(record);
            }
        }
        if let Some(completion) = decision.completion {
            let next = self.service.complete(completion, result, self.now());
            self.execute(next);
        }
        let events = self.service.take_events().into_iter();
        self.events
            .extend(events.map(|event| format!("{}{}", if event.kind.is_warning { "!" } else { "" }, event.message)));
    }

    pub fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        while let Some(decision) = self.service.expire(self.now()) {
            self.execute(decision);
        }
    }

    /// Checks that the log gives the live state, also after compaction, and loads it.
    pub fn failover(&mut self) {
        self.replay_checked(&self.compacted_log());
        let replies = self.service.unload();
        self.service = self.replay_checked(&self.log);
        let loaded = self.service.loaded(self.now());
        self.execute(Decision { replies, ..loaded });
    }

    fn replay_checked(&self, log: &[LogRecord]) -> GroupService {
        let live = &self.service.0;
        let mut new =
            GroupService::new(live.config.clone(), live.consumers.config.clone(), live.consumers.cluster.clone());
        log.iter().for_each(|record| new.replay(record).unwrap());
        assert_eq!(new.0.consumers.stored, live.consumers.stored);
        assert_eq!(new.0.streams.stored, live.streams.stored);
        assert_eq!(new.0.replicated, live.replicated);
        new
    }

    fn compacted_log(&self) -> Vec<LogRecord> {
        let mut seen = BTreeSet::new();
        let mut log: Vec<_> = self
            .log
            .iter()
            .rev()
            .filter(|record| seen.insert(&record.key[..]) && record.value.is_some())
            .cloned()
            .collect();
        log.reverse();
        log
    }

    fn sync(
        &self,
        token: Token,
        member_id: &str,
        generation_id: i32,
        assignments: &[(String, Partitions)],
    ) -> ServiceEvent {
        let assignments = assignments.iter().map(|(member_id, partitions)| {
            let mut member = Member::default();
            member.current.assigned = partitions.iter().map(|partition| (*partition, 0)).collect();
            let assignment = embedded::encode_assignment(&member, &self.topics());
            make!(SyncGroupRequestAssignment { member_id: member_id.as_str().into(), assignment })
        });
        let member_id = member_id.into();
        let assignments = assignments.collect();
        let request = make!(SyncGroupRequest { group_id: "g".into(), member_id, generation_id, assignments });
        ServiceEvent::Classic(GroupEvent::SyncGroup { token, request })
    }

    fn assignment(&self, bytes: &Bytes) -> Partitions {
        embedded::decode_assignment(bytes, &self.topics()).unwrap().partitions
    }
}

fn topic_id(name: &str) -> TopicId {
    TopicId(Uuid([name.as_bytes()[0]; 16]))
}

pub(in crate::group) fn caller(version: i16) -> Caller {
    Caller { version, ..Caller::default() }
}

fn new_member(token: Token) -> Uuid {
    Uuid(u128::from(token.0).to_be_bytes())
}

pub(in crate::group) fn consumer_heartbeat(
    token: Token,
    mut request: ConsumerGroupHeartbeatRequest,
    owned: Option<&Partitions>,
) -> ServiceEvent {
    let topic = |(id, partitions): (TopicId, _)| {
        make!(consumer_group_heartbeat_request::TopicPartitions { topic_id: id.to_wire(), partitions })
    };
    request.group_id = "g".into();
    request.topic_partitions = owned.map(|owned| by_topic(owned).into_iter().map(topic).collect());
    ServiceEvent::ConsumerGroupHeartbeat { token, caller: caller(1), request, new_member: new_member(token) }
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> Option<Partitions> {
    let topics = response.assignment.clone()?.topic_partitions.into_iter();
    Some(topics.flat_map(|topic| of_topic(TopicId::from_wire(topic.topic_id), topic.partitions)).collect())
}

/// Classic members subscribe to `t`.
pub(in crate::group) fn join(
    token: Token,
    version: i16,
    member_id: &str,
    instance_id: Option<&str>,
    owned: &Partitions,
) -> ServiceEvent {
    let partitions = by_topic(owned).into_values().flatten().collect();
    let owned_partitions =
        vec![make!(consumer_protocol_subscription::TopicPartition { topic: "t".into(), partitions })];
    let subscription = make!(ConsumerProtocolSubscription { topics: vec!["t".into()], owned_partitions });
    let mut metadata = BytesMut::new();
    encode_consumer_protocol_subscription(&mut metadata, &subscription, ApiVersion::new(1)).unwrap();
    let request = make!(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 60_000,
        member_id: member_id.into(),
        group_instance_id: instance_id.map(Into::into),
        protocol_type: "consumer".into(),
        protocols: vec![make!(JoinGroupRequestProtocol { name: "range".into(), metadata: metadata.freeze() })],
    });
    ServiceEvent::Classic(GroupEvent::JoinGroup {
        token,
        caller: caller(version),
        request,
        new_member: new_member(token),
    })
}

fn classic_heartbeat(token: Token, member_id: &str, generation_id: i32) -> ServiceEvent {
    let request = make!(HeartbeatRequest { group_id: "g".into(), member_id: member_id.into(), generation_id });
    ServiceEvent::Classic(GroupEvent::Heartbeat { token, request })
}

pub(in crate::group) fn leave(token: Token, member_id: &str) -> ServiceEvent {
    let members = vec![make!(leave_group_request::MemberIdentity { member_id: member_id.into() })];
    let request = make!(LeaveGroupRequest { group_id: "g".into(), members });
    ServiceEvent::Classic(GroupEvent::LeaveGroup { token, request })
}
