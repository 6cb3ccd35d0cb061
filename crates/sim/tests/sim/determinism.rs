//! The same seed produces the same events in the same order, down to each network segment.

use vltava_sim::{Fault, InFlight, Scenario, Trace, Victim};
use vltava_testing::alone;

#[test]
fn the_same_seed_gives_the_same_events() {
    alone(|| {
        for fault in [Fault::PowerLoss, Fault::Isolation(InFlight::Lost)] {
            let record = || Trace::record(|| Scenario::new(7, fault, Victim::PartitionLeader).run().history);
            let (first, first_trace) = record();
            let (second, second_trace) = record();
            if first_trace.hash() != second_trace.hash() {
                panic!("{fault:?}: {}", first_trace.first_difference(&second_trace).expect("hashes differ"));
            }
            assert!(first_trace.len() > 10_000, "only {} events were recorded", first_trace.len());
            assert!(first == second, "the traces are equal, but the histories differ");
        }
    });
}
