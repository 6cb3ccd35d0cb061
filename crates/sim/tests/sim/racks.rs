//! Long runs that lose each of three racks in turn. `cargo xtask sim --seeds 60 --racks` runs more seeds.

use std::collections::BTreeSet;

use vltava_metadata::balancer::Reason;
use vltava_sim::long_run::{self, Plan, Report};
use vltava_sim::show_events;
use vltava_testing::alone;
use vltava_types::mutation;

/// Six brokers, three of which vote. Each rack loses power for longer than the dead broker timeout.
const POWER_LOSS: u64 = 0;

/// Three brokers. Each is cut from the others, while clients reach it.
const ISOLATION: u64 = 1;

fn run(plan: &Plan) -> Report {
    show_events();
    let report = long_run::run(plan);
    println!("{plan}{report}");
    report
}

#[test]
fn votes_and_replicas_return_to_each_rack_before_the_next_loses_power() {
    alone(|| {
        let plan = Plan::draw_racks(POWER_LOSS);
        let report = run(&plan);
        assert_eq!(report.violations, []);
        let racks = |voters: &BTreeSet<i32>| BTreeSet::from_iter(voters.iter().map(|id| plan.rack(*id))).len();
        assert_eq!(Vec::from_iter(report.balancing.voters.iter().map(racks)), [2, 3, 2, 3, 2, 3]);
        let moves = report.balancing.counts();
        assert!(moves.contains_key(&Reason::Repair) && moves.contains_key(&Reason::Racks), "{moves:?}");
    });
}

#[test]
fn writes_go_on_while_each_rack_is_isolated() {
    alone(|| assert_eq!(run(&Plan::draw_racks(ISOLATION)).violations, []));
}

/// A part of the long suite of mutations.
#[test]
fn a_cluster_that_cannot_lose_a_rack_is_detected() {
    alone(|| {
        let check = |plan: &Plan, kind: &str, detail: &str| {
            let violations = run(plan).violations;
            assert!(violations.iter().any(|it| it.kind == kind && it.detail.contains(detail)), "{violations:#?}");
        };
        // The same machines lose power, but the brokers have no `broker.rack`.
        let mut without_racks = Plan::draw_racks(POWER_LOSS);
        without_racks.balancer.as_mut().unwrap().racks = 0;
        check(&without_racks, "unavailable", "has succeeded for");

        mutation::switch_off("vote-return");
        check(&Plan::draw_racks(POWER_LOSS), "rack-missing", "the voters");
    });
}
