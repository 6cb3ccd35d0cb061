//! The replication factor and `min.insync.replicas` where nobody has set them, or only the brokers' files have.

use std::collections::BTreeMap;

use expect_test::{Expect, expect};
use vltava_metadata::configs::Configs;
use vltava_metadata::controller::ControllerConfig;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_metadata::replica_defaults::{MIN_INSYNC_REPLICAS, MinInsyncOrigin};
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord};
use vltava_types::BrokerId;

use crate::controller::world::{World, check_with};

fn unset() -> ControllerConfig {
    ControllerConfig { default_replication_factor: None, min_insync_replicas: None, ..ControllerConfig::default() }
}

fn check(transcript: Expect) {
    check_with(unset(), transcript);
}

fn run(world: &mut World, script: &str) {
    for command in script.split("; ") {
        world.run(command);
    }
}

fn stored(world: &World) -> Option<&str> {
    world.image.config(&ConfigResource::ClusterDefault, MIN_INSYNC_REPLICAS)
}

fn set_level(world: &mut World, level: i16) {
    world.commit(&[MetadataRecord::FeatureLevel { name: CONTROLLER_VERSION.name.to_owned(), level }]);
}

/// A cluster that an earlier release has formed with `min.insync.replicas=1`.
fn upgraded() -> World {
    let mut world = World::new(ControllerConfig { default_replication_factor: None, ..ControllerConfig::default() });
    world.commit(&[MetadataRecord::MinInsyncOrigin(MinInsyncOrigin::Unknown)]);
    set_level(&mut world, 5);
    world.run("up 1 2 3");
    world
}

/// The ELR shows the minimum: a replica that leaves the ISR stays eligible only while the ISR is below it.
#[test]
fn three_replicas_need_two_in_sync_and_two_need_one() {
    check(expect![[r#"
        up 1 2 3 4
        create default -> 1x3
            default-0: 2,3,4 leader 2 epoch 0 isr 2,3,4
        create three on=1,2,3 -> 1x3
            three-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        create two on=1,2 -> 1x2
            two-0: 1,2 leader 1 epoch 0 isr 1,2
        create set on=1,2,3 min.insync.replicas=1 -> 1x3
            set-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        down 3
            default-0: 2,3,4 leader 2 epoch 0 isr 2,4
            three-0: 1,2,3 leader 1 epoch 0 isr 1,2
            set-0: 1,2,3 leader 1 epoch 0 isr 1,2
        down 2
            default-0: 2,3,4 leader 4 epoch 1 isr 4 elr 2
            three-0: 1,2,3 leader 1 epoch 0 isr 1 elr 2
            two-0: 1,2 leader 1 epoch 0 isr 1
            set-0: 1,2,3 leader 1 epoch 0 isr 1
        confirm three-0 -> isr 1 at 3
        confirm two-0 -> isr 1 at 2
        confirm set-0 -> isr 1 at 4
    "#]]);
}

#[test]
fn a_topic_grows_without_a_config_and_its_minimum_rises_only_afterwards() {
    check(expect![[r#"
        up 1
        create t -> 1x1
            t-0: 1 leader 1 epoch 0 isr 1
        config topic:t retention.ms=1 -> retention.ms=1
        up 2
        wait 500
            t-0: 1,2 leader 1 epoch 0 isr 1 adding 2
        isr t-0 1,2 -> isr 1,2 at 2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        up 3
        wait 500
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2 adding 3
        isr t-0 1 -> isr 1 at 4
            t-0: 1,2,3 leader 1 epoch 0 isr 1 adding 3
        isr t-0 1,2,3 -> isr 1,2,3 at 5
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        isr t-0 1 -> isr 1 at 6
            t-0: 1,2,3 leader 1 epoch 0 isr 1 elr 2,3
        up 4
        wait 500
    "#]]);
}

#[test]
fn a_topic_and_its_new_partitions_grow_when_a_broker_returns() {
    check(expect![[r#"
        up 1 2 3
        down 3
        create t -> 1x2
            t-0: 2,1 leader 2 epoch 0 isr 2,1
        expand t 2 -> ok
            t-1: 1,2 leader 1 epoch 0 isr 1,2
        up 3
        wait 500
            t-0: 2,1,3 leader 2 epoch 0 isr 2,1 adding 3
            t-1: 1,2,3 leader 1 epoch 0 isr 1,2 adding 3
    "#]]);
}

#[test]
fn a_move_of_two_replicas_does_not_raise_the_minimum() {
    check(expect![[r#"
        up 1 2 3 4
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        reassign t-0 3,4 -> ok
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2 adding 3,4 removing 1,2
        isr t-0 1,2,3 -> isr 1,2,3 at 2
            t-0: 3,4,1,2 leader 1 epoch 0 isr 1,2,3 adding 3,4 removing 1,2
        down 1
            t-0: 3,4,1,2 leader 3 epoch 1 isr 2,3 adding 3,4 removing 1,2
        down 2
            t-0: 3,4,1,2 leader 3 epoch 1 isr 3 adding 3,4 removing 1,2
        confirm t-0 -> isr 3 at 6
    "#]]);
}

#[test]
fn only_a_topic_whose_replicas_nobody_has_chosen_grows() {
    let grows = |config: ControllerConfig, script: &str| {
        let mut world = World::new(config);
        run(&mut world, &format!("up 1; {script}; up 2 3; wait 500"));
        world.image.partitions().any(|(_, partition)| partition.replicas.len() > 1)
    };
    assert!(grows(unset(), "create t"));
    assert!(grows(unset(), "create t; config topic:t retention.ms=1 replace; controller"));
    assert!(!grows(ControllerConfig::default(), "create t"));
    for script in ["create t 1x1", "create t on=1", "create t; reassign t-0 1", "create t; expand t 2 on=1"] {
        assert!(!grows(unset(), script), "{script}");
    }
}

#[test]
fn few_partitions_copy_at_a_time_and_a_snapshot_keeps_the_rest_growing() {
    let mut world = World::new(unset());
    world.run("up 1");
    for number in 0..100 {
        world.run(&format!("create t{number}"));
    }
    run(&mut world, "delete t0; up 2 3; wait 500; wait 500");
    assert_eq!(world.image.partitions().filter(|(_, partition)| partition.is_reassigning()).count(), 64);

    let mut loaded = ClusterImage::default();
    loaded.replay_all(&world.image.to_records());
    assert_eq!(loaded.growing_topics.len(), 99);
    assert!(loaded.is_min_insync_unset());
}

#[test]
fn a_description_has_the_minimum_that_applies_whatever_one_brokers_file_says() {
    let mut world = World::new(unset());
    run(&mut world, "up 1 2 3; create three; create two 1x2");
    let properties = BTreeMap::from([(MIN_INSYNC_REPLICAS.to_owned(), "3".to_owned())]);
    let configs = Configs { image: &world.image, broker_id: BrokerId(1), properties: &properties };
    for (topic, expected) in [("three", "2"), ("two", "1")] {
        let topic_id = world.image.topic_id(topic).expect("the topic exists");
        let entries = configs.describe_topic(topic_id);
        let entry = entries.iter().find(|entry| entry.name == MIN_INSYNC_REPLICAS).expect("a topic config");
        assert_eq!(entry.value.as_deref(), Some(expected));
        assert_eq!(configs.topic(topic_id).min_insync_replicas, None);
    }
}

#[test]
fn the_files_raise_the_minimum_once_all_agree_and_never_lower_it() {
    let mut world = World::new(unset());
    run(&mut world, "up 1 2 3; heartbeat 1 min-isr=2; heartbeat 2 min-isr=2");
    assert_eq!(stored(&world), None);
    run(&mut world, "heartbeat 3 min-isr=3");
    assert_eq!(stored(&world), None);
    run(&mut world, "heartbeat 3 min-isr=2");
    assert_eq!(stored(&world), Some("2"));
    run(
        &mut world,
        "heartbeat 1 min-isr=1; heartbeat 2 min-isr=1; heartbeat 3 min-isr=1; heartbeat 1; heartbeat 2; heartbeat 3",
    );
    assert_eq!(stored(&world), Some("2"));
    run(&mut world, "controller; heartbeat 1 min-isr=3; heartbeat 2 min-isr=3");
    assert_eq!(stored(&world), Some("2"));
    run(&mut world, "heartbeat 3 min-isr=3");
    assert_eq!(stored(&world), Some("3"));
}

#[test]
fn an_operators_minimum_stays_even_if_it_changed_nothing() {
    let mut world = World::new(ControllerConfig::default());
    run(&mut world, "up 1; config brokers min.insync.replicas=1; heartbeat 1 min-isr=2");
    assert_eq!(stored(&world), Some("1"));
}

#[test]
fn an_earlier_releases_minimum_stays_until_the_files_are_raised() {
    let raise = "heartbeat 1 min-isr=2; heartbeat 2 min-isr=2; heartbeat 3 min-isr=2";
    let mut world = upgraded();
    set_level(&mut world, 6);
    world.run("heartbeat 1");
    assert_eq!(stored(&world), Some("1"));
    run(&mut world, raise);
    assert_eq!(stored(&world), Some("2"));

    // The files were raised before the upgrade was finalized. Kafka's value may be an operator's.
    for (origin, expected) in [(MinInsyncOrigin::Unknown, "2"), (MinInsyncOrigin::Import, "1")] {
        let mut world = upgraded();
        world.commit(&[MetadataRecord::MinInsyncOrigin(origin)]);
        run(&mut world, raise);
        set_level(&mut world, 6);
        run(&mut world, raise);
        assert_eq!(stored(&world), Some(expected));
    }
}

#[test]
fn no_new_record_is_written_before_the_level_is_finalized() {
    let is_new = |record: &MetadataRecord| {
        matches!(record, MetadataRecord::TopicGrowth { .. } | MetadataRecord::MinInsyncOrigin(_))
    };
    let mut world = upgraded();
    world.log.clear();
    run(&mut world, "config brokers min.insync.replicas=2; down 3");
    assert_eq!(world.run("create t"), "1x3");
    world.run("unregister 3");
    assert_eq!(world.run("create u"), "1x2");
    assert!(!world.log.iter().any(is_new));

    let formation =
        World::new(unset()).controller.form_cluster_at(&ClusterImage::default(), "c", |it| it.max_level.min(5));
    assert!(!formation.iter().any(is_new));
    let mut image = ClusterImage::default();
    image.replay_all(&formation);
    assert_eq!(image.config(&ConfigResource::ClusterDefault, MIN_INSYNC_REPLICAS), Some("1"));
}
