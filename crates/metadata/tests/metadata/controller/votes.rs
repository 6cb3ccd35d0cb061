//! The balancer's moves of votes between racks.

use std::collections::BTreeSet;

use vltava_metadata::balancer::{BalancerRequest, BrokerState};
use vltava_metadata::controller::{ControllerConfig, ControllerRequest, ControllerResponse, QuorumMember, VoterChange};
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_types::{BrokerId, DirectoryId};

use crate::controller::balancer::{ask, report, set};
use crate::controller::world::World;

const NODES: &str = "1@a 2@b 3@c 4@a 5@b 6@c 7@a 8@b 9@c";
const RACK_C: &str = "3@c 6@c 9@c";

fn voters(world: &World) -> Vec<i32> {
    world.image.voters.iter().map(|id| id.value()).collect()
}

/// Lets a minute pass, in which Raft's members follow the image, except for `change`.
fn wait_with(world: &mut World, change: impl Fn(i32, &mut QuorumMember)) {
    for _ in 0..60 {
        world.now_ms += 1000;
        let image = world.image.clone();
        image.live_brokers().for_each(|broker| _ = world.run(&format!("heartbeat {}", broker.broker_id)));
        report(world, |_| 0, None);
        let members = image.brokers.keys().map(|&id| {
            let is_voter = image.voters.contains(&id);
            let is_live = image.is_unfenced(id);
            let mut member =
                QuorumMember { directory_id: DirectoryId::ZERO, port: 1, is_voter, is_live, is_caught_up: is_live };
            change(id.value(), &mut member);
            (id, member)
        });
        world.controller.observe_quorum(members.collect());
        world.tick();
    }
}

fn wait(world: &mut World) -> Vec<i32> {
    wait_with(world, |_, _| ());
    voters(world)
}

fn cluster(first_voters: &[i32]) -> World {
    let mut world = World::new(ControllerConfig::default());
    world.run("config brokers vltava.balancer.dead.broker.timeout.ms=10000");
    world.run(&format!("up {NODES}"));
    world.commit(&[MetadataRecord::Voters { voters: first_voters.iter().copied().map(BrokerId).collect() }]);
    assert_eq!(wait(&mut world), first_voters);
    world
}

/// Rack c is down, and has lost its votes.
fn outage(first_voters: &[i32]) -> World {
    let mut world = cluster(first_voters);
    [3, 6, 9].into_iter().for_each(|id| _ = world.run(&format!("down {id}")));
    assert!(wait(&mut world).iter().all(|id| id % 3 != 0));
    world
}

#[test]
fn a_moved_vote_returns_under_a_controller_that_starts_from_a_snapshot() {
    let mut world = outage(&[1, 2, 3]);
    assert_eq!(voters(&world), [1, 2, 4]);
    let mut restored = ClusterImage { offset: world.image.offset, ..ClusterImage::default() };
    world.image.to_records().iter().for_each(|record| restored.replay(record));
    world.image = restored;
    world.elect_controller();
    world.run(&format!("up {RACK_C}"));
    assert_eq!(wait(&mut world), [1, 2, 3]);
    let entries = world.log.len();
    wait(&mut world);
    assert_eq!(world.log.len(), entries);
}

#[test]
fn five_voters_return_to_the_best_spread_and_no_further() {
    let mut world = outage(&[1, 2, 3, 4, 6]);
    assert_eq!(voters(&world), [1, 2, 4, 5, 7]);
    world.run(&format!("up {RACK_C}"));
    assert_eq!(wait(&mut world), [1, 2, 3, 4, 5]);
}

#[test]
fn an_operators_choice_stands() {
    assert_eq!(wait(&mut cluster(&[1, 4, 7])), [1, 4, 7]);

    let mut world = outage(&[1, 2, 3]);
    let node_id = BrokerId(5);
    let directory_id = DirectoryId::ZERO;
    let add = VoterChange::Add { node_id, directory_id, ports: vec![1] };
    for change in [add, VoterChange::Remove { node_id, directory_id }] {
        assert_eq!(world.call(&ControllerRequest::ChangeVoter(change)), ControllerResponse::ChangeVoter(Ok(())));
    }
    world.run(&format!("up {RACK_C}"));
    assert_eq!(wait(&mut world), [1, 2, 4]);
}

#[test]
fn a_vote_returns_only_while_the_balancer_acts_and_all_voters_are_healthy() {
    let mut world = outage(&[1, 2, 3]);
    world.run(&format!("up {RACK_C}"));
    wait_with(&mut world, |id, member| member.is_live &= id != 2);
    wait_with(&mut world, |id, member| member.is_caught_up &= id != 2);
    wait_with(&mut world, |id, member| member.is_caught_up &= id % 3 != 0);
    wait_with(&mut world, |id, member| member.is_voter |= id == 3);
    set(&mut world, 1, Some(BrokerState::Maintenance));
    wait(&mut world);
    ask(&mut world, BalancerRequest::SetPaused(true));
    set(&mut world, 1, None);
    wait(&mut world);
    world.run("config brokers vltava.balancer.mode=advise");
    ask(&mut world, BalancerRequest::SetPaused(false));
    assert_eq!(wait(&mut world), [1, 2, 4]);

    set(&mut world, 3, Some(BrokerState::Maintenance));
    world.run("config brokers vltava.balancer.mode=continuous");
    assert_eq!(wait(&mut world), [1, 2, 6]);
    assert_eq!(world.image.balancer.moved_votes, BTreeSet::from([BrokerId(6)]));
}

#[test]
fn a_node_without_a_rack_is_no_better_place() {
    let mut world = outage(&[1, 2, 3]);
    world.run("up 3");
    assert_eq!(wait(&mut world), [1, 2, 4]);
}
