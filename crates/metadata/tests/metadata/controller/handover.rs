//! Leaders that ask to be replaced.

use vltava_metadata::controller::{AlterPartitions, ControllerConfig, ControllerRequest};
use vltava_types::BrokerId;

use crate::controller::world::World;

const MOVED: &str = "NEW_LEADER_ELECTED";
const REFUSED: &str = "ELIGIBLE_LEADERS_NOT_AVAILABLE";

fn world() -> World {
    let mut world = World::new(ControllerConfig { leader_imbalance_check_interval_ms: 1000, ..Default::default() });
    run(&mut world, "up 1 2 3; create t on=1,2,3");
    world
}

/// Returns the output of the last command.
fn run(world: &mut World, script: &str) -> String {
    script.split(';').fold(String::new(), |_, line| world.run(line))
}

#[track_caller]
fn assert_state(world: &mut World, expected: &str) {
    let state = world.run("show t-0");
    assert!(state.ends_with(expected), "{state}");
}

#[test]
fn a_handover_elects_an_in_sync_replica_and_keeps_the_isr() {
    let mut world = world();
    assert_eq!(run(&mut world, "isr t-0 1,3; isr t-0 2,3"), MOVED);
    assert_eq!(run(&mut world, "isr t-0 2,3 by=1 leader-epoch=0"), "FENCED_LEADER_EPOCH");
    assert_state(&mut world, "leader 3 epoch 1 isr 1,3");
}

#[test]
fn a_handover_needs_enough_live_successors() {
    let obstacles = [
        "away 2000; heartbeat 2",
        "down 3",
        "controller",
        "isr t-0 1",
        "full 2 t-0; full 3 t-0",
        "config topic:t min.insync.replicas=3",
    ];
    for obstacle in obstacles {
        let mut world = world();
        run(&mut world, obstacle);
        let records = world.log.len();
        assert_eq!(run(&mut world, "isr t-0 2,3"), REFUSED, "{obstacle}");
        assert_eq!(world.log.len(), records, "{obstacle}");
    }
}

#[test]
fn the_leadership_does_not_circle_among_replicas_that_are_all_cut_off() {
    let mut world = world();
    assert_eq!(run(&mut world, "isr t-0 2,3; isr t-0 1,3; isr t-0 1,2"), REFUSED);
    assert_state(&mut world, "leader 3 epoch 2 isr 1,2,3");
    assert_eq!(run(&mut world, "isr t-0 2,3; isr t-0 1,2,3; isr t-0 1,2"), MOVED);
}

#[test]
fn the_rebalance_skips_a_broker_until_a_minute_after_its_last_request() {
    let mut world = world();
    let wait = |world: &mut World, seconds| {
        for _ in 0..seconds {
            run(world, "heartbeat 1; heartbeat 2; heartbeat 3; wait 1000");
        }
    };
    run(&mut world, "isr t-0 2,3");
    wait(&mut world, 59);
    let broker_id = BrokerId(1);
    let broker_epoch = world.image.broker(broker_id).expect("it is up").broker_epoch;
    world.call(&ControllerRequest::AlterPartitions(AlterPartitions { broker_id, broker_epoch, partitions: vec![] }));
    wait(&mut world, 59);
    assert_state(&mut world, "leader 2 epoch 1 isr 1,2,3");
    wait(&mut world, 2);
    run(&mut world, "confirm t-0");
    assert_state(&mut world, "leader 1 epoch 2 isr 1,2,3");
}
