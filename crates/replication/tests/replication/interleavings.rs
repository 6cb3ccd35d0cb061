//! Property tests of three replicas and a controller under random orders of events: elections, fencing, crashes, broken
//! connections, delayed images, and changes of `min.insync.replicas`. No committed record may be lost or differ between
//! replicas.
//!
//! The states under test make every decision. The model only carries messages, stores logs as vectors, and acts as the
//! controller by the rules of KIP-497, 841, 903 and 966. In `page-cache` mode a crash kills only the process and loses
//! nothing. In `flush` mode it loses all unflushed records.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use vltava_replication::{
    BrokerStatus, Departure, Durability, EpochCache, EpochEndOffset, FetchPosition, FollowerAction, FollowerState,
    FollowerSubscription, IsrProposal, IsrRejection, LeaderAction, LeaderState, LogOffsets, PartitionAssignment,
    ReplicationConfig,
};
use vltava_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};

const NODES: usize = 3;

/// A record is its leader epoch and a unique value.
type Record = (LeaderEpoch, u32);

#[derive(Clone)]
struct Image {
    leader: Option<usize>,
    leader_epoch: i32,
    partition_epoch: i32,
    min_in_sync_replicas: usize,
    isr: Vec<usize>,
    /// The ELR: replicas that left the ISR while it was below the minimum, and so have every committed record.
    eligible: Vec<usize>,
    brokers: BTreeMap<BrokerId, BrokerStatus>,
}

enum Message {
    Subscribe(FollowerSubscription),
    Acknowledge(LeaderEpoch, Offset, Offset),
    Batches(LeaderEpoch, Offset, Vec<Record>, Offset),
    Diverging(LeaderEpoch, EpochEndOffset),
    OutOfRange(LeaderEpoch, Offset, Offset),
}

enum Role {
    None,
    /// With the next offset to send to each follower that subscribed.
    Leader(Box<LeaderState>, [Option<usize>; NODES]),
    Follower(FollowerState),
}

struct Node {
    up: bool,
    broker_epoch: BrokerEpoch,
    /// The number of images that the node has applied.
    images: usize,
    role: Role,
    log: Vec<Record>,
    durable: usize,
    epochs: EpochCache,
    high_watermark: usize,
}

struct World {
    /// The durability mode of each node.
    durabilities: [Durability; NODES],
    now_ms: i64,
    next_value: u32,
    images: Vec<Image>,
    nodes: Vec<Node>,
    /// By sender and receiver, in order.
    links: Vec<Vec<VecDeque<Message>>>,
    /// Proposals in flight to the controller, and its responses, each with a rejection unless it was accepted.
    proposals: VecDeque<(usize, IsrProposal)>,
    answers: VecDeque<(usize, IsrProposal, Option<IsrRejection>)>,
    committed: Vec<Record>,
}

fn broker(node: usize) -> BrokerId {
    BrokerId(node as i32)
}

fn offset(index: usize) -> Offset {
    Offset(index as i64)
}

fn index(offset: Offset) -> usize {
    usize::try_from(offset.value()).expect("offsets are not negative")
}

impl World {
    fn new(durabilities: [Durability; NODES]) -> Self {
        let status = |node: usize| BrokerStatus {
            broker_epoch: BrokerEpoch(node as i64),
            fenced: false,
            in_controlled_shutdown: false,
        };
        let image = Image {
            leader: Some(0),
            leader_epoch: 0,
            partition_epoch: 0,
            min_in_sync_replicas: 2,
            isr: (0..NODES).collect(),
            eligible: vec![],
            brokers: (0..NODES).map(|node| (broker(node), status(node))).collect(),
        };
        let node = |node: usize| Node {
            up: true,
            broker_epoch: BrokerEpoch(node as i64),
            images: 0,
            role: Role::None,
            log: vec![],
            durable: 0,
            epochs: EpochCache::default(),
            high_watermark: 0,
        };
        let links = (0..NODES).map(|_| (0..NODES).map(|_| VecDeque::new()).collect()).collect();
        let mut world = Self {
            durabilities,
            now_ms: 0,
            next_value: 0,
            images: vec![image],
            nodes: (0..NODES).map(node).collect(),
            links,
            proposals: VecDeque::new(),
            answers: VecDeque::new(),
            committed: vec![],
        };
        for node in 0..NODES {
            world.apply_next_image(node);
        }
        world
    }

    fn step(&mut self, event: u8, choice: u8) {
        let node = usize::from(choice) % NODES;
        let other = (node + 1 + usize::from(choice / 3) % (NODES - 1)) % NODES;
        match event % 33 {
            0..=3 => self.append(),
            4..=6 => self.flush(node),
            7..=14 => self.deliver(node, other),
            15..=18 => self.send(node, other),
            19..=20 => self.subscribe(node),
            21..=23 => self.apply_next_image(node),
            24 => self.tick(node, i64::from(choice)),
            25 => self.decide_proposal(choice),
            26 => self.answer_proposal(choice),
            27 => self.disconnect(node, other),
            28 => self.crash(node, choice),
            29 => self.restart(node),
            30 => self.fence_or_unfence(node),
            31 => self.elect(node),
            _ => self.set_minimum(1 + node),
        }
        self.check();
    }

    // The controller.

    fn newest(&self) -> Image {
        self.images.last().expect("there is always an image").clone()
    }

    fn change(&mut self, mut image: Image, leader: Option<usize>) {
        self.keep_eligible(&mut image);
        let mut leader = leader;
        if image.isr.is_empty() {
            leader = image.eligible.iter().copied().find(|&member| Self::is_unfenced(&image, member));
            image.isr.extend(leader);
            self.keep_eligible(&mut image);
        }
        if image.leader != leader {
            image.leader = leader;
            image.leader_epoch += 1;
        }
        image.partition_epoch += 1;
        self.images.push(image);
    }

    fn keep_eligible(&self, image: &mut Image) {
        let Image { isr, eligible, .. } = image;
        let left = self.newest().isr.into_iter().filter(|member| !eligible.contains(member)).collect::<Vec<_>>();
        eligible.extend(left);
        eligible.retain(|member| !isr.contains(member) && isr.len() < image.min_in_sync_replicas);
    }

    /// Changes `min.insync.replicas`. The partition epoch changes only if this clears the ELR.
    fn set_minimum(&mut self, min_in_sync_replicas: usize) {
        let mut image = Image { min_in_sync_replicas, ..self.newest() };
        self.keep_eligible(&mut image);
        image.partition_epoch += i32::from(image.eligible != self.newest().eligible);
        self.images.push(image);
    }

    fn is_unfenced(image: &Image, node: usize) -> bool {
        !image.brokers[&broker(node)].fenced
    }

    fn fence(&mut self, node: usize) {
        let mut image = self.newest();
        image.brokers.get_mut(&broker(node)).expect("three brokers").fenced = true;
        image.isr.retain(|member| *member != node);
        let leader = image.leader.filter(|leader| *leader != node);
        let elected = leader.or_else(|| image.isr.first().copied());
        self.change(image, elected);
    }

    fn fence_or_unfence(&mut self, node: usize) {
        let mut image = self.newest();
        if Self::is_unfenced(&image, node) {
            return self.fence(node);
        }
        if !self.nodes[node].up || image.brokers[&broker(node)].broker_epoch != self.nodes[node].broker_epoch {
            return;
        }
        image.brokers.get_mut(&broker(node)).expect("three brokers").fenced = false;
        let leader = image.leader;
        self.change(image, leader);
    }

    fn elect(&mut self, node: usize) {
        let image = self.newest();
        if image.isr.contains(&node) && Self::is_unfenced(&image, node) && image.leader != Some(node) {
            self.change(image, Some(node));
        }
    }

    fn decide_proposal(&mut self, choice: u8) {
        let Some((node, proposal)) = self.proposals.pop_front() else { return };
        let mut image = self.newest();
        let is_current = image.leader == Some(node)
            && proposal.leader_epoch == LeaderEpoch(image.leader_epoch)
            && proposal.partition_epoch == PartitionEpoch(image.partition_epoch);
        if !is_current {
            return self.answers.push_back((node, proposal, Some(IsrRejection::AwaitImage)));
        }
        let is_eligible = |(id, epoch): &(BrokerId, BrokerEpoch)| {
            let status = &image.brokers[id];
            !status.fenced && status.broker_epoch == *epoch
        };
        if choice.is_multiple_of(5) || !proposal.new_isr.iter().all(is_eligible) {
            return self.answers.push_back((node, proposal, Some(IsrRejection::NotApplied)));
        }
        image.isr = proposal.new_isr.iter().map(|(id, _)| id.value() as usize).collect();
        let leader = image.leader;
        self.change(image, leader);
        self.answers.push_back((node, proposal, None));
    }

    // The nodes.

    fn offsets(&self, node: usize) -> LogOffsets {
        let node = &self.nodes[node];
        LogOffsets {
            log_start_offset: Offset(0),
            high_watermark: offset(node.high_watermark),
            durable_offset: offset(node.durable),
            log_end_offset: offset(node.log.len()),
        }
    }

    fn apply_next_image(&mut self, id: usize) {
        let seen = self.nodes[id].images;
        if !self.nodes[id].up || seen == self.images.len() {
            return;
        }
        let image = self.images[seen].clone();
        self.nodes[id].images += 1;
        // A restarted node ignores images from before its registration.
        if image.brokers[&broker(id)].broker_epoch != self.nodes[id].broker_epoch {
            return;
        }
        let leader_epoch = LeaderEpoch(image.leader_epoch);
        let assignment = PartitionAssignment {
            leader_epoch,
            partition_epoch: PartitionEpoch(image.partition_epoch),
            replicas: (0..NODES).map(broker).collect(),
            isr: image.isr.iter().copied().map(broker).collect(),
            other_candidates: image.eligible.iter().copied().map(broker).collect(),
            removing_replicas: vec![],
            departure: Departure::None,
            filled_replicas: NODES,
            default_min_in_sync_replicas: 1,
        };
        let config = ReplicationConfig {
            durability: self.durabilities[id],
            min_in_sync_replicas: Some(image.min_in_sync_replicas),
            lag_time_max_ms: 100,
            session_timeout_ms: 0,
        };
        if let Role::Leader(state, _) = &mut self.nodes[id].role
            && state.leader_epoch() == leader_epoch
        {
            let actions = state.on_image(assignment, image.brokers, config, self.now_ms);
            return self.act(id, actions);
        }
        if image.leader == Some(id) {
            let log_end = offset(self.nodes[id].log.len());
            self.nodes[id].epochs.assign(leader_epoch, log_end);
            let offsets = self.offsets(id);
            let mut state = LeaderState::new(broker(id), assignment, image.brokers, offsets, config, self.now_ms);
            // A leader that is the only ISR member can commit its log at once.
            let actions = state.on_tick(self.now_ms);
            self.nodes[id].role = Role::Leader(Box::new(state), [None; NODES]);
            self.act(id, actions);
        } else {
            let is_same = matches!(&self.nodes[id].role, Role::Follower(state) if state.leader_epoch() == leader_epoch);
            if !is_same {
                let leader = image.leader.map(broker);
                let state = FollowerState::new(broker(id), leader, leader_epoch, self.offsets(id));
                self.nodes[id].role = Role::Follower(state);
            }
        }
    }

    fn append(&mut self) {
        for id in 0..NODES {
            let node = &mut self.nodes[id];
            let Role::Leader(state, _) = &mut node.role else { continue };
            node.log.push((state.leader_epoch(), self.next_value));
            self.next_value += 1;
            let actions = state.on_appended(offset(node.log.len()), self.now_ms);
            self.act(id, actions);
        }
    }

    fn flush(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        node.durable = node.log.len();
        let durable = offset(node.durable);
        match &mut node.role {
            Role::None => {}
            Role::Leader(state, _) => {
                let actions = state.on_flushed(durable, self.now_ms);
                self.act(id, actions);
            }
            Role::Follower(state) => {
                state.on_flushed(durable);
                self.acknowledge(id);
            }
        }
    }

    fn tick(&mut self, id: usize, wait_ms: i64) {
        self.now_ms += wait_ms;
        if let Role::Leader(state, _) = &mut self.nodes[id].role {
            let was_idle = state.is_idle();
            let actions = state.on_tick(self.now_ms);
            assert!(!was_idle || actions.is_empty(), "a tick changed an idle leader, which would get no ticks");
            self.act(id, actions);
        }
    }

    fn act(&mut self, id: usize, actions: Vec<LeaderAction>) {
        for action in actions {
            match action {
                LeaderAction::AdvanceHighWatermark(high_watermark) => {
                    let end = index(high_watermark);
                    self.nodes[id].high_watermark = end;
                    let records = &self.nodes[id].log[..end];
                    for (i, record) in records.iter().enumerate() {
                        match self.committed.get(i) {
                            Some(committed) => assert_eq!(committed, record, "offset {i} is committed twice"),
                            None => self.committed.push(*record),
                        }
                    }
                }
                LeaderAction::ProposeIsr(proposal) => self.proposals.push_back((id, proposal)),
            }
        }
    }

    fn answer_proposal(&mut self, choice: u8) {
        let Some((id, proposal, rejection)) = self.answers.pop_front() else { return };
        let Role::Leader(state, _) = &mut self.nodes[id].role else { return };
        // A response may be lost. An accepted change takes effect only through the image.
        let lost = choice.is_multiple_of(3).then_some(IsrRejection::Retry);
        let Some(rejection) = rejection.or(lost) else { return };
        let actions = state.on_isr_rejected(proposal.leader_epoch, proposal.partition_epoch, rejection, self.now_ms);
        self.act(id, actions);
    }

    fn subscribe(&mut self, id: usize) {
        let node = &self.nodes[id];
        let Role::Follower(state) = &node.role else { return };
        let Some(leader) = state.leader() else { return };
        let leader = leader.value() as usize;
        let subscription = state.subscription(&node.epochs, node.broker_epoch, 0, state.offsets().log_start_offset);
        self.disconnect(id, leader);
        self.links[id][leader].push_back(Message::Subscribe(subscription));
        self.acknowledge(id);
    }

    fn send(&mut self, from: usize, to: usize) {
        let node = &mut self.nodes[from];
        let Role::Leader(state, next) = &mut node.role else { return };
        let Some(base) = next[to] else { return };
        let end = node.log.len().min(base + 2);
        next[to] = Some(end);
        let records = node.log[base..end].to_vec();
        let message = Message::Batches(state.leader_epoch(), offset(base), records, state.high_watermark());
        self.links[from][to].push_back(message);
    }

    fn disconnect(&mut self, one: usize, other: usize) {
        self.links[one][other].clear();
        self.links[other][one].clear();
        for (leader, follower) in [(one, other), (other, one)] {
            if let Role::Leader(_, next) = &mut self.nodes[leader].role {
                next[follower] = None;
            }
        }
    }

    fn crash(&mut self, id: usize, choice: u8) {
        let durability = self.durabilities[id];
        let node = &mut self.nodes[id];
        if !node.up {
            return;
        }
        node.up = false;
        node.role = Role::None;
        if durability == Durability::Flush {
            node.log.truncate(node.durable);
            node.epochs.truncate_from_end(offset(node.durable));
        }
        // The checkpoint of the high watermark is older than the high watermark.
        node.high_watermark = node.high_watermark.min(node.log.len()) * usize::from(choice % 4) / 3;
        for other in 0..NODES {
            if other != id {
                self.disconnect(id, other);
            }
        }
    }

    fn restart(&mut self, id: usize) {
        if self.nodes[id].up {
            return;
        }
        if Self::is_unfenced(&self.newest(), id) {
            self.fence(id);
        }
        let mut image = self.newest();
        let broker_epoch = BrokerEpoch(1000 + self.images.len() as i64);
        image.brokers.get_mut(&broker(id)).expect("three brokers").broker_epoch = broker_epoch;
        let leader = image.leader;
        self.change(image, leader);
        let node = &mut self.nodes[id];
        node.up = true;
        node.broker_epoch = broker_epoch;
        // Images are skipped, never reordered.
        node.images = self.images.len() - 1;
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let Some(message) = self.links[from][to].pop_front() else { return };
        let now_ms = self.now_ms;
        match message {
            Message::Subscribe(subscription) => {
                let node = &mut self.nodes[to];
                let Role::Leader(state, next) = &mut node.role else { return };
                let Ok((position, actions)) = state.on_subscribe(&subscription, &node.epochs, false, now_ms) else {
                    return;
                };
                next[from] = None;
                let leader_epoch = state.leader_epoch();
                let answer = match position {
                    FetchPosition::Matches => {
                        next[from] = Some(index(subscription.fetch_offset));
                        return self.act(to, actions);
                    }
                    FetchPosition::OtherBatch => unreachable!("the model assigns each epoch once"),
                    FetchPosition::Diverging(end) => Message::Diverging(leader_epoch, end),
                    FetchPosition::OutOfRange { log_start_offset, log_end_offset } => {
                        Message::OutOfRange(leader_epoch, log_start_offset, log_end_offset)
                    }
                };
                self.links[to][from].push_back(answer);
            }
            Message::Acknowledge(leader_epoch, log_end, durable) => {
                let Role::Leader(state, next) = &mut self.nodes[to].role else { return };
                if state.leader_epoch() != leader_epoch || next[from].is_none() {
                    return;
                }
                let actions = state.on_acknowledged(broker(from), log_end, durable, now_ms);
                self.act(to, actions.expect("followers acknowledge valid offsets"));
            }
            Message::Batches(leader_epoch, base, records, high_watermark) => {
                let node = &mut self.nodes[to];
                let Role::Follower(state) = &mut node.role else { return };
                let Ok(action) = state.on_batches(leader_epoch, base) else { return };
                assert_eq!(action, FollowerAction::Append);
                assert_eq!(index(base), node.log.len(), "no compaction, no gaps");
                for record in records {
                    node.epochs.assign(record.0, offset(node.log.len()));
                    node.log.push(record);
                }
                state.on_appended(offset(node.log.len()));
                let actions = state.on_leader_offsets(leader_epoch, high_watermark, Offset(0));
                actions.expect("the epoch was checked");
                node.high_watermark = index(state.high_watermark());
                self.acknowledge(to);
            }
            Message::Diverging(leader_epoch, end) => {
                let node = &self.nodes[to];
                let Role::Follower(state) = &node.role else { return };
                let action = state.on_diverging(leader_epoch, end, &node.epochs);
                self.truncate(to, action.ok());
            }
            Message::OutOfRange(leader_epoch, log_start, log_end) => {
                let Role::Follower(state) = &self.nodes[to].role else { return };
                let action = state.on_out_of_range(leader_epoch, log_start, log_end, &self.nodes[to].epochs);
                self.truncate(to, action.ok());
            }
        }
    }

    fn truncate(&mut self, id: usize, action: Option<FollowerAction>) {
        let truncation_offset = match action {
            None => return,
            Some(FollowerAction::TruncateTo(truncation_offset)) => truncation_offset,
            Some(action) => panic!("{action:?} without a log start"),
        };
        let node = &mut self.nodes[id];
        let Role::Follower(state) = &mut node.role else { return };
        let lost_committed = state.on_truncated(truncation_offset);
        assert!(!lost_committed, "a follower truncated below its high watermark");
        node.log.truncate(index(truncation_offset));
        node.durable = node.durable.min(index(truncation_offset));
        node.epochs.truncate_from_end(truncation_offset);
        self.subscribe(id);
    }

    fn acknowledge(&mut self, id: usize) {
        let Role::Follower(state) = &self.nodes[id].role else { return };
        let Some(leader) = state.leader() else { return };
        let LogOffsets { log_end_offset, durable_offset, .. } = state.offsets();
        let log_end_offset = self.durabilities[id].acknowledged(log_end_offset, durable_offset);
        let message = Message::Acknowledge(state.leader_epoch(), log_end_offset, durable_offset);
        self.links[id][leader.value() as usize].push_back(message);
    }

    // The invariants, checked after every event.

    fn check(&self) {
        let newest = self.newest();
        for (id, node) in self.nodes.iter().enumerate() {
            assert!(
                node.high_watermark <= self.committed.len(),
                "node {id} has a high watermark above the committed records"
            );
            assert_eq!(
                node.log[..node.high_watermark],
                self.committed[..node.high_watermark],
                "node {id} differs below its high watermark"
            );
            // Every electable replica has every committed record.
            if newest.isr.contains(&id) || newest.eligible.contains(&id) {
                assert!(self.committed.len() <= node.log.len(), "node {id} may be elected and lacks committed records");
                assert_eq!(
                    node.log[..self.committed.len()],
                    self.committed[..],
                    "node {id} may be elected and differs"
                );
                if self.durabilities[id] == Durability::Flush {
                    assert!(self.committed.len() <= node.durable, "node {id} may be elected and could lose records");
                }
            }
        }
    }

    /// Ends all faults, and runs until the cluster should have committed new records.
    fn heal(&mut self) {
        for id in 0..NODES {
            self.restart(id);
        }
        for _ in 0..NODES {
            for id in 0..NODES {
                if !Self::is_unfenced(&self.newest(), id) {
                    self.fence_or_unfence(id);
                }
            }
        }
        self.append();
        for round in 0..40 {
            for id in 0..NODES {
                while self.nodes[id].images < self.images.len() {
                    self.apply_next_image(id);
                }
                if round % 10 == 0 {
                    self.subscribe(id);
                }
                self.tick(id, 1);
                self.flush(id);
            }
            self.append();
            for from in 0..NODES {
                for to in 0..NODES {
                    for _ in 0..20 {
                        self.send(from, to);
                        self.deliver(from, to);
                    }
                }
            }
            self.decide_proposal(1);
            self.answer_proposal(1);
            self.check();
        }
    }
}

fn run(durabilities: [Durability; NODES], events: &[(u8, u8)]) {
    let mut world = World::new(durabilities);
    for &(event, choice) in events {
        world.step(event, choice);
    }
    let before = world.committed.len();
    world.heal();
    assert!(before < world.committed.len(), "no record was committed after the faults ended");
    assert_eq!(world.newest().isr.len(), NODES, "not every replica rejoined the ISR");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn nothing_committed_is_lost_when_processes_crash(events in prop::collection::vec(any::<(u8, u8)>(), 0..1500)) {
        run([Durability::PageCache; NODES], &events);
    }

    #[test]
    fn nothing_committed_is_lost_when_power_fails(events in prop::collection::vec(any::<(u8, u8)>(), 0..1500)) {
        run([Durability::Flush; NODES], &events);
    }

    /// The modes differ during a rolling config change.
    #[test]
    fn nothing_committed_is_lost_while_modes_differ(events in prop::collection::vec(any::<(u8, u8)>(), 0..1500)) {
        run([Durability::PageCache, Durability::Flush, Durability::PageCache], &events);
    }
}
