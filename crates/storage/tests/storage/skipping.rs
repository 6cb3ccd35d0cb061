//! A replica that skips the records in the object store, and takes their producer state from its leader.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_replication::{ProducerBatch, ProducerSnapshotEntry, ProducerStates, TransactionMarker};
use vltava_storage::{Log, LogOptions, decode_producers, encode_producers};
use vltava_types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::batch::{config, create, idempotent};

#[test]
fn the_leaders_producers_survive_a_restart_and_a_truncation() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut leader = create(&directory.path().join("leader-0"), config());
    leader.append_as_leader(&idempotent(0, 2, 7, 0)).expect("appended");
    // The new start is within the follower's old log, at its end, or after it.
    for start in [2, 60, 100] {
        let path = directory.path().join(format!("follower-{start}"));
        let reopen = |log: Log| {
            drop(log);
            Log::open(&path, Arc::new(config()), LogOptions::default()).expect("opened").0
        };
        let mut log = create(&path, config());
        for sequence in (0..60).step_by(2) {
            log.append_as_leader(&idempotent(sequence.into(), 2, 8, sequence)).expect("appended");
        }
        log.start_with_producers(Offset(start), leader.producers().clone()).expect("started");
        assert_eq!(log.producers(), leader.producers());
        log = reopen(log);
        assert_eq!(
            (log.log_start_offset().0, log.log_end_offset().0, log.producers()),
            (start, start, leader.producers())
        );

        log.append_as_leader(&idempotent(start, 2, 9, 0)).expect("appended");
        log.flush().expect("flushed");
        log = reopen(log);
        assert_eq!(log.producers().len(), 2);
        log.truncate_to(Offset(start)).expect("truncated");
        assert_eq!(log.producers(), leader.producers());

        log.truncate_fully_and_start_at(Offset(start)).expect("started");
        assert!(reopen(log).producers().is_empty());
    }
}

/// Each entry has one offset, and is a marker if its flag is set.
fn replay(mut states: ProducerStates, log: &[(ProducerBatch, bool)]) -> ProducerStates {
    for (batch, is_marker) in log {
        let ProducerBatch { producer_id, producer_epoch, base_offset: offset, timestamp, .. } = *batch;
        if *is_marker {
            states.apply_marker(&TransactionMarker {
                producer_id,
                producer_epoch,
                coordinator_epoch: 0,
                offset,
                timestamp,
            });
        } else {
            states.apply(batch);
        }
    }
    states.on_high_watermark(Offset(i64::MAX));
    states
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..Default::default() })]

    #[test]
    fn the_follower_ends_with_the_leaders_batches_and_open_transactions(
        steps in prop::collection::vec((0..4_u8, 0..8), 1..60),
        skipped in any::<prop::sample::Index>(),
    ) {
        let mut producers = [(0, 0); 4];
        let mut log = vec![];
        for (offset, (producer, kind)) in (0..).zip(steps) {
            let (epoch, sequence) = &mut producers[usize::from(producer)];
            let is_transactional = producer < 2;
            let is_marker = producer < 2 && kind < 3;
            if kind == 0 {
                (*epoch, *sequence) = (*epoch + 1, 0);
            }
            let batch = ProducerBatch {
                producer_id: ProducerId(producer.into()),
                producer_epoch: ProducerEpoch(*epoch),
                base_sequence: Sequence(*sequence),
                last_sequence: Sequence(*sequence),
                base_offset: Offset(offset),
                last_offset: Offset(offset),
                timestamp: TimestampMs(0),
                is_transactional,
            };
            *sequence += i32::from(!is_marker);
            log.push((batch, is_marker));
        }
        let leader = replay(ProducerStates::default(), &log);
        // Only stable records are uploaded.
        let start = leader.first_unstable_offset().into_iter().fold(skipped.get(&log).0.base_offset, Offset::min);
        let sent = decode_producers(&encode_producers(&leader.below(start))).expect("a whole snapshot");
        prop_assert!(sent.snapshot().all(|entry| entry.last_offset < start));
        log.retain(|(batch, _)| start <= batch.base_offset);
        let follower = replay(sent, &log);
        // The epochs of skipped markers are not sent.
        let batches = |states: &ProducerStates| {
            let entries = states.snapshot().filter(|entry| entry.last_sequence != Sequence::NONE);
            Vec::from_iter(entries.map(|entry| ProducerSnapshotEntry { coordinator_epoch: -1, ..entry }))
        };
        prop_assert_eq!(batches(&follower), batches(&leader));
        prop_assert_eq!(follower.first_unstable_offset(), leader.first_unstable_offset());
    }
}
