//! The coordinator reports each abort of its own once, when that is replicated.

use super::*;

fn reported(script: &str) -> Vec<&'static str> {
    let mut world = World::new(0);
    script.split(';').for_each(|command| drop(world.run(command)));
    world.coordinator.take_events().into_iter().map(|event| event.kind.name).collect()
}

#[test]
fn a_timeout_is_reported_once_it_is_replicated() {
    assert!(reported("add 1/0 0; stall; wait 7000; replication-timeout").is_empty());
    assert_eq!(reported("add 1/0 0; stall; wait 7000; replication-timeout; heal"), ["transaction-timed-out"]);
    assert_eq!(reported("add 1/0 0; refuse; wait 7000; wait 500; heal; wait 500; wait 500"), ["transaction-timed-out"]);
}

#[test]
fn only_a_new_producer_with_an_open_transaction_is_reported() {
    assert_eq!(reported("add 1/0 0; init; written"), ["producer-fenced"]);
    for script in ["init", "add 1/0 0; init 1/0; written", "add 1/0 0; abort 1/0; written"] {
        assert!(reported(script).is_empty(), "{script}");
    }
}
