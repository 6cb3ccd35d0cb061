//! Elections that replace a working leader.

use expect_test::expect;
use vltava_metadata::controller::ControllerConfig;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_metadata::{ElectionState, MetadataRecord};
use vltava_types::BrokerId;

use crate::controller::world::{World, check};

#[test]
fn only_a_confirmation_of_the_current_plan_elects() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        reassign t-0 2,1,3 -> ok
            t-0: 2,1,3 leader 1 epoch 0 isr 1,2,3
        elect preferred t-0 -> t-0 NONE
            t-0: 2,1,3 leader 1 epoch 0 isr 1,2,3 successor 2
        confirm t-0 partition-epoch=1 -> INVALID_UPDATE_VERSION
        reassign t-0 3,2,1 -> ok
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2,3 successor 2
        elect preferred t-0 -> t-0 NONE
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2,3 successor 3
        confirm t-0 partition-epoch=3 -> INVALID_UPDATE_VERSION
        isr t-0 1,3 -> isr 1,3 at 5
            t-0: 3,2,1 leader 1 epoch 0 isr 1,3 successor 3
        controller
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 3,2,1 leader 3 epoch 1 isr 1,3
    "#]]);
}

#[test]
fn a_plan_ends_when_its_successor_leaves_the_isr_or_its_leader_dies() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        create u on=1,2,3 -> 1x3
            u-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        reassign t-0 3,2,1 -> ok
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2,3
        reassign u-0 3,2,1 -> ok
            u-0: 3,2,1 leader 1 epoch 0 isr 1,2,3
        elect preferred -> t-0 NONE, u-0 NONE
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2,3 successor 3
            u-0: 3,2,1 leader 1 epoch 0 isr 1,2,3 successor 3
        isr t-0 1,2 -> isr 1,2 at 3
            t-0: 3,2,1 leader 1 epoch 0 isr 1,2
        reassign u-0 2,3,1 -> ok
            u-0: 2,3,1 leader 1 epoch 0 isr 1,2,3 successor 3
        down 1
            t-0: 3,2,1 leader 2 epoch 1 isr 2
            u-0: 2,3,1 leader 3 epoch 1 isr 2,3
    "#]]);
}

#[test]
fn a_plan_that_is_not_confirmed_is_given_up_and_can_be_made_again() {
    let mut world = World::new(ControllerConfig::default());
    for line in ["up 1 2", "create t on=1,2", "reassign t-0 2,1"] {
        world.run(line);
    }
    for _ in 0..2 {
        assert_eq!(world.run("elect preferred t-0"), "t-0 NONE");
        let is_planned_after_a_second = |_: &u32| {
            for line in ["heartbeat 1", "heartbeat 2", "wait 1000"] {
                world.run(line);
            }
            !world.image.successors.is_empty()
        };
        assert_eq!((0..20).take_while(is_planned_after_a_second).count(), 5);
        assert_eq!(world.run("show t-0"), "t-0: 2,1 leader 1 epoch 0 isr 1,2");
    }
}

#[test]
fn a_full_leader_tries_another_successor() {
    let mut world = World::new(ControllerConfig::default());
    for line in ["up 1 2 3", "create t on=1,2,3", "full 1 t-0"] {
        world.run(line);
    }
    assert_eq!(world.run("show t-0"), "t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3 successor 2");
    for line in ["heartbeat 1", "heartbeat 2", "heartbeat 3", "wait 1000"].repeat(6) {
        world.run(line);
    }
    world.run("confirm t-0");
    assert_eq!(world.run("show t-0"), "t-0: 1,2,3 leader 3 epoch 1 isr 1,2,3");
}

#[test]
fn the_last_leader_keeps_its_tail_if_a_broker_that_stopped_earlier_returns_first() {
    for (first, handover_epoch) in [(1, 0), (2, 2)] {
        let mut world = World::new(ControllerConfig::default());
        for line in ["up 1 2", "create t on=1,2 min.insync.replicas=2", "down 2", "down 1", &format!("up {first}")] {
            world.run(line);
        }
        let (id, partition) = world.image.partitions().next().expect("a partition");
        let found = (partition.leader, ElectionState::of(&world.image, id).handover_epoch.value());
        assert_eq!(found, (Some(BrokerId(first)), handover_epoch));
    }
}

#[test]
fn an_earlier_level_elects_at_once() {
    let mut world = World::new(ControllerConfig::default());
    world.commit(&[MetadataRecord::FeatureLevel { name: CONTROLLER_VERSION.name.to_owned(), level: 3 }]);
    for line in ["up 1 2", "create t on=1,2", "reassign t-0 2,1", "elect preferred t-0"] {
        world.run(line);
    }
    assert_eq!(world.run("show t-0"), "t-0: 2,1 leader 2 epoch 1 isr 1,2");
    assert!(!world.log.iter().any(|record| matches!(record, MetadataRecord::PlannedElection { .. })));
}

#[test]
fn a_stopping_leader_names_its_successor_and_keeps_its_tail() {
    for (flags, leader, handover_epoch) in [("", 2, 0), ("successor=3", 3, 1), ("successor=4", 2, 1)] {
        let mut world = World::new(ControllerConfig::default());
        for line in ["up 1 2 3 4", "create t on=1,2,3", &format!("heartbeat 1 shutdown {flags}")] {
            world.run(line);
        }
        let (id, partition) = world.image.partitions().next().expect("a partition");
        let found = (partition.leader, ElectionState::of(&world.image, id).handover_epoch.value());
        assert_eq!(found, (Some(BrokerId(leader)), handover_epoch), "{flags}");
    }
}
