//! Any order of requests, stale requests and faults, close to the epoch's overflow.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// `$` stands for one of the last identities that the coordinator gave out.
const COMMANDS: &str = "init with-id,init $ with-id,add $ 0,add $ 1 v2,add $ 2 v2,commit $,abort $,commit $ v2,\
    abort $ v2,written,written,written,stall,refuse,heal,heal,replication-timeout,failover,wait 600,wait 2500";

fn replicated(world: &World) -> Vec<TransactionMetadata> {
    let records = world.log[..world.high_watermark].iter();
    records.filter_map(|record| record::decode(record).expect("a valid record")?.1).collect()
}

fn check_transition(from: &TransactionMetadata, to: &TransactionMetadata) {
    use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
    let is_valid = match (from.state, to.state) {
        (Empty | CompleteAbort | CompleteCommit, Empty | Ongoing | PrepareAbort)
        | (PrepareCommit, CompleteCommit)
        | (PrepareAbort, CompleteAbort) => true,
        (Ongoing, Ongoing) => from.partitions["t"].is_subset(&to.partitions["t"]) && from.start == to.start,
        (Ongoing, PrepareCommit | PrepareAbort) => {
            from.partitions == to.partitions && from.producer.id == to.producer.id
        }
        _ => false,
    };
    assert!(is_valid, "{from:?} -> {to:?}");
    assert!(from.producer.id != to.producer.id || from.producer.epoch <= to.producer.epoch, "{from:?} -> {to:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(890), ..ProptestConfig::with_cases(500) })]

    #[test]
    fn every_transaction_ends_with_its_replicated_outcome(
        steps in prop::collection::vec((prop::sample::select(Vec::from_iter(COMMANDS.split(','))), 0..4_usize), 0..60),
    ) {
        let mut world = World::new(32_764);
        let mut identities = vec![ProducerIdAndEpoch::new(1, 32_764); 2];
        for (command, staleness) in steps {
            let ProducerIdAndEpoch { id, epoch } = identities[identities.len() - 1 - staleness / 3];
            for outcome in world.run(&command.replace('$', &format!("{id}/{epoch}"))) {
                match outcome {
                    Ok(TransactionResponse::Producer(producer)) => {
                        prop_assert!(producer.epoch.value() < i16::MAX);
                        prop_assert!(replicated(&world).iter().any(|metadata| metadata.producer == producer));
                        identities.push(producer);
                    }
                    Ok(TransactionResponse::Prepared(prepared)) => {
                        let decided = replicated(&world).pop().expect("a record");
                        prop_assert!(decided.state.is_prepared());
                        prop_assert_eq!(decided.state.is_commit(), Some(prepared[0].marker.is_commit));
                        prop_assert_eq!(&decided.partitions, &prepared[0].partitions);
                    }
                    _ => {}
                }
            }
        }
        for command in ["heal", "wait 6250", "written"] {
            world.run(command);
        }
        let history = replicated(&world);
        history.windows(2).for_each(|pair| check_transition(&pair[0], &pair[1]));
        let last = history[history.len() - 1].state;
        prop_assert!(last != TransactionState::Ongoing && !last.is_prepared(), "{:?}", last);
        prop_assert!(world.coordinator.held.is_empty() && world.coordinator.markers.is_empty());
    }
}
