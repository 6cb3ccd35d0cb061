//! Random histories, from a fixed seed.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::offsets::at;
use super::*;
use crate::group::consumer::assignors::Subscriber;

#[derive(Clone, Copy, Debug)]
enum Step {
    Heartbeat(&'static str, &'static str),
    /// The log takes at most this many of a heartbeat's records, and the response is lost.
    Lose(&'static str, usize),
    Leave(&'static str),
    SetTopic(char, i32),
    Advance,
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let member = || select(vec!["a", "b", "c", "d", "e"]);
    prop_oneof![
        5 => (member(), select(vec!["t", "t", "u", "tu"])).prop_map(|(member, topics)| Step::Heartbeat(member, topics)),
        3 => (member(), 0..5_usize).prop_map(|(member, limit)| Step::Lose(member, limit)),
        1 => member().prop_map(Step::Leave),
        1 => (select(vec!['t', 'u']), 0..6).prop_map(|(name, count)| Step::SetTopic(name, count)),
        1 => Just(Step::Advance),
        1 => Just(Step::Failover),
    ]
}

fn run(world: &mut World, step: Step) {
    match step {
        Step::Heartbeat(member, topics) => _ = world.heartbeat(member, topics),
        Step::Lose(member, limit) => {
            world.append_limit = limit;
            world.request(member, world.epoch(member), "");
            world.append_limit = usize::MAX;
        }
        Step::Leave(member) => world.leave(member),
        Step::SetTopic(name, count) => world.set_topic(name, count),
        Step::Advance => world.advance(600),
        Step::Failover => {
            let state = |world: &World| (world.coordinator.describe_share_group("g"), world.offsets());
            let before = state(world);
            world.failover();
            assert_eq!(state(world), before);
        }
    }
}

/// After one heartbeat each, every subscribed partition has a state and a member, and every member has work.
fn check_one_round(world: &mut World) {
    let topics = Arc::clone(&world.cluster.lock().unwrap().topics);
    let mut subscribed = Partitions::new();
    for id in world.clients.clone().keys() {
        world.heartbeat(id, "");
        let group = &world.coordinator.shares.groups["g"];
        let (_, read) = &world.clients[id];
        let own = group.members[id].metadata.topics.iter().filter_map(|name| topics.get(name));
        let own: Partitions = own.flat_map(|(topic_id, count)| of_topic(topic_id, 0..count)).collect();
        assert_eq!(*read, group.members[id].assignment.partitions);
        assert!(read.is_subset(&own));
        assert_eq!(read.is_empty(), own.is_empty());
        assert!(read.iter().all(|partition| group.partitions.contains_key(partition)));
        subscribed.extend(own);
    }
    assert_eq!(subscribed, world.clients.values().flat_map(|(_, read)| read.iter().copied()).collect());
}

fn assign(previous: &[Partitions], count: i32) -> Vec<Partitions> {
    let topics = Arc::new(BTreeSet::from([(topic_id('t'), count)]));
    let member = |previous| Subscriber { instance_id: None, topics: Arc::clone(&topics), previous };
    assignor::assign(&previous.iter().map(member).collect::<Vec<_>>())
}

fn is_balanced(loads: impl Iterator<Item = usize> + Clone) -> bool {
    loads.clone().min().zip(loads.max()).is_some_and(|(least, most)| least > 0 && most - least <= 1)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(932), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_group_converges_after_lost_responses_refused_records_and_failovers(steps in vec(step(), 0..60)) {
        let mut world = World::new();
        steps.into_iter().for_each(|step| run(&mut world, step));
        check_one_round(&mut world);
        world.advance(1000);
        check_one_round(&mut world);
        let length = world.log.len();
        world.advance(1000);
        check_one_round(&mut world);
        prop_assert_eq!(world.log.len(), length);
    }

    #[test]
    fn the_assignor_is_balanced_and_keeps_its_own_result(sizes in vec((1..20_usize, 1..12), 1..6)) {
        let mut targets = Vec::new();
        for (members, count) in sizes {
            targets.resize(members, Partitions::new());
            targets = assign(&targets, count);
            let partitions: Partitions = of_topic(topic_id('t'), 0..count).collect();
            prop_assert!(is_balanced(targets.iter().map(Partitions::len)));
            prop_assert!(is_balanced(partitions.iter().map(|id| targets.iter().filter(|it| it.contains(id)).count())));
            prop_assert_eq!(&assign(&targets, count), &targets);
        }
    }

    #[test]
    fn only_the_last_loader_since_a_reset_changes_the_state(steps in vec((0..8, 2..8_u8), 0..60)) {
        let mut world = World::new();
        world.alter(0, 0);
        let mut start = 0;
        let mut last_epoch = 0;
        let mut last_owner = 0;
        for (offset, (kind, leader)) in (1_i64..).zip(steps) {
            let epoch = i32::from(leader / 2);
            let owner = u64::from(leader);
            let sequence = if kind < 4 { 0 } else { offset.unsigned_abs() };
            let mut write = || world.write(epoch, owner, sequence, at(offset));
            if kind == 0 {
                world.failover();
            } else if kind == 1 {
                world.alter(0, offset);
                (start, last_owner) = (offset, 0);
            } else if epoch < last_epoch {
                prop_assert_eq!(write(), Err(ErrorCode::FencedLeaderEpoch));
            } else if sequence == 0 {
                prop_assert_eq!(write(), Ok(at(start)));
                (last_epoch, last_owner) = (epoch, owner);
            } else if owner == last_owner {
                prop_assert_eq!(write(), Ok(vec![]));
                start = offset;
            } else {
                prop_assert_eq!(write(), Err(ErrorCode::FencedStateEpoch));
            }
            prop_assert_eq!(world.start_offsets(), [Some(start)]);
        }
    }
}
