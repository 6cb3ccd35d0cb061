//! A long run is deterministic too, down to each network segment.

use std::time::Duration;

use vltava_sim::Trace;
use vltava_sim::long_run::{self, Action, Fault, Plan, Step, Target};
use vltava_testing::alone;

#[test]
fn the_same_seed_gives_the_same_long_run() {
    alone(|| {
        let mut plan = Plan::draw(11, Duration::from_secs(30));
        // Add kills, because peers observe the order in which a killed process closes its sockets.
        let kill = Action::Fault(Fault::Kill(vec![1]), Target::Controller, Duration::from_secs(1));
        plan.steps.extend([5, 15, 25].map(|second| Step { at: Duration::from_secs(second), action: kill.clone() }));
        plan.steps.sort_by_key(|step| step.at);
        let record = || Trace::record(|| long_run::run(&plan).digest);
        let (first, first_trace) = record();
        let (second, second_trace) = record();
        if first_trace.hash() != second_trace.hash() {
            panic!("{}", first_trace.first_difference(&second_trace).expect("hashes differ"));
        }
        assert!(first_trace.len() > 10_000, "only {} events were recorded", first_trace.len());
        assert_eq!(first, second, "the traces are equal, but the histories differ");
    });
}
