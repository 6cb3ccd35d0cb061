//! Seeded histories of model clients of both protocols, and properties of the assignors.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::group::consumer::assignors::Subscriber;
use crate::group::epoch_group::EpochGroup as _;
use crate::group::{Assignor, GroupResponse};

const CLIENTS: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Kind {
    #[default]
    Stopped,
    Consumer,
    /// Subscribes to `u` as well, and is static.
    PatternConsumer,
    Eager,
    Cooperative,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Poll,
    LoseResponse,
    RefuseAppend,
    Revoke,
    Restart { kind: Kind, leaves: bool },
    ResizeTopic(i32),
    Failover,
}

#[derive(Debug, Default)]
struct Client {
    kind: Kind,
    member_id: String,
    instance_id: Option<StrBytes>,
    epoch: i32,
    /// What the client consumes. It exceeds `assigned` until the client revokes.
    owned: Partitions,
    assigned: Partitions,
    /// Otherwise the next request is a full heartbeat or a JoinGroup.
    is_settled: bool,
    /// The assignments to send in SyncGroup, if that is the next request.
    sync: Option<Vec<(String, Partitions)>>,
    waiting: Option<Token>,
}

impl Client {
    fn is_classic(&self) -> bool {
        matches!(self.kind, Kind::Eager | Kind::Cooperative)
    }

    fn poll(&mut self, world: &mut World, loses_response: bool) {
        if self.kind == Kind::Stopped {
            return;
        }
        let token = self.waiting.take().unwrap_or_else(|| world.send(|world, token| self.request(world, token)));
        match world.replies.remove(&token) {
            None => self.waiting = Some(token),
            Some(Ok(response)) if !loses_response => self.receive(world, response),
            Some(_) => self.is_settled = false,
        }
    }

    fn request(&mut self, world: &World, token: Token) -> ServiceEvent {
        if !self.is_classic() {
            let mut request = make!(ConsumerGroupHeartbeatRequest {
                member_id: self.member_id.as_str().into(),
                member_epoch: self.epoch,
                instance_id: self.instance_id.clone()
            });
            if !self.is_settled {
                request.rebalance_timeout_ms = 60_000;
                request.subscribed_topic_names = Some(vec!["t".into()]);
                request.subscribed_topic_regex = (self.kind == Kind::PatternConsumer).then(|| "[u-z]".into());
            }
            return consumer_heartbeat(token, request, Some(&self.owned));
        }
        if let Some(assignments) = self.sync.take() {
            return world.sync(token, &self.member_id, self.epoch, &assignments);
        }
        if self.is_settled {
            return classic_heartbeat(token, &self.member_id, self.epoch);
        }
        if self.kind == Kind::Eager {
            self.assigned.clear();
        }
        self.revoke();
        join(token, 9, &self.member_id, None, &self.owned)
    }

    fn receive(&mut self, world: &World, response: ServiceResponse) {
        match response {
            ServiceResponse::ConsumerGroupHeartbeat(it) => {
                if self.accepts(it.error_code) {
                    self.epoch = it.member_epoch;
                    self.assigned = assigned(&it).unwrap_or_else(|| self.assigned.clone());
                }
            }
            ServiceResponse::Classic(GroupResponse::JoinGroup(it)) => {
                if !it.member_id.is_empty() {
                    self.member_id = it.member_id.to_string();
                }
                if self.accepts(it.error_code) {
                    self.epoch = it.generation_id;
                    self.sync = Some(assign_as_leader(world, &it));
                }
            }
            ServiceResponse::Classic(GroupResponse::SyncGroup(it)) => {
                if self.accepts(it.error_code) {
                    self.assigned = world.assignment(&it.assignment);
                    self.is_settled = self.owned.is_subset(&self.assigned);
                }
            }
            ServiceResponse::Classic(GroupResponse::Heartbeat(it)) => {
                self.accepts(it.error_code);
            }
            other => panic!("unexpected {other:?}"),
        }
        self.owned.extend(&self.assigned);
    }

    fn accepts(&mut self, code: i16) -> bool {
        let error = ErrorCode::from_code(code).unwrap();
        if matches!(error, ErrorCode::FencedMemberEpoch | ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId) {
            self.epoch = 0;
            self.assigned.clear();
            self.revoke();
        }
        if error == ErrorCode::UnknownMemberId && self.is_classic() {
            self.member_id.clear();
        }
        self.is_settled = error == ErrorCode::None;
        self.is_settled
    }

    fn revoke(&mut self) {
        self.owned.clone_from(&self.assigned);
    }

    fn restart(&mut self, world: &mut World, index: usize, kind: Kind, leaves: bool) {
        if leaves {
            self.epoch = if self.instance_id.is_some() { -2 } else { -1 };
            world.send(
                |world, token| {
                    if self.is_classic() { leave(token, &self.member_id) } else { self.request(world, token) }
                },
            );
        }
        let instance_id = (kind == Kind::PatternConsumer).then(|| index.to_string().into());
        *self = Self { kind, instance_id, ..Self::default() };
        if !self.is_classic() {
            self.member_id = world.now_ms.to_string();
        }
    }
}

/// Round robin, but a partition that another member still owns is left unassigned (KIP-429).
fn assign_as_leader(world: &World, joined: &JoinGroupResponse) -> Vec<(String, Partitions)> {
    let owned = |metadata| embedded::decode_subscription(metadata, &world.topics()).unwrap().owned;
    let all_owned: Partitions = joined.members.iter().flat_map(|member| owned(&member.metadata)).collect();
    let assignments = joined.members.iter().zip(0..).map(|(member, first)| {
        let share: Partitions = of_topic(topic_id("t"), (first..4).step_by(joined.members.len())).collect();
        (member.member_id.to_string(), &share - &(&all_owned - &owned(&member.metadata)))
    });
    assignments.collect()
}

/// Checks that no partition appears twice, and returns them all.
fn disjoint_union<'a>(sets: impl IntoIterator<Item = &'a Partitions>) -> Partitions {
    let mut all = Partitions::new();
    sets.into_iter().flatten().for_each(|partition| assert!(all.insert(*partition), "{partition:?} has two owners"));
    all
}

fn run_history(interval_ms: i32, history: Vec<(usize, Action)>) {
    let mut world = World::new(ConsumerGroupConfig::default());
    world.cluster.lock().unwrap().default_timings.assignment_interval_ms = interval_ms;
    let mut clients: [Client; CLIENTS] = Default::default();
    // The history is shorter than a session, so no running client is removed. Then crashed ones have time to expire.
    let calm =
        (0..100 * CLIENTS).flat_map(|turn| [Action::Revoke, Action::Poll].map(|action| (turn % CLIENTS, action)));
    for (index, action) in history.into_iter().chain(calm) {
        world.advance(150);
        let client = &mut clients[index];
        world.append_limit = matches!(action, Action::RefuseAppend).then_some(0);
        match action {
            Action::Poll | Action::RefuseAppend => client.poll(&mut world, false),
            Action::LoseResponse => client.poll(&mut world, true),
            Action::Revoke => client.revoke(),
            Action::Restart { kind, leaves } => client.restart(&mut world, index, kind, leaves),
            Action::ResizeTopic(count) => world.set_topic("u", count),
            Action::Failover => world.failover(),
        }
        disjoint_union(clients.iter().map(|client| &client.owned));
    }
    let subscribed = clients.iter().flat_map(|client| match client.kind {
        Kind::Stopped => &[][..],
        Kind::PatternConsumer => &["t", "u"],
        _ => &["t"],
    });
    let expected: Partitions =
        subscribed.filter_map(|name| world.topics().get(name)).flat_map(|(id, count)| of_topic(id, 0..count)).collect();
    assert_eq!(disjoint_union(clients.iter().map(|client| &client.owned)), expected);
    assert!(world.service.0.consumer_group("g").is_none_or(|group| matches!(group.state_name(), "Stable" | "Empty")));
    world.failover();
}

fn action() -> impl Strategy<Value = Action> {
    let kind = prop::sample::select(vec![
        Kind::Stopped,
        Kind::Consumer,
        Kind::PatternConsumer,
        Kind::Eager,
        Kind::Cooperative,
        Kind::Cooperative,
    ]);
    prop_oneof![
        30 => Just(Action::Poll),
        2 => Just(Action::LoseResponse),
        2 => Just(Action::RefuseAppend),
        6 => Just(Action::Revoke),
        5 => (kind, prop::bool::weighted(0.9)).prop_map(|(kind, leaves)| Action::Restart { kind, leaves }),
        1 => (0..6).prop_map(Action::ResizeTopic),
        1 => Just(Action::Failover),
    ]
}

/// Each subscription is a bit mask over the topics, whose partition counts are `counts`.
fn assign(assignor: Assignor, counts: &[i32], subscriptions: &[u8], previous: &[Partitions]) -> Vec<Partitions> {
    let none = Partitions::new();
    let members = subscriptions.iter().enumerate().map(|(index, mask)| Subscriber {
        instance_id: None,
        topics: Arc::new(
            (0..)
                .zip(counts)
                .filter(|(bit, _)| mask & (1 << bit) != 0)
                .map(|(bit, count): (u8, _)| (TopicId(Uuid([bit; 16])), *count))
                .collect(),
        ),
        previous: previous.get(index).unwrap_or(&none),
    });
    let members: Vec<_> = members.collect();
    let targets = assignor.assign(&members);
    let mut subscribed = Partitions::new();
    for (member, target) in members.iter().zip(&targets) {
        let allowed: Partitions = member.topics.iter().flat_map(|(id, count)| of_topic(*id, 0..*count)).collect();
        assert!(target.is_subset(&allowed));
        let could_take = |other: &Partitions| other.len() > target.len() + 1 && !other.is_disjoint(&allowed);
        assert!(assignor == Assignor::Range || !targets.iter().any(could_take), "unbalanced");
        subscribed.extend(allowed);
    }
    assert_eq!(disjoint_union(&targets), subscribed);
    targets
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(848), failure_persistence: None, ..Default::default() })]

    #[test]
    fn partitions_have_one_owner_and_groups_converge(interval in 0..2, history in vec((0..CLIENTS, action()), 0..250)) {
        run_history(interval * 1000, history);
    }

    #[test]
    fn assignors_are_complete_and_stable(
        counts in vec(1..12, 4),
        before in vec(0..16_u8, 0..7),
        after in vec(0..16_u8, 0..7),
    ) {
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let targets = assign(assignor, &counts, &after, &assign(assignor, &counts, &before, &[]));
            prop_assert_eq!(assign(assignor, &counts, &after, &targets), targets);
        }
    }

    #[test]
    fn uniform_moves_only_the_share_of_a_new_member(counts in vec(1..12, 4), members in 1..9_usize) {
        let before = assign(Assignor::Uniform, &counts, &vec![15; members], &[]);
        let after = assign(Assignor::Uniform, &counts, &vec![15; members + 1], &before);
        let moved: usize = before.iter().zip(&after).map(|(before, after)| (before - after).len()).sum();
        prop_assert_eq!(moved, disjoint_union(&before).len() / (members + 1));
    }
}
