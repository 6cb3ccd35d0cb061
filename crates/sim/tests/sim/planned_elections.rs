//! Long runs in which every change of leader is planned, so that `acks=1` writes must be kept too.
//! `VLTAVA_PLANNED_SEEDS` sets the seeds, as in `0..100`.

use std::time::Duration;

use vltava_host::random::Generator;
use vltava_sim::long_run::{self, Action, AdminOp, Fault, NetworkFault, Plan, Step, Target, Violation};
use vltava_sim::{LinkSpeed, show_events};
use vltava_testing::alone;
use vltava_types::mutation;

const SECOND: Duration = Duration::from_secs(1);

/// Seeds take these in turn.
#[derive(Clone, Copy, Debug)]
enum Change {
    RollingRestart,
    PreferredElection,
    Reassignment,
    Maintenance,
}

const CHANGES: [Change; 4] =
    [Change::RollingRestart, Change::PreferredElection, Change::Reassignment, Change::Maintenance];

/// Four brokers with default timeouts. Followers lag because of their links, and because brokers are paused briefly.
fn plan(seed: u64) -> Plan {
    let mut random = Generator::new(seed);
    // This plan's first topic has three replicas.
    let mut plan = Plan::draw_availability(10);
    plan.topics.truncate(1);
    plan.topics[0].partitions = 4;
    plan.topics[0].min_insync_replicas = 1 + random.below(2) as i16;
    plan.groups.truncate(1);
    plan.groups[0].topics = vec![0];
    plan.producers.truncate(1);
    let mut alone = plan.producers[0].clone();
    (alone.acks, alone.is_idempotent, alone.pace, alone.linger) = (1, false, SECOND / 50, Duration::ZERO);
    plan.producers.push(alone);

    let mut steps = vec![];
    for round in 0..6 {
        let at = SECOND * (3 + 3 * round);
        let broker = 1 + random.below(4) as i32;
        let topic = 0;
        let partition = random.below(4) as i32;
        let action = match CHANGES[seed as usize % CHANGES.len()] {
            Change::RollingRestart => Action::Fault(Fault::RollingRestart, Target::Named, SECOND),
            Change::PreferredElection => Action::Admin(AdminOp::TransferLeadership { topic, partition }),
            Change::Reassignment => {
                let replicas = (1..=4).filter(|id| *id != broker).collect();
                Action::Admin(AdminOp::Reassign { topic, partition, replicas })
            }
            Change::Maintenance => Action::Fault(Fault::Maintenance(broker), Target::Named, 2 * SECOND),
        };
        let follower = Target::Follower { topic: plan.topics[topic].name.clone(), partition };
        let pause = Action::Fault(Fault::Pause(1), follower, Duration::from_millis(100 + random.below(400)));
        steps.extend([Step { at, action }, Step { at: at + Duration::from_millis(random.below(500)), action: pause }]);
    }
    let speed = |round_trip_ms| LinkSpeed { round_trip: Duration::from_millis(round_trip_ms), mbit_per_second: 100 };
    let (voters, controllers, links) = if seed % 12 < 8 { (0, 3, None) } else { (3, 0, Some(speed(80))) };
    if links.is_none() {
        // The controllers stay near, so that an election overtakes the records.
        for broker in 1..4 {
            let fault = NetworkFault::Limited(broker, (broker + 1..=4).collect(), speed(200 + random.below(100)));
            steps.insert(
                0,
                Step { at: SECOND, action: Action::Fault(Fault::Network(fault), Target::Named, 30 * SECOND) },
            );
        }
    }
    Plan {
        seed,
        brokers: 4,
        voters,
        controllers,
        data_threads: 1,
        data_disks: 0,
        links,
        duration: 22 * SECOND,
        readers: vec![],
        transactions: None,
        availability: None,
        steps,
        ..plan
    }
}

fn violations(seed: u64) -> Vec<Violation> {
    let report = long_run::run(&plan(seed));
    println!("seed {seed}: {report}");
    report.violations
}

#[test]
fn no_acknowledged_write_is_lost() {
    alone(|| {
        show_events();
        let seeds = std::env::var("VLTAVA_PLANNED_SEEDS").unwrap_or_else(|_| "0..4".to_owned());
        let (first, end) = seeds.split_once("..").expect("a range");
        for seed in first.parse().expect("a number")..end.parse().expect("a number") {
            assert_eq!(violations(seed), [], "{}", plan(seed));
        }
    });
}

/// A part of the long suite of mutations.
#[test]
fn a_handover_without_its_wait_is_detected() {
    alone(|| {
        mutation::switch_off("handover-wait");
        for (first, change) in (0..).zip(CHANGES) {
            let mut seeds = (first..80).step_by(CHANGES.len());
            let is_detected = seeds.any(|seed| violations(seed).iter().any(|it| it.kind == "lost-write"));
            assert!(is_detected, "no seed loses a write in a {change:?}");
        }
    });
}
