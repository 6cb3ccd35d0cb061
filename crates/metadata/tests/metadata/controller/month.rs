//! The controller and its balancer, with default settings, in a modelled cluster whose load never rests.
//!
//! The month has a plan every `VLTAVA_MONTH_STEP_SECONDS`. At 30, that is as often as in a real cluster.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::balancer::{BalancerRequest, BrokerState, Rebalance};
use vltava_metadata::controller::ControllerConfig;
use vltava_types::{BrokerId, TopicPartition};

use crate::controller::balancer::{ask, catch_up, report, set, status};
use crate::controller::planner::Dice;
use crate::controller::world::World;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const GIB: u64 = 1 << 30;

const RACKS: &str = "1@a 2@b 3@c 4@a 5@b 6@c";
const NO_RACKS: &str = "1 2 3 4 5";

/// The size of a partition at a time. Its traffic is proportional.
type Size = fn(&str, u64, u64) -> u64;

fn size(topic: &str, partition: u64, time: u64) -> u64 {
    let hour = time / HOUR % 24;
    let day = time / DAY;
    let mean = GIB * (8 + Dice(partition * 7919 + topic.len() as u64).below(5) as u64);
    match topic.split_once('-') {
        // Four jobs run in turn, and retention empties each topic after eight hours.
        Some(("batch", job)) => {
            let age = (hour + 24 - 6 * job.parse::<u64>().expect("a number")) % 24;
            if age < 8 { 4 * mean * (age + 1).min(3) } else { 0 }
        }
        // A replay fills one partition for three hours on every third day.
        _ if topic == "export" => mean * if day.is_multiple_of(3) && (9..12).contains(&hour) { 30 } else { 1 },
        // It peaks at noon, and loses a segment to retention once a week.
        _ => mean + mean * (12 - hour.abs_diff(12)) / 24 + GIB * ((day + partition) % 7) / 7,
    }
}

struct Model {
    world: World,
    size: Size,
    copied_bytes: u64,
}

impl Model {
    fn new(brokers: &str) -> Self {
        let mut world = World::new(ControllerConfig::default());
        world.run(&format!("up {brokers}"));
        for topic in ["orders 24x3", "payments 12x3", "users 12x3", "export 1x3"] {
            world.run(&format!("create {topic}"));
        }
        (0..4).for_each(|job| _ = world.run(&format!("create batch-{job} 3x3")));
        let mut model = Self { world, size, copied_bytes: 0 };
        model.pass(120, 30);
        model
    }

    fn sizes(&self) -> BTreeMap<TopicPartition, u64> {
        let image = &self.world.image;
        let time = self.world.now_ms.unsigned_abs() / 1000;
        let size = |id: TopicPartition| (self.size)(&image.topics[&id.topic_id].name, id.partition.0 as u64, time);
        image.partitions().map(|(id, _)| (id, size(id))).collect()
    }

    /// A move takes one step.
    fn pass(&mut self, seconds: u64, step: u64) {
        for _ in 0..seconds.div_ceil(step) {
            self.world.now_ms += step as i64 * 1000;
            let sizes = self.sizes();
            let world = &mut self.world;
            for broker in world.image.clone().live_brokers() {
                world.run(&format!("heartbeat {}", broker.broker_id));
            }
            let in_order = Vec::from_iter(sizes.values());
            report(world, |index| *in_order[index], None);
            world.tick();
            if let Some(survey) = world.controller.survey(&world.image, world.now_ms) {
                world.controller.on_planned(survey.plan());
            }
            let copies = world.image.partitions().map(|(id, it)| {
                sizes[&id] * it.adding_replicas.iter().filter(|broker| !it.isr.contains(broker)).count() as u64
            });
            self.copied_bytes += copies.sum::<u64>();
            catch_up(world);
        }
    }

    fn assignment(&self) -> Vec<Vec<BrokerId>> {
        self.world.image.partitions().map(|(_, partition)| partition.replicas.clone()).collect()
    }

    fn bytes_on(&self, brokers: &[i32]) -> u64 {
        let sizes = self.sizes();
        let is_counted = |id: &&BrokerId| brokers.contains(&id.value());
        self.world
            .image
            .partitions()
            .map(|(id, it)| sizes[&id] * it.replicas.iter().filter(is_counted).count() as u64)
            .sum()
    }

    /// Runs an event, which must copy at most a fifth more than `necessary`, reach its goals and end.
    #[track_caller]
    fn check_event(&mut self, necessary: u64, racks: usize, event: impl FnOnce(&mut World)) {
        // Sizes change on the hour, so that `necessary` holds until the moves have ended.
        assert!(self.world.now_ms.unsigned_abs() / 1000 % HOUR <= 600);
        self.copied_bytes = 0;
        event(&mut self.world);
        self.pass(HOUR / 2, 30);
        let copied = self.copied_bytes;
        assert!(copied * 5 <= necessary * 6 && copied * 5 >= necessary * 4, "{copied} bytes instead of {necessary}");
        let image = self.world.image.clone();
        let assignment = self.assignment();
        for (id, partition) in image.partitions() {
            let used = BTreeSet::from_iter(partition.replicas.iter().map(|id| &image.brokers[id].rack));
            assert_eq!((partition.isr.len(), partition.replicas.len(), used.len()), (3, 3, racks), "{id:?}");
        }
        for topic in image.topics.values().filter(|topic| topic.partitions.len() >= 12) {
            let hosts = image.replica_counts.iter().filter(|(_, count)| **count > 0);
            let led =
                Vec::from_iter(hosts.map(|(id, _)| topic.partitions.iter().filter(|it| it.replicas[0] == *id).count()));
            assert!(
                led.iter().all(|one| led.iter().all(|other| one.abs_diff(*other) <= 1)),
                "{} has {led:?}",
                topic.name
            );
        }
        self.pass(DAY + HOUR / 2, HOUR / 2);
        assert_eq!(self.assignment(), assignment);
    }
}

#[test]
fn a_month_of_changing_load_and_rolling_restarts_moves_nothing() {
    let step = std::env::var("VLTAVA_MONTH_STEP_SECONDS").map_or(2 * HOUR, |it| it.parse().expect("a number"));
    for brokers in [RACKS, NO_RACKS] {
        let mut model = Model::new(brokers);
        let assignment = model.assignment();
        assert_eq!(status(&mut model.world).completed_moves, 0);
        for day in 0..31 {
            model.pass(DAY, step);
            for broker in brokers.split(' ').filter(|_| day % 7 == 3) {
                model.world.run(&format!("down {}", &broker[..1]));
                model.pass(300, 100);
                model.world.run(&format!("up {broker}"));
                model.pass(120, 40);
            }
            assert_eq!(
                (model.assignment(), status(&mut model.world).completed_moves),
                (assignment.clone(), 0),
                "day {day}"
            );
            if day % 7 == 3 {
                model.world.elect_controller();
            }
        }
    }
}

#[test]
fn each_event_moves_little_more_than_it_must_and_ends() {
    for (brokers, new, racks) in [(RACKS, "7@a", 3), (NO_RACKS, "7", 1)] {
        let mut model = Model::new(brokers);
        let share = |model: &Model| match racks {
            3 => model.bytes_on(&[1, 4, 7]) / 3,
            _ => model.bytes_on(&[1, 2, 3, 4, 5, 7]) / 6,
        };
        model.check_event(share(&model), racks, |world| _ = world.run(&format!("up {new}")));
        model.check_event(model.bytes_on(&[1]), racks, |world| _ = world.run("down 1"));
        let first = brokers.split(' ').next().unwrap();
        model.check_event(share(&model), racks, |world| _ = world.run(&format!("up {first}")));
        model.check_event(model.bytes_on(&[4]), racks, |world| {
            set(world, 4, Some(BrokerState::Draining { max_moves: 20 }))
        });
    }
}

#[test]
fn the_outage_of_a_rack_is_repaired_and_undone() {
    let mut model = Model::new(RACKS);
    model.world.run("create placed on=1,2,3/4,5,6/6,1,5");
    let placed = |model: &Model| {
        Vec::from_iter(
            model.world.image.topic_by_name("placed").unwrap().partitions.iter().map(|it| it.replicas.clone()),
        )
    };
    let before = placed(&model);
    model.check_event(model.bytes_on(&[3, 6]), 2, |world| ["down 3", "down 6"].iter().for_each(|it| _ = world.run(it)));
    model.check_event(model.sizes().values().sum(), 3, |world| _ = world.run("up 3@c 6@c"));
    assert_eq!(placed(&model), before);
}

#[test]
fn leader_racks_settle_without_a_copy_and_outlast_a_new_broker_and_a_rebalance() {
    let mut model = Model::new(RACKS);
    let check = |model: &mut Model| {
        model.pass(HOUR / 2, 30);
        let image = model.world.image.clone();
        let completed = status(&mut model.world).completed_moves;
        for (id, partition) in image.partitions() {
            let racks = partition.replicas.iter().map(|id| image.brokers[id].rack.as_deref().unwrap());
            assert_eq!(
                (String::from_iter(racks), partition.leader),
                ("bac".to_owned(), Some(partition.replicas[0])),
                "{id:?}"
            );
        }
        model.pass(2 * DAY, HOUR);
        assert_eq!(status(&mut model.world).completed_moves, completed);
    };
    model.world.run("config brokers vltava.balancer.leader.racks=b,a");
    check(&mut model);
    assert_eq!(model.copied_bytes, 0);
    model.world.run("up 7@b");
    check(&mut model);
    let rebalance = Rebalance { excluded: vec![], bytes_per_second: 1 << 20, max_moves: 20 };
    ask(&mut model.world, BalancerRequest::SetRebalance(Some(rebalance)));
    check(&mut model);
    assert!(!status(&mut model.world).is_rebalancing);
}

#[test]
fn an_imbalance_becomes_advice_after_hours_and_moves_on_request() {
    let mut model = Model::new(NO_RACKS);
    model.size = |topic, partition, _| GIB * if topic == "orders" && partition % 5 == 0 { 40 } else { 4 };
    let advised_after = |model: &mut Model, seconds| {
        model.pass(seconds, HOUR / 4);
        status(&mut model.world).advised_moves > 0
    };
    assert!(!advised_after(&mut model, 5 * HOUR));
    assert!(advised_after(&mut model, 2 * HOUR));
    assert_eq!(model.copied_bytes, 0);
    let rebalance = Rebalance { excluded: vec![], bytes_per_second: 1 << 20, max_moves: 20 };
    ask(&mut model.world, BalancerRequest::SetRebalance(Some(rebalance)));
    model.pass(600, 10);
    assert!(model.copied_bytes > 0 && !advised_after(&mut model, 7 * HOUR));
}
