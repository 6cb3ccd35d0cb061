//! The same seed produces the same events in the same order, down to each network segment.
//!
//! This is a separate test binary, because concurrent tests would share the global state of tracing and tokio.

use vltava_sim::{Fault, InFlight, Scenario, Trace, Victim};

#[test]
fn the_same_seed_gives_the_same_events() {
    for fault in [Fault::PowerLoss, Fault::Isolation(InFlight::Lost)] {
        let record = || Trace::record(|| Scenario::new(7, fault, Victim::PartitionLeader).run().history);
        let ((first, first_trace), (second, second_trace)) = (record(), record());
        if first_trace.hash() != second_trace.hash() {
            panic!("{fault:?}: {}", first_trace.first_difference(&second_trace).expect("hashes differ"));
        }
        assert!(first_trace.len() > 10_000, "only {} events were recorded", first_trace.len());
        assert!(first == second, "the traces are equal, but the histories differ");
    }
}
