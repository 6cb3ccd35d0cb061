//! A coordinator of the share group `g`, on a log in memory. Topic names are one letter, which is also the id.

mod heartbeats;
mod offsets;
mod pages;
mod properties;

use std::sync::{Arc, Mutex};

use vltava_protocol::messages::WireId as _;
use vltava_types::{TimestampMs, Uuid};

use super::*;
use crate::Coordinator as _;
use crate::group::{ClusterSnapshot, GroupConfig};
use crate::records::consumer_group::{Partitions, of_topic};

struct World {
    coordinator: GroupCoordinator,
    cluster: Arc<Mutex<ClusterSnapshot>>,
    log: Vec<LogRecord>,
    /// The log accepts only this many records of a decision.
    append_limit: usize,
    now_ms: u64,
    /// The epoch and the partitions that each member has received.
    clients: BTreeMap<String, (i32, Partitions)>,
}

impl World {
    /// Has topic `t` with four partitions.
    fn new() -> Self {
        let mut world = Self {
            coordinator: GroupCoordinator::new(GroupConfig::default()),
            cluster: Arc::default(),
            log: Vec::new(),
            append_limit: usize::MAX,
            now_ms: 0,
            clients: BTreeMap::new(),
        };
        world.failover();
        world.set_topic('t', 4);
        world
    }

    /// A count of 0 deletes the topic.
    fn set_topic(&mut self, name: char, count: i32) {
        let mut cluster = self.cluster.lock().unwrap();
        cluster.topics_version += 1;
        match count {
            0 => Arc::make_mut(&mut cluster.topics).remove(topic_id(name)),
            _ => Arc::make_mut(&mut cluster.topics).insert(name.into(), topic_id(name), count),
        }
        drop(cluster);
        self.coordinator.schedule_share_cleanup(self.now());
        self.advance(0);
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.now_ms, wall_clock: TimestampMs(self.now_ms.cast_signed()) }
    }

    fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        while let Some(decision) = self.coordinator.expire(self.now()) {
            self.append(decision.records);
        }
    }

    fn append(&mut self, records: Vec<LogRecord>) {
        for record in records.into_iter().take(self.append_limit) {
            self.coordinator.replay(&record).unwrap();
            self.log.push(record);
        }
    }

    /// A new coordinator loads the compacted log.
    fn failover(&mut self) {
        let mut seen = BTreeSet::new();
        let cluster = Arc::clone(&self.cluster);
        let newest = self.log.drain(..).rev().filter(|it| seen.insert(it.key.to_vec()) && it.value.is_some());
        let mut log: Vec<_> = newest.collect();
        log.reverse();
        self.coordinator = GroupCoordinator::new(GroupConfig::default());
        self.coordinator.consumers.cluster = Arc::new(move || Arc::new(cluster.lock().unwrap().clone()));
        self.append(log);
        assert!(self.coordinator.loaded(self.now()).records.is_empty());
    }

    fn send(&mut self, event: ShareEvent) -> ShareResponse {
        let (decision, response) = self.coordinator.handle_share_event(event, self.now());
        self.append(decision.records);
        response
    }

    /// The member does not get this response. Empty `topics` keep the subscription.
    fn request(&mut self, member: &str, member_epoch: i32, topics: &str) -> ShareGroupHeartbeatResponse {
        let names = (!topics.is_empty()).then(|| topics.chars().map(|name| name.to_string().into()).collect());
        let group_id = "g".into();
        let member_id = member.into();
        let request =
            make!(ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, subscribed_topic_names: names });
        let caller = Caller { version: 1, client_id: "client".into(), client_host: "/host".into() };
        let ShareResponse::Heartbeat(response) = self.send(ShareEvent::Heartbeat { caller, request }) else {
            panic!("not a heartbeat's response")
        };
        response
    }

    fn epoch(&self, member: &str) -> i32 {
        self.clients.get(member).map_or(0, |(epoch, _)| *epoch)
    }

    /// Joins if necessary. Returns the indexes of the partitions that the member now reads.
    fn heartbeat(&mut self, member: &str, topics: &str) -> Vec<i32> {
        let response = self.request(member, self.epoch(member), topics);
        assert_eq!(response.error_code, 0, "{response:?}");
        let (epoch, partitions) = self.clients.entry(member.into()).or_default();
        *epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            *partitions = topics.flat_map(|it| of_topic(TopicId::from_wire(it.topic_id), it.partitions)).collect();
        }
        partitions.iter().map(|id| id.partition.value()).collect()
    }

    fn leave(&mut self, member: &str) {
        self.request(member, -1, "");
        self.clients.remove(member);
    }

    fn offsets(&self) -> Vec<ShareOffset> {
        self.coordinator.shares.offsets("g", self.now()).collect()
    }

    fn start_offsets(&self) -> Vec<Option<i64>> {
        self.offsets().iter().map(|offset| Some(offset.summary?.start_offset.value())).collect()
    }
}

fn topic_id(name: char) -> TopicId {
    TopicId(Uuid([name as u8; 16]))
}
