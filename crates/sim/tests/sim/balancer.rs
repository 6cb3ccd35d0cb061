//! Long runs with one story each, which assert what the balancer does. All checks of a long run apply too.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_metadata::balancer::Reason;
use vltava_sim::long_run::{self, Action, BalancerPlan, Balancing, Fault, Plan, Step, Target};
use vltava_sim::show_events;
use vltava_testing::alone;

/// Short enough for a test, and longer than a restart.
const DEAD_BROKER_TIMEOUT: Duration = Duration::from_secs(8);

/// A healthy cluster with three voters, whose learners can replace them. Only replica counts make it uneven.
fn cluster(brokers: u16, seconds: u64) -> Plan {
    // This plan's topics have three replicas and `min.insync.replicas=2`, and no client creates one later.
    let mut plan = Plan::draw_availability(10);
    plan.topics.iter_mut().for_each(|topic| topic.partitions = i32::from(brokers));
    let balancer = BalancerPlan {
        dead_broker_timeout: DEAD_BROKER_TIMEOUT,
        interval: Duration::from_secs(1),
        min_imbalance_bytes: 2_000_000,
        max_moves: 20,
        throttle_bytes_per_second: 1_000_000,
        racks: 0,
        has_spare_controllers: true,
    };
    Plan {
        brokers,
        voters: 3,
        controllers: 0,
        data_threads: 1,
        data_disks: 0,
        links: None,
        duration: Duration::from_secs(seconds),
        transactions: None,
        balancer: Some(balancer),
        availability: None,
        steps: vec![],
        ..plan
    }
}

/// Runs faults, each with its target and the seconds at which it begins and ends.
fn check(plan: Plan, faults: &[(Fault, Target, u64, u64)]) -> Balancing {
    show_events();
    let steps = faults.iter().cloned().map(|(fault, target, from, to)| Step {
        at: Duration::from_secs(from),
        action: Action::Fault(fault, target, Duration::from_secs(to - from)),
    });
    let report = long_run::run(&Plan { steps: steps.collect(), ..plan });
    report.notes.iter().for_each(|(at, note)| println!("{at:>9.3?} {note}"));
    println!("{report}");
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    report.balancing
}

fn has_moved(balancing: &Balancing, reason: Reason) -> bool {
    balancing.counts().contains_key(&reason)
}

/// The moves between two seconds of the cluster's life.
fn moves_within(balancing: &Balancing, from: u64, to: u64) -> Vec<&long_run::Move> {
    balancing.moves.iter().filter(|started| (from..to).contains(&started.at.as_secs())).collect()
}

#[test]
fn a_destroyed_voter_is_replaced_and_its_successor_is_filled() {
    alone(|| {
        let balancing = check(cluster(4, 35), &[(Fault::WipedDisk(1, None), Target::Controller, 8, 28)]);
        assert!(has_moved(&balancing, Reason::Repair));
        let destroyed = *balancing.replaced.first().expect("full replication returns while the broker is down");
        assert_eq!(balancing.voters, [BTreeSet::from_iter((1..=4).filter(|id| *id != destroyed))]);
        assert!(moves_within(&balancing, 28, 100).iter().any(|started| started.copies_to == [destroyed]));
    });
}

#[test]
fn a_rolling_restart_and_new_controllers_move_nothing() {
    alone(|| {
        let faults = [
            (Fault::RollingRestart, Target::Named, 15, 16),
            (Fault::Kill(vec![1]), Target::Controller, 32, 35),
            (Fault::PowerLoss(vec![1]), Target::Controller, 40, 43),
        ];
        let balancing = check(cluster(4, 55), &faults);
        // After that, the liveness checks add partitions and reassign one.
        let moves = moves_within(&balancing, 15, 55);
        assert!(moves.is_empty() && balancing.voters.is_empty(), "{balancing:#?}");
    });
}

#[test]
fn a_broker_in_maintenance_keeps_its_replicas_however_long_it_is_down() {
    alone(|| {
        let faults = [(Fault::Maintenance(2), Target::Named, 5, 28), (Fault::Kill(vec![2]), Target::Named, 7, 24)];
        let balancing = check(cluster(4, 30), &faults);
        assert!(!has_moved(&balancing, Reason::Repair) && balancing.voters.is_empty(), "{balancing:#?}");
    });
}

#[test]
fn a_drain_outlasts_its_controller() {
    alone(|| {
        let mut plan = cluster(4, 35);
        plan.balancer.as_mut().unwrap().throttle_bytes_per_second = 10_000;
        let faults =
            [(Fault::Decommission(4), Target::Named, 10, 34), (Fault::Kill(vec![1]), Target::Controller, 11, 13)];
        let balancing = check(plan, &faults);
        assert!(has_moved(&balancing, Reason::Drain) && !has_moved(&balancing, Reason::Repair), "{balancing:#?}");
        assert!(balancing.replaced.contains(&4), "the drain has not ended");
    });
}

#[test]
fn a_full_disk_is_relieved_and_takes_no_part_in_a_repair() {
    alone(|| {
        let mut plan = cluster(5, 40);
        plan.balancer.as_mut().unwrap().min_imbalance_bytes = 200_000;
        let faults =
            [(Fault::FullDisk(5, 0, 70_000), Target::Named, 12, 40), (Fault::Kill(vec![4]), Target::Named, 16, 40)];
        let balancing = check(plan, &faults);
        assert!(has_moved(&balancing, Reason::FullDisk) && has_moved(&balancing, Reason::Repair), "{balancing:#?}");
        let repairs = moves_within(&balancing, 16, 40).into_iter().filter(|started| started.reason == Reason::Repair);
        assert!(repairs.into_iter().all(|started| started.copies_to != [5]), "{balancing:#?}");
        assert!(balancing.replaced.contains(&4), "full replication has not returned");
    });
}
